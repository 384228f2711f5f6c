//! libpq's TLS parameters, and their default files in `~/.postgresql`.

use std::{
    fmt::Display,
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use rustls::{
    ClientConfig, SupportedProtocolVersion,
    client::VerifierBuilderError::NoRootAnchors,
    pki_types::CertificateDer,
    version::{TLS12, TLS13},
};
use semel_tls::{ClientOptions, PemFile, Roots, Verify, system_certificates};
use sqlx::postgres::PgSslMode;

use super::{invalid, parameters::Parameters};

const MODES: [(&str, PgSslMode); 6] = [
    ("disable", PgSslMode::Disable),
    ("allow", PgSslMode::Allow),
    ("prefer", PgSslMode::Prefer),
    ("require", PgSslMode::Require),
    ("verify-ca", PgSslMode::VerifyCa),
    ("verify-full", PgSslMode::VerifyFull),
];
const MINOR_VERSIONS: [(&str, u8); 4] = [("TLSv1", 0), ("TLSv1.1", 1), ("TLSv1.2", 2), ("TLSv1.3", 3)];

/// How a connection is encrypted.
#[derive(Clone, Debug)]
pub(super) struct TlsOptions {
    /// `require` with a root has become `verify-ca`, and `verify-ca` always has one.
    pub(super) mode: PgSslMode,
    /// The file of the only CAs that are trusted; `None`: the system's.
    pub(super) root: Option<PathBuf>,
    /// The files of the client's certificate and key.
    pub(super) client: Option<(PathBuf, PathBuf)>,
    versions: Vec<&'static SupportedProtocolVersion>,
    sends_server_name: bool,
}

impl TlsOptions {
    /// `is_local`: all hosts are Unix sockets, which never use TLS. Errors: `Configuration`, naming the parameter.
    pub(super) fn read(parameters: &Parameters, is_local: bool) -> sqlx::Result<Self> {
        let file = |given: Option<&str>, default| {
            let default = parameters.in_home(Path::new(".postgresql").join(default));
            given.map(PathBuf::from).or(default.filter(|path| path.is_file()))
        };
        let mode = parameters.choice("sslmode", &MODES)?;
        let (mode, root) = match parameters.get("sslrootcert") {
            _ if is_local => (PgSslMode::Disable, None),
            Some("system") => match mode {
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
        let certificate = file(parameters.get("sslcert"), "postgresql.crt");
        let key = file(parameters.get("sslkey"), "postgresql.key");
        if root.is_some() && !matches!(mode, PgSslMode::Disable) && file(None, "root.crl").is_some() {
            return Err(invalid(
                "~/.postgresql/root.crl is not supported: revoked certificates would be accepted",
            ));
        }
        let client = match (certificate, key) {
            _ if matches!(mode, PgSslMode::Disable) => None,
            _ if parameters.get("sslcertmode").is_some_and(|mode| mode.eq_ignore_ascii_case("disable")) => {
                None
            }
            // sqlx takes the PEM text too. Errors about a file show its name.
            (_, Some(key)) if key.to_string_lossy().contains("-----BEGIN") => {
                return Err(invalid("sslkey must name a file"));
            }
            (Some(_), None) => return Err(invalid("sslcert needs sslkey")),
            (certificate, key) => certificate.zip(key),
        };
        let sends_server_name = parameters.get("sslsni").is_none_or(|value| value.starts_with('1'));
        Ok(Self { mode, root, client, versions: versions(parameters)?, sends_server_name })
    }

    /// Reads the files. Errors name the file.
    pub(super) fn client_config(&self) -> io::Result<Arc<ClientConfig>> {
        let (roots, verify) = match self.mode {
            PgSslMode::VerifyFull => (self.roots()?, Verify::ChainOrRootCa { checks_name: true }),
            PgSslMode::VerifyCa => (self.roots()?, Verify::ChainOrRootCa { checks_name: false }),
            PgSslMode::Disable | PgSslMode::Allow | PgSslMode::Prefer | PgSslMode::Require => {
                (Roots::default(), Verify::Nothing)
            }
        };
        let build =
            |identity| ClientOptions { roots, identity, verify, versions: self.versions.clone() }.build();
        let mut config = match &self.client {
            Some((certificate, key)) => {
                let chain = certificates("sslcert", certificate)?;
                let found = read("sslkey", key)?.private_key(&key.display().to_string());
                let key = found.map_err(|cause| unusable("sslkey", key, format!("it {cause}")))?;
                build(Some((chain, key))).map_err(|error| unusable("sslcert", certificate, error))?
            }
            None => build(None).map_err(io::Error::other)?,
        };
        config.enable_sni = self.sends_server_name;
        Ok(Arc::new(config))
    }

    fn roots(&self) -> io::Result<Roots> {
        let (source, found) = match self.root.as_deref() {
            Some(path) => (path, certificates("sslrootcert", path)?),
            None => (Path::new("system"), system_certificates()),
        };
        Roots::new(found).ok_or_else(|| unusable("sslrootcert", source, NoRootAnchors))
    }
}

fn versions(parameters: &Parameters) -> sqlx::Result<Vec<&'static SupportedProtocolVersion>> {
    let min = parameters.choice("ssl_min_protocol_version", &MINOR_VERSIONS)?.unwrap_or(0);
    let max = parameters.choice("ssl_max_protocol_version", &MINOR_VERSIONS[2..])?.unwrap_or(u8::MAX);
    if min > max {
        return Err(invalid("ssl_min_protocol_version is higher than ssl_max_protocol_version"));
    }
    let supported = [(3, &TLS13), (2, &TLS12)].into_iter();
    Ok(supported.filter(|(minor, _)| (min..=max).contains(minor)).map(|(_, version)| version).collect())
}

/// Those of a PEM file, at least one.
fn certificates(parameter: &str, path: &Path) -> io::Result<Vec<CertificateDer<'static>>> {
    let found = read(parameter, path)?.certificates(&path.display().to_string());
    found.map_err(|cause| unusable(parameter, path, format!("it {cause}")))
}

fn read(parameter: &str, path: &Path) -> io::Result<PemFile> {
    PemFile::read(path).map_err(|error| unusable(parameter, path, error))
}

fn unusable(parameter: &str, path: &Path, why: impl Display) -> io::Error {
    io::Error::other(format!("cannot use {parameter} {}: {why}", path.display()))
}
