//! Verifies a log of Kafka's in one pass: its batches, the offsets that they cover, and the files beside its segments.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    ops::Range,
    path::Path,
};

use semel_env::{Disk, DiskFile, Open};
use semel_model::{LeaderEpoch, Offset};
use semel_record::BatchHeader;

use super::{Repairs, files, segments, txn_check::Producers};
use crate::{
    Offsets, StorageError, checkpoint,
    epochs::LeaderEpochs,
    error::Doing as _,
    log_dir::{LOG_STARTS, RECOVERY_POINTS},
    names::{INDEX, LEADER_EPOCHS, SNAPSHOT, TIME_INDEX, TXN_INDEX, parse_segment_file, segment_file},
    producers::read_control,
    scan::{Damage, Headers, Stop},
    snapshot, torn,
    txn_index::{self, AbortedTransaction},
    warm::INDEX_BYTES_MAX,
};

/// The offset checkpoints of a log directory.
#[derive(Debug)]
#[non_exhaustive]
pub struct KafkaCheckpoints {
    /// Kafka lists only logs that start above the base offset of their first segment.
    pub starts: Offsets,
    /// Records below these were flushed.
    pub recovery_points: Offsets,
    /// Records below these were compacted. An entry outlives a change of `cleanup.policy`.
    pub cleaned: Offsets,
}

impl KafkaCheckpoints {
    /// A checkpoint that cannot be read is empty.
    #[must_use]
    pub fn read<D: Disk>(disk: &D, dir: &Path) -> Self {
        let [starts, recovery_points, cleaned] = [LOG_STARTS, RECOVERY_POINTS, "cleaner-offset-checkpoint"]
            .map(|name| checkpoint::read_offsets(disk, &dir.join(name)).unwrap_or_default());
        Self { starts, recovery_points, cleaned }
    }
}

/// What a partition's directory shows about its offsets.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Extent {
    /// From each segment's base offset to the end of its last readable batch.
    pub segments: Vec<Range<Offset>>,
    /// The end of the last segment that skips offsets, as compacted ones do.
    pub sparse_until: Option<Offset>,
    /// The base offsets of indexes that have no segment, not even one that Kafka was deleting.
    pub orphans: BTreeSet<Offset>,
    /// Where the first leader epoch starts. Kafka advances it with the log start offset.
    pub first_epoch_start: Option<Offset>,
    /// The offset of the latest producer snapshot.
    pub last_snapshot: Option<Offset>,
    /// The offset after the last marker that a transaction index lists.
    pub aborted_until: Option<Offset>,
    /// Offsets that a segment skips, if nothing else in the batches suggests compaction.
    pub lone_gap: Option<Range<Offset>>,
    /// Where the first damaged batch is. An incomplete last write before a crash is not damage.
    pub damaged_at: Option<Offset>,
    /// Empty if batches are damaged, because the other files may then be correct.
    pub repairs: Repairs,
}

impl Extent {
    /// Reads every batch of the log in `dir`. `is_clean` is whether Kafka shut down cleanly.
    pub fn of<D: Disk>(disk: &D, dir: &Path, is_clean: bool) -> Result<Self, StorageError> {
        let names: Vec<String> = files(disk, dir)?.collect();
        let bases = |kind: &'static str| names.iter().filter_map(move |name| parse_segment_file(name, kind));
        let epochs = crate::files::read_lossy(disk, &dir.join(LEADER_EPOCHS))?
            .and_then(|text| LeaderEpochs::parse(&text).ok())
            .unwrap_or_default();
        let mut extent = Self {
            orphans: [INDEX, TIME_INDEX, TXN_INDEX].into_iter().flat_map(bases).collect(),
            first_epoch_start: epochs.entries().first().map(|entry| entry.start_offset),
            last_snapshot: bases(SNAPSHOT).max(),
            ..Self::default()
        };
        for name in &names {
            if let Some(base) = parse_segment_file(name.trim_end_matches(crate::names::DELETED), super::LOG) {
                extent.orphans.remove(&base);
            }
        }
        let mut pass = Pass {
            disk,
            dir,
            is_clean,
            extent,
            epochs,
            snapshots: bases(SNAPSHOT).collect(),
            producers: Producers::default(),
            leader_epoch: LeaderEpoch::NONE,
            end: Offset::ZERO,
            complete_from: Offset::ZERO,
        };
        let segments = segments(disk, dir)?;
        for (at, (base, path)) in segments.iter().enumerate() {
            pass.check_segment(*base, path, at + 1 == segments.len())?;
        }
        if pass.extent.damaged_at.is_some() {
            pass.extent.repairs = Repairs::default();
        }
        Ok(pass.extent)
    }
}

struct Pass<'a, D> {
    disk: &'a D,
    dir: &'a Path,
    is_clean: bool,
    extent: Extent,
    epochs: LeaderEpochs,
    /// Those that are not checked yet.
    snapshots: BTreeSet<Offset>,
    producers: Producers,
    leader_epoch: LeaderEpoch,
    end: Offset,
    /// Every offset from here to `end` has a record.
    complete_from: Offset,
}

impl<D: Disk> Pass<'_, D> {
    fn check_segment(&mut self, base: Offset, path: &Path, is_last: bool) -> Result<(), StorageError> {
        if base < self.end {
            self.extent.damaged_at.get_or_insert(base);
        }
        self.skip_to(base);
        let index = txn_index::path(self.dir, base);
        let bytes = match self.disk.read(&index, INDEX_BYTES_MAX) {
            Err(cause) if cause.kind() == io::ErrorKind::NotFound => Vec::new(),
            read => read.doing("read", &index)?,
        };
        let entries = bytes.as_chunks().0.iter().filter_map(AbortedTransaction::decode);
        let stored: BTreeMap<_, _> = entries.map(|entry| (entry.last_offset, entry)).collect();
        self.extent.aborted_until =
            self.extent.aborted_until.max(stored.keys().next_back().map(|last| last.next()));
        let file = self.disk.open(path, Open::Read).doing("open", path)?;
        let correct = self.check_batches(&file, &stored, is_last && !self.is_clean).doing("read", path)?;
        // After a crash, the broker rebuilds every index.
        if self.is_clean && correct != bytes {
            self.extent.repairs.txn_indexes.insert(base, correct);
        }
        if self.complete_from > base {
            self.extent.sparse_until = Some(self.end);
        }
        self.extent.segments.push(base..self.end);
        Ok(())
    }

    /// Returns the segment's correct transaction index.
    fn check_batches(
        &mut self,
        file: &impl DiskFile,
        stored: &BTreeMap<Offset, AbortedTransaction>,
        may_be_torn: bool,
    ) -> io::Result<Vec<u8>> {
        let (base_offset, size) = (self.end, u32::try_from(file.len()?).unwrap_or(u32::MAX));
        let mut headers = Headers::new(file, 0, size).not_below(base_offset);
        let (mut position, mut buffer, mut correct) = (0, Vec::new(), Vec::new());
        loop {
            let batch = headers.next().and_then(|next| {
                let Some((at, header)) = next else { return Ok(None) };
                position = at;
                if !headers.is_intact(at, &header, &mut buffer).map_err(Stop::Io)? {
                    return Err(Stop::Bad);
                }
                let control =
                    if header.attributes.is_control() { read_control(file, at, &header)? } else { None };
                Ok(Some((header, control)))
            });
            match batch {
                Ok(Some((header, control))) => {
                    position += header.size_in_bytes() as u32;
                    self.check_header(&header);
                    let entry =
                        self.producers.add(&header, control, stored.get(&header.last_offset()).copied());
                    correct.extend(entry.iter().flat_map(AbortedTransaction::encode));
                    self.check_snapshots();
                }
                Ok(None) => return Ok(correct),
                Err(Stop::Io(cause)) => return Err(cause),
                Err(Stop::Bad) => {
                    let damage =
                        Damage { position, base_offset, next_offset: self.end, limit: Offset(i64::MAX) };
                    if !may_be_torn
                        || torn::damaged_offsets(file, position, size, self.end)?.is_some()
                        || headers.resume(damage, &[])?.is_some()
                    {
                        self.extent.damaged_at.get_or_insert(self.end);
                    }
                    return Ok(correct);
                }
            }
        }
    }

    /// A batch's checksum covers neither its base offset nor its leader epoch.
    fn check_header(&mut self, header: &BatchHeader) {
        if header.base_offset > self.end {
            self.extent.lone_gap = self.extent.sparse_until.is_none().then_some(self.end..header.base_offset);
            self.extent.sparse_until = Some(header.base_offset);
            self.skip_to(header.base_offset);
        }
        self.end = header.next_offset();
        if header.record_count <= header.last_offset_delta {
            (self.extent.lone_gap, self.extent.sparse_until) = (None, Some(self.end));
            self.complete_from = self.end;
        }
        if header.leader_epoch != LeaderEpoch::NONE && header.leader_epoch < self.leader_epoch {
            self.extent.damaged_at.get_or_insert(header.base_offset);
        }
        self.leader_epoch = self.leader_epoch.max(header.leader_epoch);
        let is_unflushed = !self.is_clean
            && self.epochs.latest().is_some_and(|last| last.leader_epoch < header.leader_epoch);
        self.extent.repairs.has_wrong_epochs |= !is_unflushed && !self.epochs.agrees_with(header);
    }

    fn skip_to(&mut self, offset: Offset) {
        if offset != self.end {
            (self.end, self.complete_from) = (offset, offset);
        }
        self.check_snapshots();
    }

    fn check_snapshots(&mut self) {
        while let Some(at) = self.snapshots.first().copied().filter(|at| *at <= self.end) {
            self.snapshots.remove(&at);
            let entries = snapshot::read(self.disk, &segment_file(self.dir, at, SNAPSHOT));
            if entries.is_some_and(|entries| !self.producers.agree_with(&entries, self.complete_from)) {
                self.extent.repairs.wrong_snapshots.push(at);
            }
        }
    }
}
