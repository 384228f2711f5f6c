//! The flags of `semel console`.

use std::{path::PathBuf, time::Duration};

use clap::{Args, ValueEnum};

use crate::{Config, DEFAULT_PORT, Logins, OidcConfig, StartError, Upstream};

/// Options of `semel console`.
#[derive(Args, Clone, Debug)]
pub struct Arguments {
    /// Where browsers are served; port 0 takes a free one
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:9390", value_parser = listen)]
    listen: String,
    /// The address in the browser, if that has a host name or leads through a proxy: https://semel.example.com
    #[arg(long, value_name = "URL")]
    url: Option<String>,
    /// Further host names by which it may be reached; localhost and IP addresses always work
    #[arg(long, value_name = "NAME,…", value_delimiter = ',')]
    allow_host: Vec<String>,
    /// Serve HTTPS, with tls.crt and tls.key in this directory
    #[arg(long, value_name = "DIR")]
    https_dir: Option<PathBuf>,
    /// Refuse every change
    #[arg(long)]
    read_only: bool,
    /// How people log in [default: oidc with --oidc-issuer, else auto]
    #[arg(long, value_name = "METHOD,…", value_enum, value_delimiter = ',')]
    login: Vec<Method>,
    /// How long a login counts: 30m, 8h
    #[arg(long, value_name = "DURATION", default_value = "8h", value_parser = lifetime)]
    session_lifetime: Duration,
    /// The OpenID Connect provider whose access tokens the cluster takes
    #[arg(long, value_name = "URL", requires = "oidc_client_id")]
    oidc_issuer: Option<String>,
    /// The console's client id at that provider
    #[arg(long, value_name = "ID", requires = "oidc_issuer")]
    oidc_client_id: Option<String>,
    /// A file with the client's secret, unless it is a public client
    #[arg(long, value_name = "FILE", requires = "oidc_issuer")]
    oidc_client_secret_file: Option<PathBuf>,
    /// The scopes to ask for, with spaces between them [default: openid]
    #[arg(long, value_name = "SCOPES", requires = "oidc_issuer")]
    oidc_scope: Option<String>,
    /// A PEM file with the provider's CAs, in place of the system's
    #[arg(long, value_name = "FILE", requires = "oidc_issuer")]
    oidc_ca_file: Option<PathBuf>,
}

#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
enum Method {
    /// By password, if the cluster asks for a login
    Auto,
    /// Always by password
    Scram,
    /// Always at the provider of --oidc-issuer
    Oidc,
    /// Never: everybody acts as the client certificate of --tls-dir, or anonymously
    None,
}

impl Arguments {
    /// Errors: the flags of the login contradict each other.
    pub fn config(self, upstream: Upstream) -> Result<Config, StartError> {
        let oidc = self.oidc_issuer.zip(self.oidc_client_id).map(|(issuer, client_id)| OidcConfig {
            issuer,
            client_id,
            client_secret_file: self.oidc_client_secret_file,
            scope: self.oidc_scope.unwrap_or_else(|| "openid".to_owned()),
            ca_file: self.oidc_ca_file,
        });
        Ok(Config {
            upstream,
            listen: self.listen,
            url: self.url,
            allowed_hosts: self.allow_host,
            https_dir: self.https_dir,
            read_only: self.read_only,
            logins: logins(&self.login, oidc).map_err(|why| StartError::Invalid(why.to_owned()))?,
            session_lifetime: self.session_lifetime,
        })
    }
}

fn logins(methods: &[Method], oidc: Option<OidcConfig>) -> Result<Logins, &'static str> {
    let has = |method| methods.contains(&method);
    match methods {
        [] if oidc.is_some() => Ok(Logins::Required { scram: false, oidc }),
        _ if has(Method::Oidc) != oidc.is_some() => Err("--login oidc and --oidc-issuer need each other"),
        [] | [Method::Auto] => Ok(Logins::Auto),
        [Method::None] => Ok(Logins::None),
        _ if has(Method::Auto) || has(Method::None) => {
            Err("--login auto and --login none go with no other method")
        }
        _ => Ok(Logins::Required { scram: has(Method::Scram), oidc }),
    }
}

fn listen(text: &str) -> Result<String, semel_input::AddressError> {
    semel_input::address(text, DEFAULT_PORT)
}

fn lifetime(text: &str) -> Result<Duration, String> {
    const SECOND: Duration = Duration::from_secs(1);
    let lifetime = semel_input::duration(text, SECOND).map_err(|error| error.to_string())?;
    let is_sane = (SECOND..=30 * 86_400 * SECOND).contains(&lifetime);
    if is_sane { Ok(lifetime) } else { Err("expected 1s to 30d".to_owned()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn methods_that_contradict_each_other_are_refused() {
        let oidc = || {
            let text = String::new;
            Some(OidcConfig {
                issuer: text(),
                client_id: text(),
                client_secret_file: None,
                scope: text(),
                ca_file: None,
            })
        };
        assert!(matches!(logins(&[], None), Ok(Logins::Auto)));
        assert!(matches!(logins(&[], oidc()), Ok(Logins::Required { scram: false, oidc: Some(_) })));
        assert!(matches!(
            logins(&[Method::Oidc, Method::Scram], oidc()),
            Ok(Logins::Required { scram: true, .. })
        ));
        assert!(logins(&[Method::Oidc], None).is_err());
        assert!(logins(&[Method::None], oidc()).is_err());
        assert!(logins(&[Method::None, Method::Scram], None).is_err());
    }
}
