//! The records of a state topic. Numbers are big-endian, and an empty value frees its key.
//!
//! ```text
//! key      kind: u8 | number: u32
//! cursor   0 | topic id: 16 bytes | partition: i32 | offset: i64 | leader epoch: i32 | lost: i64 | lost at: i64
//!            | stranded: i64 | stranded at: i64 | removed: u8 | topic name
//! row      0 | id: u64 | source: u32 | offset: i64 | timestamp: i64 | key hash: u64 | bytes: u32 | failures: u16 | lease: u16
//!            | phase: u8 | cause: u8 | at: i64
//! copy     id: u64 | the record
//! error    id: u64 | text
//! ```
//!
//! Keys are reused, and are not removed by tombstones: compaction keeps those for as long as a replica is down.

use bytes::{Buf as _, BufMut as _, Bytes};
use semel_model::{LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition};

const VERSION: u8 = 0;
const ROW_BYTES: usize = 55;

/// The number of a row, which the next job gets when this one is finished.
pub(super) type Slot = u32;
/// The number of a source partition.
pub type SourceIndex = u32;

/// The key of a record in a state topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Key {
    /// How far a source was read.
    Cursor(SourceIndex),
    /// An unfinished job.
    Row(Slot),
    /// That job's record.
    Copy(Slot),
    /// That job's last error.
    Error(Slot),
}

/// A place in a source partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// The next to read; negative for the log's start.
    pub offset: Offset,
    /// No batch below the offset has a later one, unless the log was truncated.
    pub leader_epoch: LeaderEpoch,
}

/// Every committed record below it is finished, or has a row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Cursor {
    pub(super) topic: String,
    pub(super) partition: TopicPartition,
    pub(super) position: Position,
    /// Offsets that were deleted before they were read, and when that was last noticed.
    pub(super) lost: (i64, i64),
    /// The same for those that were unread when the topic was deleted, until it is restored.
    pub(super) stranded: (i64, i64),
    /// Whether the topic was removed from the queue.
    pub(super) is_removed: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Phase {
    #[default]
    Free,
    /// Since `at`, unless it waits for its key.
    Ready,
    /// Until `at`. It is stored as ready.
    Delayed,
    /// Until `at`.
    Leased,
    /// Since `at`.
    Dead,
}

/// What has last gone wrong.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Cause {
    #[default]
    Other,
    LeaseExpired,
    RecordGone,
}

/// An unfinished job. There may be millions, so it holds neither the record nor the error.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Row {
    // Persisted.
    /// Unique, and in the order of admission.
    pub(super) id: u64,
    pub(super) source: SourceIndex,
    pub(super) offset: i64,
    pub(super) timestamp: i64,
    /// Of the topic and the record's key; 0 without a key.
    pub(super) key_hash: u64,
    pub(super) bytes: u32,
    pub(super) failures: u16,
    /// Counts its leases.
    pub(super) lease: u16,
    pub(super) phase: Phase,
    pub(super) cause: Cause,
    pub(super) at: i64,
    // In memory.
    pub(super) copy: Stored,
    pub(super) error: Stored,
    /// Whether the lease may never have reached a worker, or its worker could not renew it. Its expiry is then no failure.
    pub(super) is_excused: bool,
    /// Whether an acknowledgement with outputs is undecided.
    pub(super) is_frozen: bool,
}

/// An optional offset in the state topic, in eight bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Stored(i64);

impl Stored {
    pub(super) const fn at(offset: Offset) -> Self {
        Self(offset.get() + 1)
    }

    pub(super) fn get(self) -> Option<Offset> {
        (self.0 > 0).then(|| Offset(self.0 - 1))
    }
}

impl Position {
    /// The first record that the partition still has.
    pub const EARLIEST: Self = Self { offset: Offset(-1), leader_epoch: LeaderEpoch(i32::MAX) };
}

impl Key {
    /// As it is stored.
    pub fn encode(self) -> [u8; 5] {
        let (kind, number) = match self {
            Self::Cursor(source) => (b'c', source),
            Self::Row(slot) => (b'r', slot),
            Self::Copy(slot) => (b'p', slot),
            Self::Error(slot) => (b'e', slot),
        };
        let [a, b, c, d] = number.to_be_bytes();
        [kind, a, b, c, d]
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (kind, number) = bytes.split_first()?;
        let number = u32::from_be_bytes(number.try_into().ok()?);
        match kind {
            b'c' => Some(Self::Cursor(number)),
            b'r' => Some(Self::Row(number)),
            b'p' => Some(Self::Copy(number)),
            b'e' => Some(Self::Error(number)),
            _ => None,
        }
    }
}

impl Cursor {
    pub(super) fn encode(&self) -> Bytes {
        let mut bytes = vec![VERSION];
        bytes.put_slice(&self.partition.topic.to_bytes());
        bytes.put_i32(self.partition.partition.get());
        bytes.put_i64(self.position.offset.get());
        bytes.put_i32(self.position.leader_epoch.get());
        for (count, time) in [self.lost, self.stranded] {
            bytes.put_i64(count);
            bytes.put_i64(time);
        }
        bytes.put_u8(self.is_removed.into());
        bytes.put_slice(self.topic.as_bytes());
        bytes.into()
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut rest = bytes.strip_prefix(&[VERSION]).filter(|rest| rest.len() > 65)?;
        let topic = TopicId::from_bytes(rest.get_u128().to_be_bytes());
        Some(Self {
            partition: TopicPartition { topic, partition: PartitionIndex(rest.get_i32()) },
            position: Position { offset: Offset(rest.get_i64()), leader_epoch: LeaderEpoch(rest.get_i32()) },
            lost: (rest.get_i64(), rest.get_i64()),
            stranded: (rest.get_i64(), rest.get_i64()),
            is_removed: rest.get_u8() != 0,
            topic: str::from_utf8(rest).ok()?.to_owned(),
        })
    }
}

impl Row {
    pub(super) fn encode(&self, into: &mut Vec<u8>) {
        let phase = match self.phase {
            Phase::Free => return,
            Phase::Ready | Phase::Delayed => 0,
            Phase::Leased => 1,
            Phase::Dead => 2,
        };
        into.put_u8(VERSION);
        into.put_u64(self.id);
        into.put_u32(self.source);
        into.put_i64(self.offset);
        into.put_i64(self.timestamp);
        into.put_u64(self.key_hash);
        into.put_u32(self.bytes);
        into.put_u16(self.failures);
        into.put_u16(self.lease);
        into.put_u8(phase);
        into.put_u8(self.cause as u8);
        into.put_i64(self.at);
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        if bytes.is_empty() {
            return Some(Self::default());
        }
        let mut rest = bytes.strip_prefix(&[VERSION]).filter(|_| bytes.len() == ROW_BYTES)?;
        Some(Self {
            id: rest.get_u64(),
            source: rest.get_u32(),
            offset: rest.get_i64(),
            timestamp: rest.get_i64(),
            key_hash: rest.get_u64(),
            bytes: rest.get_u32(),
            failures: rest.get_u16(),
            lease: rest.get_u16(),
            phase: *[Phase::Delayed, Phase::Leased, Phase::Dead].get(usize::from(rest.get_u8()))?,
            cause: *[Cause::Other, Cause::LeaseExpired, Cause::RecordGone].get(usize::from(rest.get_u8()))?,
            at: rest.get_i64(),
            ..Self::default()
        })
    }
}

/// The value of a job's copy or error.
pub(super) fn attachment(id: u64, content: &[u8]) -> Bytes {
    [&id.to_be_bytes(), content].concat().into()
}

/// The content of such a value, if it is this job's.
pub fn attached_to(id: u64, value: &Bytes) -> Option<Bytes> {
    value.starts_with(&id.to_be_bytes()).then(|| value.slice(8..))
}
