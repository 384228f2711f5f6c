//! Every file of a log's directory, with every fault, at every moment: what is served is right, and what is not is reported.

use std::collections::BTreeMap;

use semel_env::DiskFile;
use semel_model::{CoordinatorEpoch, OffsetRange, ProducerEpoch, ProducerId, Sequence};
use semel_record::{EndTransactionMarker, Outcome, control::end_txn_marker};

use super::*;
use crate::{AbortedTransaction, CleanRequest, CleanupPolicy, EpochEntry, ReadError};

pub(super) type Log = PartitionLog<SimDisk>;
type Files = BTreeMap<String, Vec<u8>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Flip {
        at: usize,
        mask: u8,
    },
    Zero,
    Truncate,
    Empty,
    Delete,
    PutBack,
    /// Replaced by so many batches that fit its offsets and epoch, and have other records.
    Foreign(usize),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Moment {
    Running,
    CleanStop,
    PowerCut,
    /// All was synced, but the checkpoint does not say so.
    PowerCutBeforeCheckpoint,
}

/// What was written, as it has to be read.
#[derive(Default)]
struct Model {
    batches: BTreeMap<Offset, Batch>,
    aborted: Vec<AbortedTransaction>,
    open: BTreeMap<ProducerId, Offset>,
    epochs: Vec<EpochEntry>,
    /// The directory at an earlier clean stop.
    earlier: Files,
}

impl Model {
    fn producers(&self) -> Vec<ProducerSnapshotEntry> {
        let row = |(id, first): (&ProducerId, &Offset)| ProducerSnapshotEntry {
            producer_id: *id,
            producer_epoch: ProducerEpoch(0),
            last_sequence: Sequence(0),
            last_offset: *first,
            offset_delta: 0,
            timestamp: NOW,
            coordinator_epoch: CoordinatorEpoch(0),
            current_txn_first_offset: Some(*first),
        };
        self.open.iter().map(row).collect()
    }

    /// Two producers take turns: two batches of records, then a marker, of which two in three abort.
    fn write(&mut self, log: &mut Log, steps: std::ops::Range<i64>) {
        for step in steps {
            let (id, offset) = (ProducerId(1 + step % 2), log.log_end_offset());
            let (ends, time) = (step / 2 % 3 == 2, Timestamp(NOW.get() + offset.get()));
            let outcome = if (step / 6 + step % 2) % 3 == 1 { Outcome::Commit } else { Outcome::Abort };
            let batch = if ends {
                let marker = EndTransactionMarker { outcome, coordinator_epoch: CoordinatorEpoch(0) };
                end_txn_marker(marker, id, ProducerEpoch(0), time)
            } else {
                let mut builder =
                    BatchBuilder::new().producer(id, ProducerEpoch(0), Sequence(0)).transactional();
                builder.push(time, Some(b"a"), Some(&[7; 30]), &[]);
                builder.push(time, Some(format!("{}", step % 7).as_bytes()), Some(&[7; 30]), &[]);
                builder.build().unwrap()
            };
            let epoch = LeaderEpoch(i32::try_from(step / 14 * 3).unwrap());
            log.append(&batch, None, offset, epoch, NOW, &|| self.producers()).unwrap();
            if !ends {
                self.open.entry(id).or_insert(offset);
            } else if let Some(first_offset) = self.open.remove(&id).filter(|_| outcome == Outcome::Abort) {
                let last_stable_offset = self.open.values().min().copied().unwrap_or(offset.next());
                let aborted = AbortedTransaction {
                    producer_id: id,
                    first_offset,
                    last_offset: offset,
                    last_stable_offset,
                };
                log.append_aborted(&aborted).unwrap();
                self.aborted.push(aborted);
            }
        }
        log.flush().unwrap();
        self.remember(log);
    }

    fn remember(&mut self, log: &Log) {
        self.batches =
            read_all(log, Offset(0), 300).into_iter().map(|one| (one.header.base_offset, one)).collect();
        self.epochs = log.epoch_history().to_vec();
    }

    /// Reads as a broker does, with a check of each slice.
    fn compare(&self, log: &mut Log, case: &str) {
        let (mut at, end) = (Offset(0), log.log_end_offset());
        let mut served = Vec::new();
        while at < end {
            let slice = match log.read(at, 400, end, true) {
                Err(ReadError::Corrupt { to, .. }) if to > at => {
                    at = to;
                    continue;
                }
                read => read.expect(case),
            };
            let check = log.scrub_slice(&slice);
            if log.scrubbed(&check, check.run(&mut |_| true).expect(case)) {
                continue;
            }
            assert!(slice.next_offset > at, "{case}: stuck at {at}");
            let aborted = log.aborted_transactions(at, slice.next_offset, usize::MAX).or_else(|_| {
                log.repair_aborted()?;
                log.aborted_transactions(at, slice.next_offset, usize::MAX)
            });
            let aborted = aborted.expect(case);
            for batch in Batches::new(slice.read().unwrap()).map(Result::unwrap) {
                let (id, base) = (batch.header.producer_id, batch.header.base_offset);
                assert_eq!(
                    self.batches.get(&base).map(|one| &one.bytes),
                    Some(&batch.bytes),
                    "{case}: {base}"
                );
                let covers = |one: &AbortedTransaction| {
                    one.producer_id == id && (one.first_offset..one.last_offset).contains(&base)
                };
                if batch.header.record_count > 0 {
                    assert_eq!(aborted.iter().any(covers), self.aborted.iter().any(covers), "{case}: {base}");
                }
                served.push(base);
            }
            at = slice.next_offset;
        }
        assert_eq!(log.log_start_offset(), Offset(0), "{case}");
        for (base, batch) in &self.batches {
            assert!(
                served.contains(base) || log.segments.corrupt.overlaps(*base, base.next()),
                "{case}: {base} is gone in silence"
            );
            if case.contains("index") && batch.header.record_count == 2 {
                let found = log.offset_for_timestamp(batch.header.max_timestamp).expect(case);
                assert_eq!(found.map(|found| found.offset), Some(*base), "{case}");
            }
        }
        // Compaction may remove the batch with which the first leadership began.
        let has_epochs = log.epoch_history().ends_with(&self.epochs[1..])
            && self.batches.iter().all(|(base, batch)| log.epoch_at(*base) == batch.header.leader_epoch);
        assert!(has_epochs || !log.corrupt_ranges().is_empty(), "{case}: {:?}", log.epoch_history());
    }
}

fn files(disk: &SimDisk) -> Files {
    let names = disk.read_dir(Path::new(DIR)).unwrap().into_iter();
    names
        .map(|entry| (file(disk, &Path::new(DIR).join(&entry.name)), entry.name))
        .map(|(bytes, name)| (name, bytes))
        .collect()
}

pub(super) fn config(is_compacted: bool) -> Config {
    Config { cleanup_policy: CleanupPolicy { delete: !is_compacted, compact: is_compacted }, ..small() }
}

fn compaction(log: &Log, producers: Vec<ProducerSnapshotEntry>) -> CleanRequest {
    let last_stable_offset = log.log_end_offset();
    CleanRequest {
        now: NOW,
        last_stable_offset,
        producers,
        map_bytes_max: 1 << 16,
        hash_seed: [1, 2],
        force: true,
    }
}

/// A log of several segments and leaderships that was stopped once, and is as `moment` finds it.
fn history(is_compacted: bool, moment: Moment) -> (SimDisk, Log, Model) {
    let (disk, mut model) = (disk(1), Model::default());
    let mut log = fresh(&disk, config(is_compacted));
    model.write(&mut log, 0..12);
    log.close(&model.producers()).unwrap();
    model.earlier = files(&disk);
    let mut log = open(&disk, config(is_compacted), clean(log.log_end_offset())).0;
    model.write(&mut log, 12..42);
    if is_compacted {
        scrub(&mut log);
        let plan = log.plan_cleaning(compaction(&log, model.producers())).unwrap().unwrap();
        log.install_cleaned(plan.run(&mut || true).unwrap()).unwrap();
        log.flush().unwrap();
        model.remember(&log);
    }
    match moment {
        Moment::Running => {}
        Moment::CleanStop => log.close(&model.producers()).unwrap(),
        Moment::PowerCut | Moment::PowerCutBeforeCheckpoint => disk.crash(),
    }
    (disk, log, model)
}

pub(super) fn scrub(log: &mut Log) {
    for base in log.segments().collect::<Vec<_>>() {
        log.scrub_now(base).unwrap();
    }
}

fn foreign(base_offset: Offset, epoch: LeaderEpoch, count: usize) -> Vec<u8> {
    let mut builder = BatchBuilder::new();
    builder.push(NOW, Some(b"a"), Some(b"another topic's"), &[]);
    let batch = builder.build().unwrap();
    let stamped = |number| {
        let head = batch.stamped_head(base_offset.plus(number), epoch);
        [&head[..], &batch.bytes[head.len()..]].concat()
    };
    (0..).take(count).flat_map(stamped).collect()
}

/// Whether it changed anything.
fn inject(disk: &SimDisk, name: &str, fault: Fault, earlier: &Files) -> bool {
    let path = Path::new(DIR).join(name);
    let (before, opened) = (files(disk), disk.open(&path, Open::Write).unwrap());
    let len = opened.len().unwrap();
    match fault {
        Fault::Flip { at, mask } => drop(disk.rot(&path, at as u64, mask)),
        Fault::Zero => opened.write_all_at(&vec![0; usize::try_from(len / 2).unwrap()], len / 4).unwrap(),
        Fault::Truncate => opened.set_len(len / 2).unwrap(),
        Fault::Empty => opened.set_len(0).unwrap(),
        Fault::Delete => disk.remove_file(&path).unwrap(),
        Fault::Foreign(count) => {
            let Some(Ok((_, first))) = semel_record::BatchHeaders::new(&before[name]).next() else {
                return false;
            };
            overwrite(disk, &path, &foreign(first.base_offset, first.leader_epoch, count));
        }
        // A seal's content is its name.
        Fault::PutBack if name.starts_with("semel-seal-") => {
            let seals = earlier.keys().filter(|name| name.starts_with("semel-seal-"));
            seals.for_each(|name| overwrite(disk, &Path::new(DIR).join(name), &[]));
        }
        Fault::PutBack => earlier.get(name).into_iter().for_each(|bytes| overwrite(disk, &path, bytes)),
    }
    files(disk) != before
}

/// Whether the case passed; one that fails does not hide the others.
fn passes(is_compacted: bool, moment: Moment, name: &str, fault: Fault) -> bool {
    std::panic::catch_unwind(|| run(is_compacted, moment, name, fault)).is_ok()
}

fn run(is_compacted: bool, moment: Moment, name: &str, fault: Fault) {
    let case = &format!("{name} {fault:?} {moment:?}, compacted: {is_compacted}");
    let (disk, mut log, model) = history(is_compacted, moment);
    let (end, is_segment) = (log.log_end_offset(), name.ends_with(".log"));
    if !inject(&disk, name, fault, &model.earlier) {
        return;
    }
    let known = match moment {
        Moment::Running => None,
        Moment::CleanStop => Some(clean(end)),
        Moment::PowerCut => Some(unclean(end)),
        Moment::PowerCutBeforeCheckpoint => Some(unclean(Offset(0))),
    };
    if let Some(known) = known {
        log = PartitionLog::open(
            disk.clone(),
            DIR.into(),
            config(is_compacted),
            crate::OpenOptions { known, is_start_exact: false },
            NOW,
        )
        .expect(case)
        .0;
    }
    // Only the digest shows a batch that has moved within a gap, or the segment as it was before compaction.
    if !(is_compacted && is_segment) {
        model.compare(&mut log, case);
    }
    scrub(&mut log);
    log.repair_state(&|| model.producers()).expect(case);
    model.compare(&mut log, case);
    assert_eq!(log.corrupt_ranges().is_empty(), !is_segment, "{case}: {:?}", log.corrupt_ranges());
    assert_eq!(log.log_end_offset(), end, "{case}");
    log.close(&model.producers()).expect(case);
    let (mut log, recovery) = open(&disk, config(is_compacted), clean(end));
    let is_written_back = (fault, moment) == (Fault::Delete, Moment::Running)
        && path(log.segments.active.base_offset.get(), "log").ends_with(name);
    assert_eq!(recovery.corrupt.is_empty(), !is_segment || is_written_back, "{case}");
    model.compare(&mut log, case);
}

#[test]
fn no_fault_of_one_file_falsifies_records_or_loses_them_in_silence() {
    use Moment::*;
    let mut failed = 0;
    let moments =
        [Running, CleanStop, PowerCut].into_iter().flat_map(|moment| [(false, moment), (true, moment)]);
    for (is_compacted, moment) in moments.chain([(false, PowerCutBeforeCheckpoint)]) {
        for (name, bytes) in files(&history(is_compacted, moment).0) {
            let (len, is_segment) = (bytes.len(), name.ends_with(".log"));
            let places = [0, 7, 9, len / 2, len.saturating_sub(2), len.saturating_sub(1)];
            let mut faults: Vec<_> =
                places.into_iter().filter(|at| *at < len).map(|at| Fault::Flip { at, mask: 1 }).collect();
            faults.extend((len > 0).then_some(Fault::Flip { at: len / 2, mask: 0x80 }));
            // A crash may have left the others, so the log alone can't tell.
            if !(is_segment && moment == PowerCutBeforeCheckpoint) {
                faults.extend([Fault::Delete, Fault::PutBack]);
                faults.extend([1, 40].map(Fault::Foreign).into_iter().filter(|_| is_segment));
                faults.extend([Fault::Zero, Fault::Truncate, Fault::Empty].into_iter().filter(|_| len > 0));
            }
            failed += faults.into_iter().filter(|fault| !passes(is_compacted, moment, &name, *fault)).count();
        }
    }
    assert_eq!(failed, 0);
}

#[test]
fn fields_outside_of_the_checksum_are_guarded() {
    let mut failed = 0;
    for (is_compacted, moment) in
        [(false, Moment::Running), (false, Moment::CleanStop), (true, Moment::PowerCut)]
    {
        for (name, bytes) in
            files(&history(is_compacted, moment).0).iter().filter(|(name, _)| name.ends_with(".log"))
        {
            for (position, _) in semel_record::BatchHeaders::new(bytes).map(Result::unwrap) {
                for (at, mask) in [(7, 1), (7, 4), (15, 1)] {
                    let fault = Fault::Flip { at: position + at, mask };
                    failed += usize::from(!passes(is_compacted, moment, name, fault));
                }
            }
        }
    }
    assert_eq!(failed, 0);
}

#[test]
fn a_segment_that_is_added_anywhere_costs_nothing() {
    for (is_compacted, is_clean, is_rolled) in (0..8).map(|bits| (bits & 1 > 0, bits & 2 > 0, bits & 4 > 0)) {
        for from_end in [-60, -30, -1, 0, 5] {
            let (disk, mut log, model) = history(is_compacted, Moment::Running);
            let (end, case) =
                (log.log_end_offset(), format!("{from_end} {is_compacted} {is_clean} {is_rolled}"));
            let base = end.plus(from_end);
            if log.segments().any(|own| own == base) {
                continue;
            }
            if is_rolled {
                log.roll(NOW, &|| model.producers()).unwrap();
                log.flush().unwrap();
            }
            if is_clean {
                log.close(&model.producers()).unwrap()
            } else {
                disk.crash()
            }
            overwrite(&disk, &path(base.get(), "log"), &foreign(base, log.epoch_at(base), 3));
            let (mut log, _) =
                open(&disk, config(is_compacted), if is_clean { clean(end) } else { unclean(end) });
            model.compare(&mut log, &case);
            assert_eq!((log.log_end_offset(), log.corrupt_ranges()), (end, vec![]), "{case}");
        }
    }
}

#[test]
fn an_active_segment_that_is_deleted_while_open_is_written_back() {
    let (disk, mut log, model) = history(false, Moment::Running);
    assert!(!log.rescue_unlinked());
    disk.remove_file(&path(log.segments.active.base_offset.get(), "log")).unwrap();
    assert!(log.rescue_unlinked() && log.has_failed());
    disk.crash();
    let (mut log, recovery) = open(&disk, config(false), unclean(log.log_end_offset()));
    assert_eq!(recovery.corrupt, []);
    model.compare(&mut log, "written back");
}

#[test]
fn a_deleted_active_segment_is_written_back_before_it_is_closed() {
    for rolls in [false, true] {
        let (disk, mut log, model) = history(false, Moment::Running);
        disk.remove_file(&path(log.segments.active.base_offset.get(), "log")).unwrap();
        if rolls {
            log.roll(NOW, &|| model.producers()).unwrap();
        }
        log.close(&model.producers()).unwrap();
        let (mut log, recovery) = open(&disk, config(false), clean(log.log_end_offset()));
        assert_eq!(recovery.corrupt, []);
        model.compare(&mut log, "written back");
    }
}

#[test]
fn another_logs_snapshot_is_not_used_in_place_of_one_or_beside_them() {
    for moment in [Moment::CleanStop, Moment::PowerCut] {
        let (disk, mut log, mut model) = history(false, Moment::Running);
        model.write(&mut log, 42..43);
        log.flush().unwrap();
        let end = log.log_end_offset();
        if moment == Moment::CleanStop {
            log.close(&model.producers()).unwrap();
        }
        overwrite(&disk, &path(end.get(), "snapshot"), &crate::snapshot::encode(&[]));
        let known = if moment == Moment::CleanStop { clean(end) } else { unclean(end) };
        let (log, _) = open(&disk, config(false), known);
        assert_eq!(log.producers().offset, log.segments.active.base_offset);
    }
}

#[test]
fn a_compacted_log_does_not_fall_back_to_an_earlier_snapshot() {
    let (disk, mut log, _) = history(true, Moment::Running);
    log.close(&[]).unwrap();
    disk.crash();
    let end = log.log_end_offset();
    disk.remove_file(&path(end.get(), "snapshot")).unwrap();
    assert_eq!(open(&disk, config(true), clean(end)).0.producers().offset, end);
}

#[test]
fn seals_that_are_all_older_cost_no_segment() {
    let (disk, log, model) = history(false, Moment::CleanStop);
    let seals = |files: Files| {
        files.into_keys().filter(|name| name.starts_with("semel-seal-")).map(|name| Path::new(DIR).join(name))
    };
    seals(files(&disk)).for_each(|path| disk.remove_file(&path).unwrap());
    seals(model.earlier.clone()).for_each(|path| overwrite(&disk, &path, &[]));
    let (mut log, recovery) = open(&disk, config(false), clean(log.log_end_offset()));
    assert_eq!(recovery.corrupt, []);
    model.compare(&mut log, "older seals");
}

#[test]
fn a_segment_that_is_put_back_is_served_again() {
    for is_compacted in [false, true] {
        let (disk, log, model) = history(is_compacted, Moment::CleanStop);
        let (known, bytes) = (clean(log.log_end_offset()), file(&disk, &path(0, "log")));
        disk.remove_file(&path(0, "log")).unwrap();
        for _ in 0..2 {
            assert_eq!(open(&disk, config(is_compacted), known).1.corrupt[0].start, Offset(0));
        }
        overwrite(&disk, &path(0, "log"), &bytes);
        let (mut log, recovery) = open(&disk, config(is_compacted), known);
        assert_eq!(recovery.corrupt, []);
        model.compare(&mut log, "put back");
    }
}

#[test]
fn segments_that_are_lost_with_their_seals_are_missed_until_they_are_put_back() {
    for (moment, lost) in [Moment::CleanStop, Moment::PowerCut]
        .into_iter()
        .flat_map(|at| [0..1, 0..2, 1..2, 1..3].map(|lost| (at, lost)))
    {
        let (disk, log, model) = history(false, moment);
        let (case, bases) = (&format!("{moment:?} {lost:?}"), log.segments().collect::<Vec<_>>());
        let known = Known { clean: moment == Moment::CleanStop, ..clean(log.log_end_offset()) };
        let mut removed = files(&disk);
        removed.retain(|name, _| {
            bases[lost.clone()].iter().any(|base| {
                *name == format!("{:020}.log", base.get()) || name.starts_with(&format!("semel-seal-{base}-"))
            })
        });
        removed.keys().for_each(|name| disk.remove_file(&Path::new(DIR).join(name)).unwrap());
        for _ in 0..2 {
            let (mut log, recovery) = open(&disk, small(), known);
            assert_eq!(
                recovery.corrupt,
                [OffsetRange { start: bases[lost.start], end: bases[lost.end] }],
                "{case}"
            );
            scrub(&mut log);
            model.compare(&mut log, case);
        }
        removed.iter().for_each(|(name, bytes)| overwrite(&disk, &Path::new(DIR).join(name), bytes));
        let (mut log, recovery) = open(&disk, small(), known);
        assert_eq!(recovery.corrupt, [], "{case}");
        model.compare(&mut log, case);
    }
}

#[test]
fn damage_does_not_make_a_segment_expire() {
    let config = Config { retention_ms: Some(Millis(1000)), ..small() };
    let (old, new) = (batch(5, 1, 20), batch(NOW.get(), 1, 20));
    // The highest bit of the second batch's max timestamp.
    let earlier = Fault::Flip { at: old.bytes.len() + 40, mask: 0x08 };
    for (fault, is_closed) in
        [earlier, Fault::Truncate].into_iter().flat_map(|one| [(one, false), (one, true)])
    {
        let disk = disk(1);
        let mut log = fresh(&disk, config.clone());
        append(&mut log, &old).and_then(|_| append(&mut log, &new)).unwrap();
        if is_closed {
            log.roll(NOW, &no_producers).unwrap();
        }
        log.flush().unwrap();
        inject(&disk, "00000000000000000000.log", fault, &Files::new());
        let mut log = open(&disk, config.clone(), unclean(Offset(2))).0;
        for (now, start) in [(NOW, 0), (NOW.plus(Millis(1001)), 2)] {
            log.enforce_retention(now, Offset(2), &no_producers).unwrap();
            assert_eq!(log.log_start_offset(), Offset(start), "{fault:?}, closed: {is_closed}");
        }
    }
}

#[test]
fn a_damaged_header_is_not_replayed() {
    let (disk, log, _) = history(false, Moment::Running);
    // The first batch's base sequence.
    disk.rot(&path(0, "log"), 56, 1).unwrap();
    let mut replayed = Vec::new();
    log.replay(Offset(0), &mut |header, _| replayed.push(header.base_offset)).unwrap();
    assert_eq!(replayed[0], Offset(2));
    assert_eq!(log.corrupt_ranges(), [OffsetRange { start: Offset(0), end: Offset(2) }]);
}

#[test]
fn a_damaged_length_does_not_hide_the_next_batch() {
    let disk = disk(1);
    let mut log = fresh(&disk, Config::default());
    let one = (0..300).map(|size| batch(NOW.get(), 1, size)).find(|one| one.bytes.len() == 256).unwrap();
    (0..3).for_each(|_| _ = append(&mut log, &one).unwrap());
    // The first batch now seems to end where the third begins.
    disk.rot(&path(0, "log"), 10, 1).unwrap();
    match log.read(Offset(1), 1000, Offset(3), true) {
        Ok(slice) => assert_eq!(slice.start_offset, Offset(1)),
        Err(error) => assert!(matches!(error, ReadError::Corrupt { .. }), "{error}"),
    }
}

#[test]
fn a_marker_with_a_flipped_bit_still_ends_its_transaction() {
    let markers = |log: &Log| {
        let mut seen = Vec::new();
        log.replay(Offset(0), &mut |header, control| {
            seen.extend(control.map(|one| (header.base_offset, header.producer_id, one)))
        })
        .unwrap();
        seen
    };
    for at in 8..78 {
        let (disk, log, _) = history(false, Moment::Running);
        let (intact, bytes) = (markers(&log), file(&disk, &path(0, "log")));
        let mut headers = semel_record::BatchHeaders::new(&bytes).map(Result::unwrap);
        let (position, _) = headers.find(|(_, header)| header.attributes.is_control()).unwrap();
        disk.rot(&path(0, "log"), (position + at) as u64, 1).unwrap();
        assert_eq!(markers(&log), intact, "byte {at}");
    }
}

#[test]
fn an_active_segment_that_was_damaged_in_a_crash_can_be_put_back() {
    let disk = disk(1);
    let mut log = fresh(&disk, Config::default());
    fill(&mut log, 5);
    log.flush().unwrap();
    let intact = file(&disk, &path(0, "log"));
    disk.rot(&path(0, "log"), intact.len() as u64 / 2, 1).unwrap();
    open(&disk, Config::default(), unclean(Offset(10))).0.close(&[]).unwrap();
    overwrite(&disk, &path(0, "log"), &intact);
    let mut log = open(&disk, Config::default(), clean(Offset(10))).0;
    scrub(&mut log);
    assert_eq!((log.corrupt_ranges(), read_all(&log, Offset(0), 1000).len()), (vec![], 5));
}

#[test]
fn a_damaged_leader_epoch_of_the_last_batch_is_not_adopted() {
    for point in [0, 4] {
        let disk = disk(1);
        let mut log = fresh(&disk, Config::default());
        fill(&mut log, 2);
        if point > 0 {
            log.flush().unwrap();
        }
        fill(&mut log, 3);
        disk.rot(&path(0, "log"), file(&disk, &path(0, "log")).len() as u64 / 5 * 4 + 14, 1).unwrap();
        scrub(&mut log);
        drop(log);
        let (log, recovery) = open(&disk, Config::default(), unclean(Offset(point)));
        assert_eq!(recovery.corrupt, [OffsetRange { start: Offset(8), end: Offset(10) }], "{point}");
        assert_eq!((log.latest_epoch(), log.log_end_offset()), (LeaderEpoch(0), Offset(10)), "{point}");
    }
}

#[test]
fn compaction_does_not_seal_what_is_damaged() {
    let (disk, mut log, mut model) = history(true, Moment::Running);
    model.write(&mut log, 42..60);
    disk.rot(&path(0, "log"), 15, 1).unwrap();
    let plan = log.plan_cleaning(compaction(&log, model.producers())).unwrap().unwrap();
    assert!(matches!(plan.run(&mut || true), Err(crate::CleanError::Read(ReadError::Corrupt { .. }))));
}

#[test]
fn retention_that_no_checkpoint_knows_of_is_no_loss() {
    for operations in 0..40 {
        let (disk, mut log, _) = history(false, Moment::Running);
        let end = log.log_end_offset();
        log.delete_before(log.segments().last().unwrap(), end).unwrap();
        disk.halt_after(operations);
        let _ = log.enforce_retention(NOW, end, &no_producers);
        disk.kill();
        assert_eq!(open(&disk, small(), unclean(end)).1.corrupt, [], "after {operations}");
    }
}

#[test]
fn a_power_cut_alone_is_never_taken_for_damage() {
    for seed in 0..300 {
        let disk = disk(seed);
        let config = Config { segment_bytes: 9000, ..small() };
        let mut log = fresh(&disk, config.clone());
        for step in 0..40 {
            let size = usize::try_from((seed * 31 + step * 97) % 700).unwrap();
            let epoch = LeaderEpoch(i32::try_from(step / 7).unwrap());
            log.append(&batch(NOW.get(), 2, size), None, log.log_end_offset(), epoch, NOW, &no_producers)
                .unwrap();
            if step == seed % 30 {
                log.flush().unwrap();
            }
        }
        disk.crash();
        let (mut log, recovery) = open(&disk, config, unclean(log.flushed_end()));
        scrub(&mut log);
        assert_eq!((log.corrupt_ranges(), recovery.lost), (vec![], None), "seed {seed}");
    }
}

#[test]
fn a_small_file_that_is_no_text_keeps_no_log_closed() {
    for name in
        ["semel-corrupt-ranges", "semel-truncated", "semel-compaction-swap", "leader-epoch-checkpoint"]
    {
        let (disk, log, model) = history(false, Moment::CleanStop);
        disk.rot(&path(0, "log"), 70, 1).unwrap();
        overwrite(&disk, &Path::new(DIR).join(name), b"0\n1\n\xff 2\n");
        let (mut log, recovery) = open(&disk, small(), clean(log.log_end_offset()));
        // What the list of damage may have said is found again.
        let found =
            (name == "semel-corrupt-ranges").then_some(OffsetRange { start: Offset(0), end: Offset(2) });
        assert_eq!(recovery.corrupt, Vec::from_iter(found));
        model.compare(&mut log, name);
    }
}

#[test]
fn a_log_without_seals_writes_none_and_gets_them_from_a_scrub() {
    let (disk, mut model) = (disk(1), Model::default());
    let mut log = open(&disk, small(), Known::default()).0;
    model.write(&mut log, 0..42);
    let seals = || files(&disk).keys().filter(|name| name.starts_with("semel-seal-")).count();
    scrub(&mut log);
    assert_eq!(seals(), 0);
    overwrite(&disk, &path(0, "txnindex"), &[]);
    log.enable_seals();
    scrub(&mut log);
    assert_eq!(
        seals(),
        2 * log.segment_count() + 1,
        "each head, each closed segment, the last one, and the epochs"
    );
    model.compare(&mut log, "sealed late");
}

#[test]
fn transactions_that_ended_in_a_segment_that_is_lost_with_its_index_are_undecided() {
    let mut hidden = 0;
    for lost in 1..3 {
        let (disk, log, model) = history(false, Moment::CleanStop);
        let bases: Vec<_> = log.segments().collect();
        let intact = file(&disk, &path(bases[lost].get(), "log"));
        for name in
            files(&disk).keys().filter(|name| name.starts_with(&format!("{:020}.", bases[lost].get())))
        {
            disk.remove_file(&Path::new(DIR).join(name)).unwrap();
        }
        let log = open(&disk, small(), clean(log.log_end_offset())).0;
        let undecided = log.undecided_range(Offset(0)).unwrap();
        let in_lost = |one: &&AbortedTransaction| (bases[lost]..bases[lost + 1]).contains(&one.last_offset);
        for aborted in model.aborted.iter().filter(in_lost).filter(|one| one.first_offset < bases[lost]) {
            assert!(
                undecided
                    .is_some_and(|range| range.start <= aborted.first_offset && range.end == bases[lost])
            );
            hidden += 1;
        }
        assert_eq!(log.undecided_range(bases[lost + 1]).unwrap(), None);
        overwrite(&disk, &path(bases[lost].get(), "log"), &intact);
        let (mut log, recovery) = open(&disk, small(), clean(log.log_end_offset()));
        assert_eq!(recovery.corrupt, []);
        model.compare(&mut log, "put back without its index");
    }
    assert!(hidden > 0);
}

#[test]
fn a_first_segment_that_is_lost_with_every_seal_does_not_move_the_start() {
    let (disk, log, _) = history(false, Moment::CleanStop);
    for name in files(&disk).keys().filter(|name| name.starts_with("semel-seal")) {
        disk.remove_file(&Path::new(DIR).join(name)).unwrap();
    }
    disk.remove_file(&path(0, "log")).unwrap();
    let (opened, recovery) = Log::open(
        disk,
        DIR.into(),
        small(),
        crate::OpenOptions { known: clean(log.log_end_offset()), is_start_exact: true },
        NOW,
    )
    .unwrap();
    assert_eq!(opened.log_start_offset(), Offset(0));
    assert_eq!(recovery.corrupt, [OffsetRange { start: Offset(0), end: log.segments().nth(1).unwrap() }]);
}

#[test]
fn an_older_directory_that_is_copied_over_a_compacted_log_is_damage() {
    for in_active in 0..2 {
        let (disk, config) = (disk(1), Config { segment_bytes: 1 << 20, ..config(true) });
        let (mut log, mut model) = (fresh(&disk, config.clone()), Model::default());
        model.write(&mut log, 0..6);
        log.roll(NOW, &|| model.producers()).unwrap();
        model.write(&mut log, 6..6 + in_active);
        let (older, older_end) = (files(&disk), log.log_end_offset());
        model.write(&mut log, 6 + in_active..24);
        log.roll(NOW, &|| model.producers()).unwrap();
        log.flush().unwrap();
        let plan = log.plan_cleaning(compaction(&log, model.producers())).unwrap().unwrap();
        log.install_cleaned(plan.run(&mut || true).unwrap()).unwrap();
        assert_eq!(log.segments().count(), 2);
        log.close(&model.producers()).unwrap();
        older.iter().for_each(|(name, bytes)| overwrite(&disk, &Path::new(DIR).join(name), bytes));
        for _ in 0..2 {
            let opened = open(&disk, config.clone(), clean(log.log_end_offset())).0;
            assert!(
                opened.segments.corrupt.overlaps(older_end, older_end.next()),
                "{in_active}: {:?}",
                opened.corrupt_ranges()
            );
        }
    }
}
