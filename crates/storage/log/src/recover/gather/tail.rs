//! Reads the batches from the recovery point on, or the last few after a clean stop.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use semel_env::{Disk, DiskFile, Open};
use semel_model::{LeaderEpoch, Offset, OffsetRange, Timestamp};
use semel_record::BatchHeader;

use crate::{
    config::Config,
    corrupt::{add_range, damaged_until},
    epochs::LeaderEpochs,
    error::{Doing as _, ReadError, StorageError},
    files::LogFiles,
    index::{self, OffsetEntry, TimeEntry},
    names::{INDEX, LOG, TIME_INDEX},
    recover::plan::{Ending, Found, Plan},
    scan::{Damage, Headers, Indexed, MaxTimestamp, Stop, crc_matches},
    segment_file::SegmentFile,
    torn,
};

/// What the batches at the end of a log showed.
pub(crate) struct TailScan<D: Disk> {
    /// Up to the first one that is torn.
    pub segments: BTreeMap<Offset, Scanned<D>>,
    /// The stored history, with the epochs of these batches.
    pub epochs: LeaderEpochs,
    pub has_new_epochs: bool,
    /// Whether the stored history is not sealed, and lacks an epoch below the recovery point.
    pub are_epochs_stale: bool,
    pub checked_bytes: u64,
    pub rebuilt_indexes: usize,
}

/// A segment that was read, with its indexes by its batches and by its files.
pub(crate) struct Scanned<D: Disk> {
    pub scan: SegmentScan,
    pub file: Arc<SegmentFile<D>>,
    pub indexed: Indexed,
    pub stored: Stored,
}

/// Both index files of a segment; `None` for one that is missing or makes no sense.
type Stored = (Option<Vec<OffsetEntry>>, Option<Vec<TimeEntry>>);

/// Where a segment's valid batches end, and what follows them.
#[derive(Clone, Debug)]
pub(crate) struct SegmentScan {
    pub base_offset: Offset,
    pub size: u32,
    pub next_base: Option<Offset>,
    /// The offset and the position at which the last whole valid batch ends.
    pub end: Offset,
    pub good: u32,
    /// Whether something else than a batch stands there.
    pub bad: bool,
    /// From here on nobody has promised that it is on stable storage, in bytes.
    pub unsure_from: u32,
    /// Damage that was not known before.
    pub damage: Vec<OffsetRange>,
    /// Where the damage at `end` ends; `end` itself if there is none.
    pub damaged_until: Offset,
    /// The whole valid batches behind a bad end: their number, and where they end.
    pub batches_behind: u64,
    pub end_behind: Option<Offset>,
}

pub(crate) fn tail<D: Disk>(
    files: &LogFiles<D>,
    config: &Config,
    plan: &Plan,
) -> Result<TailScan<D>, ReadError> {
    let found = TailScan {
        segments: BTreeMap::new(),
        epochs: if plan.epochs.is_dirty { epochs(files, plan)? } else { plan.epochs.history.clone() },
        has_new_epochs: false,
        are_epochs_stale: false,
        checked_bytes: 0,
        rebuilt_indexes: 0,
    };
    let mut scanner =
        Scanner { files, config, plan, corrupt: plan.corrupt.clone(), buffer: Vec::new(), found };
    let begun = match plan.known.recovery_point {
        _ if plan.is_clean() => plan.segments.len(),
        Some(point) => plan.segments.partition_point(|found| found.base_offset <= point),
        None => 0,
    };
    for (at, found) in plan.segments.iter().enumerate().skip(begun.saturating_sub(1)) {
        let scanned = scanner.scan_segment(*found, plan.segments.get(at + 1).map(|next| next.base_offset))?;
        let is_torn = plan.ending(&scanned.scan) == Ending::Torn;
        scanner.found.segments.insert(found.base_offset, scanned);
        if is_torn {
            break;
        }
    }
    Ok(scanner.found)
}

/// Builds the leadership history from the batches: all but leaderships that wrote nothing are found again.
pub(crate) fn epochs(files: &LogFiles<impl Disk>, plan: &Plan) -> Result<LeaderEpochs, ReadError> {
    let mut epochs = LeaderEpochs::default();
    for (at, found) in plan.segments.iter().enumerate() {
        let (base_offset, file) = (found.base_offset, open_log(files, found.base_offset)?);
        let limit = plan.segments.get(at + 1).map_or(Offset(i64::MAX), |next| next.base_offset);
        let mut headers = Headers::new(&*file, 0, found.size).not_below(base_offset).not_beyond(limit);
        let mut next_offset = base_offset;
        loop {
            match headers.next() {
                Ok(Some((_, header))) => {
                    let is_suspect = has_suspect_epoch(&header, &headers, &epochs, &plan.corrupt);
                    if !is_suspect.map_err(|cause| files.read_failed(base_offset, cause))? {
                        epochs.assign(header.leader_epoch, header.base_offset);
                    }
                    next_offset = header.next_offset();
                }
                Err(Stop::Bad) if damaged_until(&plan.corrupt, next_offset) > next_offset => {
                    let damage = Damage { position: headers.position(), base_offset, next_offset, limit };
                    let behind =
                        headers.resume(damage, &[]).map_err(|cause| files.read_failed(base_offset, cause))?;
                    let Some(behind) = behind else { break };
                    next_offset = behind;
                }
                Ok(None) | Err(Stop::Bad) => break,
                Err(Stop::Io(cause)) => return Err(files.read_failed(base_offset, cause)),
            }
        }
    }
    Ok(epochs)
}

/// Whether a batch in known damage is the only witness of its leader epoch. No checksum covers that, so it may be the damage.
fn has_suspect_epoch(
    header: &BatchHeader,
    behind: &Headers<'_, impl DiskFile>,
    epochs: &LeaderEpochs,
    corrupt: &[OffsetRange],
) -> std::io::Result<bool> {
    Ok(damaged_until(corrupt, header.base_offset) > header.base_offset
        && !epochs.agrees_with(header)
        && behind.peek()?.is_none_or(|next| next.leader_epoch != header.leader_epoch))
}

struct Scanner<'a, D: Disk> {
    files: &'a LogFiles<D>,
    config: &'a Config,
    plan: &'a Plan,
    /// The plan's, and what was found since.
    corrupt: Vec<OffsetRange>,
    buffer: Vec<u8>,
    found: TailScan<D>,
}

impl<D: Disk> Scanner<'_, D> {
    /// Reads a segment from as far on as its indexes can be trusted, and from the recovery point at the latest. Batches are checked
    /// against their checksums.
    fn scan_segment(&mut self, found: Found, next_base: Option<Offset>) -> Result<Scanned<D>, ReadError> {
        let (clean, promised) = (self.plan.is_clean(), self.plan.promised());
        let (check_from, known_damage) =
            (self.plan.known.recovery_point.unwrap_or(Offset::ZERO), self.corrupt.len());
        let base_offset = found.base_offset;
        let files = self.files;
        let failed = |cause| files.read_failed(base_offset, cause);
        let file = open_log(files, base_offset)?;
        // A cleanly closed log is checked from its last index entry on, whatever the recovery point.
        let upto = if clean { Offset(i64::MAX) } else { check_from };
        let stored = (files.load_index(base_offset, INDEX), files.load_index(base_offset, TIME_INDEX));
        let entries = stored.0.as_deref().unwrap_or_default();
        let mut indexed = self.trusted_prefix(&file, found, upto, &stored)?;
        let start = indexed.index.last().map_or(0, |entry| entry.position);
        // The batch that the last entry names is met again.
        let mut next_offset = indexed.tally.next_offset;
        let mut first = !indexed.index.is_empty();
        let check_all = clean || self.plan.known.recovery_point.is_none();
        let limit = next_base.unwrap_or(base_offset.plus(i64::from(i32::MAX) + 1));
        let (mut unsure_from, mut before) = (None, None);
        let mut headers = Headers::new(&*file, start, found.size).not_beyond(limit);
        headers.go_to(start, next_offset);
        let (good, bad) = loop {
            let bad_at = match headers.next() {
                Ok(None) => break (found.size, false),
                Ok(Some((position, header))) => {
                    let is_last = next_base.is_none() && headers.position() == found.size;
                    let valid = header.last_offset().since(base_offset) <= i64::from(i32::MAX)
                        && !(is_last && self.is_last_displaced(&header, next_offset))
                        && self.is_plausible(&header, before.as_ref(), &headers).map_err(failed)?;
                    if valid && (check_all || header.next_offset() > check_from) {
                        self.found.checked_bytes += header.size_in_bytes() as u64;
                        unsure_from.get_or_insert(position);
                    }
                    // Also below the recovery point: retention goes by the timestamps that are found here.
                    if valid && headers.is_intact(position, &header, &mut self.buffer).map_err(failed)? {
                        (next_offset, before) = (header.next_offset(), Some(header));
                        if self.found.epochs.assign(header.leader_epoch, header.base_offset) {
                            self.found.has_new_epochs = true;
                            self.found.are_epochs_stale |=
                                next_offset <= check_from && !self.plan.are_epochs_sealed();
                        }
                        if first {
                            // Its entry stands already: it only counts towards the next one.
                            first = false;
                            indexed.tally.max.add(&header);
                            indexed.tally.next_offset = next_offset;
                            indexed.tally.bytes_since_entry =
                                u32::try_from(header.size_in_bytes()).unwrap_or(u32::MAX);
                        } else {
                            indexed.add(position, &header);
                        }
                        continue;
                    }
                    position
                }
                Err(Stop::Bad) => headers.position(),
                Err(Stop::Io(cause)) => return Err(self.files.read_failed(base_offset, cause)),
            };
            if first {
                // Both indexes end with what the bad batch says. They are made anew from those before it.
                first = false;
                indexed = Indexed::new(base_offset, self.config.index_interval_bytes);
                next_offset = base_offset;
                headers.go_to(0, base_offset);
                continue;
            }
            // What may be a torn tail ends the segment; behind damage it goes on.
            let mut own_end = next_offset;
            if next_offset >= promised && damaged_until(&self.corrupt, next_offset) == next_offset {
                let offsets =
                    torn::damaged_offsets(&*file, bad_at, found.size, next_offset).map_err(failed)?;
                let Some(offsets) = offsets.filter(|_| !self.plan.is_end_known()) else {
                    break (bad_at, true);
                };
                own_end = next_offset.plus(offsets).min(limit);
            }
            let behind = headers
                .resume(Damage { position: bad_at, base_offset, next_offset, limit }, entries)
                .map_err(failed)?;
            add_range(&mut self.corrupt, OffsetRange { start: next_offset, end: behind.unwrap_or(own_end) });
            // It would lack the damaged batches, and a seal with it would refuse the intact file.
            indexed.tally.digest = None;
            let Some(behind) = behind else { break (bad_at, true) };
            next_offset = behind;
        };
        // Without the digest of all batches, the intermediate ones confirm nothing.
        if indexed.tally.digest.is_none() {
            indexed.digests = Vec::new();
        }
        let end = indexed.tally.next_offset;
        let mut scan = SegmentScan {
            base_offset,
            size: found.size,
            next_base,
            end,
            good,
            bad,
            unsure_from: unsure_from.unwrap_or(good),
            damage: self.corrupt[known_damage..].to_vec(),
            damaged_until: damaged_until(&self.corrupt, end),
            batches_behind: 0,
            end_behind: None,
        };
        if bad {
            self.look_behind(&file, entries, &mut scan)?;
        }
        Ok(Scanned { scan, file, indexed, stored })
    }

    /// Whether the fields of a batch that its checksum does not cover are plausible; `headers` stand behind it.
    ///
    /// `before` is the batch before it, if that was read.
    fn is_plausible(
        &self,
        header: &BatchHeader,
        before: Option<&BatchHeader>,
        headers: &Headers<'_, SegmentFile<D>>,
    ) -> std::io::Result<bool> {
        if has_suspect_epoch(header, headers, &self.found.epochs, &self.corrupt)? {
            return Ok(false);
        }
        let Some(point) = self.plan.known.recovery_point else { return Ok(true) };
        if header.next_offset() <= point {
            return Ok(!self.plan.are_epochs_sealed() || self.found.epochs.agrees_with(header));
        }
        // The history may not know these batches yet, but epochs never go back.
        let of_previous_segment = || {
            let earlier = self.plan.segments.iter().filter(|found| found.base_offset <= header.base_offset);
            let previous = earlier.rev().nth(1).filter(|_| self.plan.are_epochs_sealed());
            previous.map_or(LeaderEpoch::NONE, |found| self.found.epochs.epoch_at(found.base_offset))
        };
        let earlier = before.map_or_else(of_previous_segment, |before| before.leader_epoch);
        if !self.plan.seals.is_enabled || header.leader_epoch == earlier {
            return Ok(true);
        }
        let is_above_next = |next: BatchHeader| {
            next.base_offset == header.next_offset()
                && next.crc != 0
                && (earlier..header.leader_epoch).contains(&next.leader_epoch)
        };
        Ok(header.leader_epoch > earlier && (before.is_none() || !headers.peek()?.is_some_and(is_above_next)))
    }

    /// Whether the log's last batch, which has no neighbour behind it, has a damaged base offset; those before end at `next_offset`.
    fn is_last_displaced(&self, header: &BatchHeader, next_offset: Offset) -> bool {
        // Only the copy of a compacted log has gaps there, and a clean stop tells its end.
        let may_have_gaps = self.config.cleanup_policy.compact && !self.plan.known.clean;
        header.base_offset > next_offset
            && self.plan.seals.is_enabled
            && !may_have_gaps
            && self.plan.known.recovery_point.is_some_and(|point| header.next_offset() != point)
    }

    /// The part of both stored indexes, up to `upto`, that the log confirms. Empty if anything contradicts it.
    fn trusted_prefix(
        &mut self,
        file: &SegmentFile<D>,
        found: Found,
        upto: Offset,
        stored: &Stored,
    ) -> Result<Indexed, ReadError> {
        let base_offset = found.base_offset;
        let mut trusted = Indexed::new(base_offset, self.config.index_interval_bytes);
        let none = trusted.clone();
        let (Some(mut index), Some(mut times)) = stored.clone() else {
            self.found.rebuilt_indexes += 1;
            return Ok(none);
        };
        let before =
            index::relative(base_offset, upto).unwrap_or(if upto < base_offset { 0 } else { u32::MAX });
        index.truncate(index.partition_point(|entry| entry.relative < before && entry.position < found.size));
        let Some(last) = index.last().copied() else { return Ok(none) };
        times.truncate(times.partition_point(|entry| entry.relative <= last.relative));
        let time = times.last().copied();
        let time_start = time.map_or(0, |time| {
            let covering = index.partition_point(|entry| entry.relative <= time.relative);
            covering.checked_sub(1).map_or(0, |at| index[at].position)
        });
        // From the batch of the last time entry to that of the last offset entry no timestamp may be larger.
        let mut headers = Headers::new(file, time_start, found.size).not_below(base_offset);
        let (mut max, mut time_seen) = (MaxTimestamp::NONE, time.is_none());
        let largest = time.map_or(Timestamp::NONE, |time| time.timestamp);
        let confirmed = loop {
            match headers.next() {
                Ok(Some((position, header))) => {
                    let relative = index::relative(base_offset, header.last_offset());
                    max.add(&header);
                    time_seen |= time.is_some_and(|time| {
                        relative == Some(time.relative) && header.max_timestamp == time.timestamp
                    });
                    if position >= last.position {
                        trusted.tally.next_offset = header.base_offset;
                        break position == last.position && relative == Some(last.relative);
                    }
                }
                Ok(None) | Err(Stop::Bad) => break false,
                Err(Stop::Io(cause)) => return Err(self.files.read_failed(base_offset, cause)),
            }
        };
        if !confirmed || !time_seen || max.timestamp > largest {
            self.found.rebuilt_indexes += 1;
            return Ok(none);
        }
        trusted.tally.max = time.map_or(MaxTimestamp::NONE, |time| MaxTimestamp {
            timestamp: time.timestamp,
            offset: base_offset.plus(i64::from(time.relative)),
        });
        // The age counts from the first batch, which is not read again.
        let mut headers = Headers::new(file, 0, found.size);
        if let Ok(Some((_, header))) = headers.next() {
            trusted.tally.first_timestamp = Some(header.max_timestamp).filter(|at| *at >= Timestamp(0));
        }
        (trusted.index, trusted.times, trusted.tally.digest) = (index, times, None);
        Ok(trusted)
    }

    /// Looks for whole valid batches behind a bad one: where its length leads, and where the index points.
    fn look_behind(
        &mut self,
        file: &SegmentFile<D>,
        entries: &[OffsetEntry],
        scan: &mut SegmentScan,
    ) -> Result<(), ReadError> {
        let mut starts = BTreeSet::new();
        let mut head = [0; BatchHeader::SIZE];
        let fits = scan.size - scan.good >= BatchHeader::SIZE as u32;
        if fits
            && file.read_exact_at(&mut head, u64::from(scan.good)).is_ok()
            && let Ok(header) = BatchHeader::parse(&head)
        {
            let next = u64::from(scan.good) + header.size_in_bytes() as u64;
            starts.extend(u32::try_from(next).ok().filter(|next| *next < scan.size));
        }
        starts.extend(
            entries.iter().map(|entry| entry.position).filter(|at| (scan.good + 1..scan.size).contains(at)),
        );
        let mut reached = scan.good;
        for start in starts {
            if start < reached {
                continue;
            }
            let mut headers = Headers::new(file, start, scan.size);
            while let Ok(Some((position, header))) = headers.next() {
                let valid = header.base_offset >= scan.end
                    && crc_matches(file, position, &header, &mut self.buffer)
                        .map_err(|cause| self.files.read_failed(scan.base_offset, cause))?;
                if !valid {
                    break;
                }
                scan.batches_behind += 1;
                scan.end_behind = scan.end_behind.max(Some(header.next_offset()));
                reached = headers.position();
            }
        }
        Ok(())
    }
}

fn open_log<D: Disk>(files: &LogFiles<D>, base_offset: Offset) -> Result<Arc<SegmentFile<D>>, StorageError> {
    let path = files.path(base_offset, LOG);
    files
        .disk
        .open_cached(&path, Open::Write)
        .doing("open", &path)
        .map(|file| Arc::new(SegmentFile::new(file)))
}
