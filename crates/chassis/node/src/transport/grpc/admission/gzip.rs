//! Decompresses requests before they are admitted, so that every limit and budget applies to the decompressed message. tonic would
//! decompress them afterwards.
//!
//! gzip data ends with its decompressed length (RFC 1952, ISIZE). That length is passed on first, as the prefix of an uncompressed
//! message. Decompression starts only when the service has accepted the length and has room for it, and fails if it was wrong.

use std::{
    io::{self, Write as _},
    sync::{Arc, LazyLock},
};

use bytes::{Buf as _, Bytes};
use flate2::write::GzDecoder;
use futures::FutureExt as _;
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use semel_proto::v1::{Error, ErrorCode};
use semel_runtime::budget::{Budget, Permit, Principal, memory};
use tonic::{Status, body::Body, codegen::http::Request, metadata::MetadataValue};

use super::{Grants, SMALL_BYTES, admit_messages, invalid};
use crate::{
    identity::caller::Caller,
    transport::grpc::{MESSAGE_BYTES_MAX, Peer, server::PUBLIC_MESSAGE_BYTES_MAX},
};

static COMPRESSED: LazyLock<Budget> =
    LazyLock::new(|| Budget::of_memory(memory::GRPC_COMPRESSED, COMPRESSED_BYTES_MAX));

const COMPRESSED_BYTES_MAX: usize = 128 << 20;
/// The most input of one step. The decoder's own buffer bounds its output.
const STEP_BYTES: usize = 16 << 10;

/// Turns a compressed call into an uncompressed one. Errors: UNIMPLEMENTED for an encoding other than gzip.
pub(super) fn decompress(request: &mut Request<Body>) -> Result<(), Status> {
    let encoding = request.headers_mut().remove("grpc-encoding");
    let Some(encoding) = encoding.filter(|encoding| encoding != "identity") else { return Ok(()) };
    if encoding != "gzip" {
        let name = String::from_utf8_lossy(encoding.as_bytes());
        let mut status = Status::unimplemented(format!(
            "grpc-encoding '{name:.32}' is not supported: use gzip or no compression"
        ));
        status.metadata_mut().insert("grpc-accept-encoding", MetadataValue::from_static("gzip,identity"));
        return Err(status);
    }
    let (principal, bytes_max) =
        match (request.extensions().get::<Caller>(), request.extensions().get::<Peer>()) {
            (Some(caller @ Caller::Node), _) | (Some(caller), Some(_)) => {
                (caller.clone().into(), COMPRESSED_BYTES_MAX)
            }
            // A call that needs no login, at a node that authenticates the others.
            _ => (Principal::Unauthenticated, PUBLIC_MESSAGE_BYTES_MAX),
        };
    let share = COMPRESSED.of(principal);
    let grants = admit_messages(request, bytes_max, move |length| {
        futures::future::OptionFuture::from(
            (length > SMALL_BYTES).then(|| share.acquire(reservation(length))),
        )
        .boxed()
    });
    let body = std::mem::take(request.body_mut());
    let messages = GzipMessages { body, grants, bytes_max, uncompressed_left: 0, current: None };
    *request.body_mut() =
        Body::new(StreamBody::new(futures::stream::try_unfold(messages, |mut messages| async {
            Ok::<_, Status>(messages.next().await?.map(|piece| (Frame::data(piece), messages)))
        })));
    Ok(())
}

/// The room that a message waits for before it is read. Few methods accept more than [`MESSAGE_BYTES_MAX`], so a longer message is
/// charged only as it arrives.
const fn reservation(length: usize) -> usize {
    if length <= MESSAGE_BYTES_MAX { length } else { SMALL_BYTES }
}

/// The messages of a gzip call. The sender may leave any of them uncompressed.
struct GzipMessages {
    /// Each of its frames is a whole prefix, or a part of one message.
    body: Body,
    grants: Arc<Grants<Option<Permit>>>,
    bytes_max: usize,
    uncompressed_left: usize,
    current: Option<CompressedMessage>,
}

impl GzipMessages {
    /// The next piece of the uncompressed body.
    async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        if let Some(mut message) = self.current.take() {
            let piece = message.next().await.map_err(malformed)?;
            self.current = (message.left > 0).then_some(message);
            return Ok(Some(piece));
        }
        let Some(piece) = self.read().await? else { return Ok(None) };
        if self.uncompressed_left > 0 {
            self.uncompressed_left -= piece.len();
            return Ok(Some(piece));
        }
        let (mut prefix, mut permit) = (&piece[..], self.grants.take().flatten());
        let (is_compressed, length) = (prefix.get_u8() == 1, prefix.get_u32() as usize);
        if !is_compressed {
            self.uncompressed_left = length;
            return Ok(Some(piece));
        }
        let input = self.read_message(length, &mut permit).await?;
        let length = u32::from_le_bytes(*input.last_chunk().ok_or_else(|| malformed("it is truncated"))?);
        let mut message = CompressedMessage { input, left: length as usize, decoder: None, _permit: permit };
        if length == 0 {
            // The prefix completes an empty message, so it is verified first.
            message.next().await.map_err(malformed)?;
        } else {
            self.current = Some(message);
        }
        Ok(Some([0].into_iter().chain(length.to_be_bytes()).collect()))
    }

    async fn read_message(&mut self, length: usize, permit: &mut Option<Permit>) -> Result<Bytes, Status> {
        if length > self.bytes_max {
            let why =
                format!("the compressed message has {length} bytes, and the limit is {}", self.bytes_max);
            return Err(Status::out_of_range(why));
        }
        let mut message = Vec::with_capacity(reservation(length));
        while message.len() < length {
            message.extend_from_slice(&self.read().await?.ok_or_else(|| malformed("it is truncated"))?);
            // Waiting here could deadlock, because other incomplete messages may hold the rest of the budget.
            if let Some(permit) = permit
                && message.len() > permit.amount()
                && !permit.try_grow(message.len() - permit.amount())
            {
                let why = "the user is sending too many large compressed messages to this node";
                return Err(Error::new(ErrorCode::ThrottlingQuotaExceeded, why).into_status());
            }
        }
        // Otherwise arbitrary bytes would be reported as a length that is too large.
        if !message.starts_with(&[0x1f, 0x8b]) {
            return Err(malformed("it has no gzip header"));
        }
        Ok(message.into())
    }

    async fn read(&mut self) -> Result<Option<Bytes>, Status> {
        Ok(self.body.frame().await.transpose()?.and_then(|frame| frame.into_data().ok()))
    }
}

struct CompressedMessage {
    input: Bytes,
    /// Decompressed bytes that are announced and not passed on yet.
    left: usize,
    /// Created on first use, because it is much larger than a small message that waits for admission.
    decoder: Option<Box<GzDecoder<Vec<u8>>>>,
    _permit: Option<Permit>,
}

impl CompressedMessage {
    /// The next decompressed piece. The last one is returned only after the checksum is verified.
    async fn next(&mut self) -> io::Result<Bytes> {
        let decoder = self.decoder.get_or_insert_with(|| Box::new(GzDecoder::new(Vec::new())));
        loop {
            tokio::task::coop::consume_budget().await;
            match decoder.write(&self.input[..self.input.len().min(STEP_BYTES)])? {
                0 => return Err(io::Error::other("data follows the first gzip member")),
                consumed => self.input.advance(consumed),
            }
            let is_last = self.input.is_empty();
            if is_last {
                decoder.try_finish()?;
            }
            let length = decoder.get_ref().len();
            if length > self.left || is_last && length < self.left {
                return Err(io::Error::other("its length differs from the one in its trailer"));
            }
            if is_last || (1..self.left).contains(&length) {
                self.left -= length;
                return Ok(std::mem::take(decoder.get_mut()).into());
            }
        }
    }
}

fn malformed(why: impl std::fmt::Display) -> Status {
    invalid(format!("cannot decompress the gzip message: {why}"))
}

#[cfg(test)]
mod tests {
    use flate2::{Compression, write::GzEncoder};
    use futures::StreamExt as _;
    use tonic::Code;

    use super::*;

    fn gzip(message: &[u8]) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(message).unwrap();
        encoder.finish().unwrap()
    }

    fn framed(flag: u8, message: &[u8]) -> Vec<u8> {
        [&[flag], &(message.len() as u32).to_be_bytes()[..], message].concat()
    }

    /// What the service receives, and the error that follows it.
    async fn received(caller: Caller, sent: &[u8], chunk_bytes: usize) -> (Vec<u8>, Option<Code>) {
        let chunks: Vec<_> = sent.chunks(chunk_bytes).map(|chunk| Ok::<_, Status>(chunk.to_vec())).collect();
        let body = Body::new(axum::body::Body::from_stream(futures::stream::iter(chunks)));
        let mut request =
            Request::builder().header("grpc-encoding", "gzip").extension(caller).body(body).unwrap();
        decompress(&mut request).unwrap();
        let mut bytes = Vec::new();
        while let Some(frame) = request.body_mut().frame().await {
            match frame {
                Ok(frame) => bytes.extend(frame.into_data().unwrap()),
                Err(status) => return (bytes, Some(status.code())),
            }
        }
        (bytes, None)
    }

    #[tokio::test]
    async fn compressed_and_uncompressed_messages_may_alternate() {
        let varied = (0..30_000_u32).flat_map(u32::to_le_bytes).collect();
        let (mut sent, mut expected) = (Vec::new(), Vec::new());
        for message in [vec![], vec![1], vec![0; 65_536], varied] {
            sent.extend([framed(1, &gzip(&message)), framed(0, &message)].concat());
            expected.extend(framed(0, &message).repeat(2));
        }
        for chunk_bytes in [3, 1000, 1 << 20] {
            assert!(
                received(Caller::Node, &sent, chunk_bytes).await == (expected.clone(), None),
                "{chunk_bytes}"
            );
        }
    }

    #[tokio::test]
    async fn a_damaged_message_is_never_completed() {
        let valid = gzip(&vec![7; 65_536]);
        let with_length = |length: u32| [&valid[..valid.len() - 4], &length.to_le_bytes()].concat();
        let mut wrong_checksum = valid.clone();
        wrong_checksum[valid.len() - 5] ^= 1;
        let others = [
            wrong_checksum,
            valid.repeat(2),
            valid[..30].to_vec(),
            valid[..2].to_vec(),
            b"text".to_vec(),
            vec![],
        ];
        for damaged in [0, 1, 32_768, 65_535, 65_537].map(with_length).into_iter().chain(others) {
            let (bytes, code) = received(Caller::Node, &framed(1, &damaged), 100).await;
            assert_eq!(code, Some(Code::InvalidArgument));
            assert!(bytes.is_empty() || bytes.len() - 5 < (&bytes[1..]).get_u32() as usize);
        }
    }

    #[tokio::test]
    async fn a_stalled_oversized_message_does_not_block_others() {
        let start = [&[1], &(COMPRESSED_BYTES_MAX as u32).to_be_bytes()[..], &[0; 8000]].concat();
        let chunks = futures::stream::iter([Ok::<_, Status>(start)]).chain(futures::stream::pending());
        let body = Body::new(axum::body::Body::from_stream(chunks));
        let mut stalled =
            Request::builder().header("grpc-encoding", "gzip").extension(Caller::Node).body(body).unwrap();
        decompress(&mut stalled).unwrap();
        assert!(stalled.body_mut().frame().now_or_never().is_none());
        assert!((8000..MESSAGE_BYTES_MAX).contains(&COMPRESSED.used()));
    }

    #[tokio::test]
    async fn a_caller_without_a_login_may_send_little() {
        let sent = framed(1, &[0; PUBLIC_MESSAGE_BYTES_MAX + 1]);
        let caller = Caller::User(semel_model::ANONYMOUS.into());
        assert_eq!(received(caller, &sent, 100).await, (vec![], Some(Code::OutOfRange)));
    }
}
