//! The bytes of cuts and pages: fields in a fixed order, each number a varint, each list after its length.

use bytes::Bytes;
use prost::encoding::{decode_varint, encode_varint};
use semel_model::{
    LeaderEpoch, Offset, PartitionIndex, ProducerEpoch, ProducerId, Timestamp, TopicId, TopicPartition,
};

use crate::backup::{Copies, CutManifest, CutName, Error, Extent, KeyFile, ObjectId, PartitionCopy};

/// Each ends in the format's version.
const CUT_HEADER: &[u8; 8] = b"SEMELBC\x01";
pub(crate) const DATA_HEADER: &[u8; 8] = b"SEMELBD\x01";

pub(crate) trait Field: Sized {
    fn write(&self, out: &mut Vec<u8>);
    fn read(input: &mut &[u8]) -> Option<Self>;
}

/// Negative numbers are rare, and take ten bytes.
macro_rules! numbers {
    ($($int:ty: $wide:ty),*) => {$(
        impl Field for $int {
            fn write(&self, out: &mut Vec<u8>) {
                encode_varint(*self as u64, out);
            }
            fn read(input: &mut &[u8]) -> Option<Self> {
                Self::try_from(decode_varint(input).ok()? as $wide).ok()
            }
        }
    )*};
}

macro_rules! structs {
    ($($name:ident { $($field:tt),* })*) => {$(
        impl Field for $name {
            fn write(&self, out: &mut Vec<u8>) {
                $(self.$field.write(out);)*
            }
            fn read(input: &mut &[u8]) -> Option<Self> {
                Some(Self { $($field: Field::read(input)?),* })
            }
        }
    )*};
}

numbers!(u8: u64, u32: u64, u64: u64, i16: i64, i32: i64, i64: i64);

structs! {
    Offset { 0 } Timestamp { 0 } LeaderEpoch { 0 } ProducerId { 0 } ProducerEpoch { 0 } PartitionIndex { 0 }
    TopicPartition { topic, partition }
    ObjectId { cut, id }
    CutName { number, time, id, parent, is_complete }
    Extent { object, position, len, crc, start, end, depth, bytes, is_shared }
    KeyFile { name, version, size, extents }
    PartitionCopy { start, local_start, end, last_stable_offset, last_epoch, leader_epoch, origin, open_before_start, log, key_files }
    CutManifest { name, cluster_id, image, partitions }
}

impl Field for bool {
    fn write(&self, out: &mut Vec<u8>) {
        out.push((*self).into());
    }
    fn read(input: &mut &[u8]) -> Option<Self> {
        Some(u8::read(input)? != 0)
    }
}

impl Field for TopicId {
    fn write(&self, out: &mut Vec<u8>) {
        out.extend(self.0.as_bytes());
    }
    fn read(input: &mut &[u8]) -> Option<Self> {
        semel_proto::metadata::topic_id(input.split_off(..16)?).ok()
    }
}

impl Field for String {
    fn write(&self, out: &mut Vec<u8>) {
        (self.len() as u64).write(out);
        out.extend(self.as_bytes());
    }
    fn read(input: &mut &[u8]) -> Option<Self> {
        let len = u32::read(input)? as usize;
        Self::from_utf8(input.split_off(..len)?.to_vec()).ok()
    }
}

impl<A: Field, B: Field> Field for (A, B) {
    fn write(&self, out: &mut Vec<u8>) {
        self.0.write(out);
        self.1.write(out);
    }
    fn read(input: &mut &[u8]) -> Option<Self> {
        Some((A::read(input)?, B::read(input)?))
    }
}

impl<T: Field> Field for Vec<T> {
    fn write(&self, out: &mut Vec<u8>) {
        (self.len() as u64).write(out);
        self.iter().for_each(|item| item.write(out));
    }
    fn read(input: &mut &[u8]) -> Option<Self> {
        (0..u32::read(input)?).map(|_| T::read(input)).collect()
    }
}

impl Field for Copies {
    fn write(&self, out: &mut Vec<u8>) {
        (self.len() as u64).write(out);
        for (id, copy) in self {
            id.write(out);
            copy.write(out);
        }
    }
    fn read(input: &mut &[u8]) -> Option<Self> {
        (0..u32::read(input)?).map(|_| <(TopicPartition, PartitionCopy)>::read(input)).collect()
    }
}

pub(crate) fn encode(value: &impl Field) -> Bytes {
    let mut out = Vec::new();
    value.write(&mut out);
    out.into()
}

pub(crate) fn decode<T: Field>(mut input: &[u8]) -> Option<T> {
    T::read(&mut input).filter(|_| input.is_empty())
}

/// For a call between brokers.
#[must_use]
pub fn encode_copies(copies: &Copies) -> Bytes {
    encode(copies)
}

/// `None` if the bytes are malformed.
#[must_use]
pub fn decode_copies(bytes: &[u8]) -> Option<Copies> {
    decode(bytes)
}

/// The object of a cut. Errors: it is inconsistent.
pub fn encode_cut(cut: &CutManifest) -> Result<Bytes, Error> {
    check(cut)?;
    let mut out = CUT_HEADER.to_vec();
    cut.write(&mut out);
    out.extend(crc32c::crc32c(&out).to_be_bytes());
    Ok(out.into())
}

/// Reads and checks the object of a cut.
pub fn decode_cut(name: CutName, bytes: &[u8]) -> Result<CutManifest, Error> {
    let damaged = |reason| Error::Damaged { key: name.key(), reason };
    let (content, _) = bytes
        .split_last_chunk()
        .filter(|(content, crc)| crc32c::crc32c(content) == u32::from_be_bytes(**crc))
        .ok_or_else(|| damaged("its checksum does not match"))?;
    let cut: CutManifest = match content.strip_prefix(CUT_HEADER) {
        None if content.starts_with(&CUT_HEADER[..7]) => {
            return Err(Error::Unsupported { key: name.key() });
        }
        body => body.and_then(decode).ok_or_else(|| damaged("it is not a cut"))?,
    };
    if cut.name != name {
        return Err(damaged("it contains another cut"));
    }
    check(&cut).map(|()| cut)
}

fn check(cut: &CutManifest) -> Result<(), Error> {
    let damaged = || Error::Damaged { key: cut.name.key(), reason: "a partition's entry is inconsistent" };
    cut.is_consistent().then_some(()).ok_or_else(damaged)
}
