//! Compares a segment that has unreadable headers with its [digests](crate::digests), one interval at a time.
//!
//! One damaged place explains a mismatch of the intervals that it touches. It explains no other interval, and not the batches between
//! two such places, which is what a misdirected write leaves.

use bytes::Buf as _;
use semel_env::DiskFile;
use semel_model::{LeaderEpoch, Offset, OffsetRange};
use semel_record::LOG_OVERHEAD;

use crate::{
    digests::PrefixDigest,
    scan::{CRC_START, Headers, Stop},
};

/// Adjacent intervals that do not match their digests.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Mismatch {
    pub start: PrefixDigest,
    pub end: PrefixDigest,
    offsets: OffsetRange,
    /// Whether one of them is readable and has no known damage, or has intact batches at other positions.
    pub is_unexplained: bool,
}

impl Mismatch {
    /// Whether the digest matches after all, if headers are taken without validating them.
    pub(crate) fn is_harmless(&self, file: &impl DiskFile) -> bool {
        let (PrefixDigest { mut position, mut digest }, mut bytes) = (self.start, [0; CRC_START as usize]);
        while position < self.end.position && file.read_exact_at(&mut bytes, position.into()).is_ok() {
            let mut head = &bytes[..];
            let (base_offset, length, epoch, _magic) =
                (head.get_i64(), head.get_u32(), head.get_i32(), head.get_u8());
            if length == 0 {
                return false;
            }
            digest = digest.with_fields(Offset(base_offset), LeaderEpoch(epoch), head.get_u32());
            position = position.saturating_add(length).saturating_add(LOG_OVERHEAD as u32);
        }
        digest == self.end.digest
    }

    /// The offsets that may be another log's.
    pub(crate) fn suspects(&self, known: &[OffsetRange]) -> OffsetRange {
        let inside = known.iter().filter(|range| overlap(**range, self.offsets));
        match inside.clone().map(|range| range.start).min().zip(inside.map(|range| range.end).max()) {
            Some((start, end)) if !self.is_unexplained => OffsetRange { start, end },
            _ => self.offsets,
        }
    }
}

pub(crate) fn find(
    file: &impl DiskFile,
    digests: &[PrefixDigest],
    segment: OffsetRange,
    known: &[OffsetRange],
) -> std::io::Result<Vec<Mismatch>> {
    let (mut found, mut current, mut confirmed) = (Vec::new(), None::<Mismatch>, segment.start);
    for (&start, &end) in digests.iter().zip(digests.iter().skip(1)) {
        let mut headers = Headers::new(file, start.position.min(end.position), end.position);
        let (mut digest, mut offsets) = (start.digest, None::<OffsetRange>);
        loop {
            let header = match headers.next() {
                Ok(Some((_, header))) => header,
                Err(Stop::Io(cause)) => return Err(cause),
                _ => break,
            };
            digest = digest.with_batch(&header);
            let start = offsets.map_or(header.base_offset, |offsets| offsets.start);
            offsets = Some(OffsetRange { start, end: header.next_offset() });
        }
        if let Some(offsets) = offsets.filter(|_| digest == end.digest) {
            found.extend(current.take().map(|mut last| {
                last.offsets.end = offsets.start;
                last
            }));
            confirmed = offsets.end;
            continue;
        }
        let rest = OffsetRange { start: confirmed, ..segment };
        let current = current.get_or_insert(Mismatch { start, end, offsets: rest, is_unexplained: false });
        current.end = end;
        current.is_unexplained |= headers.position() == end.position
            && offsets.is_some_and(|offsets| !known.iter().any(|range| overlap(*range, offsets)));
    }
    found.extend(current);
    Ok(found)
}

fn overlap(one: OffsetRange, other: OffsetRange) -> bool {
    one.start < other.end && other.start < one.end
}
