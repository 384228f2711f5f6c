//! Lets a call's messages in one by one, before they are in memory. Until then HTTP/2's windows hold the client back.
//!
//! ```text
//!  gRPC body:  flag  length (u32)  message  │ flag  length  message  │ …
//!              └─ held back until ─┘        └ the next only when this one is through
//!                 there is room
//! ```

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
use tokio::time::Sleep;
use tonic::{Status, body::Body};

/// How long a message may take to arrive once it is let in: it keeps its room from its principal's others.
const ARRIVE_WITHIN: Duration = Duration::from_secs(30);
/// Flag and length.
const PREFIX_BYTES: usize = 5;

/// Whether bytes go on at once, after a wait, or never.
pub(super) type Verdict = Result<Option<BoxFuture<'static, ()>>, Status>;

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
    body: &mut Body,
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
    *body = checked(std::mem::take(body), Box::new(check));
    grants
}

pub(super) fn checked(body: Body, check: Box<dyn Check>) -> Body {
    Body::new(Checked {
        body,
        check,
        prefix: Vec::new(),
        left: 0,
        rest: Bytes::new(),
        held: None,
        late: None,
    })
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
    /// Set while a message that is let in is waited for.
    late: Option<Pin<Box<Sleep>>>,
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
        (self.left, self.late) = (u32::from_be_bytes(length) as usize, None);
        Some((self.check.begin(self.left), std::mem::take(&mut self.prefix).into()))
    }
}

impl http_body::Body for Checked {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        loop {
            if let Some((_, wait)) = &mut this.held {
                ready!(wait.as_mut().poll(cx));
                return Poll::Ready(this.held.take().map(|(bytes, _)| Ok(Frame::data(bytes))));
            }
            if this.rest.is_empty() {
                this.rest = match Pin::new(&mut this.body).poll_frame(cx) {
                    Poll::Ready(Some(Ok(frame))) if frame.is_data() => frame.into_data().unwrap_or_default(),
                    Poll::Pending if this.left > 0 => {
                        let late =
                            this.late.get_or_insert_with(|| Box::pin(tokio::time::sleep(ARRIVE_WITHIN)));
                        ready!(late.as_mut().poll(cx));
                        let text = format!("the request did not arrive within {ARRIVE_WITHIN:?}");
                        return Poll::Ready(Some(Err(Status::deadline_exceeded(text))));
                    }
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

    #[test]
    fn a_message_waits_for_room_wherever_the_chunks_are_cut() {
        let (first, second) =
            ([message(0), message(101), message(60)].concat(), [message(70), message(1)].concat());
        for size in [1, 2, 3, 7, 64, 1000] {
            let chunks: Vec<_> = [&first[..], &second]
                .concat()
                .chunks(size)
                .map(|one| Ok::<_, Status>(one.to_vec()))
                .collect();
            let (mut body, budget) = (
                Body::new(axum::body::Body::from_stream(futures::stream::iter(chunks))),
                Budget::new("test", 100),
            );
            let share = budget.of(Principal::Node);
            let grants = admit_messages(&mut body, 100, move |length| share.acquire(length).boxed());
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
