//! The bytes of a journal file, version 1. Numbers are big-endian.
//!
//! ```text
//! header   "SEMELJNL"  version u32  generation u64  salt u64  CRC-32C u32 of what stands before it
//! frame    salt u64  CRC-32C u32 of what follows  length u32  entries
//! entry    1 u8  name  topic id [16]  segment i64  position u32  end offset i64  length u32  bytes of the segment
//!          2 u8  name                                                  the earlier entries of this name are void
//! name     length u16  `<topic>-<partition>`
//! ```
//!
//! The header and each frame begin at a multiple of [`SECTOR`], so a torn write never touches what was synced. A file is written
//! over from its start under a new header. The salt is random: it tells this generation's frames from earlier ones, and from
//! records that were made to look like frames.

use bytes::{Buf as _, BufMut as _};
use semel_model::{Offset, TopicId};
use semel_record::Batches;

use super::repair::correct;

/// The unit that a disk writes as a whole.
pub(super) const SECTOR: u64 = 512;
/// Of a frame, before its entries.
pub(super) const FRAME_HEAD: usize = 16;
pub(super) const VERSION: u32 = 1;
const MAGIC: &[u8; 8] = b"SEMELJNL";
const HEADER_BYTES: usize = 28;
const APPEND: u8 = 1;
const FORGET: u8 = 2;

/// The start of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Header {
    /// Of the two files, the one with the lower generation was written first.
    pub generation: u64,
    pub salt: u64,
}

/// Why a file's start is no header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NoHeader {
    /// None was ever synced, and so no frame either.
    Blank,
    Damaged,
    Version(u32),
}

impl Header {
    pub(super) fn encode(self) -> Vec<u8> {
        let mut bytes = MAGIC.to_vec();
        bytes.put_u32(VERSION);
        bytes.put_u64(self.generation);
        bytes.put_u64(self.salt);
        bytes.put_u32(crc32c::crc32c(&bytes));
        bytes.resize(SECTOR as usize, 0);
        bytes
    }

    pub(super) fn decode(sector: &[u8]) -> Result<Self, NoHeader> {
        if sector.len() < SECTOR as usize || sector.iter().all(|byte| *byte == 0) {
            return Err(NoHeader::Blank);
        }
        let (fields, mut rest) = sector.split_at(HEADER_BYTES);
        let mut fields = fields.to_vec();
        let is_valid = correct(&mut fields, rest.get_u32());
        let mut fields = fields.strip_prefix(MAGIC).filter(|_| is_valid).ok_or(NoHeader::Damaged)?;
        match fields.get_u32() {
            VERSION => Ok(Self { generation: fields.get_u64(), salt: fields.get_u64() }),
            version => Err(NoHeader::Version(version)),
        }
    }
}

/// A run of whole batches in a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Extent {
    pub topic_id: TopicId,
    /// The segment's base offset.
    pub segment: Offset,
    pub position: u32,
    /// Behind the last batch (exclusive).
    pub end_offset: Offset,
}

/// One entry of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Entry<'a> {
    Append { name: &'a str, extent: Extent, bytes: &'a [u8] },
    Forget { name: &'a str },
}

/// Leaves room for the head of a frame, whose entries follow.
pub(super) fn begin(buffer: &mut Vec<u8>) {
    buffer.put_bytes(0, FRAME_HEAD);
}

/// Begins an entry. Its `len` bytes of a segment have to follow.
pub(super) fn put_append(frame: &mut Vec<u8>, name: &str, extent: Extent, len: u32) {
    put_name(frame, APPEND, name);
    frame.put_slice(&extent.topic_id.to_bytes());
    frame.put_i64(extent.segment.get());
    frame.put_u32(extent.position);
    frame.put_i64(extent.end_offset.get());
    frame.put_u32(len);
}

pub(super) fn put_forget(frame: &mut Vec<u8>, name: &str) {
    put_name(frame, FORGET, name);
}

fn put_name(frame: &mut Vec<u8>, kind: u8, name: &str) {
    frame.put_u8(kind);
    // A directory's name has at most 255 bytes.
    frame.put_u16(name.len() as u16);
    frame.put_slice(name.as_bytes());
}

/// Fills in the head of a frame whose entries are complete.
pub(super) fn seal(frame: &mut [u8], salt: u64) {
    let len = (frame.len() - FRAME_HEAD) as u32;
    frame[12..FRAME_HEAD].copy_from_slice(&len.to_be_bytes());
    let crc = crc32c::crc32c(&frame[12..]);
    frame[..8].copy_from_slice(&salt.to_be_bytes());
    frame[8..12].copy_from_slice(&crc.to_be_bytes());
}

/// The size of the frame that begins with `head`, if it is one of this salt.
pub(super) fn frame_size(mut head: &[u8], salt: u64) -> Option<usize> {
    let (found, _crc, len) = (head.try_get_u64().ok()?, head.try_get_u32().ok()?, head.try_get_u32().ok()?);
    (found == salt).then_some(FRAME_HEAD + len as usize)
}

/// Whether `head` begins a frame of this salt, if one bit may be wrong.
pub(super) fn is_near(mut head: &[u8], salt: u64) -> bool {
    head.try_get_u64().is_ok_and(|found| (found ^ salt).count_ones() <= 1)
}

/// The frame at the start of `bytes`, if one flipped bit is all that is wrong with it.
pub(super) fn repaired(bytes: &[u8], salt: u64) -> Option<Vec<u8>> {
    let mut head = bytes.get(8..FRAME_HEAD)?;
    let (crc, len) = (head.get_u32(), head.get_u32());
    // The bit may be one of the length.
    [len].into_iter().chain((0..32).map(|bit| len ^ (1 << bit))).find_map(|tried| {
        let mut frame = bytes.get(..FRAME_HEAD + tried as usize)?.to_vec();
        frame[12..FRAME_HEAD].copy_from_slice(&tried.to_be_bytes());
        let is_valid =
            if tried == len { correct(&mut frame[12..], crc) } else { crc32c::crc32c(&frame[12..]) == crc };
        seal(&mut frame, salt);
        // In a large torn frame some bit may fit by chance; the batches' own checksums tell.
        let is_intact = |entry: &Entry<'_>| match entry {
            Entry::Append { bytes, .. } => {
                let mut batches = Batches::new(bytes::Bytes::copy_from_slice(bytes));
                batches.all(|batch| batch.is_ok_and(|batch| batch.verify_crc().is_ok()))
                    && batches.remainder().is_empty()
            }
            Entry::Forget { .. } => true,
        };
        (is_valid && entries(&frame)?.iter().all(is_intact)).then_some(frame)
    })
}

/// The entries of a frame; `None` if it is torn or damaged.
pub(super) fn entries(frame: &[u8]) -> Option<Vec<Entry<'_>>> {
    if frame.get(8..12)? != crc32c::crc32c(&frame[12..]).to_be_bytes() {
        return None;
    }
    let (mut rest, mut entries) = (frame.get(FRAME_HEAD..)?, Vec::new());
    while let Ok(kind) = rest.try_get_u8() {
        let len = rest.try_get_u16().ok()?;
        let name = str::from_utf8(rest.split_off(..len.into())?).ok()?;
        entries.push(match kind {
            FORGET => Entry::Forget { name },
            APPEND => {
                let extent = Extent {
                    topic_id: TopicId::from_bytes(rest.try_get_u128().ok()?.to_be_bytes()),
                    segment: Offset(rest.try_get_i64().ok()?),
                    position: rest.try_get_u32().ok()?,
                    end_offset: Offset(rest.try_get_i64().ok()?),
                };
                let len = rest.try_get_u32().ok()?;
                Entry::Append { name, extent, bytes: rest.split_off(..len as usize)? }
            }
            _ => return None,
        });
    }
    Some(entries)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_of_version_1() {
        let extent = Extent {
            topic_id: TopicId::from_bytes([7; 16]),
            segment: Offset(1),
            position: 2,
            end_offset: Offset(3),
        };
        let mut frame = Vec::new();
        begin(&mut frame);
        put_append(&mut frame, "t-0", extent, 2);
        frame.extend(b"ab");
        put_forget(&mut frame, "u-1");
        seal(&mut frame, 9);
        let append = [
            &b"\x01\0\x03t-0"[..],
            &[7; 16],
            &1_i64.to_be_bytes(),
            &[0, 0, 0, 2],
            &3_i64.to_be_bytes(),
            b"\0\0\0\x02ab",
        ];
        assert_eq!(frame[FRAME_HEAD..], [&append.concat()[..], b"\x02\0\x03u-1"].concat());
        assert_eq!((frame_size(&frame, 9), frame_size(&frame, 8)), (Some(frame.len()), None));
        assert_eq!(
            entries(&frame).unwrap(),
            [Entry::Append { name: "t-0", extent, bytes: b"ab" }, Entry::Forget { name: "u-1" }]
        );
        for at in 8..frame.len() {
            let mut damaged = frame.clone();
            damaged[at] ^= 1;
            assert_eq!(entries(&damaged), None, "byte {at}");
        }
    }

    #[test]
    fn a_header_is_whole_blank_damaged_or_newer() {
        let header = Header { generation: 4, salt: 5 };
        let mut bytes = header.encode();
        assert_eq!(Header::decode(&bytes), Ok(header));
        assert_eq!(Header::decode(&[0; 512]), Err(NoHeader::Blank));
        bytes[11] = 0;
        assert_eq!(Header::decode(&bytes), Ok(header), "one bit is corrected");
        bytes[11] = 2;
        assert_eq!(Header::decode(&bytes), Err(NoHeader::Damaged));
        let crc = crc32c::crc32c(&bytes[..HEADER_BYTES]);
        bytes[HEADER_BYTES..HEADER_BYTES + 4].copy_from_slice(&crc.to_be_bytes());
        assert_eq!(Header::decode(&bytes), Err(NoHeader::Version(2)));
    }
}
