//! What a console is told.

use std::{path::PathBuf, time::Duration};

use semel_client::TlsSettings;

use crate::auth::OidcConfig;

/// How a console is reached, and who may use it.
#[derive(Debug)]
pub struct Config {
    /// The cluster.
    pub upstream: Upstream,
    /// `HOST:PORT`; port 0 takes a free one.
    pub listen: String,
    /// Where browsers reach it, if that is by a name or through a proxy: `https://HOST[:PORT]`.
    pub url: Option<String>,
    /// Public DNS names that a request's `Host` may have without TLS. Private names and IP addresses are always accepted.
    pub allowed_hosts: Vec<String>,
    /// A folder with `tls.crt` and `tls.key`, to serve HTTPS.
    pub https_dir: Option<PathBuf>,
    /// Whether every change is refused.
    pub read_only: bool,
    /// How people log in.
    pub logins: Logins,
    /// For how long a login counts.
    pub session_lifetime: Duration,
}

/// How the cluster is reached.
#[derive(Clone, Debug, Default)]
pub struct Upstream {
    /// The gRPC addresses of some brokers.
    pub servers: Vec<String>,
    /// Its CAs. The client certificate in that folder is shown only under [`Logins::None`].
    pub tls: Option<TlsSettings>,
    /// Whether the cluster is the one node of `servers`, whatever address it advertises.
    pub is_single_node: bool,
}

/// How people log in.
#[derive(Debug)]
pub enum Logins {
    /// By password, if the cluster refuses callers without a login.
    Auto,
    /// Not at all: everybody acts as the console's client certificate, or anonymously.
    None,
    /// Always, in at least one of these ways.
    Required {
        /// By user and password.
        scram: bool,
        /// At an identity provider.
        oidc: Option<Box<OidcConfig>>,
    },
}

impl Config {
    /// A console over plain HTTP that asks for a password if the cluster does.
    #[must_use]
    pub fn new(upstream: Upstream, listen: String) -> Self {
        Self {
            upstream,
            listen,
            url: None,
            allowed_hosts: Vec::new(),
            https_dir: None,
            read_only: false,
            logins: Logins::Auto,
            session_lifetime: Duration::from_secs(8 * 3600),
        }
    }
}
