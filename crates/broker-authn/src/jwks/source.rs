//! One fetch of an issuer's keys: from a file, or by an HTTP GET that follows no redirect and uses no proxy.

use std::{
    fmt,
    fs::File,
    future::poll_fn,
    io::{self, Read as _},
    net::IpAddr,
    path::{Path, PathBuf},
    pin::Pin,
    sync::Arc,
};

use hyper::{Request, StatusCode, Uri, body::Body as _, client::conn::http1, header};
use hyper_util::rt::TokioIo;
use rustls::{
    ClientConfig, RootCertStore,
    crypto::{CryptoProvider, ring},
    pki_types::{CertificateDer, ServerName, pem::PemObject as _},
};
use semel_sasl::jwt::{InvalidKeySet, KeySet};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    task::spawn_blocking,
};
use tokio_rustls::TlsConnector;

/// The largest key set, in bytes.
pub(crate) const DOCUMENT_BYTES_MAX: usize = 1 << 20;

/// `sasl.oauthbearer.jwks.endpoint.url`.
#[derive(Clone, Debug)]
pub(crate) enum Source {
    File(PathBuf),
    Http(Uri),
    /// With the file of the CAs that are trusted in place of the system's.
    Https(Uri, Option<PathBuf>),
}

/// Why a fetch brought no keys.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FetchError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Http(#[from] hyper::Error),
    #[error("the answer is {0}{hint}", hint = if .0.is_redirection() { ", and redirects are not followed" } else { "" })]
    Status(StatusCode),
    #[error("it is larger than {DOCUMENT_BYTES_MAX} bytes")]
    TooLarge,
    #[error("there is no answer in time")]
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
        let uri: Uri = url.parse().map_err(|_| EXPECTED)?;
        let authority = uri.authority().filter(|authority| !authority.host().is_empty()).ok_or(EXPECTED)?;
        if authority.as_str().contains('@') {
            return Err("it must hold no user name or password");
        }
        match uri.scheme_str() {
            _ if authority.port().is_none() && authority.as_str() != authority.host() => {
                Err("its port is no number")
            }
            Some("https") => Ok(Self::Https(uri, ca_file)),
            Some("http") => Ok(Self::Http(uri)),
            _ => Err(EXPECTED),
        }
    }

    /// Whether there are CAs to trust, where they are needed.
    pub(crate) fn check_roots(&self) -> io::Result<()> {
        match self {
            Self::Https(_, ca_file) => roots(ca_file.as_deref()).map(drop),
            Self::File(_) | Self::Http(_) => Ok(()),
        }
    }

    /// Whether somebody on the network could swap the keys.
    pub(crate) fn is_exposed(&self) -> bool {
        let is_local =
            |host: &str| host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        matches!(self, Self::Http(uri) if !is_local(host(uri)))
    }

    /// The caller bounds its time.
    pub(crate) async fn fetch(&self) -> Result<KeySet, FetchError> {
        let document = match self.clone() {
            Self::File(path) => spawn_blocking(move || read(&path)).await.map_err(io::Error::from)??,
            Self::Http(uri) => get(connect(&uri, 80).await?, &uri).await?,
            Self::Https(uri, ca_file) => {
                // Each time, so that a renewed CA needs no restart.
                let roots =
                    spawn_blocking(move || roots(ca_file.as_deref())).await.map_err(io::Error::from)??;
                let name = ServerName::try_from(host(&uri).to_owned()).map_err(io::Error::other)?;
                let stream = connect(&uri, 443).await?;
                get(connector(roots)?.connect(name, stream).await?, &uri).await?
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
            Self::Http(uri) | Self::Https(uri, _) => {
                write!(f, "{}://{}{}", uri.scheme_str().unwrap_or_default(), authority(uri), uri.path())
            }
        }
    }
}

fn read(path: &Path) -> Result<Vec<u8>, FetchError> {
    let mut document = Vec::new();
    File::open(path)?.take(DOCUMENT_BYTES_MAX as u64 + 1).read_to_end(&mut document)?;
    if document.len() > DOCUMENT_BYTES_MAX { Err(FetchError::TooLarge) } else { Ok(document) }
}

fn authority(uri: &Uri) -> &str {
    uri.authority().map_or("", |authority| authority.as_str())
}

fn host(uri: &Uri) -> &str {
    uri.host().unwrap_or_default().trim_matches(['[', ']'])
}

async fn connect(uri: &Uri, default_port: u16) -> io::Result<TcpStream> {
    TcpStream::connect((host(uri), uri.port_u16().unwrap_or(default_port))).await
}

fn roots(ca_file: Option<&Path>) -> io::Result<RootCertStore> {
    let certificates = match ca_file {
        Some(path) => CertificateDer::pem_file_iter(path)
            .and_then(Iterator::collect::<Result<Vec<_>, _>>)
            .map_err(|cause| io::Error::other(format!("cannot read {}: {cause}", path.display())))?,
        None => rustls_native_certs::load_native_certs().certs,
    };
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates);
    match ca_file {
        _ if !roots.is_empty() => Ok(roots),
        Some(path) => Err(io::Error::other(format!("{} holds no certificate", path.display()))),
        None => Err(io::Error::other(
            "the system has no CA certificates, so a PEM file with the issuer's CA is needed",
        )),
    }
}

#[allow(deprecated, reason = "ring has no post-quantum key exchange; all of Semel's TLS is on it")]
pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

fn connector(roots: RootCertStore) -> io::Result<TlsConnector> {
    let config = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .with_root_certificates(roots)
        .with_no_client_auth();
    Ok(Arc::new(config).into())
}

async fn get(stream: impl AsyncRead + AsyncWrite + Unpin, uri: &Uri) -> Result<Vec<u8>, FetchError> {
    let target = uri.query().map_or_else(|| uri.path().to_owned(), |query| format!("{}?{query}", uri.path()));
    let request = Request::get(target)
        .header(header::HOST, authority(uri))
        .header(header::ACCEPT, "application/jwk-set+json, application/json")
        .header(header::USER_AGENT, concat!("semel/", env!("CARGO_PKG_VERSION")))
        .body(String::new())
        .map_err(io::Error::other)?;
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    let exchange = async {
        let response = sender.send_request(request).await?;
        if response.status() != StatusCode::OK {
            return Err(FetchError::Status(response.status()));
        }
        let (mut body, mut document) = (response.into_body(), Vec::new());
        while let Some(frame) = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await {
            document.extend_from_slice(&frame?.into_data().unwrap_or_default());
            if document.len() > DOCUMENT_BYTES_MAX {
                return Err(FetchError::TooLarge);
            }
        }
        Ok(document)
    };
    // The connection may end before its answer is read; its errors reach the exchange.
    let driver = async {
        let _ = connection.await;
        std::future::pending().await
    };
    tokio::select! {
        document = exchange => document,
        never = driver => never,
    }
}
