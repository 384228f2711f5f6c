//! The HTTP client for servers outside the cluster, such as identity providers and OpenTelemetry collectors.
//!
//! [`Endpoint`] sends single requests, and `Client` keeps its connections open. Both use reqwest.
//!
//! Invariants:
//! - a redirect never leads from TLS to plaintext, and never sends credentials or a body to another origin;
//! - errors never contain a URL's query or a proxy's credentials.

mod client;
mod proxy;
mod redirect;
#[cfg(test)]
mod tests;

use std::{
    fmt, io,
    net::IpAddr,
    path::{Path, PathBuf},
};

pub use client::{Client, ClientOptions, UploadProgress, read_body};
use hyper::{Method, Request, StatusCode, Uri};
pub use semel_tls::provider;
use semel_tls::{PemFile, Roots, system_certificates};

/// The largest body of a response after decompression, in bytes.
pub const BODY_BYTES_MAX: usize = 1 << 20;

/// An `http` or `https` URL. `Display` leaves out the query, which may hold a secret.
#[derive(Clone, Debug)]
pub struct Endpoint {
    uri: Uri,
    /// The CAs that are trusted in place of the system's.
    ca_file: Option<PathBuf>,
}

/// Why a text is no [`Endpoint`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidUrl {
    /// It lacks a host, or has another scheme.
    #[error("expected https://HOST/PATH or http://HOST/PATH")]
    Form,
    /// It has `USER@`.
    #[error("it must not contain a user name or password")]
    Credentials,
    /// Something else follows the host.
    #[error("its port is not a number")]
    Port,
}

/// Why a request got no response.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The request failed, or a redirect was not followed. The message includes the cause.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// Kept for compatibility. Protocol errors are reported as [`Error::Io`].
    #[error(transparent)]
    Http(#[from] hyper::Error),
    /// The body exceeds [`BODY_BYTES_MAX`].
    #[error("it is larger than {BODY_BYTES_MAX} bytes")]
    TooLarge,
}

/// A whole response.
#[derive(Debug)]
pub struct Response {
    /// Its status.
    pub status: StatusCode,
    /// At most [`BODY_BYTES_MAX`] bytes.
    pub body: Vec<u8>,
}

impl Endpoint {
    /// `ca_file` is a PEM file with the CAs to trust; `None`: the system's.
    pub fn parse(url: &str, ca_file: Option<PathBuf>) -> Result<Self, InvalidUrl> {
        let uri: Uri = url.parse().map_err(|_| InvalidUrl::Form)?;
        let authority = uri.authority().filter(|one| !one.host().is_empty()).ok_or(InvalidUrl::Form)?;
        if authority.as_str().contains('@') {
            return Err(InvalidUrl::Credentials);
        }
        match uri.scheme_str() {
            _ if authority.port().is_none() && authority.as_str() != authority.host() => {
                Err(InvalidUrl::Port)
            }
            Some("https" | "http") => Ok(Self { uri, ca_file }),
            _ => Err(InvalidUrl::Form),
        }
    }

    /// The whole URL.
    #[must_use]
    pub const fn uri(&self) -> &Uri {
        &self.uri
    }

    /// Whether it is `https`.
    #[must_use]
    pub fn is_encrypted(&self) -> bool {
        self.uri.scheme_str() == Some("https")
    }

    /// Whether somebody on the network could read or change what is exchanged.
    #[must_use]
    pub fn is_exposed(&self) -> bool {
        let host = self.host();
        !self.is_encrypted() && host != "localhost" && !host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
    }

    /// Errors: CAs are needed, and there are none to trust.
    pub fn check_roots(&self) -> io::Result<()> {
        if self.is_encrypted() { roots(self.ca_file.as_deref()).map(drop) } else { Ok(()) }
    }

    /// Sends a request on a connection of its own, and follows safe redirects. The caller bounds its time.
    pub async fn send(
        &self,
        method: Method,
        headers: &[(&str, &str)],
        body: String,
    ) -> Result<Response, Error> {
        let mut request = Request::builder().method(method).uri(&self.uri);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(body.into()).map_err(io::Error::other)?;
        // A new client each time, so that a renewed CA needs no restart.
        let client = self.client().await?;
        let (head, body) = client.send(request).await?.into_parts();
        // The status of a failed request says more than its encoding does.
        if head.status.is_success() {
            client::check_decoded(&head.headers)?;
        }
        Ok(Response { status: head.status, body: read_body(body, BODY_BYTES_MAX).await?.to_bytes().into() })
    }

    /// A pool of connections to this endpoint's origin, which trusts its CAs.
    pub async fn client(&self) -> io::Result<Client> {
        let ca_file = self.ca_file.clone();
        Client::new(&self.uri, ClientOptions::new(move || client::trusting(roots(ca_file.as_deref())?))).await
    }

    fn authority(&self) -> &str {
        self.uri.authority().map_or("", |authority| authority.as_str())
    }

    fn host(&self) -> &str {
        self.uri.host().unwrap_or_default().trim_matches(['[', ']'])
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}{}", self.uri.scheme_str().unwrap_or_default(), self.authority(), self.uri.path())
    }
}

fn roots(ca_file: Option<&Path>) -> io::Result<Roots> {
    match ca_file {
        Some(path) => Roots::new(PemFile::load(path, PemFile::certificates)?)
            .ok_or_else(|| io::Error::other(format!("{} holds no valid certificate", path.display()))),
        None => Roots::new(system_certificates()).ok_or_else(|| {
            io::Error::other(
                "the system has no CA certificates, so a PEM file with the issuer's CA is needed",
            )
        }),
    }
}
