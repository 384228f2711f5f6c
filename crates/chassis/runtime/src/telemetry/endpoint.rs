//! The address of a collector.

use std::{fmt, path::PathBuf};

use hyper::Uri;
use semel_http_client::InvalidUrl;

/// A collector's URL. `Display` ends at the port: some vendors put a token into the path or the query.
#[derive(Clone)]
pub(super) struct Endpoint {
    /// With the scheme `http` or `https`, and without a user name.
    pub(super) uri: Uri,
    /// The Unix socket that is connected to in place of the URL's host.
    pub(super) socket: Option<PathBuf>,
    /// Whether the text had no scheme.
    pub(super) lacked_scheme: bool,
    /// Whether a user name or password was left out.
    pub(super) had_credentials: bool,
}

impl Endpoint {
    /// Takes a URL, or a gRPC target: `HOST:PORT`, `dns:///HOST:PORT` or `unix://PATH`. A host without a scheme means TLS, unless
    /// `is_insecure`.
    pub(super) fn parse(text: &str, is_insecure: bool) -> Result<Self, InvalidUrl> {
        if let Some(path) = text.strip_prefix("unix://") {
            let (uri, socket) = (Uri::from_static("http://localhost"), Some(path.into()));
            return Ok(Self { uri, socket, lacked_scheme: false, had_credentials: false });
        }
        let text = text.strip_prefix("dns:///").unwrap_or(text);
        let given = text.split_once("://").filter(|(scheme, _)| !scheme.contains(['/', '?']));
        let (scheme, rest) = given.unwrap_or((if is_insecure { "http" } else { "https" }, text));
        let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        let host = authority.rsplit('@').next().unwrap_or_default().trim_end_matches(':');
        let url = semel_http_client::Endpoint::parse(&format!("{scheme}://{host}{path}"), None)?;
        Ok(Self {
            uri: url.uri().clone(),
            socket: None,
            lacked_scheme: given.is_none(),
            had_credentials: authority.contains('@'),
        })
    }

    pub(super) fn is_encrypted(&self) -> bool {
        self.uri.scheme_str() == Some("https")
    }

    /// The host and, if it was given, the port.
    fn authority(&self) -> &str {
        self.uri.authority().map_or("", |authority| authority.as_str())
    }

    pub(super) fn port(&self) -> u16 {
        self.uri.port_u16().unwrap_or(if self.is_encrypted() { 443 } else { 80 })
    }

    /// The scheme and the authority.
    pub(super) fn origin(&self) -> String {
        format!("{}://{}", self.uri.scheme_str().unwrap_or_default(), self.authority())
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.socket {
            Some(path) => write!(f, "unix://{}", path.display()),
            None => f.write_str(&self.origin()),
        }
    }
}
