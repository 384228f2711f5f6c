//! The bodies of requests and responses, within a principal's share of memory.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::{Body as _, Incoming};
use semel_budget::{Permit, Share};
use semel_subjects::{BODY_BYTES_MAX, Response};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

const DISCARD_TIMEOUT: Duration = Duration::from_secs(2);
/// A client that does not read a large response in this time is disconnected.
const SEND_TIMEOUT: Duration = Duration::from_secs(60);
const LARGE_BYTES: usize = 16 << 10;

pub(super) async fn read(body: &mut Incoming, memory: &Share) -> Result<(Vec<u8>, Permit), Response> {
    let too_large =
        || Response::error(413, 413, format!("the request body is larger than {BODY_BYTES_MAX} bytes"));
    if body.size_hint().lower() > BODY_BYTES_MAX as u64 {
        return Err(too_large());
    }
    // Only bytes that have arrived count, so a client cannot reserve memory by announcing a length.
    let (mut bytes, mut permit) = (Vec::new(), memory.charge(0));
    while let Some(frame) = body.frame().await {
        let frame = frame
            .map_err(|error| Response::error(400, 400, format!("cannot read the request body: {error}")))?;
        let Some(data) = frame.data_ref() else { continue };
        if bytes.len() + data.len() > BODY_BYTES_MAX {
            return Err(too_large());
        }
        if !permit.try_grow(data.len()) {
            return Err(Response::error(503, 503, "too many large requests are in progress"));
        }
        bytes.extend_from_slice(data);
    }
    Ok((bytes, permit))
}

/// Closing a connection with unread data resets it, and the client could lose the response.
pub(super) async fn discard(mut body: Incoming) {
    let _ =
        tokio::time::timeout(DISCARD_TIMEOUT, async { while let Some(Ok(_)) = body.frame().await {} }).await;
}

/// Counts `text` until it is sent. Cancels `disconnect` if that takes too long.
pub(super) fn charged(text: String, memory: &Share, disconnect: CancellationToken) -> Bytes {
    if text.len() < LARGE_BYTES {
        return text.into();
    }
    let timer = tokio::spawn(async move {
        tokio::time::sleep(SEND_TIMEOUT).await;
        disconnect.cancel();
    });
    Bytes::from_owner(Unsent {
        _permit: memory.charge(text.capacity()),
        _timer: AbortOnDropHandle::new(timer),
        text,
    })
}

struct Unsent {
    text: String,
    _permit: Permit,
    _timer: AbortOnDropHandle<()>,
}

impl AsRef<[u8]> for Unsent {
    fn as_ref(&self) -> &[u8] {
        self.text.as_bytes()
    }
}
