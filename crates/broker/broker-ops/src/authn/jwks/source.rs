//! One fetch of an issuer's keys: from a file, or by an HTTP GET.

use std::{
    fmt,
    fs::File,
    io,
    path::{Path, PathBuf},
};

use hyper::{Method, StatusCode};
use semel_http_client::{Endpoint, InvalidUrl};
use semel_sasl::jwt::{InvalidKeySet, KeySet};
use tokio::task::spawn_blocking;

/// The largest key set, in bytes.
pub(crate) const DOCUMENT_BYTES_MAX: usize = semel_http_client::BODY_BYTES_MAX;

/// `sasl.oauthbearer.jwks.endpoint.url`.
#[derive(Clone, Debug)]
pub(crate) enum Source {
    File(PathBuf),
    Http(Endpoint),
}

/// Why a fetch brought no keys.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FetchError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Http(#[from] semel_http_client::Error),
    #[error("the response is {0}")]
    Status(StatusCode),
    #[error("it is larger than {DOCUMENT_BYTES_MAX} bytes")]
    TooLarge,
    #[error("the request timed out")]
    TimedOut,
    #[error(transparent)]
    Invalid(#[from] InvalidKeySet),
}

impl Source {
    pub(crate) fn parse(url: &str, ca_file: Option<PathBuf>) -> Result<Self, &'static str> {
        const EXPECTED: &str = "expected https://HOST/PATH, http://HOST/PATH or file:///PATH";
        if let Some(path) = url.strip_prefix("file:") {
            let path = path.strip_prefix("//").unwrap_or(path);
            return if path.starts_with('/') { Ok(Self::File(path.into())) } else { Err(EXPECTED) };
        }
        Endpoint::parse(url, ca_file).map(Self::Http).map_err(|invalid| match invalid {
            InvalidUrl::Form => EXPECTED,
            InvalidUrl::Credentials => "it must not contain a user name or password",
            InvalidUrl::Port => "its port is not a number",
        })
    }

    /// Whether there are CAs to trust, where they are needed.
    pub(crate) fn check_roots(&self) -> io::Result<()> {
        match self {
            Self::Http(endpoint) => endpoint.check_roots(),
            Self::File(_) => Ok(()),
        }
    }

    /// Whether somebody on the network could swap the keys.
    pub(crate) fn is_exposed(&self) -> bool {
        matches!(self, Self::Http(endpoint) if endpoint.is_exposed())
    }

    /// The caller bounds its time.
    pub(crate) async fn fetch(&self) -> Result<KeySet, FetchError> {
        let document = match self.clone() {
            Self::File(path) => spawn_blocking(move || read(&path)).await.map_err(io::Error::from)??,
            Self::Http(endpoint) => {
                let accept = [("accept", "application/jwk-set+json, application/json")];
                let response = endpoint.send(Method::GET, &accept, String::new()).await?;
                if response.status != StatusCode::OK {
                    return Err(FetchError::Status(response.status));
                }
                response.body
            }
        };
        Ok(KeySet::parse(&document)?)
    }
}

/// Without the query, which may hold a secret.
impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => write!(f, "file://{}", path.display()),
            Self::Http(endpoint) => endpoint.fmt(f),
        }
    }
}

fn read(path: &Path) -> Result<Vec<u8>, FetchError> {
    match semel_model::input::read_text(File::open(path)?, DOCUMENT_BYTES_MAX as u64) {
        Err(error) if error.kind() == io::ErrorKind::FileTooLarge => Err(FetchError::TooLarge),
        text => Ok(text?.into_bytes()),
    }
}
