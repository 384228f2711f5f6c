//! The bodies of requests and responses, within a principal's share of memory and a time limit.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::{
    HeaderMap, StatusCode,
    body::{Body as _, Incoming},
    header,
};
use semel_budget::{Permit, Share};
use tokio::time::timeout;
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use crate::problem::Problem;

const RECEIVE_TIMEOUT: Duration = Duration::from_secs(30);
const DISCARD_TIMEOUT: Duration = Duration::from_secs(2);
/// A client that does not read a large response in this time is disconnected.
const SEND_TIMEOUT: Duration = Duration::from_secs(60);
const LARGE_BYTES: usize = 16 << 10;

pub(crate) struct RequestBody {
    incoming: Incoming,
    bytes_max: usize,
    /// The client sends nothing until the first read responds with 100 Continue.
    is_held_back: bool,
}

impl RequestBody {
    pub(crate) fn new(incoming: Incoming, headers: &HeaderMap, bytes_max: usize) -> Self {
        Self { incoming, bytes_max, is_held_back: headers.contains_key(header::EXPECT) }
    }

    /// Only bytes that have arrived are added to `memory`, so a client cannot reserve any by announcing a length.
    pub(crate) async fn read(&mut self, memory: &mut Permit) -> Result<Bytes, Problem> {
        timeout(RECEIVE_TIMEOUT, self.receive(memory)).await.map_err(|_| {
            let detail =
                format!("the request body did not arrive within {} seconds", RECEIVE_TIMEOUT.as_secs());
            Problem::new(StatusCode::REQUEST_TIMEOUT, "REQUEST_TIMED_OUT", detail)
                .with_header(header::CONNECTION, "close")
        })?
    }

    async fn receive(&mut self, memory: &mut Permit) -> Result<Bytes, Problem> {
        let mut bytes = Vec::new();
        loop {
            if self.incoming.size_hint().lower().saturating_add(bytes.len() as u64) > self.bytes_max as u64 {
                let detail = format!("the request body is larger than {} bytes", self.bytes_max);
                return Err(Problem::new(StatusCode::PAYLOAD_TOO_LARGE, "MESSAGE_TOO_LARGE", detail));
            }
            self.is_held_back = false;
            let Some(frame) = self.incoming.frame().await else { return Ok(bytes.into()) };
            let frame =
                frame.map_err(|error| Problem::invalid(format!("cannot read the request body: {error}")))?;
            let Some(data) = frame.data_ref() else { continue };
            if !memory.try_grow(data.len()) {
                return Err(Problem::out_of_memory());
            }
            bytes.extend_from_slice(data);
        }
    }

    /// Closing a connection with unread data resets it, and the client could lose the response.
    pub(crate) async fn discard(mut self) {
        if !self.is_held_back {
            let _ =
                timeout(DISCARD_TIMEOUT, async { while let Some(Ok(_)) = self.incoming.frame().await {} })
                    .await;
        }
    }
}

/// Counts `bytes` until they are sent. Cancels `disconnect` if that takes too long.
pub(crate) fn charged(bytes: Vec<u8>, memory: &Share, disconnect: CancellationToken) -> Bytes {
    if bytes.len() < LARGE_BYTES {
        return bytes.into();
    }
    let _timer = AbortOnDropHandle::new(tokio::spawn(async move {
        tokio::time::sleep(SEND_TIMEOUT).await;
        disconnect.cancel();
    }));
    Bytes::from_owner(Unsent { _permit: memory.charge(bytes.capacity()), _timer, bytes })
}

struct Unsent {
    bytes: Vec<u8>,
    _permit: Permit,
    _timer: AbortOnDropHandle<()>,
}

impl AsRef<[u8]> for Unsent {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
