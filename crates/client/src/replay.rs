//! A request's body that can be sent a second time, until the response begins.

use std::{
    collections::VecDeque,
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll, Waker, ready},
};

use bytes::Bytes;
use http_body::Frame;
use tonic::{Status, body::Body};

/// A request that sends more before its response begins is not sent again.
const RECORDED_BYTES_MAX: usize = 64 << 20;

/// Keeps what the first attempt of a call sends. Dropping it frees that.
pub(crate) struct Recording(Arc<Mutex<Shared>>);

struct Shared {
    /// `None` once the second attempt has it.
    source: Option<Body>,
    /// `None`: not, or no longer, recorded.
    sent: Option<VecDeque<Bytes>>,
    sent_bytes: usize,
    is_ended: bool,
    /// Of the first attempt, which must learn that it is over.
    waker: Option<Waker>,
}

struct FirstAttempt(Arc<Mutex<Shared>>);

struct SecondAttempt {
    sent: VecDeque<Bytes>,
    rest: Body,
}

impl Recording {
    /// Also returns the body of the first attempt.
    pub(crate) fn start(source: Body) -> (Self, Body) {
        let shared = Shared {
            source: Some(source),
            sent: Some(VecDeque::new()),
            sent_bytes: 0,
            is_ended: false,
            waker: None,
        };
        let shared = Arc::new(Mutex::new(shared));
        (Self(Arc::clone(&shared)), Body::new(FirstAttempt(shared)))
    }

    /// The whole body once more; the first attempt gets no more of it. `None` if too much was sent.
    pub(crate) fn replay(self) -> Option<Body> {
        let mut shared = lock(&self.0);
        let (sent, source) = (shared.sent.take()?, shared.source.take()?);
        if let Some(waker) = shared.waker.take() {
            waker.wake();
        }
        let rest = if shared.is_ended { Body::empty() } else { source };
        Some(Body::new(SecondAttempt { sent, rest }))
    }
}

impl Drop for Recording {
    fn drop(&mut self) {
        lock(&self.0).sent = None;
    }
}

impl http_body::Body for FirstAttempt {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let mut guard = lock(&self.0);
        let shared = &mut *guard;
        let Some(source) = &mut shared.source else { return Poll::Ready(None) };
        if shared.sent.is_some() {
            shared.waker = Some(cx.waker().clone());
        }
        let frame = ready!(Pin::new(source).poll_frame(cx));
        match frame.as_ref().map(|frame| frame.as_ref().ok().and_then(Frame::data_ref)) {
            None => shared.is_ended = true,
            Some(Some(data)) if shared.sent_bytes + data.len() <= RECORDED_BYTES_MAX => {
                if let Some(sent) = &mut shared.sent {
                    shared.sent_bytes += data.len();
                    sent.push_back(data.clone());
                }
            }
            Some(_) => shared.sent = None,
        }
        Poll::Ready(frame)
    }
}

impl http_body::Body for SecondAttempt {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        match self.sent.pop_front() {
            Some(data) => Poll::Ready(Some(Ok(Frame::data(data)))),
            None => Pin::new(&mut self.rest).poll_frame(cx),
        }
    }
}

fn lock(shared: &Mutex<Shared>) -> MutexGuard<'_, Shared> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}
