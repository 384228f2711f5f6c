//! The flags of `semel console`.

use std::{path::PathBuf, time::Duration};

use clap::{Args, ValueEnum};
use semel_node::transport::net;

use crate::{
    Config, Console, DEFAULT_PORT, Logins, OidcConfig, StartError, Upstream, schemas::access::RegistryOptions,
};

/// Options of `semel console`.
#[derive(Args, Clone, Debug)]
pub struct Arguments {
    /// The address to listen on; port 0 selects a free port
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:9390", value_parser = listen)]
    listen: String,
    /// The URL that users open, if it has a host name or goes through a proxy, such as https://semel.example.com
    #[arg(long, value_name = "URL")]
    url: Option<String>,
    /// Public DNS names to accept without TLS; private names and IP addresses are always accepted
    #[arg(long, value_name = "NAME,…", value_delimiter = ',')]
    allow_host: Vec<String>,
    /// Serve HTTPS, with tls.crt and tls.key in this directory
    #[arg(long, value_name = "DIR")]
    https_dir: Option<PathBuf>,
    /// Reject all changes to the cluster
    #[arg(long)]
    read_only: bool,
    /// How users log in [default: oidc with --oidc-issuer; otherwise auto on loopback, and scram elsewhere]
    #[arg(long, value_name = "METHOD,…", value_enum, value_delimiter = ',')]
    login: Vec<Method>,
    /// How long a session is valid, such as 30m or 8h
    #[arg(long, value_name = "DURATION", default_value = "8h", value_parser = lifetime)]
    session_lifetime: Duration,
    #[command(flatten)]
    oidc: Option<OidcConfig>,
    #[command(flatten)]
    registry: RegistryOptions,
}

#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
enum Method {
    /// Ask for a password if the cluster requires authentication
    Auto,
    /// Always ask for a password
    Scram,
    /// Always log in at the provider given by --oidc-issuer
    Oidc,
    /// No login: all users share the client certificate in --tls-dir, or are anonymous
    None,
}

impl Arguments {
    /// Checks the flags and binds the console's address.
    pub async fn bind(self, upstream: Upstream) -> Result<Console, StartError> {
        let mut config = Config {
            upstream,
            listen: self.listen,
            url: self.url,
            allowed_hosts: self.allow_host,
            https_dir: self.https_dir,
            read_only: self.read_only,
            logins: logins(&self.login, self.oidc).map_err(|why| StartError::Invalid(why.to_owned()))?,
            session_lifetime: self.session_lifetime,
        };
        let socket = net::bind(&config.listen).await;
        let is_exposed =
            socket.as_ref().is_ok_and(|one| one.local_addr().is_ok_and(|at| !at.ip().is_loopback()));
        if is_exposed && self.login.is_empty() && matches!(config.logins, Logins::Auto) {
            config.logins = Logins::Required { scram: true, oidc: None };
        }
        Console::new(socket, &config, self.registry)
    }
}

fn logins(methods: &[Method], oidc: Option<OidcConfig>) -> Result<Logins, &'static str> {
    let has = |method| methods.contains(&method);
    match methods {
        [] if oidc.is_some() => Ok(Logins::Required { scram: false, oidc: oidc.map(Box::new) }),
        _ if has(Method::Oidc) != oidc.is_some() => {
            Err("--login oidc and --oidc-issuer must be used together")
        }
        [] | [Method::Auto] => Ok(Logins::Auto),
        [Method::None] => Ok(Logins::None),
        _ if has(Method::Auto) || has(Method::None) => {
            Err("--login auto and --login none cannot be combined with another method")
        }
        _ => Ok(Logins::Required { scram: has(Method::Scram), oidc: oidc.map(Box::new) }),
    }
}

fn listen(text: &str) -> Result<String, semel_model::input::AddressError> {
    semel_model::input::address(text, DEFAULT_PORT)
}

fn lifetime(text: &str) -> Result<Duration, String> {
    const SECOND: Duration = Duration::from_secs(1);
    let lifetime = semel_model::input::duration(text, SECOND).map_err(|error| error.to_string())?;
    let is_sane = (SECOND..=30 * 86_400 * SECOND).contains(&lifetime);
    if is_sane { Ok(lifetime) } else { Err("expected a duration from 1s to 30d".to_owned()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn methods_that_contradict_each_other_are_refused() {
        let oidc = || Some(OidcConfig::default());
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
