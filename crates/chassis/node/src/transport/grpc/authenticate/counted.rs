//! A response that counts against a bound until it has ended.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use http_body::Frame;
use tokio::sync::OwnedSemaphorePermit;
use tonic::{Status, body::Body, codegen::Bytes};

pub(super) struct Counted {
    pub(super) body: Body,
    pub(super) _permits: (OwnedSemaphorePermit, super::Waiting),
}

impl http_body::Body for Counted {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}
