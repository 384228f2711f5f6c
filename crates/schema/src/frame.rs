//! Confluent's wire format: how a record's key or value names its schema.
//!
//! ```text
//! 0 | id (4, big-endian)    or    1 | GUID (16)
//! for Protobuf: the number of message indexes and each index, as zigzag varints; a single 0 means the first message
//! ```
//!
//! These bytes are either a prefix of the payload, or the value of a header.

use std::{borrow::Cow, fmt};

use uuid::Uuid;

use crate::{Error, SchemaType, limits::DEPTH_MAX};

/// The header that names the key's schema.
pub const KEY_HEADER: &str = "__key_schema_id";
/// The header that names the value's schema.
pub const VALUE_HEADER: &str = "__value_schema_id";
/// The indexes of a Protobuf schema's first message.
pub const FIRST_MESSAGE: &[u32] = &[0];

/// A schema's identity in a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SchemaId {
    /// The number that a registry has assigned.
    Id(i32),
    /// A hash of the schema.
    Guid(Uuid),
}

/// A key or value that names a schema.
#[derive(Clone, Copy, Debug)]
pub struct Frame<'a> {
    /// The schema.
    pub id: SchemaId,
    /// What follows the id.
    rest: &'a [u8],
    /// Set if the id is in a header.
    payload: Option<&'a [u8]>,
}

impl<'a> Frame<'a> {
    /// `header` is the value of the record's last [`KEY_HEADER`] or [`VALUE_HEADER`]. It takes precedence, as it does in deserialisers.
    #[inline]
    pub fn parse(bytes: &'a [u8], header: Option<&'a [u8]>) -> Option<Self> {
        let (id, rest) = match header.unwrap_or(bytes).split_first()? {
            (0, rest) => {
                rest.split_first_chunk().map(|(id, rest)| (SchemaId::Id(i32::from_be_bytes(*id)), rest))?
            }
            (1, rest) => {
                rest.split_first_chunk().map(|(id, rest)| (SchemaId::Guid(Uuid::from_bytes(*id)), rest))?
            }
            _ => return None,
        };
        Some(Self { id, rest, payload: header.map(|_| bytes) })
    }

    /// The message indexes and the payload.
    pub fn split(self, schema_type: SchemaType) -> Result<(Cow<'static, [u32]>, &'a [u8]), Error> {
        let mut rest = self.rest;
        let count = if schema_type == SchemaType::Protobuf { take_index(&mut rest) } else { Some(0) };
        let message = count.filter(|count| *count as usize <= DEPTH_MAX).and_then(|count| match count {
            0 => Some(FIRST_MESSAGE.into()),
            _ => (0..count).map(|_| take_index(&mut rest)).collect(),
        });
        let message = message
            .ok_or_else(|| Error::new("the Protobuf message indexes after the schema id are invalid"))?;
        Ok((message, self.payload.unwrap_or(rest)))
    }
}

impl fmt::Display for SchemaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Id(id) => id.fmt(f),
            Self::Guid(guid) => guid.fmt(f),
        }
    }
}

pub(crate) fn prefix(id: i32, message: Option<&[u32]>) -> Vec<u8> {
    let mut bytes = [&[0][..], &id.to_be_bytes()].concat();
    let Some(message) = message else { return bytes };
    let message = if message == FIRST_MESSAGE { &[] } else { message };
    for number in [message.len() as u32].iter().chain(message) {
        let mut rest = u64::from(*number) << 1;
        while rest >= 0x80 {
            bytes.push(rest as u8 | 0x80);
            rest >>= 7;
        }
        bytes.push(rest as u8);
    }
    bytes
}

fn take_index(bytes: &mut &[u8]) -> Option<u32> {
    let last = bytes.iter().take(5).position(|byte| *byte < 0x80)?;
    let zigzag = bytes.split_off(..=last)?.iter().rfold(0, |sum, byte| sum << 7 | u64::from(byte & 0x7f));
    u32::try_from(zigzag >> 1).ok().filter(|_| zigzag & 1 == 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_indexes_are_zigzag_varints() {
        for (message, encoded) in [(&[0][..], &[0][..]), (&[1, 0], &[4, 2, 0]), (&[64], &[2, 0x80, 1])] {
            let head = prefix(258, Some(message));
            assert_eq!(head, [&[0, 0, 0, 1, 2], encoded].concat());
            let whole = [&head[..], b"data"].concat();
            for frame in [Frame::parse(&whole, None).unwrap(), Frame::parse(b"data", Some(&head)).unwrap()] {
                assert_eq!(frame.id, SchemaId::Id(258));
                assert_eq!(frame.split(SchemaType::Protobuf), Ok((message.into(), &b"data"[..])));
            }
        }
    }

    #[test]
    fn malformed_frames_are_refused() {
        for bytes in [&b""[..], b"\0\0\0\0", b"\x01short", b"{\"id\":1}"] {
            assert!(Frame::parse(bytes, None).is_none());
        }
        for indexes in [&[][..], &[1], &[4, 2], &[2, 3], &[0xff; 9], &[0xfe, 0xff, 0x7f]] {
            let bytes = [&[0; 5], indexes].concat();
            assert!(Frame::parse(&bytes, None).unwrap().split(SchemaType::Protobuf).is_err());
        }
    }
}
