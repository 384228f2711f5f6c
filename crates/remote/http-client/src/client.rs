//! A reqwest client configured with Semel's TLS stack, and its rules for proxies, redirects and error messages.

use std::{error::Error as StdError, io, path::PathBuf, sync::Arc};

use bytes::Bytes;
use futures::{future::BoxFuture, stream};
use http_body_util::{BodyExt as _, Collected, LengthLimitError, Limited, StreamBody};
use hyper::{
    HeaderMap, Request, Response, Uri,
    body::Frame,
    header::{CONTENT_ENCODING, CONTENT_LENGTH},
};
use reqwest::{Body, Proxy, Url, redirect::Policy};
use rustls::ClientConfig;
use semel_model::causes;
use semel_tls::Roots;
use tokio::task::spawn_blocking;

use crate::{
    Error, proxy,
    redirect::{self, REDIRECTS_MAX},
};

/// The part of a body after which [`UploadProgress`] is called.
const PIECE_BYTES: usize = 32 << 10;

/// An extension of a request. It is called whenever the connection takes another piece of the body.
#[derive(Clone)]
pub struct UploadProgress(pub Arc<dyn Fn() + Send + Sync>);

/// How a [`Client`] connects.
#[derive(Clone)]
#[non_exhaustive]
pub struct ClientOptions {
    /// A Unix socket to connect to instead of the URL's host.
    pub socket: Option<PathBuf>,
    /// Whether to use HTTP/2, as gRPC requires, instead of HTTP/1.1.
    pub is_http2: bool,
    /// Whether to request compressed responses.
    pub accepts_gzip: bool,
    load_tls: Arc<dyn Fn() -> io::Result<ClientConfig> + Send + Sync>,
}

/// A pool of connections to one origin. Its errors never contain a URL's path, query or credentials.
pub struct Client {
    pool: reqwest::Client,
    options: ClientOptions,
    url: Url,
    /// The proxy's URL without credentials, for error messages.
    proxy: Option<String>,
}

impl ClientOptions {
    /// `load_tls` may block. It is called once for each client that needs TLS.
    pub fn new(load_tls: impl Fn() -> io::Result<ClientConfig> + Send + Sync + 'static) -> Self {
        Self { socket: None, is_http2: false, accepts_gzip: true, load_tls: Arc::new(load_tls) }
    }
}

impl Client {
    /// Reads the certificates and the proxy variables for the origin of `uri`. It does not connect.
    pub async fn new(uri: &Uri, options: ClientOptions) -> io::Result<Self> {
        Self::for_url(parse(uri)?, options).await
    }

    fn for_url(url: Url, options: ClientOptions) -> BoxFuture<'static, io::Result<Self>> {
        Box::pin(async move {
            let is_encrypted = |url: &Url| url.scheme() == "https";
            // reqwest opens a tunnel only for TLS, and a proxy cannot forward plaintext HTTP/2 without one.
            let is_direct = options.socket.is_some() || (options.is_http2 && !is_encrypted(&url));
            let environment = |name: &str| Some(std::env::var_os(name)?.to_string_lossy().into_owned());
            let proxy = if is_direct { None } else { proxy::select(&url, environment)? };
            let mut tls = if is_encrypted(&url) || proxy.as_ref().is_some_and(is_encrypted) {
                let load_tls = options.load_tls.clone();
                spawn_blocking(move || load_tls()).await??
            } else {
                // Plain HTTP must work on a system without CA certificates.
                trusting(Roots::default())?
            };
            tls.alpn_protocols = vec![if options.is_http2 { "h2" } else { "http/1.1" }.into()];
            let mut builder = reqwest::Client::builder()
                .tls_backend_preconfigured(tls)
                .user_agent(concat!("semel/", env!("CARGO_PKG_VERSION")))
                .gzip(options.accepts_gzip)
                .redirect(Policy::none())
                .no_proxy();
            if options.is_http2 {
                builder = builder.http2_prior_knowledge();
            }
            if let Some(path) = &options.socket {
                builder = builder.unix_socket(path.clone());
            }
            if let Some(proxy) = &proxy {
                builder = builder.proxy(Proxy::all(proxy.clone()).map_err(describe)?);
            }
            let proxy = proxy.map(|proxy| proxy.origin().ascii_serialization());
            Ok(Self { pool: builder.build().map_err(describe)?, options, url, proxy })
        })
    }

    /// Sends a request and follows redirects. The caller sets the timeout, and reads the body with [`read_body`].
    ///
    /// The error's kind is `InvalidData` for a failed TLS handshake, and `Unsupported` for a redirect that is not followed.
    pub fn send(&self, request: Request<Bytes>) -> BoxFuture<'_, io::Result<Response<Body>>> {
        Box::pin(async move {
            let mut url = parse(request.uri())?;
            for _ in 0..=REDIRECTS_MAX {
                let response = if url.origin() == self.url.origin() {
                    self.send_once(&url, &request).await?
                } else {
                    let sent = async {
                        Self::for_url(url.clone(), self.options.clone())
                            .await?
                            .send_once(&url, &request)
                            .await
                    };
                    let origin = url.origin().ascii_serialization();
                    sent.await.map_err(|error| with_note(&error, &format!("redirected to {origin}")))?
                };
                match redirect::target(&request, &url, &response)? {
                    Some(next) => url = next,
                    None => return Ok(response),
                }
            }
            Err(redirect::refused(format!("more than {REDIRECTS_MAX} redirects")))
        })
    }

    async fn send_once(&self, url: &Url, request: &Request<Bytes>) -> io::Result<Response<Body>> {
        let builder = self.pool.request(request.method().clone(), url.clone());
        let (mut headers, bytes) = (request.headers().clone(), request.body().clone());
        let body = match request.extensions().get::<UploadProgress>().cloned() {
            Some(UploadProgress(progress)) if bytes.len() > PIECE_BYTES => {
                headers.insert(CONTENT_LENGTH, bytes.len().into());
                let pieces = (0..bytes.len()).step_by(PIECE_BYTES).map(move |at| {
                    progress();
                    Ok::<_, io::Error>(Frame::data(bytes.slice(at..bytes.len().min(at + PIECE_BYTES))))
                });
                Body::wrap(StreamBody::new(stream::iter(pieces)))
            }
            _ => bytes.into(),
        };
        let sent = builder.headers(headers).body(body).send().await;
        sent.map(Response::from).map_err(describe).map_err(|error| match &self.proxy {
            Some(proxy) => with_note(&error, &format!("through the proxy {proxy}")),
            None => error,
        })
    }
}

/// Reads a body and its trailers. The limit applies after decompression.
pub async fn read_body(body: Body, bytes_max: usize) -> Result<Collected<Bytes>, Error> {
    Limited::new(body.map_err(describe), bytes_max).collect().await.map_err(|error| {
        if error.is::<LengthLimitError>() { Error::TooLarge } else { io::Error::other(error).into() }
    })
}

/// Fails if a response's body is still encoded. reqwest removes the header when it decodes the body.
pub(crate) fn check_decoded(headers: &HeaderMap) -> io::Result<()> {
    for value in headers.get_all(CONTENT_ENCODING) {
        let name = String::from_utf8_lossy(value.as_bytes());
        // Some servers label a plain body with `none` or with its character set.
        if !["", "identity", "none", "utf-8"].iter().any(|plain| name.eq_ignore_ascii_case(plain)) {
            return Err(io::Error::other(format!(
                "the response's Content-Encoding '{name:.32}' is not supported: the server must send 'gzip' or no encoding"
            )));
        }
    }
    Ok(())
}

pub(crate) fn trusting(roots: Roots) -> io::Result<ClientConfig> {
    semel_tls::ClientOptions::trusting(roots).build().map_err(io::Error::other)
}

fn parse(uri: &Uri) -> io::Result<Url> {
    Url::parse(&uri.to_string()).map_err(io::Error::other)
}

fn with_note(error: &io::Error, note: &str) -> io::Error {
    io::Error::new(error.kind(), format!("{error} ({note})"))
}

/// reqwest's own message contains the whole URL, and omits the cause.
fn describe(error: reqwest::Error) -> io::Error {
    let error = error.without_url();
    if !error.is_connect() {
        return io::Error::other(causes::one_line_without_repeats(&error));
    }
    // The two outer errors say only that connecting failed.
    let text = causes::one_line_without_repeats(causes::of(&error).nth(1).unwrap_or(&error));
    match causes::of(&error).find_map(io_kind).unwrap_or(io::ErrorKind::Other) {
        kind @ io::ErrorKind::InvalidData => io::Error::new(kind, format!("TLS handshake failed: {text}")),
        kind => io::Error::new(kind, text),
    }
}

/// The TLS connector wraps one I/O error in another, and `source` skips the inner one.
fn io_kind(error: &(dyn StdError + 'static)) -> Option<io::ErrorKind> {
    let error = error.downcast_ref::<io::Error>()?;
    error.get_ref().and_then(|inner| io_kind(inner)).or(Some(error.kind()))
}
