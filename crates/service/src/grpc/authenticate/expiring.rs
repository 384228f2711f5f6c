//! The two directions of a call, which end when its login does.

use std::{
    collections::BTreeSet,
    pin::Pin,
    sync::LazyLock,
    task::{Context, Poll},
};

use http_body::{Body as _, Frame};
use prost::Message as _;
use prost_types::FileDescriptorSet;
use tokio::time::{Instant, Sleep};
use tonic::{
    Status,
    body::Body,
    codegen::{Bytes, http::HeaderMap},
};

/// Whether a method has a single response. That tells of work which is done, so to cut it off would invite the caller to repeat it.
pub(super) fn has_one_response(path: &str) -> bool {
    static PATHS: LazyLock<BTreeSet<String>> = LazyLock::new(|| {
        let files = FileDescriptorSet::decode(semel_proto::DESCRIPTORS).expect("the build has encoded them");
        let mut paths = BTreeSet::new();
        for file in &files.file {
            for service in &file.service {
                let methods = service.method.iter().filter(|method| !method.server_streaming());
                let prefix = format!("/{}.{}", file.package(), service.name());
                paths.extend(methods.map(|method| format!("{prefix}/{}", method.name())));
            }
        }
        paths
    });
    PATHS.contains(path)
}

pub(super) struct Expiring {
    /// `None` once the login has ended.
    body: Option<Body>,
    ends: Pin<Box<Sleep>>,
    is_response: bool,
}

impl Expiring {
    /// A client that reads no response could else go on writing.
    pub(super) fn request(body: Body, ends: Instant) -> Body {
        Self::wrap(body, ends, false)
    }

    pub(super) fn response(body: Body, ends: Instant) -> Body {
        Self::wrap(body, ends, true)
    }

    fn wrap(body: Body, ends: Instant, is_response: bool) -> Body {
        if body.is_end_stream() {
            return body;
        }
        Body::new(Self { body: Some(body), ends: Box::pin(tokio::time::sleep_until(ends)), is_response })
    }
}

impl http_body::Body for Expiring {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        let Some(body) = &mut this.body else { return Poll::Ready(None) };
        // The timer is set only for a body that has to wait.
        if Instant::now() < this.ends.deadline() {
            let frame = Pin::new(body).poll_frame(cx);
            if frame.is_ready() || this.ends.as_mut().poll(cx).is_pending() {
                return frame;
            }
        }
        this.body = None;
        // UNAVAILABLE, so that clients open the stream again; they do so with a new login.
        let (status, mut trailers) = (Status::unavailable("the login has ended"), HeaderMap::new());
        if !this.is_response {
            return Poll::Ready(Some(Err(status)));
        }
        Poll::Ready(Some(status.add_header(&mut trailers).map(|()| Frame::trailers(trailers))))
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(Body::is_end_stream)
    }
}
