//! What HTTP/2 buffers for one connection: requests that no service has read, and responses that the client has not.
//!
//! The library bounds these only for each connection or stream, and a principal may have thousands.

use std::{
    pin::Pin,
    sync::{Arc, LazyLock, OnceLock},
    task::{Context, Poll, Waker},
    time::Duration,
};

use bytes::Bytes;
use http_body::{Body as _, Frame};
use parking_lot::Mutex;
use semel_runtime::budget::{Budget, Permit, Principal, Share, decoding, memory};
use tokio::time::{Instant, Sleep};
use tokio_util::sync::CancellationToken;
use tonic::{Status, body::Body};

use super::messages::Blocked;
use crate::transport::grpc::{CONNECTION_WINDOW_BYTES, Keepalive};

static UNREAD: LazyLock<Budget> = LazyLock::new(|| Budget::of_memory(memory::GRPC_UNREAD, 256 << 20));
pub(super) static RESPONSES: LazyLock<Budget> =
    LazyLock::new(|| Budget::of_memory(memory::GRPC_RESPONSES, 256 << 20));
pub(super) static LARGE_RESPONSES: LazyLock<Budget> =
    LazyLock::new(|| Budget::of_memory(memory::GRPC_LARGE_RESPONSES, 512 << 20));

/// The responses and the requests that a connection may have, whatever its principal's others have.
const FREE_BYTES: usize = 64 << 10;
const FREE_UNREAD_BYTES: usize = 16 << 10;
/// How long a client may leave responses unread while its principal lacks room.
const STALL_MAX: Duration = Duration::from_secs(20);
/// How often a connection that is not read asks for room again.
const RETRY: Duration = Duration::from_millis(100);
/// The same if what it is charged with may be for calls that are over: the time for the others to take theirs.
const SHORT_RETRY: Duration = Duration::from_millis(1);
/// RFC 9113, sections 3.4 and 4.1.
const PREFACE_BYTES: usize = 24;
const FRAME_HEADER_BYTES: usize = 9;

#[derive(Debug)]
pub(crate) struct Buffers {
    unread: Mutex<Unread>,
    unsent: Mutex<Unsent>,
    close: CancellationToken,
    /// The answer to a ping cannot arrive while the connection is not read.
    pub(crate) keepalive: OnceLock<Keepalive>,
    pub(crate) blocked: Blocked,
}

#[derive(Debug)]
struct Unread {
    header: Vec<u8>,
    /// Of the frame that is arriving: the bytes to come, and its size if it is DATA.
    frame: (usize, usize),
    /// Errs upwards by what comes for calls that are over, until every body has been read as far as it has come.
    bytes: usize,
    /// Those that have not.
    bodies: usize,
    permit: Permit,
    paused: Option<(Waker, Pin<Box<Sleep>>)>,
}

#[derive(Debug)]
struct Unsent {
    bytes: usize,
    moved_at: Instant,
}

impl Buffers {
    pub(crate) fn new(close: CancellationToken) -> Self {
        let permit = UNREAD.of(Principal::Unauthenticated).charge(0);
        let unread = Unread {
            header: Vec::new(),
            frame: (PREFACE_BYTES, 0),
            bytes: 0,
            bodies: 0,
            permit,
            paused: None,
        };
        Self {
            unread: Mutex::new(unread),
            unsent: Mutex::new(Unsent { bytes: 0, moved_at: Instant::now() }),
            close,
            keepalive: OnceLock::new(),
            blocked: Blocked::default(),
        }
    }

    pub(crate) fn belong_to(&self, principal: &Principal) {
        self.unread.lock().permit = UNREAD.of(principal.clone()).charge(0);
    }

    /// Closes the connection if its client does not read, and its principal needs the room. Keepalives bring every connection here.
    pub(crate) fn cut_if_stalled(&self) {
        let is_stalled = |unsent: &Unsent| unsent.bytes > FREE_BYTES && unsent.moved_at.elapsed() > STALL_MAX;
        if is_stalled(&self.unsent.lock()) {
            let principal = self.unread.lock().permit.share().principal().clone();
            // One large message may fill its budget by itself.
            if RESPONSES.of(principal.clone()).is_exhausted()
                || LARGE_RESPONSES.of(principal.clone()).has_waiters()
            {
                self.cut(&principal);
            }
        }
    }

    /// Ready when the socket may be read.
    pub(crate) fn poll_room(&self, cx: &mut Context<'_>) -> Poll<()> {
        let unread = &mut *self.unread.lock();
        loop {
            let more = unread.bytes.saturating_sub(FREE_UNREAD_BYTES + unread.permit.amount());
            if more == 0 || unread.permit.try_grow(more) {
                unread.paused = None;
                return Poll::Ready(());
            }
            self.keepalive.get().inspect(|keepalive| keepalive.suspend(keepalive.interval()));
            let pause = if unread.bodies == 0 { SHORT_RETRY } else { RETRY };
            let (_, retry) = unread
                .paused
                .get_or_insert_with(|| (cx.waker().clone(), Box::pin(tokio::time::sleep(pause))));
            std::task::ready!(retry.as_mut().poll(cx));
            unread.paused = None;
            unread.consume(0);
        }
    }

    /// Counts the DATA frames among bytes from the socket.
    pub(crate) fn received(&self, mut bytes: &[u8]) {
        let unread = &mut *self.unread.lock();
        while !bytes.is_empty() {
            let (left, data) = &mut unread.frame;
            let wanted = if *left > 0 { *left } else { FRAME_HEADER_BYTES - unread.header.len() };
            let (taken, rest) = bytes.split_at(wanted.min(bytes.len()));
            bytes = rest;
            if *left > 0 {
                *left -= taken.len();
                if *left == 0 {
                    unread.bytes = (unread.bytes + *data).min(CONNECTION_WINDOW_BYTES as usize);
                }
                continue;
            }
            unread.header.extend_from_slice(taken);
            if let Some(&[a, b, c, kind, ..]) = unread.header.first_chunk::<FRAME_HEADER_BYTES>() {
                let length = u32::from_be_bytes([0, a, b, c]) as usize;
                unread.frame = (length, if kind == 0 { length } else { 0 });
                unread.header.clear();
            }
        }
    }

    pub(crate) fn request(self: &Arc<Self>, body: Body) -> Body {
        self.unread.lock().bodies += 1;
        Body::new(RequestBody { body, buffers: self.clone(), may_have_more: true })
    }

    /// The same bytes, which count until they are written. A response exists already, so only closing the connection sheds it.
    pub(super) fn response(self: &Arc<Self>, bytes: Bytes, share: &Share, may_close: bool) -> Bytes {
        let apart = super::apart(share, bytes.len());
        let share = apart.as_ref().unwrap_or(share);
        let mut unsent = self.unsent.lock();
        if unsent.bytes <= FREE_BYTES {
            unsent.moved_at = Instant::now();
        }
        unsent.bytes += bytes.len();
        if may_close
            && unsent.bytes > FREE_BYTES
            && share.held() > 2 * (share.limit() + decoding::record_bytes_max())
        {
            self.cut(share.principal());
        }
        Bytes::from_owner(Sending { _permit: share.charge(bytes.len()), bytes, buffers: self.clone() })
    }

    fn cut(&self, principal: &Principal) {
        if !self.close.is_cancelled() {
            tracing::info!(
                ?principal,
                "closing a gRPC connection: its user leaves too many responses unread"
            );
            self.close.cancel();
        }
    }
}

impl Unread {
    fn consume(&mut self, bytes: usize) {
        self.bytes = if self.bodies == 0 { 0 } else { self.bytes.saturating_sub(bytes) };
        let charged = self.bytes.saturating_sub(FREE_UNREAD_BYTES);
        if charged <= self.permit.amount() {
            self.permit.resize(charged);
            if let Some((connection, _)) = self.paused.take() {
                connection.wake();
            }
        }
    }
}

struct RequestBody {
    body: Body,
    buffers: Arc<Buffers>,
    may_have_more: bool,
}

impl RequestBody {
    fn took(&mut self, bytes: usize, may_have_more: bool) {
        let had_more = std::mem::replace(&mut self.may_have_more, may_have_more);
        if had_more || may_have_more || bytes > 0 {
            let mut unread = self.buffers.unread.lock();
            unread.bodies = unread.bodies + usize::from(may_have_more) - usize::from(had_more);
            unread.consume(bytes);
        }
    }
}

impl http_body::Body for RequestBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let polled = Pin::new(&mut self.body).poll_frame(cx);
        match &polled {
            Poll::Ready(Some(Ok(frame))) => self.took(frame.data_ref().map_or(0, Bytes::len), true),
            _ => self.took(0, false),
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        let (mut cx, mut left_over) = (Context::from_waker(Waker::noop()), 0);
        while left_over < CONNECTION_WINDOW_BYTES as usize
            && let Poll::Ready(Some(Ok(frame))) = Pin::new(&mut self.body).poll_frame(&mut cx)
        {
            left_over += frame.data_ref().map_or(0, Bytes::len);
        }
        self.took(left_over, false);
    }
}

struct Sending {
    bytes: Bytes,
    buffers: Arc<Buffers>,
    _permit: Permit,
}

impl AsRef<[u8]> for Sending {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Sending {
    fn drop(&mut self) {
        let mut unsent = self.buffers.unsent.lock();
        unsent.bytes -= self.bytes.len();
        // Heartbeats beside stalled streams are no progress.
        if self.bytes.len() > super::SMALL_BYTES {
            unsent.moved_at = Instant::now();
        }
    }
}
