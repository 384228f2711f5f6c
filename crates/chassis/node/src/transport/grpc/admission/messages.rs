//! Lets a call's messages in one by one, before they are in memory. Until then HTTP/2's windows hold the client back.
//!
//! ```text
//!  gRPC body:  flag  length (u32)  message  │ flag  length  message  │ …
//!              └─ held back until ─┘        └ the next only when this one is through
//!                 there is room
//! ```
//!
//! A connection's calls share its window and its socket, so those that are held back can keep one that was let in from arriving, whose
//! room they wait for. They are refused then.

use std::{
    collections::VecDeque,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt as _, future::BoxFuture};
use http_body::Frame;
use parking_lot::Mutex;
use semel_proto::v1::{Error, ErrorCode};
use tokio::{
    sync::{Notify, futures::OwnedNotified},
    time::{Instant, Sleep},
};
use tonic::{Status, body::Body, codegen::http::Request};

/// How long a message may take to arrive once it is let in: it keeps its room from its principal's others.
const ARRIVE_WITHIN: Duration = Duration::from_secs(30);
/// After so long without a byte, it is taken to be blocked.
const BLOCKED_AFTER: Duration = Duration::from_secs(1);
/// Up to this length, a message that is held back blocks none.
const HARMLESS_BYTES: usize = 4 << 10;
/// Flag and length.
const PREFIX_BYTES: usize = 5;

/// Whether bytes go on at once, after a wait, or never.
pub(super) type Verdict = Result<Option<BoxFuture<'static, ()>>, Status>;

/// Tells the calls of one connection that a message is blocked. Each has it as an extension.
#[derive(Clone, Debug, Default)]
pub(crate) struct Blocked(Arc<Notify>);

/// The check of a call's messages.
pub(super) trait Check: Send {
    fn begin(&mut self, length: usize) -> Verdict;

    fn piece(&mut self, _bytes: &[u8], _is_last: bool) -> Verdict {
        Ok(None)
    }
}

impl<F: FnMut(usize) -> Verdict + Send> Check for F {
    fn begin(&mut self, length: usize) -> Verdict {
        self(length)
    }
}

/// What the messages of one call were let in with, in their order. Whoever takes a message takes its grant.
#[derive(Debug)]
pub struct Grants<T>(Mutex<VecDeque<T>>);

impl<T> Grants<T> {
    /// Of the oldest message whose grant was not taken yet.
    pub fn take(&self) -> Option<T> {
        self.0.lock().pop_front()
    }
}

/// Lets each message in when `room` has granted its length. One of more than `bytes_max` takes no room: the service is to refuse it.
pub fn admit_messages<T: Send + 'static>(
    request: &mut Request<Body>,
    bytes_max: usize,
    mut room: impl FnMut(usize) -> BoxFuture<'static, T> + Send + 'static,
) -> Arc<Grants<T>> {
    let grants = Arc::new(Grants(Mutex::default()));
    let filled = grants.clone();
    let check = move |length| -> Verdict {
        let filled = filled.clone();
        Ok((length <= bytes_max)
            .then(|| room(length).map(move |grant| filled.0.lock().push_back(grant)).boxed()))
    };
    add_check(request, Box::new(check));
    grants
}

pub(super) fn add_check(request: &mut Request<Body>, check: Box<dyn Check>) {
    *request.body_mut() = Body::new(Checked {
        body: std::mem::take(request.body_mut()),
        check,
        prefix: Vec::new(),
        left: 0,
        rest: Bytes::new(),
        held: None,
        blocked: request.extensions().get::<Blocked>().cloned().unwrap_or_default(),
        blocking: None,
        arrival: None,
    });
}

/// A message that was let in, and is waited for.
struct Arrival {
    deadline: Instant,
    check: Pin<Box<Sleep>>,
    /// The bytes that were to come at the last check.
    left: usize,
}

struct Checked {
    body: Body,
    check: Box<dyn Check>,
    prefix: Vec<u8>,
    /// Bytes of the message that are to come; 0 between messages.
    left: usize,
    /// Came from `body` and was not checked yet.
    rest: Bytes,
    held: Option<(Bytes, BoxFuture<'static, ()>)>,
    blocked: Blocked,
    /// Set while a message is held back.
    blocking: Option<Pin<Box<OwnedNotified>>>,
    arrival: Option<Arrival>,
}

impl Checked {
    /// `None`: `rest` ends within a prefix.
    fn check_rest(&mut self) -> Option<(Verdict, Bytes)> {
        if self.left > 0 {
            let piece = self.rest.split_to(self.rest.len().min(self.left));
            self.left -= piece.len();
            return Some((self.check.piece(&piece, self.left == 0), piece));
        }
        self.prefix
            .extend_from_slice(&self.rest.split_to(self.rest.len().min(PREFIX_BYTES - self.prefix.len())));
        let [_, length @ ..] = *self.prefix.first_chunk::<PREFIX_BYTES>()?;
        (self.left, self.arrival) = (u32::from_be_bytes(length) as usize, None);
        Some((self.check.begin(self.left), std::mem::take(&mut self.prefix).into()))
    }

    /// Ready with the refusal of a message that is held back.
    fn poll_blocking(&mut self, cx: &mut Context<'_>) -> Poll<Status> {
        if self.left <= HARMLESS_BYTES {
            return Poll::Pending;
        }
        ready!(
            self.blocking
                .get_or_insert_with(|| Box::pin(self.blocked.0.clone().notified_owned()))
                .as_mut()
                .poll(cx)
        );
        // Its place in the queue is free at once.
        (self.held, self.blocking) = (None, None);
        let why = "the connection has more large requests in flight than the node has memory for; this one had no effect";
        Poll::Ready(Error::new(ErrorCode::ThrottlingQuotaExceeded, why).into_status())
    }

    /// Ready with the error of a message that does not arrive.
    fn poll_late(&mut self, cx: &mut Context<'_>) -> Poll<Status> {
        let arrival = self.arrival.get_or_insert_with(|| Arrival {
            deadline: Instant::now() + ARRIVE_WITHIN,
            check: Box::pin(tokio::time::sleep(BLOCKED_AFTER)),
            left: self.left,
        });
        loop {
            ready!(arrival.check.as_mut().poll(cx));
            if Instant::now() >= arrival.deadline {
                return Poll::Ready(Status::deadline_exceeded(format!(
                    "the request did not arrive within {ARRIVE_WITHIN:?}"
                )));
            }
            if std::mem::replace(&mut arrival.left, self.left) == self.left {
                self.blocked.0.notify_waiters();
            }
            arrival.check.as_mut().reset(Instant::now() + BLOCKED_AFTER);
        }
    }
}

impl http_body::Body for Checked {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        loop {
            if let Some((_, wait)) = &mut this.held {
                if wait.as_mut().poll(cx).is_pending() {
                    return this.poll_blocking(cx).map(|refusal| Some(Err(refusal)));
                }
                this.blocking = None;
                return Poll::Ready(this.held.take().map(|(bytes, _)| Ok(Frame::data(bytes))));
            }
            if this.rest.is_empty() {
                this.rest = match Pin::new(&mut this.body).poll_frame(cx) {
                    Poll::Ready(Some(Ok(frame))) if frame.is_data() => frame.into_data().unwrap_or_default(),
                    Poll::Pending if this.left > 0 => return this.poll_late(cx).map(|late| Some(Err(late))),
                    other => return other,
                };
            } else if let Some((verdict, bytes)) = this.check_rest() {
                match verdict? {
                    Some(wait) => this.held = Some((bytes, wait)),
                    None => return Poll::Ready(Some(Ok(Frame::data(bytes)))),
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use http_body::Body as _;
    use semel_runtime::budget::{Budget, Principal};

    use super::*;

    fn message(size: usize) -> Vec<u8> {
        [0].into_iter().chain((size as u32).to_be_bytes()).chain((0..size).map(|at| at as u8)).collect()
    }

    /// What it passes on before it ends or waits.
    fn read(body: &mut Body) -> Vec<u8> {
        let mut seen = Vec::new();
        while let Poll::Ready(Some(frame)) =
            Pin::new(&mut *body).poll_frame(&mut Context::from_waker(Waker::noop()))
        {
            seen.extend(frame.unwrap().into_data().unwrap());
        }
        seen
    }

    #[tokio::test]
    async fn a_message_waits_for_room_wherever_the_chunks_are_cut() {
        let (first, second) =
            ([message(0), message(101), message(60)].concat(), [message(70), message(1)].concat());
        for size in [1, 2, 3, 7, 64, 1000] {
            let chunks: Vec<_> = [&first[..], &second]
                .concat()
                .chunks(size)
                .map(|one| Ok::<_, Status>(one.to_vec()))
                .collect();
            let (mut request, budget) = (
                Request::new(Body::new(axum::body::Body::from_stream(futures::stream::iter(chunks)))),
                Budget::new("test", 100),
            );
            let share = budget.of(Principal::Node);
            let grants = admit_messages(&mut request, 100, move |length| share.acquire(length).boxed());
            let mut body = request.into_body();
            assert_eq!(
                (read(&mut body), budget.used()),
                (first.clone(), 60),
                "what is too large takes no room"
            );
            while grants.take().is_some() {}
            assert_eq!((read(&mut body), budget.used()), (second.clone(), 71));
        }
    }
}
