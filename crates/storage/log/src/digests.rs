//! Checks that a part of a segment contains the batches that were appended there.
//!
//! A batch's checksum covers neither its offset nor its partition. Only the [seal](crate::seal)'s digest of the whole segment shows a
//! batch that has moved among compaction's gaps, or that belongs to another log. With intermediate values of that digest, a read can
//! check just the part that it needs.
//!
//! ```text
//! .digests  position (4) | digest of the batches before it (8)      big-endian
//! ```
//!
//! A closed segment's file is only a cache. It is ignored unless it ends with the seal's values, and a mismatch only starts a scrub, which
//! rewrites it. For the active segment, see [`synced_digest`](crate::synced_digest).

use std::sync::Arc;

use bytes::{Buf as _, BufMut as _};
use semel_env::{Disk, DiskFile};
use semel_model::{Offset, OffsetRange};
use semel_record::BatchHeader;

use crate::{
    files::LogFiles,
    index::{self, Entries, Entry, Lookup},
    mismatches,
    names::DIGESTS,
    partition::PartitionLog,
    read::Slice,
    reader::SegmentReader,
    scan::{CRC_START, Headers},
    seal::{Digest, Seal, Seals},
    segment_file::SegmentFile,
    segments::LogSegments,
};

/// One [`PrefixDigest`] is kept for this many bytes. A smaller closed segment needs only its seal, and has no file.
const DIGEST_INTERVAL: u32 = 128 << 10;

/// The digest of a segment's batches before `position`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct PrefixDigest {
    pub position: u32,
    pub digest: Digest,
}

impl PrefixDigest {
    fn sealed(seal: Seal) -> Option<Self> {
        Some(Self { position: seal.size, digest: seal.batches? })
    }
}

impl Entry for PrefixDigest {
    const SIZE: usize = 12;

    fn read(mut bytes: &[u8]) -> Self {
        Self { position: bytes.get_u32(), digest: Digest(bytes.get_u64()) }
    }

    fn write(&self, out: &mut Vec<u8>) {
        out.put_u32(self.position);
        out.put_u64(self.digest.0);
    }

    fn precedes(&self, next: &Self) -> bool {
        self.position < next.position
    }
}

/// Records a segment's new end. The last entry moves with the end until that reaches the next interval.
pub(crate) fn advance(digests: &mut Vec<PrefixDigest>, position: u32, digest: Option<Digest>) {
    let Some(digest) = digest else { return digests.clear() };
    if digests.len() > 1 {
        digests.pop_if(|last| last.position / DIGEST_INTERVAL == position / DIGEST_INTERVAL);
    }
    index::push(digests, PrefixDigest { position, digest });
}

/// A slice of this size, or of such batches, is cheaper to read than to walk.
const SMALL_SLICE_BYTES: usize = 32 << 10;
const SMALL_BATCH_BYTES: usize = 9 << 10;
const ONE_READ_BYTES_MAX: usize = 1 << 20;

/// The check of the headers in and around a slice. Taken under the log's lock, run without it.
#[derive(Debug)]
pub struct DigestCheck<D: Disk> {
    /// The base offset of the slice's segment.
    pub segment: Offset,
    file: Arc<SegmentFile<D>>,
    /// `None` if a scrub has to compute them first.
    bounds: Option<(PrefixDigest, PrefixDigest)>,
}

impl<D: Disk> DigestCheck<D> {
    /// Whether they are as they were written. If not, the segment has to be [scrubbed](PartitionLog::scrub) before the slice is sent.
    #[must_use]
    pub fn passes(&self) -> bool {
        self.bounds.is_some_and(|(start, end)| extend(&*self.file, start, end.position).digest == end.digest)
    }

    /// As [`passes`](Self::passes), for a slice from the log's tail. That would read all of small batches in many steps, so this
    /// reads them in one, and verifies their checksums too.
    #[must_use]
    pub fn passes_in_tail(&self) -> bool {
        let Some((start, end)) = self.bounds else { return false };
        let len = end.position.saturating_sub(start.position) as usize;
        let begins_small = || {
            let first = Headers::new(&*self.file, start.position, end.position).peek();
            first.is_ok_and(|first| first.is_some_and(|first| first.size_in_bytes() <= SMALL_BATCH_BYTES))
        };
        if len > SMALL_SLICE_BYTES && (len > ONE_READ_BYTES_MAX || !begins_small()) {
            return self.passes();
        }
        let mut bytes = Vec::new();
        self.file.read_onto(&mut bytes, start.position.into(), len).is_ok()
            && digest_if_intact(&bytes, start.digest) == Some(end.digest)
    }

    /// The check of a slice that is a whole closed segment.
    pub(crate) fn of_segment(seals: &Seals, slice: &Slice<D>) -> Option<Self> {
        let end = PrefixDigest::sealed(seals.of(slice.start_offset)?)?;
        let bounds = Some((PrefixDigest::default(), end));
        Some(Self { segment: slice.start_offset, file: Arc::clone(&slice.file), bounds })
    }
}

impl<D: Disk> PartitionLog<D> {
    /// Whether compaction may have left gaps around a slice, so that only its [digest](Self::digest_check) shows a damaged offset.
    pub fn is_compacted(&self, slice: &Slice<D>) -> bool {
        self.config.cleanup_policy.compact && slice.start_offset < self.segments.active.base_offset
    }

    /// The check of a slice that a [`read`](Self::read) has just returned; `None` if its segment has no digest.
    pub fn digest_check(&self, slice: &Slice<D>) -> Option<DigestCheck<D>> {
        if let bounds @ Some(_) = self.segments.active.tail.digests_of(slice) {
            return Some(DigestCheck {
                segment: self.segments.active.base_offset,
                file: Arc::clone(&slice.file),
                bounds,
            });
        }
        let (segment, mut bounds) = if slice.start_offset >= self.segments.active.base_offset {
            self.segments.active_digest()?;
            (self.segments.active.base_offset, around(&self.segments.active.digests.entries[..], slice))
        } else {
            let (&segment, closed) = self.segments.closed.range(..=slice.start_offset).next_back()?;
            let end = PrefixDigest::sealed(self.segments.seals.of(segment)?)?;
            let bounds = if end.position < DIGEST_INTERVAL {
                Some((PrefixDigest::default(), end))
            } else {
                around(&closed.digests[..], slice)
                    .or_else(|| around(self.segments.warm(segment).ok()?.digests.as_ref()?, slice))
            };
            (segment, bounds)
        };
        let cache = self.segments.cache();
        for (_, part) in cache.unconfirmed.iter().filter(|(base, _)| *base == segment) {
            let Some((start, end)) = &mut bounds else { break };
            if (part.start.position..part.end.position).contains(&start.position) {
                *start = part.end;
            }
            if (part.start.position + 1..=part.end.position).contains(&end.position) {
                *end = part.start;
            }
            if start.position >= end.position {
                return None;
            }
        }
        Some(DigestCheck { segment, file: Arc::clone(&slice.file), bounds })
    }
}

/// All that is recorded of a segment's digest: at least its start and its end, or nothing.
pub(crate) fn recorded_digests<D: Disk>(segments: &LogSegments<D>, segment: Offset) -> Vec<PrefixDigest> {
    let (digests, end) = match segments.closed.get(&segment) {
        Some(closed) => {
            let stored = || segments.files.load_index(segment, DIGESTS);
            let digests = if closed.digests.is_empty() { stored() } else { Some(closed.digests.clone()) };
            (digests.unwrap_or_default(), segments.seals.of(segment).and_then(PrefixDigest::sealed))
        }
        None => {
            let end = segments
                .active_digest()
                .map(|digest| PrefixDigest { position: segments.active.size, digest });
            (segments.active.digests.entries.clone(), end)
        }
    };
    match end {
        Some(end) if digests.first() == Some(&PrefixDigest::default()) && digests.last() == Some(&end) => {
            digests
        }
        Some(end) => vec![PrefixDigest::default(), end],
        None => Vec::new(),
    }
}

pub(crate) fn open_digests<D: Disk>(
    segments: &LogSegments<D>,
    base_offset: Offset,
) -> Option<Lookup<D, PrefixDigest>> {
    let end = PrefixDigest::sealed(segments.seals.of(base_offset)?)
        .filter(|end| end.position >= DIGEST_INTERVAL)?;
    let stored = segments.files.open_lookup(base_offset, DIGESTS)?;
    (stored.get(stored.len().checked_sub(1)?).ok() == Some(end)).then_some(stored)
}

/// Whether a segment may have replaced batches before `end`.
pub(crate) fn contradicts_digest<D: Disk>(
    reader: &SegmentReader<'_, D>,
    end: Offset,
) -> std::io::Result<bool> {
    let segments = reader.segments;
    let (file, start, known) = (&**reader.file(), reader.base_offset(), segments.corrupt.ranges());
    let (digests, segment) =
        (recorded_digests(segments, start), OffsetRange { start, end: segments.segment_end(start) });
    let Some(expected) = digests.last().filter(|last| last.position == reader.size()) else {
        return Ok(false);
    };
    let is_all_damaged = known.iter().any(|range| range.start <= start && range.end >= end);
    if is_all_damaged || !segments.corrupt.overlaps(start, segment.end) {
        let found = extend(file, PrefixDigest::default(), reader.size());
        if found.position == reader.size() {
            return Ok(found.digest != expected.digest);
        }
    }
    let found = mismatches::find(file, &digests, segment, &known)?;
    Ok(found.iter().any(|part| part.is_unexplained && part.suspects(&known).start < end))
}

/// Writes the digests of a sealed segment. Returns them if they have to stay in memory, as on a full disk.
pub(crate) fn store(
    files: &LogFiles<impl Disk>,
    seals: &Seals,
    base_offset: Offset,
    digests: &[PrefixDigest],
) -> Vec<PrefixDigest> {
    let is_needed =
        seals.of(base_offset).is_some() && digests.last().is_some_and(|end| end.position >= DIGEST_INTERVAL);
    if !is_needed {
        // One that stays goes with its segment.
        let _ = files.remove_digests(base_offset);
    }
    if is_needed && files.store_if_other(base_offset, DIGESTS, digests).is_err() {
        digests.to_vec()
    } else {
        Vec::new()
    }
}

fn digest_if_intact(mut batches: &[u8], mut digest: Digest) -> Option<Digest> {
    while !batches.is_empty() {
        let header = BatchHeader::parse(batches).ok()?;
        let batch = batches.split_off(..header.size_in_bytes())?;
        (crc32c::crc32c(&batch[CRC_START as usize..]) == header.crc).then_some(())?;
        digest = digest.with_batch(&header);
    }
    Some(digest)
}

/// Adds the batches up to `end`, or up to the first unreadable header.
fn extend(file: &impl DiskFile, start: PrefixDigest, end: u32) -> PrefixDigest {
    let (mut headers, mut digest) = (Headers::new(file, start.position.min(end), end), start.digest);
    while let Ok(Some((_, header))) = headers.next() {
        digest = digest.with_batch(&header);
    }
    PrefixDigest { position: headers.position(), digest }
}

fn around<D: Disk>(
    digests: &(impl Entries<PrefixDigest> + ?Sized),
    slice: &Slice<D>,
) -> Option<(PrefixDigest, PrefixDigest)> {
    let below = |position| digests.count_where(|one| u64::from(one.position) < position).ok();
    // From before the slice: the batch that was asked for may have moved down.
    let (first, last) =
        (below(slice.position)?.saturating_sub(1), below(slice.position + u64::from(slice.len))?);
    let end = (last < digests.count()).then(|| digests.get(last))?.ok()?;
    Some((digests.get(first).ok().filter(|start| u64::from(start.position) <= slice.position)?, end))
}
