//! Protobuf's binary encoding, without a schema.

use prost::encoding::{WireType, encode_key, encode_varint};

use crate::format::{Error, limits::DEPTH_MAX};

/// One occurrence of a field.
#[derive(Clone, Copy)]
pub(crate) struct WireField<'a> {
    pub number: u32,
    pub wire_type: WireType,
    pub value: WireValue<'a>,
    /// The whole field, with its tag.
    pub encoded: &'a [u8],
}

/// A number's bits, or the content of a string, message or group. The default is every type's zero value.
#[derive(Clone, Copy, Default)]
pub(crate) struct WireValue<'a> {
    pub bits: u64,
    pub bytes: &'a [u8],
}

#[inline]
pub(crate) fn take_field<'a>(rest: &mut &'a [u8], depth: usize) -> Result<WireField<'a>, Error> {
    let start = *rest;
    let (number, wire_type) = take_tag(rest)?;
    let value = match wire_type {
        WireType::StartGroup => WireValue { bits: 0, bytes: take_group(rest, number, depth + 1)? },
        _ => take_value(rest, wire_type)?,
    };
    Ok(WireField { number, wire_type, value, encoded: &start[..start.len() - rest.len()] })
}

#[inline]
pub(crate) fn take_value<'a>(rest: &mut &'a [u8], wire_type: WireType) -> Result<WireValue<'a>, Error> {
    let little_endian = |bytes: &[u8]| bytes.iter().rfold(0, |sum, byte| sum << 8 | u64::from(*byte));
    let bits = match wire_type {
        WireType::Varint => take_varint(rest)?,
        WireType::ThirtyTwoBit => little_endian(take(rest, 4)?),
        WireType::SixtyFourBit => little_endian(take(rest, 8)?),
        WireType::LengthDelimited => {
            let length = take_varint(rest)?;
            return Ok(WireValue { bits: 0, bytes: take(rest, length)? });
        }
        WireType::StartGroup | WireType::EndGroup => {
            return Err(Error::new("the data ends a group that it did not start"));
        }
    };
    Ok(WireValue { bits, bytes: &[] })
}

pub(crate) fn put_field(out: &mut Vec<u8>, number: u32, wire_type: WireType, content: &[u8]) {
    encode_key(number, wire_type, out);
    if wire_type == WireType::LengthDelimited {
        encode_varint(content.len() as u64, out);
    }
    out.extend(content);
    if wire_type == WireType::StartGroup {
        encode_key(number, WireType::EndGroup, out);
    }
}

/// `depth` is 0 for the outermost message.
pub(crate) fn check_depth(depth: usize) -> Result<(), Error> {
    if depth < DEPTH_MAX {
        Ok(())
    } else {
        Err(Error::new(format!("the value is nested more than {DEPTH_MAX} levels deep")))
    }
}

fn take_group<'a>(rest: &mut &'a [u8], number: u32, depth: usize) -> Result<&'a [u8], Error> {
    check_depth(depth)?;
    let start = *rest;
    loop {
        let length = start.len() - rest.len();
        match take_tag(rest)? {
            (end, WireType::EndGroup) if end == number => return Ok(&start[..length]),
            (inner, WireType::StartGroup) => _ = take_group(rest, inner, depth + 1)?,
            (_, wire_type) => _ = take_value(rest, wire_type)?,
        }
    }
}

#[inline]
fn take_tag(rest: &mut &[u8]) -> Result<(u32, WireType), Error> {
    let tag = take_varint(rest)?;
    match (u32::try_from(tag), WireType::try_from(tag & 7)) {
        (Ok(tag @ 8..), Ok(wire_type)) => Ok((tag >> 3, wire_type)),
        _ => {
            Err(Error::new(format!("invalid Protobuf tag: field number {}, wire type {}", tag >> 3, tag & 7)))
        }
    }
}

#[inline]
fn take_varint(rest: &mut &[u8]) -> Result<u64, Error> {
    prost::encoding::decode_varint(rest)
        .map_err(|_| Error::new("a varint is truncated or has more than 64 bits"))
}

#[inline]
fn take<'a>(rest: &mut &'a [u8], length: u64) -> Result<&'a [u8], Error> {
    let taken = usize::try_from(length).ok().and_then(|length| rest.split_off(..length));
    taken.ok_or_else(|| {
        Error::new(format!("the data is truncated: a value needs {length} bytes, and {} remain", rest.len()))
    })
}
