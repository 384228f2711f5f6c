//! Streams whose messages are each encoded into a buffer of their own. The library keeps one as large as the largest for as long as the
//! stream lasts.

use std::sync::Arc;

use bytes::{BufMut as _, Bytes};
use futures::{
    Stream, StreamExt as _,
    stream::{self, BoxStream},
};
use http_body::Frame;
use http_body_util::StreamBody;
use parking_lot::Mutex;
use tonic::{Status, body::Body, codegen::http};

/// The body that takes the place of a response's own.
#[derive(Clone)]
pub(super) struct Encoded(Arc<Mutex<Option<Body>>>);

/// The response of a streaming method with these messages. It ends after the first error.
pub fn stream_of<T: prost::Message + 'static>(
    messages: impl Stream<Item = Result<T, Status>> + Send + 'static,
) -> tonic::Response<BoxStream<'static, Result<T, Status>>> {
    let frames = stream::unfold(Some(messages.boxed()), |messages| async {
        let mut messages = messages?;
        Some(
            match messages.next().await.unwrap_or_else(|| Err(Status::ok(""))).and_then(|one| framed(&one)) {
                Ok(bytes) => (Frame::data(bytes), Some(messages)),
                Err(status) => (Frame::trailers(trailers(status)), None),
            },
        )
    });
    let body = Body::new(StreamBody::new(frames.fuse().map(Ok::<_, Status>)));
    let mut response = tonic::Response::new(stream::empty().boxed());
    response.extensions_mut().insert(Encoded(Arc::new(Mutex::new(Some(body)))));
    response
}

pub(super) fn put_in_place(mut response: http::Response<Body>) -> http::Response<Body> {
    if let Some(body) = response.extensions().get().and_then(|Encoded(body)| body.lock().take()) {
        *response.body_mut() = body;
    }
    response
}

pub(super) fn trailers(status: Status) -> http::HeaderMap {
    let mut trailers = status.into_http::<()>().into_parts().0.headers;
    trailers.remove(http::header::CONTENT_TYPE);
    trailers
}

fn framed(message: &impl prost::Message) -> Result<Bytes, Status> {
    let length = message.encoded_len();
    let mut bytes = Vec::with_capacity(5 + length);
    // Not compressed.
    bytes.put_u8(0);
    bytes.put_u32(length.try_into().map_err(|_| Status::out_of_range("the message is larger than 4 GiB"))?);
    message.encode(&mut bytes).map_err(|error| Status::internal(error.to_string()))?;
    Ok(bytes.into())
}
