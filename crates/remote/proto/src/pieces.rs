//! What leaders send to followers, encoded without copying it.
//!
//! ```text
//!  flag (0)  length (u32)  │ of each part: tag, length, its other fields, tag and length of the batches │ the batches │ …
//!  └───────────────── one piece, made here ────────────────────────────────────────────────────────────┘ └ as given ┘
//! ```

use bytes::{BufMut as _, Bytes, BytesMut};
use prost::{
    Message as _,
    encoding::{WireType, encode_key, encode_varint},
};

use crate::internal::v1::ReplicateResponse;

/// Batches below this size, in bytes, are copied: a piece of its own costs more.
const COPIED_BELOW: usize = 4 << 10;
/// `ReplicateResponse.parts`.
const PARTS: u32 = 1;
/// `ReplicaPart.batches`.
const BATCHES: u32 = 6;

/// The message as it stands in a gRPC body, prefix included; one piece follows the other.
///
/// The same bytes to a decoder as prost's own, whose fields come in the order of their tags.
#[must_use]
pub fn replicate_response(message: ReplicateResponse) -> Vec<Bytes> {
    let mut pieces = Vec::with_capacity(2 * message.parts.len());
    let mut buffer = BytesMut::with_capacity(128);
    buffer.put_u8(0);
    // A leader's messages are bounded far below 4 GiB; a length that is none makes the follower end the stream.
    buffer.put_u32(u32::try_from(message.encoded_len()).unwrap_or(u32::MAX));
    for mut part in message.parts {
        encode_key(PARTS, WireType::LengthDelimited, &mut buffer);
        encode_varint(part.encoded_len() as u64, &mut buffer);
        let batches = std::mem::take(&mut part.batches);
        buffer.reserve(part.encoded_len() + 16);
        // A buffer that grows has room for any message.
        let _ = part.encode(&mut buffer);
        if batches.is_empty() {
            continue;
        }
        encode_key(BATCHES, WireType::LengthDelimited, &mut buffer);
        encode_varint(batches.len() as u64, &mut buffer);
        if batches.len() < COPIED_BELOW {
            buffer.extend_from_slice(&batches);
        } else {
            pieces.extend([buffer.split().freeze(), batches]);
        }
    }
    if !buffer.is_empty() {
        pieces.push(buffer.freeze());
    }
    pieces
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::internal::v1::{ReplicaPart, replica_part::End};

    fn part(partition: i32, batches: Bytes, end: Option<End>) -> ReplicaPart {
        ReplicaPart {
            topic_id: Bytes::from_static(&[7; 16]),
            partition,
            flow: 300,
            high_watermark: 1 << 40,
            log_start_offset: 5,
            replicated_end: 77,
            batches,
            keys: Bytes::new(),
            producers: Bytes::new(),
            end,
        }
    }

    #[test]
    fn a_decoder_finds_what_was_sent_and_large_batches_are_not_copied() {
        let large = Bytes::from(vec![9; 1 << 20]);
        let parts = [
            part(0, Bytes::from_static(b"small"), None),
            part(1, large.clone(), None),
            part(2, Bytes::new(), Some(End::StartOverAt(0))),
            part(3, large.slice(..COPIED_BELOW), None),
        ];
        for count in 0..=parts.len() {
            let message = ReplicateResponse { parts: parts[..count].to_vec() };
            let pieces = replicate_response(message.clone());
            let bytes = pieces.concat();
            assert_eq!(bytes[0], 0);
            assert_eq!(bytes[1..5], u32::try_from(bytes.len() - 5).unwrap().to_be_bytes());
            assert_eq!(ReplicateResponse::decode(&bytes[5..]).unwrap(), message);
            if count > 1 {
                assert!(pieces.iter().any(|piece| piece.as_ptr() == large.as_ptr()));
            }
        }
    }
}
