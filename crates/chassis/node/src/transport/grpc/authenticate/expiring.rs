//! The two directions of a call, which end when its login does.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use http_body::{Body as _, Frame};
use semel_runtime::shutdown::Watcher;
use tonic::{
    Status,
    body::Body,
    codegen::{Bytes, http::HeaderMap},
};

use super::logins::Login;

pub(super) struct Expiring {
    /// `None` once the login has ended.
    body: Option<Body>,
    ended: Watcher,
    login: Login,
    is_response: bool,
}

impl Expiring {
    /// A client that reads no response could else go on writing.
    pub(super) fn request(body: Body, login: &Login) -> Body {
        Self::wrap(body, login, false)
    }

    pub(super) fn response(body: Body, login: &Login) -> Body {
        Self::wrap(body, login, true)
    }

    fn wrap(body: Body, login: &Login, is_response: bool) -> Body {
        if body.is_end_stream() {
            return body;
        }
        Body::new(Self {
            body: Some(body),
            ended: Watcher::new(login.ended.clone()),
            login: login.clone(),
            is_response,
        })
    }
}

impl http_body::Body for Expiring {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        let Some(body) = &mut this.body else { return Poll::Ready(None) };
        // Only a body that has to wait registers.
        if !this.login.ended.is_cancelled() {
            let frame = Pin::new(body).poll_frame(cx);
            if frame.is_ready() || !this.ended.poll(cx) {
                return frame;
            }
        }
        this.body = None;
        // UNAVAILABLE, so that clients open the stream again; they do so with a new login.
        let (status, mut trailers) = (Status::unavailable("the login is no longer valid"), HeaderMap::new());
        if !this.is_response {
            return Poll::Ready(Some(Err(status)));
        }
        Poll::Ready(Some(status.add_header(&mut trailers).map(|()| Frame::trailers(trailers))))
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(Body::is_end_stream)
    }
}
