//! An object with records.
//!
//! ```text
//! batches, as in a segment | "SEMELTS1" | for each aborted transaction that overlaps them, four i64:
//!                                         producer id, first offset, offset of the marker, last stable offset
//! ```
//!
//! The batches are below the last stable offset, so the list is complete and a reader needs no other object.

use std::ops::Range;

use bytes::{Buf as _, Bytes};
use semel_model::{LeaderEpoch, Offset, OffsetRange, ProducerId, Timestamp};
use semel_record::{BatchHeader, Batches};

use crate::tier::{Entry, Kind, Stamp};

/// The batches of one object, unless a single one is larger. It is downloaded whole.
pub const BYTES_MAX: u32 = 8 << 20;
const MAGIC: &[u8] = b"SEMELTS1";

/// An aborted transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Aborted {
    /// The transaction's producer id.
    pub producer_id: ProducerId,
    /// Of its first record.
    pub first_offset: Offset,
    /// Of its marker.
    pub last_offset: Offset,
    /// After its marker.
    pub last_stable_offset: Offset,
}

/// Where an object's batches are.
#[derive(Debug)]
pub struct Index {
    base: Offset,
    /// Where each batch ends: its next offset after `base`, and its position. A segment's offsets fit.
    ends: Vec<(u32, u32)>,
    aborted: Vec<Aborted>,
}

/// The entry of the `batches` that hold `range`, and the bytes that follow them in the object. Errors: they are damaged.
pub fn encode(
    stamp: Stamp,
    range: OffsetRange,
    batches: &Bytes,
    aborted: impl IntoIterator<Item = Aborted>,
    now: Timestamp,
) -> Result<(Entry, Bytes), String> {
    let (mut next, mut last_epoch, mut max_timestamp, mut length) =
        (Offset::ZERO, LeaderEpoch::NONE, Timestamp::NONE, 0);
    for batch in Batches::new(batches.clone()) {
        let header = batch
            .and_then(|batch| batch.verify_crc().map(|()| batch.header))
            .map_err(|error| error.to_string())?;
        if header.base_offset < next {
            break;
        }
        (next, last_epoch, length) =
            (header.next_offset(), header.leader_epoch, length + header.size_in_bytes());
        if header.record_count > 0 {
            max_timestamp = max_timestamp.max(header.max_timestamp);
        }
    }
    if length != batches.len() || next <= range.start || next > range.end {
        return Err("the batches have other offsets than the log says".to_owned());
    }
    if BatchHeader::parse(batches).is_ok_and(|first| u32::try_from(next.since(first.base_offset)).is_err()) {
        return Err("the batches span too many offsets for one object".to_owned());
    }
    let rows = aborted
        .into_iter()
        .flat_map(|one| [one.producer_id.0, one.first_offset.0, one.last_offset.0, one.last_stable_offset.0]);
    let trailer: Bytes = MAGIC.iter().copied().chain(rows.flat_map(i64::to_be_bytes)).collect();
    let entry = Entry {
        kind: Kind::Batches,
        start: range.start,
        // A gap that compaction has left belongs to the next object, so that a batch follows every offset.
        end: next,
        stamp,
        last_epoch,
        max_timestamp,
        aged_from: if (Timestamp(0)..=now).contains(&max_timestamp) { max_timestamp } else { now },
        bytes: length as u64,
        size: u32::try_from(length + trailer.len()).map_err(|_| "the batches are too large")?,
        checksum: crc32c::crc32c_append(crc32c::crc32c(batches), &trailer),
    };
    Ok((entry, trailer))
}

impl Index {
    /// Errors: `bytes` are not the object of `entry`.
    pub fn decode(entry: &Entry, bytes: &[u8]) -> Result<Self, String> {
        entry.verify(bytes)?;
        Self::parse(entry, bytes)
            .ok_or_else(|| "its format is unknown, or does not match its name".to_owned())
    }

    fn parse(entry: &Entry, bytes: &[u8]) -> Option<Self> {
        let (batches, trailer) = bytes.split_at_checked(entry.bytes.try_into().ok()?)?;
        let (rows, _) = trailer.strip_prefix(MAGIC)?.as_chunks::<32>();
        let aborted = rows.iter().map(|row| row.as_slice()).map(|mut row| Aborted {
            producer_id: ProducerId(row.get_i64()),
            first_offset: Offset(row.get_i64()),
            last_offset: Offset(row.get_i64()),
            last_stable_offset: Offset(row.get_i64()),
        });
        let (base, mut ends, mut position) = (BatchHeader::parse(batches).ok()?.base_offset, Vec::new(), 0);
        while position != batches.len() {
            let header = BatchHeader::parse(batches.get(position..)?).ok()?;
            position += header.size_in_bytes();
            ends.push((u32::try_from(header.next_offset().since(base)).ok()?, u32::try_from(position).ok()?));
        }
        // `locate` is a binary search.
        (ends.is_sorted() && base.plus(ends.last()?.0.into()) == entry.end).then(|| Self {
            base,
            ends,
            aborted: aborted.collect(),
        })
    }

    /// The offsets and positions of the batches from the one with `wanted.start` on, that end within `wanted` and `max_bytes`. With
    /// `at_least_one` the first may be larger.
    #[must_use]
    pub fn locate(
        &self,
        wanted: OffsetRange,
        max_bytes: u32,
        at_least_one: bool,
    ) -> Option<(OffsetRange, Range<u32>)> {
        let offset = |relative: u32| self.base.plus(relative.into());
        let (before, rest) =
            self.ends.split_at(self.ends.partition_point(|(next, _)| offset(*next) <= wanted.start));
        let (start, from) = before.last().copied().unwrap_or_default();
        let rest = &rest[..rest.partition_point(|(next, _)| offset(*next) <= wanted.end)];
        let count = rest.partition_point(|(_, to)| to - from <= max_bytes).max(at_least_one.into());
        let (end, to) = *rest.get(count.checked_sub(1)?)?;
        Some((OffsetRange { start: offset(start), end: offset(end) }, from..to))
    }

    /// The aborted transactions that overlap `range`, in the order of their markers.
    pub fn aborted(&self, range: OffsetRange) -> impl Iterator<Item = &Aborted> {
        self.aborted.iter().filter(move |one| one.first_offset < range.end && one.last_offset >= range.start)
    }
}
