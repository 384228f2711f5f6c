//! Sends `object_store`'s requests with Semel's HTTP client, and tells what a response means.

use std::{collections::BTreeMap, fmt, io, path::PathBuf, sync::Arc, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::{
    Method, Request, Response, StatusCode,
    body::Body as _,
    header::{ACCEPT_ENCODING, HeaderValue, RANGE, RETRY_AFTER},
    http::response::Parts,
};
use object_store::{
    ClientOptions,
    client::{HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService},
};
use parking_lot::Mutex;
use semel_http_client::{Client, Endpoint, UploadProgress};
use semel_model::causes::one_line_without_repeats;
use url::Url;

use crate::{BucketConfig, Error, error::Kind, location::is_name, transfer::Progress};

/// The limit for a response that is not an object, such as one page of a listing.
const RESPONSE_BYTES_MAX: u64 = 32 << 20;

/// S3 sends these with the status 400 or 409, although a retry can succeed.
const TRANSIENT_CODES: [&str; 6] = [
    "BadDigest",
    "IncompleteBody",
    "KMS.ThrottlingException",
    "OperationAborted",
    "RequestTimeout",
    "ThrottlingException",
];

/// Marks a request that reads an object, and limits its response.
#[derive(Clone, Copy)]
pub(super) struct ObjectBytesMax(pub(super) u64);

#[derive(Clone)]
pub(super) struct Transport {
    /// By origin: the store, and the service that issues its credentials.
    pools: Arc<Mutex<BTreeMap<String, Arc<Client>>>>,
    ca_file: Option<PathBuf>,
}

/// A request that is under way.
struct Exchange<'a> {
    transport: &'a Transport,
    origin: String,
    progress: Arc<Progress>,
    has_failed_handshake: bool,
}

impl Transport {
    pub(super) fn new(config: &BucketConfig) -> Self {
        Self { pools: Arc::default(), ca_file: config.ca_file.clone() }
    }

    async fn pool(&self, origin: &str) -> io::Result<Arc<Client>> {
        if let Some(pool) = self.pools.lock().get(origin) {
            return Ok(pool.clone());
        }

        let pool = Endpoint::parse(origin, self.ca_file.clone()).map_err(io::Error::other)?.client().await?;
        Ok(self.pools.lock().entry(origin.to_owned()).or_insert_with(|| Arc::new(pool)).clone())
    }
}

impl Exchange<'_> {
    async fn run(&mut self, mut request: Request<Bytes>) -> Result<HttpResponse, Error> {
        let (object, progress) =
            (request.extensions().get::<ObjectBytesMax>().copied(), self.progress.clone());
        let is_for_object = object.is_some() || request.method() == Method::DELETE;
        let has_range = request.headers().contains_key(RANGE);
        request.extensions_mut().insert(UploadProgress(Arc::new(move || progress.advance())));
        let sent = async { self.transport.pool(&self.origin).await?.send(request).await }.await;
        self.has_failed_handshake =
            sent.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::InvalidData);
        let failed = |cause: String| Error::of(Kind::Unreachable, format!("{}: {cause}", self.origin));
        let (head, mut body) = sent.map_err(|error| failed(error.to_string()))?.into_parts();

        let expected = if has_range { StatusCode::PARTIAL_CONTENT } else { StatusCode::OK };
        let limit = object.filter(|_| head.status.is_success()).map_or(RESPONSE_BYTES_MAX, |max| max.0);
        let (other, announced) = (Mutex::default(), body.size_hint().lower());
        let buffer =
            if object.is_some() && head.status == expected { &self.progress.received } else { &other };
        let (start, mut size) = (buffer.lock().len(), 0);
        buffer.lock().reserve_exact(announced.min(limit).min(RESPONSE_BYTES_MAX) as usize);
        loop {
            self.progress.advance();
            if size.max(announced) > limit {
                return Err(Error::too_large(limit));
            }
            let Some(frame) = body.frame().await else { break };
            let frame = frame.map_err(|error| failed(one_line_without_repeats(&error.without_url())))?;
            let data = frame.into_data().unwrap_or_default();
            size += data.len() as u64;
            buffer.lock().extend_from_slice(&data);
        }
        let bytes = match start {
            0 => std::mem::take(&mut *buffer.lock()),
            _ => buffer.lock().split_off(start),
        };
        if !head.status.is_success() {
            return Err(rejection(&self.origin, &head, &bytes, is_for_object));
        }
        Ok(Response::from_parts(head, bytes.into()))
    }
}

/// A new pool has no dead connections, and reads a renewed CA.
impl Drop for Exchange<'_> {
    fn drop(&mut self) {
        if self.has_failed_handshake || self.progress.has_timed_out() {
            self.transport.pools.lock().remove(&self.origin);
        }
    }
}

/// Keeps only the error's code: S3 repeats the request's headers in the body, including its session token.
fn rejection(origin: &str, head: &Parts, body: &[u8], is_for_object: bool) -> Error {
    let (status, body) = (head.status, String::from_utf8_lossy(body));
    let code = body.split_once("<Code>").and_then(|(_, rest)| rest.split_once('<')).map(|(code, _)| code);
    let code = code.filter(|code| is_name(code));
    let retry_after = || head.headers.get(RETRY_AFTER)?.to_str().ok()?.parse().ok().map(Duration::from_secs);
    let (kind, hint) = match (status.as_u16(), code) {
        (404, Some("NoSuchKey" | "BlobNotFound")) if is_for_object => return Error::not_found(),
        // A gateway's own page says nothing about the object.
        (404, None) => (Kind::Unreachable, ": check semel.object.store.endpoint, and that the bucket exists"),
        (404, _) => (Kind::Refused, ": check that the bucket exists"),
        (301, _) | (_, Some("AuthorizationHeaderMalformed")) => {
            (Kind::Refused, ": check semel.object.store.region")
        }
        (_, Some("RequestTimeTooSkewed")) => (Kind::Refused, ": check this host's clock"),
        (_, Some("InvalidObjectState")) => {
            (Kind::Refused, ": the object is archived, so restore it in the store")
        }
        (_, Some("ExpiredToken" | "TokenRefreshRequired")) => (Kind::Refused, ": renew the credentials"),
        (401 | 403, _) => (Kind::Refused, ": check the credentials and their permissions"),
        (405 | 501, _) | (400, Some("InvalidRequest" | "MissingContentMD5")) => (Kind::Unsupported, ""),
        (408 | 429 | 500.., _) => (Kind::Busy(retry_after()), ""),
        (_, Some(code)) if TRANSIENT_CODES.contains(&code) => (Kind::Busy(retry_after()), ""),
        // The object is shorter than it should be.
        (416, _) => (Kind::Other, ""),
        _ => (Kind::Refused, ""),
    };
    let shown = code.map(|code| format!(" ({code})")).unwrap_or_default();
    Error::of(kind, format!("{origin} responded with {status}{shown}{hint}"))
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (mut head, body) = request.into_parts();
        // A compressed response would lack the object's length.
        head.headers.insert(ACCEPT_ENCODING, HeaderValue::from_static("identity"));
        let request = Request::from_parts(head, body.collect().await?.to_bytes());
        let failed = |error: Error| HttpError::new(HttpErrorKind::Unknown, error);
        let url = Url::parse(&request.uri().to_string()).map_err(|error| failed(Error::new(error)))?;
        let (origin, progress) = (url.origin().ascii_serialization(), Progress::current());
        Exchange { transport: self, origin, progress, has_failed_handshake: false }
            .run(request)
            .await
            .map_err(failed)
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

impl fmt::Debug for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transport").finish_non_exhaustive()
    }
}
