//! The bodies of requests and responses, within a principal's share of memory and a time limit.

use std::time::Duration;

use axum::body::{Body, HttpBody as _};
use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::{HeaderMap, header};
use semel_runtime::budget::{Permit, Share};
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::Client;

const RECEIVE_TIMEOUT: Duration = Duration::from_secs(30);
const DISCARD_TIMEOUT: Duration = Duration::from_secs(2);
/// A client that does not read a large response in this time is disconnected.
const SEND_TIMEOUT: Duration = Duration::from_secs(60);
/// While its user's other reads wait for memory, it has only this long, and the time that the response takes at this rate.
const CONTENDED_TIMEOUT: Duration = Duration::from_secs(5);
const CONTENDED_BYTES_PER_SECOND: usize = 256 << 10;
const LARGE_BYTES: usize = 16 << 10;

/// Why a request's body was not read.
#[derive(Debug, thiserror::Error)]
pub enum BodyError {
    /// It exceeds this many bytes.
    #[error("the request body is larger than {0} bytes")]
    TooLarge(usize),
    /// It arrived too slowly.
    #[error("the request body did not arrive within {} seconds", RECEIVE_TIMEOUT.as_secs())]
    TimedOut,
    /// The budget for bodies is used up.
    #[error("too many large requests are in progress")]
    OutOfMemory,
    /// The connection failed.
    #[error("cannot read the request body: {0}")]
    Broken(axum::Error),
}

/// A request's body, which stays unread until its sender has logged in.
pub struct RequestBody {
    incoming: Body,
    bytes_max: usize,
    /// The client sends nothing until the first read responds with 100 Continue.
    is_held_back: bool,
}

impl RequestBody {
    /// A body of at most `bytes_max`.
    pub fn new(incoming: Body, headers: &HeaderMap, bytes_max: usize) -> Self {
        Self { incoming, bytes_max, is_held_back: headers.contains_key(header::EXPECT) }
    }

    /// Only bytes that have arrived are added to `memory`, so a client cannot reserve any by announcing a length.
    pub async fn read(&mut self, memory: &mut Permit) -> Result<Bytes, BodyError> {
        timeout(RECEIVE_TIMEOUT, self.receive(memory)).await.map_err(|_| BodyError::TimedOut)?
    }

    async fn receive(&mut self, memory: &mut Permit) -> Result<Bytes, BodyError> {
        let mut bytes = Vec::new();
        loop {
            if self.incoming.size_hint().lower().saturating_add(bytes.len() as u64) > self.bytes_max as u64 {
                return Err(BodyError::TooLarge(self.bytes_max));
            }
            self.is_held_back = false;
            let Some(frame) = self.incoming.frame().await else { return Ok(bytes.into()) };
            let frame = frame.map_err(BodyError::Broken)?;
            let Some(data) = frame.data_ref() else { continue };
            if !memory.try_grow(data.len()) {
                return Err(BodyError::OutOfMemory);
            }
            bytes.extend_from_slice(data);
        }
    }

    /// Closing a connection with unread data resets it, and the client could lose the response.
    pub async fn discard(mut self) {
        if !self.is_held_back {
            let _ =
                timeout(DISCARD_TIMEOUT, async { while let Some(Ok(_)) = self.incoming.frame().await {} })
                    .await;
        }
    }
}

/// Counts a part of a response until it is sent, however long that takes.
#[must_use]
pub fn charged(bytes: Bytes, memory: &Share) -> Bytes {
    Bytes::from_owner(Unsent { _permit: memory.charge(bytes.len()), _timer: None, bytes })
}

impl Client {
    /// Counts a large part of a response until it is sent, and disconnects the client if that takes too long.
    #[must_use]
    pub fn charged(&self, bytes: Vec<u8>, memory: &Share) -> Bytes {
        if bytes.len() < LARGE_BYTES {
            return bytes.into();
        }
        let (disconnect, share) = (self.disconnect.clone(), memory.clone());
        let patience =
            CONTENDED_TIMEOUT + Duration::from_secs((bytes.len() / CONTENDED_BYTES_PER_SECOND) as u64);
        let _timer = Some(AbortOnDropHandle::new(tokio::spawn(async move {
            let contended = async {
                sleep(patience).await;
                while !share.has_waiters() {
                    sleep(Duration::from_secs(1)).await;
                }
            };
            let _ = timeout(SEND_TIMEOUT, contended).await;
            disconnect.cancel();
        })));
        Bytes::from_owner(Unsent { _permit: memory.charge(bytes.capacity()), _timer, bytes: bytes.into() })
    }
}

struct Unsent {
    bytes: Bytes,
    _permit: Permit,
    _timer: Option<AbortOnDropHandle<()>>,
}

impl AsRef<[u8]> for Unsent {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
