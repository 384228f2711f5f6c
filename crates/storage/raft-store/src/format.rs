//! The bytes of `raft.log`. Numbers are big-endian, checksums are CRC-32C.
//!
//! ```text
//!   file    "SEMELRFT"  version u32  base end u64  CRC of these u32, then frames
//!   frame   position u64  synced end u64  length u64  CRC of the changes u32  CRC of these u32, then changes
//!   change  0  first index u64  end index u64            removes entries
//!           0  2^64 - 1     number u64                   numbers the frame; earlier releases take it for an empty removal
//!           kind u8  index u64  length u64  the value    sets a value; the index is 0 unless it is an entry
//!
//!   raft.synced   number of the last synced frame u64  CRC of it u32
//! ```
//!
//! A frame is one atomic batch. Everything before the *base end* was synced before the file got its name, and everything before
//! a frame's *synced end* before that frame was written: that is how damage is told from a write that a power cut tore.
//! The last frames have nothing behind them to say so, and a file that was cut short or replaced by an older one looks intact.
//! `raft.synced` speaks for those.

use std::ops::Range;

use bytes::{Buf as _, BufMut as _};
use semel_control::log_store::Key;

const MAGIC: &[u8; 8] = b"SEMELRFT";
/// Version 1 was a sled database.
pub(crate) const VERSION: u32 = 2;
pub(crate) const FILE_HEADER_BYTES: usize = 24;
pub(crate) const FRAME_HEADER_BYTES: usize = 32;
const REMOVE: u8 = 0;

pub(crate) fn file_header(base_end: u64) -> Vec<u8> {
    sealed([&MAGIC[..], &VERSION.to_be_bytes(), &base_end.to_be_bytes()].concat())
}

/// The version and the base end; `None` if the header is damaged.
pub(crate) fn read_file_header(file: &[u8]) -> Option<(u32, u64)> {
    let mut fields = checked(file.get(..FILE_HEADER_BYTES)?)?.strip_prefix(MAGIC)?;
    Some((fields.get_u32(), fields.get_u64()))
}

/// The bytes of `raft.synced`.
pub(crate) fn synced_mark(number: u64) -> Vec<u8> {
    sealed(number.to_be_bytes().to_vec())
}

/// `None` if it is damaged.
pub(crate) fn read_synced_mark(file: &[u8]) -> Option<u64> {
    checked(file)?.try_into().ok().map(u64::from_be_bytes)
}

/// One change of a batch.
pub(crate) enum Change<'a> {
    Number(u64),
    Remove(Range<u64>),
    Put(Key, &'a [u8]),
}

/// A frame that is being encoded.
pub(crate) struct FrameWriter {
    position: u64,
    bytes: Vec<u8>,
}

impl FrameWriter {
    /// For this position in the file. Numbers never fall, also from one file to the next.
    pub(crate) fn at(position: u64, number: u64) -> Self {
        let mut frame = Self { position, bytes: vec![0; FRAME_HEADER_BYTES] };
        frame.remove(&Range { start: u64::MAX, end: number });
        frame
    }

    pub(crate) fn remove(&mut self, entries: &Range<u64>) {
        self.bytes.put_u8(REMOVE);
        self.bytes.put_u64(entries.start);
        self.bytes.put_u64(entries.end);
    }

    pub(crate) fn put(&mut self, key: Key, value: &[u8]) {
        let (kind, index) = match key {
            Key::Entry(index) => (1, index),
            Key::HardState => (2, 0),
            Key::ConfState => (3, 0),
            Key::Truncated => (4, 0),
            Key::Snapshot => (5, 0),
            Key::Unadmitted => (6, 0),
        };
        self.bytes.put_u8(kind);
        self.bytes.put_u64(index);
        self.bytes.put_u64(value.len() as u64);
        self.bytes.put_slice(value);
    }

    pub(crate) fn position(&self) -> u64 {
        self.position
    }

    /// The position behind it.
    pub(crate) fn end(&self) -> u64 {
        self.position + self.bytes.len() as u64
    }

    pub(crate) fn finish(mut self, synced_end: u64) -> Vec<u8> {
        let (header, changes) = self.bytes.split_at_mut(FRAME_HEADER_BYTES);
        let mut fields = [self.position, synced_end, changes.len() as u64].map(u64::to_be_bytes).concat();
        fields.put_u32(crc32c::crc32c(changes));
        header.copy_from_slice(&sealed(fields));
        self.bytes
    }
}

/// A frame whose header is intact.
pub(crate) struct Frame<'a> {
    pub(crate) synced_end: u64,
    /// `None` if they are cut short or damaged.
    pub(crate) changes: Option<&'a [u8]>,
}

/// The frame that starts at `position`, if one does.
pub(crate) fn read_frame(file: &[u8], position: usize) -> Option<Frame<'_>> {
    let (header, rest) = file.get(position..)?.split_at_checked(FRAME_HEADER_BYTES)?;
    // Before the checksum, since a search tries every position.
    let header = header.starts_with(&(position as u64).to_be_bytes()).then_some(header)?;
    let mut fields = &checked(header)?[8..];
    let (synced_end, length, crc) = (fields.get_u64(), fields.get_u64(), fields.get_u32());
    let changes = usize::try_from(length).ok().and_then(|length| rest.get(..length));
    Some(Frame { synced_end, changes: changes.filter(|changes| crc32c::crc32c(changes) == crc) })
}

/// Takes the first change off a frame's; `None` if it is malformed.
pub(crate) fn read_change<'a>(changes: &mut &'a [u8]) -> Option<Change<'a>> {
    let (kind, first, second) =
        (changes.try_get_u8().ok()?, changes.try_get_u64().ok()?, changes.try_get_u64().ok()?);
    let key = match kind {
        REMOVE if first == u64::MAX => return Some(Change::Number(second)),
        REMOVE => return Some(Change::Remove(first..second)),
        1 => Key::Entry(first),
        2 => Key::HardState,
        3 => Key::ConfState,
        4 => Key::Truncated,
        5 => Key::Snapshot,
        6 => Key::Unadmitted,
        _ => return None,
    };
    let (value, rest) = changes.split_at_checked(usize::try_from(second).ok()?)?;
    *changes = rest;
    Some(Change::Put(key, value))
}

fn sealed(mut fields: Vec<u8>) -> Vec<u8> {
    fields.put_u32(crc32c::crc32c(&fields));
    fields
}

fn checked(header: &[u8]) -> Option<&[u8]> {
    let (fields, crc) = header.split_last_chunk()?;
    (crc32c::crc32c(fields) == u32::from_be_bytes(*crc)).then_some(fields)
}
