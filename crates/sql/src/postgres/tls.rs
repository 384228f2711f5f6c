//! libpq's parameters of TLS: from the URL, else from the environment, else from `~/.postgresql`.

use std::{
    fmt::Display,
    io,
    path::{Path, PathBuf},
};

use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use semel_tls::PemFile;
use sqlx::postgres::{PgConnectOptions, PgSslMode};
use url::Url;

/// Parameters that ask for what is not done here, their variables, and the values that ask for nothing.
const UNSUPPORTED: [(&str, &str, &[&str]); 10] = [
    ("requiressl", "PGREQUIRESSL", &["0"]),
    ("sslcrl", "PGSSLCRL", &[]),
    ("sslcrldir", "PGSSLCRLDIR", &[]),
    ("sslpassword", "", &[]),
    ("sslcertmode", "PGSSLCERTMODE", &["allow"]),
    ("ssl_min_protocol_version", "PGSSLMINPROTOCOLVERSION", &["TLSv1", "TLSv1.1", "TLSv1.2"]),
    ("requirepeer", "PGREQUIREPEER", &[]),
    ("require_auth", "PGREQUIREAUTH", &[]),
    ("channel_binding", "PGCHANNELBINDING", &["disable", "prefer"]),
    ("gssencmode", "PGGSSENCMODE", &["disable", "prefer"]),
];

/// The other parameters about TLS that libpq or sqlx know.
const KNOWN: &str = "ssl sslmode sslrootcert sslcert sslkey sslcompression sslsni sslnegotiation sslkeylogfile ssl_max_protocol_version \
                     ssl-mode ssl-root-cert ssl-ca ssl-cert ssl-key";

/// How a connection is encrypted.
#[derive(Clone, Debug)]
pub(super) struct TlsOptions {
    /// `require` with a root has become `verify-ca`, and `verify-ca` always has one.
    pub(super) mode: PgSslMode,
    /// The file of the only CAs that are trusted; `None`: the system's.
    pub(super) root: Option<PathBuf>,
    /// The files of the client's certificate and key.
    pub(super) client: Option<(PathBuf, PathBuf)>,
}

/// The client's chain of certificates, and its key.
pub(super) type Identity = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

impl TlsOptions {
    /// Errors: `Configuration`, naming the parameter.
    pub(super) fn read(url: &Url, variable: impl Fn(&str) -> Option<String>) -> sqlx::Result<Self> {
        check_names(url)?;
        let in_url = |names: &[&str]| {
            let values = url.query_pairs().filter(|(name, _)| names.contains(&&**name));
            values.last().map(|(_, value)| value.into_owned())
        };
        let given =
            |names: &[&str], name| in_url(names).or_else(|| variable(name)).filter(|value| !value.is_empty());
        let file = |given: Option<String>, default| {
            let default = variable("HOME").map(|home| Path::new(&home).join(".postgresql").join(default));
            given.map(PathBuf::from).or(default.filter(|path| path.is_file()))
        };
        for (parameter, name, harmless) in UNSUPPORTED {
            if given(&[parameter], name).is_some_and(|value| !harmless.contains(&&*value)) {
                // Without the value, which may be a password.
                let source = if in_url(&[parameter]).is_some() { parameter } else { name };
                return Err(invalid(match harmless {
                    [] => format!("{source} is not supported: leave it out"),
                    _ => format!("{source} is supported only as {}", harmless.join(" or ")),
                }));
            }
        }
        // sqlx's spellings count too, and JDBC's `ssl=true` as it does for libpq.
        let jdbc = in_url(&["ssl"]).filter(|value| value == "true").map(|_| "require".to_owned());
        let mode = in_url(&["sslmode", "ssl-mode"]).or(jdbc).or_else(|| given(&[], "PGSSLMODE"));
        let mode = mode.map(|mode| parse_mode(&mode)).transpose()?;
        if mode.is_none() && given(&["service"], "PGSERVICE").is_some() {
            return Err(invalid(
                "service files are not supported, and this one may require TLS: set sslmode explicitly",
            ));
        }
        let (mode, root) = match given(&["sslrootcert", "ssl-root-cert", "ssl-ca"], "PGSSLROOTCERT") {
            Some(root) if root == "system" => match mode {
                None | Some(PgSslMode::VerifyFull) => (PgSslMode::VerifyFull, None),
                Some(_) => return Err(invalid("sslrootcert=system needs sslmode=verify-full")),
            },
            root => match (mode.unwrap_or_default(), file(root, "root.crt")) {
                // Anybody can get a certificate for some name from the system's CAs.
                (PgSslMode::VerifyCa, None) => return Err(invalid("sslmode=verify-ca needs sslrootcert")),
                (PgSslMode::Require, Some(root)) => (PgSslMode::VerifyCa, Some(root)),
                both => both,
            },
        };
        let certificate = file(given(&["sslcert", "ssl-cert"], "PGSSLCERT"), "postgresql.crt");
        let key = file(given(&["sslkey", "ssl-key"], "PGSSLKEY"), "postgresql.key");
        if root.is_some() && !matches!(mode, PgSslMode::Disable) && file(None, "root.crl").is_some() {
            return Err(invalid(
                "~/.postgresql/root.crl is not supported: revoked certificates would be accepted",
            ));
        }
        let client = match (certificate, key) {
            _ if matches!(mode, PgSslMode::Disable) => None,
            // sqlx takes the PEM text too. Errors about a file show its name.
            (_, Some(key)) if key.to_string_lossy().contains("-----BEGIN") => {
                return Err(invalid("sslkey must name a file"));
            }
            (Some(_), None) => return Err(invalid("sslcert needs sslkey")),
            (certificate, key) => certificate.zip(key),
        };
        Ok(Self { mode, root, client })
    }

    /// Reads the client's files. Errors name the file.
    pub(super) fn identity(&self) -> io::Result<Option<Identity>> {
        let Some((certificate, key)) = &self.client else { return Ok(None) };
        let chain = certificates("sslcert", certificate)?;
        let found = read("sslkey", key)?.private_key(&key.display().to_string());
        Ok(Some((chain, found.map_err(|cause| unusable("sslkey", key, format!("it {cause}")))?)))
    }

    /// Gives sqlx the client's files. It reads a path for each connection, and so sees a renewal, but can't parse a file that needs
    /// mending.
    pub(super) fn with_identity(&self, options: PgConnectOptions) -> io::Result<PgConnectOptions> {
        let Some((certificate, key)) = &self.client else { return Ok(options) };
        // sqlx's errors name no file.
        self.identity()?;
        let files = [read("sslcert", certificate)?, read("sslkey", key)?];
        Ok(if files.iter().any(PemFile::is_mended) {
            options.ssl_client_cert_from_pem(files[0].bytes()).ssl_client_key_from_pem(files[1].bytes())
        } else {
            options.ssl_client_cert(certificate).ssl_client_key(key)
        })
    }
}

/// sqlx ignores what it does not know, and a misspelt `sslrootcert` would turn a check off. Other tools' parameters, such as
/// `schema`, stay allowed.
fn check_names(url: &Url) -> sqlx::Result<()> {
    let is_known =
        |name: &str| KNOWN.split(' ').chain(UNSUPPORTED.map(|(name, ..)| name)).any(|known| known == name);
    let is_about_tls =
        |name: &str| ["ssl", "tls"].iter().any(|start| name.to_ascii_lowercase().starts_with(start));
    match url.query_pairs().find(|(name, _)| is_about_tls(name) && !is_known(name)) {
        Some((name, _)) => Err(invalid(format!("there is no parameter {name:.40}"))),
        None => Ok(()),
    }
}

/// Those of a PEM file, at least one.
pub(super) fn certificates(parameter: &str, path: &Path) -> io::Result<Vec<CertificateDer<'static>>> {
    let found = read(parameter, path)?.certificates(&path.display().to_string());
    found.map_err(|cause| unusable(parameter, path, format!("it {cause}")))
}

fn read(parameter: &str, path: &Path) -> io::Result<PemFile> {
    PemFile::read(path).map_err(|error| unusable(parameter, path, error))
}

pub(super) fn unusable(parameter: &str, path: &Path, why: impl Display) -> io::Error {
    io::Error::other(format!("cannot use {parameter} {}: {why}", path.display()))
}

/// sqlx takes a misspelt `PGSSLMODE` for `prefer`.
fn parse_mode(mode: &str) -> sqlx::Result<PgSslMode> {
    let modes = "disable, allow, prefer, require, verify-ca or verify-full";
    mode.parse().map_err(|_| invalid(format!("sslmode is {mode:?}, and must be {modes}")))
}

pub(super) fn invalid(what: impl Into<String>) -> sqlx::Error {
    sqlx::Error::Configuration(what.into().into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_mean_what_they_mean_to_libpq() {
        for (query, environment, expected) in [
            ("", "", "Prefer None"),
            ("ssl=true", "", "Require None"),
            ("", "PGSSLMODE=require", "Require None"),
            ("sslmode=disable", "PGSSLMODE=require", "Disable None"),
            ("sslmode=require", "PGSSLROOTCERT=ca", r#"VerifyCa Some("ca")"#),
            ("sslmode=require&sslrootcert=", "PGSSLROOTCERT=ca", "Require None"),
            ("sslrootcert=system", "", "VerifyFull None"),
            ("channel_binding=prefer", "", "Prefer None"),
            ("", "PGSSLMODE=required", r#"sslmode is "required""#),
            ("sslmode=require&sslrootcert=system", "", "needs sslmode=verify-full"),
            ("sslmode=verify-ca", "", "needs sslrootcert"),
            ("sslcert=own", "", "needs sslkey"),
            ("sslcert=own", "PGSSLKEY=-----BEGIN PRIVATE KEY-----", "sslkey must name a file"),
            ("sslmode=require&sslrootcrt=ca", "", "there is no parameter sslrootcrt"),
            ("SSLMode=require", "", "there is no parameter SSLMode"),
            ("schema=public&sslsni=1", "", "Prefer None"),
            ("service=shop", "", "set sslmode"),
            ("sslmode=require", "PGSERVICE=shop", "Require None"),
            ("", "PGREQUIRESSL=1", "PGREQUIRESSL is supported only as 0"),
            ("sslcrl=revoked", "", "sslcrl is not supported"),
            ("", "PGSSLCRL=revoked", "PGSSLCRL is not supported"),
            ("sslpassword=secret", "", "sslpassword is not supported"),
            ("ssl_min_protocol_version=TLSv1.3", "", "is supported only as TLSv1 or"),
            ("channel_binding=require", "", "is supported only as disable or prefer"),
        ] {
            let url = format!("postgres://host/shop?{query}").parse().unwrap();
            let variable = |name: &str| Some(environment.strip_prefix(name)?.strip_prefix('=')?.to_owned());
            let read = match TlsOptions::read(&url, variable) {
                Ok(TlsOptions { mode, root, .. }) => format!("{mode:?} {root:?}"),
                Err(error) => error.to_string(),
            };
            assert!(read.contains(expected), "{query} {environment}: {read}");
        }
    }

    #[test]
    fn a_list_of_revoked_certificates_is_refused_where_libpq_would_read_it() {
        let home = tempfile::tempdir().unwrap();
        std::fs::create_dir(home.path().join(".postgresql")).unwrap();
        std::fs::write(home.path().join(".postgresql/root.crl"), "").unwrap();
        for (query, is_refused) in [
            ("sslmode=require&sslrootcert=ca", true),
            ("sslmode=verify-full&sslrootcert=ca", true),
            ("sslmode=disable&sslrootcert=ca", false),
            ("sslmode=require", false),
        ] {
            let url = format!("postgres://host/shop?{query}").parse().unwrap();
            let variable = |name: &str| (name == "HOME").then(|| home.path().display().to_string());
            let error = TlsOptions::read(&url, variable).err().map(|error| error.to_string());
            assert_eq!(error.map(|text| text.contains("root.crl")), is_refused.then_some(true), "{query}");
        }
    }
}
