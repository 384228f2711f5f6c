//! One connection to a broker, with one call at a time.

use std::{collections::BTreeMap, fmt, io, ops::RangeInclusive, sync::Arc, time::Duration};

use bytes::{BufMut as _, Bytes};
use futures::FutureExt as _;
use semel_kafka_wire::{
    ApiKey, ApiRequest, Chunk, ErrorCode, KString, Message as _, Reader, Request, ResponseHeader,
    encode_request, support,
};
use semel_metadata::mirror::CLIENT_ID;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    time::{Instant, sleep_until, timeout},
};

use crate::kafka_client::{Endpoint, Error, credentials::tls, error::ErrorKind};

/// The longest that one request or response may take, even if bytes keep arriving.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(300);
const THROTTLE_MAX: Duration = Duration::from_secs(300);
/// A larger response is decoded off the network threads, unless it is mostly record batches.
const INLINE_DECODE_BYTES_MAX: usize = 1 << 20;

/// An authenticated connection. It never reconnects or resends. After an error or a dropped future, it is unusable.
pub struct Connection {
    stream: Box<dyn Stream>,
    correlation_id: i32,
    pub(crate) endpoint: Arc<Endpoint>,
    pub(crate) address: String,
    /// What the broker supports.
    pub(crate) versions: BTreeMap<ApiKey, RangeInclusive<i16>>,
    pub(crate) reauthenticate_at: Option<Instant>,
    opened_at: Instant,
    throttled_until: Option<Instant>,
    /// Set during a request, so it stays set if that fails or is dropped.
    is_broken: bool,
}

pub(crate) trait Stream: AsyncRead + AsyncWrite + Unpin + Send + Sync {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send + Sync> Stream for T {}

/// What one response may cost.
#[derive(Clone, Copy)]
pub(crate) struct ResponseLimits {
    /// How long the connection may make no progress.
    pub(crate) idle_timeout: Duration,
    pub(crate) bytes_max: usize,
}

impl ResponseLimits {
    pub(crate) const READ: Self = Self { idle_timeout: Duration::from_secs(15), bytes_max: 128 << 20 };
    /// Longer than a broker waits for its replicas, so that the outcome is usually known.
    pub(crate) const WRITE: Self = Self { idle_timeout: Duration::from_secs(40), ..Self::READ };
    pub(crate) const HANDSHAKE: Self = Self { bytes_max: 1 << 20, ..Self::READ };
}

impl Connection {
    pub(crate) fn new(stream: Box<dyn Stream>, endpoint: Arc<Endpoint>, address: String) -> Self {
        Self {
            stream,
            correlation_id: 0,
            endpoint,
            address,
            versions: BTreeMap::new(),
            reauthenticate_at: None,
            opened_at: Instant::now(),
            throttled_until: None,
            is_broken: false,
        }
    }

    /// Whether it is usable and not known to be closed. Ask before a write, because brokers close idle connections.
    pub fn is_open(&mut self) -> bool {
        self.is_broken = self.is_broken || self.stream.read(&mut [0]).now_or_never().is_some();
        !self.is_broken
    }

    pub(crate) fn age(&self) -> Duration {
        self.opened_at.elapsed()
    }

    /// The highest of the `wanted` versions that both sides support.
    pub(crate) fn version(&self, key: ApiKey, wanted: RangeInclusive<i16>) -> Result<i16, Error> {
        let common = self.versions.get(&key).zip(support(key)).and_then(|(theirs, ours)| {
            let highest = ours.stable_max.min(*theirs.end()).min(*wanted.end());
            (highest >= ours.min.max(*theirs.start()).max(*wanted.start())).then_some(highest)
        });
        common.ok_or_else(|| {
            let (min, max) = wanted.into_inner();
            let message =
                format!("{} does not support {key} requests of versions {min} to {max}", self.address);
            Error::new(ErrorKind::Refused(ErrorCode::UnsupportedVersion), message)
        })
    }

    /// Delays the next request (KIP-219).
    pub(crate) fn throttle(&mut self, time_ms: i32) {
        let time = Duration::from_millis(time_ms.try_into().unwrap_or(0)).min(THROTTLE_MAX);
        self.throttled_until = (!time.is_zero()).then(|| Instant::now() + time);
    }

    /// Sends a request once the throttle time has passed, logging in again first if that is due.
    pub(crate) async fn send<R: ApiRequest>(
        &mut self,
        request: R,
        version: i16,
        limits: ResponseLimits,
    ) -> Result<R::Response, Error> {
        self.begin().await?;
        let response = self.exchange(request, version, limits).await?;
        self.is_broken = false;
        Ok(response)
    }

    /// Like [`send`](Self::send), with two requests in one round trip. A broker handles them in order, and the first response must be small.
    pub(crate) async fn send_two<R: ApiRequest, S: ApiRequest>(
        &mut self,
        (first, first_version): (R, i16),
        (second, second_version): (S, i16),
        limits: ResponseLimits,
    ) -> Result<(R::Response, S::Response), Error> {
        self.begin().await?;
        let first_id = self.write_request(first.into(), first_version, limits).boxed().await?;
        let second_id = self.write_request(second.into(), second_version, limits).boxed().await?;
        let first = self.receive::<R>(first_id, first_version, limits).await?;
        let second = self.receive::<S>(second_id, second_version, limits).await?;
        self.is_broken = false;
        Ok((first, second))
    }

    async fn begin(&mut self) -> Result<(), Error> {
        if std::mem::replace(&mut self.is_broken, true) {
            return Err(Error::unavailable(format!("the connection to {} was interrupted", self.address)));
        }
        if let Some(until) = self.throttled_until.take() {
            sleep_until(until).await;
        }
        if self.reauthenticate_at.is_some_and(|at| at <= Instant::now()) {
            self.reauthenticate().boxed().await?;
        }
        Ok(())
    }

    /// One request and its response, and nothing else.
    pub(crate) async fn exchange<R: ApiRequest>(
        &mut self,
        request: R,
        version: i16,
        limits: ResponseLimits,
    ) -> Result<R::Response, Error> {
        let id = self.write_request(request.into(), version, limits).boxed().await?;
        self.receive::<R>(id, version, limits).await
    }

    async fn receive<R: ApiRequest>(
        &mut self,
        id: i32,
        version: i16,
        limits: ResponseLimits,
    ) -> Result<R::Response, Error> {
        let mut body = self.read_response((R::KEY, id), version, limits).boxed().await?;
        let is_large = R::KEY != ApiKey::Fetch && body.remaining() > INLINE_DECODE_BYTES_MAX;
        let mut decode = || R::Response::decode(&mut body, version);
        let response = if is_large { semel_env::blocking(decode) } else { decode() };
        response.map_err(|cause| self.malformed(R::KEY, &cause))
    }

    /// Returns its correlation id.
    async fn write_request(
        &mut self,
        request: Request,
        version: i16,
        limits: ResponseLimits,
    ) -> Result<i32, Error> {
        let key = request.key();
        self.correlation_id = self.correlation_id.checked_add(1).unwrap_or(0);
        let frame =
            encode_request(self.correlation_id, Some(KString::from_static(CLIENT_ID)), version, &request)
                .map_err(|cause| Error::permanent(format!("cannot encode the {key} request: {cause}")))?;
        let written = timeout(TRANSFER_TIMEOUT, self.write(frame.into_chunks(), limits.idle_timeout)).await;
        written.unwrap_or_else(|elapsed| Err(elapsed.into())).map_err(|cause| self.failed(key, &cause))?;
        Ok(self.correlation_id)
    }

    async fn read_response(
        &mut self,
        (key, id): (ApiKey, i32),
        version: i16,
        limits: ResponseLimits,
    ) -> Result<Reader, Error> {
        let frame =
            timeout(TRANSFER_TIMEOUT, self.read(limits)).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
        let mut reader = Reader::new(frame.map_err(|cause| self.failed(key, &cause))?);
        let header =
            ResponseHeader::decode(&mut reader, key, version).map_err(|cause| self.malformed(key, &cause))?;
        if header.correlation_id != id {
            return Err(self.malformed(key, &"it has the correlation id of another request"));
        }
        Ok(reader)
    }

    async fn write(&mut self, chunks: Vec<Chunk>, idle_timeout: Duration) -> io::Result<()> {
        for chunk in chunks {
            // Only responses have external payloads.
            let Chunk::Bytes(bytes) = chunk else { return Err(io::ErrorKind::InvalidInput.into()) };
            for part in bytes.chunks(1 << 20) {
                timeout(idle_timeout, self.stream.write_all(part)).await??;
            }
        }
        timeout(idle_timeout, self.stream.flush()).await?
    }

    /// Reads a frame straight into the buffer from which its record batches are sliced.
    async fn read(&mut self, limits: ResponseLimits) -> io::Result<Bytes> {
        let prefix = timeout(limits.idle_timeout, self.stream.read_u32()).await??;
        let length = prefix as usize;
        if length > limits.bytes_max {
            let cause = match prefix.to_be_bytes() {
                [0x15 | 0x16, 3, ..] => {
                    "the listener uses TLS; set security.protocol to SSL or SASL_SSL in a credentials file"
                        .to_owned()
                }
                [b'H', b'T', b'T', b'P'] => "this is an HTTP server, not a Kafka listener".to_owned(),
                _ => format!("its size of {length} bytes is above the limit of {}", limits.bytes_max),
            };
            return Err(io::Error::new(io::ErrorKind::InvalidData, cause));
        }
        let mut frame = Vec::with_capacity(length).limit(length);
        while frame.has_remaining_mut() {
            if timeout(limits.idle_timeout, self.stream.read_buf(&mut frame)).await?? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(frame.into_inner().into())
    }

    fn malformed(&self, key: ApiKey, cause: &dyn fmt::Display) -> Error {
        Error::permanent(format!("{} sent an invalid {key} response: {cause}", self.address))
    }

    fn failed(&self, key: ApiKey, cause: &io::Error) -> Error {
        let address = &self.address;
        // With TLS 1.3, a client learns only at its first read that its certificate was refused.
        tls::explain(address, cause).unwrap_or_else(|| match cause.kind() {
            io::ErrorKind::InvalidData => self.malformed(key, cause),
            io::ErrorKind::TimedOut => {
                Error::unavailable(format!("the {key} request to {address} timed out"))
            }
            _ => Error::new(
                ErrorKind::Closed,
                format!("the connection to {address} was closed during the {key} request"),
            ),
        })
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection").field("address", &self.address).finish_non_exhaustive()
    }
}
