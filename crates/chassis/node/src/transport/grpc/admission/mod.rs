//! The layer that takes each client's call from its principal's shares: the call, its messages, their entries, and its responses.

mod buffers;
mod entries;
mod gzip;
mod messages;

use std::{
    convert::Infallible,
    pin::Pin,
    sync::{Arc, LazyLock},
    task::{Context, Poll},
};

use bytes::Bytes;
use futures::{
    FutureExt as _,
    future::{BoxFuture, Either},
};
use http_body::Frame;
use parking_lot::Mutex;
use semel_model::ANONYMOUS;
use semel_proto::v1::{Error, ErrorCode};
use semel_runtime::budget::{Acquire, Budget, Permit, Principal, Share, memory, request_entries_max};
use tonic::{
    Status,
    body::Body,
    codegen::{
        Service,
        http::{HeaderMap, Request, Response},
    },
};

pub(crate) use self::buffers::Buffers;
pub(super) use self::entries::Method;
pub use self::messages::{Grants, admit_messages};
use self::{
    entries::Counter,
    messages::{Check, Verdict},
};
use super::{
    Peer,
    encoded::{Encoded, trailers},
};
use crate::identity::caller::Caller;

static REQUEST_BYTES: LazyLock<Budget> =
    LazyLock::new(|| Budget::of_memory(memory::GRPC_REQUESTS, 128 << 20));
static REQUEST_ENTRIES: LazyLock<Budget> =
    LazyLock::new(|| Budget::new("grpc_request_entries", 2 * request_entries_max()));
/// A stream keeps the buffers of its largest request and response, also while it is idle.
static STREAM_BYTES: LazyLock<Budget> = LazyLock::new(|| Budget::of_memory(memory::GRPC_STREAMS, usize::MAX));

/// Up to here a message counts only as a part of its call, so heartbeats never wait behind large requests.
const SMALL_BYTES: usize = 4 << 10;
const SMALL_ENTRIES: usize = 128;
/// With more entries, a call does not keep a network thread.
const LARGE_ENTRIES: usize = 8192;
/// These admit their messages by budgets of their own. Publish waits for other calls, so it must hold nothing that they need.
const PRODUCE: &str = "/semel.v1.LogService/Produce";
const MESSAGING: [&str; 2] = ["/semel.v1.MessagingService/", "/semel.jobs.v1.JobService/"];

/// FetchMany too.
const FETCH: &str = "/semel.v1.LogService/Fetch";

/// Where a call's responses count. A service takes from it before it makes a large one. Nodes' calls have no such extension.
#[derive(Clone, Debug)]
pub struct ResponseShare(pub Share);

/// A message above this has one large record or batch: no fetch asks for as much.
const LARGE_RESPONSE_BYTES: usize = 9 << 20;

impl ResponseShare {
    /// What counts a message of this size instead, so that small ones do not wait behind a few large ones that are read slowly.
    #[must_use]
    pub fn apart(&self, bytes: usize) -> Option<Share> {
        apart(&self.0, bytes)
    }
}

fn apart(share: &Share, bytes: usize) -> Option<Share> {
    (bytes > LARGE_RESPONSE_BYTES).then(|| buffers::LARGE_RESPONSES.of(share.principal().clone()))
}

/// The buffers of a stream's responses, which count until its call is over. Nodes' calls have no such extension.
#[derive(Clone, Debug)]
pub struct StreamBuffers {
    permit: Arc<Mutex<Permit>>,
    /// How many times its largest response they take.
    copies: usize,
}

impl StreamBuffers {
    /// Takes room for a response. Errors: THROTTLING_QUOTA_EXCEEDED.
    pub fn fit(&self, bytes: usize) -> Result<(), Error> {
        grow(&mut self.permit.lock(), bytes * self.copies)
    }

    /// Whether it has room for a response of this size. If it `may_grow`, it takes that unless further streams would then lack theirs.
    #[must_use]
    pub fn afford(&self, bytes: usize, may_grow: bool) -> bool {
        let mut permit = self.permit.lock();
        let more = (bytes * self.copies).saturating_sub(permit.amount());
        more == 0
            || may_grow && permit.share().held() + more <= permit.share().limit() / 4 && permit.try_grow(more)
    }
}

#[derive(Clone)]
pub(super) struct Admit<S> {
    pub(super) inner: S,
    pub(super) calls: Budget,
    pub(super) is_closed: bool,
}

impl<S> Service<Request<Body>> for Admit<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
    S::Future: Send + 'static,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Either<S::Future, BoxFuture<'static, Result<Response<Body>, Infallible>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        if let Err(refusal) = gzip::decompress(&mut request) {
            return Either::Right(Box::pin(async { Ok(refusal.into_http()) }));
        }
        let (peer, path) = (request.extensions_mut().remove::<Peer>(), request.uri().path());
        let (Some(peer), Some(Caller::User(user))) = (peer, request.extensions().get()) else {
            return Either::Left(self.inner.call(request));
        };
        let Some(method) = Method::at(path) else { return Either::Left(self.inner.call(request)) };
        // At an open node that may be a node too.
        let (is_tenant, principal) = (self.is_closed || **user != *ANONYMOUS, Principal::User(user.clone()));
        let weight = if is_tenant { 1 + header_bytes(request.headers()) / SMALL_BYTES } else { 0 };
        let Some(call) = self.calls.of(principal.clone()).try_acquire(weight) else {
            let why = "the user has too many gRPC calls open at this node";
            let refusal = Error::new(ErrorCode::ThrottlingQuotaExceeded, why).into_status();
            return Either::Right(Box::pin(async { Ok(refusal.into_http()) }));
        };
        let held = Arc::<Mutex<Held>>::default();
        let is_messaging = MESSAGING.iter().any(|service| path.starts_with(service));
        // Whoever reads records may be a node too, but one that always takes its responses.
        let is_counted = is_tenant || is_messaging || path.starts_with(FETCH);
        let check = Limits {
            counter: (!is_messaging).then(Counter::default),
            takes_bytes: !method.streams_requests && !is_messaging && !path.starts_with(PRODUCE),
            buffer: ((is_counted || path.starts_with(PRODUCE)) && method.streams_requests)
                .then(|| STREAM_BYTES.of(principal.clone()).charge(0)),
            has_begun: false,
            method,
            principal: principal.clone(),
            held: held.clone(),
        };
        // A buffer grows by doubling. Subscribe has that of its call to the leader, and a queued response.
        let copies = if is_messaging { 3 } else { 2 };
        // Acknowledgements are small, and must not be cut off.
        let buffer = (method.streams_responses && !path.starts_with(PRODUCE)).then(|| StreamBuffers {
            permit: Arc::new(STREAM_BYTES.of(principal.clone()).charge(0).into()),
            copies,
        });
        let share = buffers::RESPONSES.of(principal);
        if is_counted {
            request.extensions_mut().insert(ResponseShare(share.clone()));
            if let Some(buffer) = &buffer {
                request.extensions_mut().insert(buffer.clone());
            }
        }
        messages::add_check(&mut request, Box::new(check));
        let mut response = Box::pin(self.inner.call(request));
        Either::Right(Box::pin(async move {
            let response = std::future::poll_fn(|cx| {
                let is_large = held.lock().is_large;
                semel_runtime::off_worker_if(is_large, || response.as_mut().poll(cx))
            });
            let response = response.await?;
            let request =
                if method.streams_responses { Vec::new() } else { std::mem::take(&mut held.lock().permits) };
            let buffer = buffer.filter(|_| response.extensions().get::<Encoded>().is_none());
            Ok(response.map(|body| {
                if is_counted {
                    Body::new(Responses { body, peer, share, request, buffer, _call: call })
                } else {
                    body
                }
            }))
        }))
    }
}

pub(super) fn header_bytes(headers: &HeaderMap) -> usize {
    /// RFC 9113, section 6.5.2.
    const OVERHEAD: usize = 32;
    headers.iter().map(|(name, value)| name.as_str().len() + value.len() + OVERHEAD).sum()
}

/// What a single request holds until its response is encoded.
#[derive(Default)]
struct Held {
    permits: Vec<Permit>,
    is_large: bool,
}

struct Limits {
    method: &'static Method,
    principal: Principal,
    counter: Option<Counter>,
    takes_bytes: bool,
    has_begun: bool,
    buffer: Option<Permit>,
    held: Arc<Mutex<Held>>,
}

impl Limits {
    fn hold(&self, acquire: Acquire, is_large: bool) -> BoxFuture<'static, ()> {
        let held = self.held.clone();
        async move {
            let permit = acquire.await;
            held.lock().permits.push(permit);
            if is_large {
                held.lock().is_large = true;
                tokio::task::yield_now().await;
            }
        }
        .boxed()
    }
}

impl Check for Limits {
    fn begin(&mut self, length: usize) -> Verdict {
        if std::mem::replace(&mut self.has_begun, true) && !self.method.streams_requests {
            return Err(invalid("this method takes one message".to_owned()));
        }
        self.buffer.iter_mut().try_for_each(|buffer| grow(buffer, length)).map_err(Error::into_status)?;
        self.counter = self.counter.take().map(|_| Counter::new(self.method, length));
        let acquire = || self.hold(REQUEST_BYTES.of(self.principal.clone()).acquire(length), false);
        Ok((self.takes_bytes && length > SMALL_BYTES).then(acquire))
    }

    fn piece(&mut self, bytes: &[u8], is_last: bool) -> Verdict {
        let Some(counter) = &mut self.counter else { return Ok(None) };
        let entries = counter
            .feed(bytes)
            .ok_or_else(|| invalid("the request is not a valid protobuf message".to_owned()))?;
        let entries_max = request_entries_max();
        if entries > entries_max {
            return Err(invalid(format!(
                "a request may have at most {entries_max} entries, and fewer with long names"
            )));
        }
        let acquire = || {
            self.hold(REQUEST_ENTRIES.of(self.principal.clone()).acquire(entries), entries > LARGE_ENTRIES)
        };
        Ok((is_last && entries > SMALL_ENTRIES && !self.method.streams_requests).then(acquire))
    }
}

fn grow(buffer: &mut Permit, bytes: usize) -> Result<(), Error> {
    if bytes <= buffer.amount().max(4 * SMALL_BYTES) || buffer.try_grow(bytes - buffer.amount()) {
        return Ok(());
    }
    let why = "the user has too many streams with large messages at this node";
    Err(Error::new(ErrorCode::ThrottlingQuotaExceeded, why))
}

fn invalid(why: String) -> Status {
    Error::new(ErrorCode::InvalidRequest, why).into_status()
}

struct Responses {
    body: Body,
    peer: Peer,
    share: Share,
    request: Vec<Permit>,
    buffer: Option<StreamBuffers>,
    _call: Permit,
}

impl http_body::Body for Responses {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let Self { body, peer, share, request, buffer, .. } = self.get_mut();
        Pin::new(&mut *body).poll_frame(cx).map_ok(|frame| {
            request.clear();
            if let (Some(bytes), Some(buffers)) = (frame.data_ref(), &*buffer)
                && let Err(refusal) = buffers.fit(bytes.len())
            {
                (*body, *buffer) = (Body::empty(), None);
                return Frame::trailers(trailers(refusal.into_status()));
            }
            frame.map_data(|bytes| peer.buffers().response(bytes, share, !peer.is_node()))
        })
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}
