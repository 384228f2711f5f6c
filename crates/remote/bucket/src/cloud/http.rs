//! Sends `object_store`'s requests with Semel's HTTP client, and retries them. All of them are idempotent.

use std::{collections::BTreeMap, fmt, io, path::PathBuf, sync::Arc, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::{
    Method, Request, Response, StatusCode,
    body::Body as _,
    header::{ACCEPT_ENCODING, HeaderValue},
};
use object_store::{
    ClientOptions,
    client::{HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService},
};
use parking_lot::Mutex;
use semel_http_client::{Client, Endpoint};
use semel_model::{Backoff, causes::one_line_without_repeats};
use tokio::time::Instant;
use url::Url;

use crate::{BucketConfig, Error, bucket::within, location::is_name};

const RETRIES_MAX: u32 = 4;
const BACKOFF: Backoff = Backoff { first: Duration::from_millis(50), max: Duration::from_millis(400) };
/// The limit for a response that is not an object, such as one page of a listing.
const RESPONSE_BYTES_MAX: u64 = 32 << 20;
/// A request up to this size takes no noticeable time to send.
const SMALL_REQUEST_BYTES: usize = 64 << 10;

/// Marks a request that reads an object, and limits its response.
#[derive(Clone, Copy)]
pub(super) struct ObjectBytesMax(pub(super) u64);

#[derive(Clone)]
pub(super) struct Transport {
    /// By origin: the store, and the service that issues its credentials.
    pools: Arc<Mutex<BTreeMap<String, Arc<Client>>>>,
    ca_file: Option<PathBuf>,
    timeout: Duration,
}

enum AttemptError {
    Retriable(Error),
    Permanent(Error),
}

impl Transport {
    pub(super) fn new(config: &BucketConfig) -> Self {
        Self { pools: Arc::default(), ca_file: config.ca_file.clone(), timeout: config.request_timeout }
    }

    async fn send(&self, request: &Request<Bytes>) -> Result<HttpResponse, Error> {
        let origin =
            Url::parse(&request.uri().to_string()).map_err(Error::new)?.origin().ascii_serialization();
        let (start, mut retries) = (Instant::now(), 0);
        loop {
            // A pooled connection that has died silently must not use up the whole timeout.
            let is_quick = retries == 0 && request.body().len() <= SMALL_REQUEST_BYTES;
            let error =
                match self.attempt(&origin, request, self.timeout / if is_quick { 3 } else { 1 }).await {
                    Ok(response) => return Ok(response),
                    Err(AttemptError::Permanent(error)) => return Err(error),
                    Err(AttemptError::Retriable(error)) => error,
                };
            let pause = BACKOFF.jittered(retries + 1, getrandom::u64().unwrap_or(0));
            // Stopping early reports the cause instead of a timeout.
            if retries == RETRIES_MAX || start.elapsed() + pause > self.timeout / 4 * 3 {
                return Err(error);
            }
            tokio::time::sleep(pause).await;
            retries += 1;
        }
    }

    async fn attempt(
        &self,
        origin: &str,
        request: &Request<Bytes>,
        head_timeout: Duration,
    ) -> Result<HttpResponse, AttemptError> {
        let failed = |cause: String| AttemptError::Retriable(Error::new(format!("{origin}: {cause}")));
        let sent = within(head_timeout, async { self.pool(origin).await?.send(request.clone()).await }).await;
        let response = sent
            .unwrap_or_else(|error| Err(io::Error::new(io::ErrorKind::TimedOut, error)))
            .map_err(|error| {
                // A new pool has no dead connections, and reads a renewed CA.
                if matches!(error.kind(), io::ErrorKind::TimedOut | io::ErrorKind::InvalidData) {
                    self.pools.lock().remove(origin);
                }
                failed(error.to_string())
            })?;
        let (head, mut body) = response.into_parts();
        let object = request.extensions().get::<ObjectBytesMax>();
        let limit = object.filter(|_| head.status.is_success()).map_or(RESPONSE_BYTES_MAX, |max| max.0);
        let check =
            |size| if size > limit { Err(AttemptError::Permanent(Error::too_large(limit))) } else { Ok(()) };
        let announced = body.size_hint().lower();
        check(announced)?;
        let mut bytes = Vec::with_capacity(announced.min(RESPONSE_BYTES_MAX) as usize);
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|error| failed(one_line_without_repeats(&error.without_url())))?;
            let data = frame.into_data().unwrap_or_default();
            check((bytes.len() + data.len()) as u64)?;
            bytes.extend_from_slice(&data);
        }
        if !head.status.is_success() {
            return Err(rejection(
                origin,
                head.status,
                &bytes,
                object.is_some() || request.method() == Method::DELETE,
            ));
        }
        Ok(Response::from_parts(head, bytes.into()))
    }

    async fn pool(&self, origin: &str) -> io::Result<Arc<Client>> {
        if let Some(pool) = self.pools.lock().get(origin) {
            return Ok(pool.clone());
        }

        let pool = Endpoint::parse(origin, self.ca_file.clone()).map_err(io::Error::other)?.client().await?;
        Ok(self.pools.lock().entry(origin.to_owned()).or_insert_with(|| Arc::new(pool)).clone())
    }
}

/// Keeps only the error's code: S3 repeats the request's headers in the body, including its session token.
fn rejection(origin: &str, status: StatusCode, body: &[u8], is_for_object: bool) -> AttemptError {
    let body = String::from_utf8_lossy(body);
    let code = body.split_once("<Code>").and_then(|(_, rest)| rest.split_once('<')).map(|(code, _)| code);
    let code = code.filter(|code| is_name(code));
    let hint = match (status.as_u16(), code) {
        (404, None | Some("NoSuchKey" | "BlobNotFound")) if is_for_object => {
            return AttemptError::Permanent(Error::not_found());
        }
        (404, _) => ": check that the bucket exists",
        (301, _) | (_, Some("AuthorizationHeaderMalformed")) => ": check semel.object.store.region",
        (_, Some("RequestTimeTooSkewed")) => ": check this host's clock",
        (401 | 403, _) => ": check the credentials and their permissions",
        _ => "",
    };
    let shown = code.map(|code| format!(" ({code})")).unwrap_or_default();
    let error = Error::new(format!("{origin} responded with {status}{shown}{hint}"));
    match (status.as_u16(), code) {
        (408 | 429 | 500 | 502.., _) | (_, Some("RequestTimeout")) => AttemptError::Retriable(error),
        _ => AttemptError::Permanent(error),
    }
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (mut head, body) = request.into_parts();
        // A compressed response would lack the object's length.
        head.headers.insert(ACCEPT_ENCODING, HeaderValue::from_static("identity"));
        let request = Request::from_parts(head, body.collect().await?.to_bytes());
        self.send(&request).await.map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))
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
