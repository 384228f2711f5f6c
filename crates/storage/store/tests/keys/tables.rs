//! Compaction and retention against a list of records that nothing is removed from: a read_committed reader gets the same table.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use semel_log::CleanupPolicy;
use semel_record::{Batches, ControlRecord, DecodeLimits};

use super::*;

/// Producer 0 has no transactions.
#[derive(Clone, Copy, Debug)]
enum Step {
    Write { producer: i64, key: u8, value: Option<u8> },
    End { producer: i64, commit: bool },
    Compact { map_bytes: usize },
    Wait(i64),
    Expire,
    Restart,
}

type Update = (Offset, u8, Option<u8>);

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        30 => (0..4_i64, 0..8_u8, any::<Option<u8>>()).prop_map(|(producer, key, value)| Step::Write { producer, key, value }),
        25 => (1..4_i64, any::<bool>()).prop_map(|(producer, commit)| Step::End { producer, commit }),
        20 => prop::sample::select(vec![200, 4096]).prop_map(|map_bytes| Step::Compact { map_bytes }),
        10 => (0..300_i64).prop_map(Step::Wait),
        2 => Just(Step::Expire),
        2 => Just(Step::Restart),
    ]
}

const RETENTION: Millis = Millis(1500);

fn open_compacted(disk: &SimDisk, now: Timestamp) -> Store<SimDisk> {
    let config = semel_log::Config {
        cleanup_policy: CleanupPolicy { delete: true, compact: true },
        segment_bytes: 250,
        delete_retention_ms: Millis(100),
        retention_ms: Some(RETENTION),
        file_delete_delay_ms: Millis(0),
        ..Default::default()
    };
    let known = Known { recovery_point: Some(Offset::ZERO), ..Known::default() };
    let (log, _) = PartitionLog::open(
        disk.clone(),
        DIR.into(),
        config,
        semel_log::OpenOptions { known, is_start_exact: false },
        now,
    )
    .unwrap();
    let mut store = Store::open(
        semel_metadata::mirror::MirrorRole::NONE,
        BrokerId(1),
        Config::default(),
        log,
        Offset::ZERO,
        now,
    )
    .unwrap();
    follow(&mut store, 0);
    store
}

/// As Kafka's consumers do it: in each fetch, a producer's records are passed over from an aborted transaction's start to an abort marker.
fn read_committed(store: &Store<SimDisk>) -> Vec<Update> {
    let (mut next, end, mut updates) =
        (store.log.log_start_offset(), store.replica.last_stable_offset(), Vec::new());
    while next < end
        && let slice = store.log.read(next, 1 << 20, end, true).unwrap()
        && !slice.is_empty()
    {
        let mut aborted = store.log.aborted_transactions(next, slice.next_offset, usize::MAX).unwrap();
        let mut inside = BTreeSet::new();
        for batch in Batches::new(slice.read().unwrap()).map(Result::unwrap) {
            let (header, limits) = (batch.header, DecodeLimits::default());
            inside.extend(
                aborted
                    .extract_if(.., |one| one.first_offset <= header.last_offset())
                    .map(|one| one.producer_id),
            );
            match ControlRecord::of(&batch, &limits).unwrap() {
                Some(ControlRecord::EndTransaction(end)) if end.outcome == Outcome::Abort => {
                    _ = inside.remove(&header.producer_id)
                }
                None if !inside.contains(&header.producer_id) => {
                    let records = batch.records(&limits).unwrap().map(Result::unwrap);
                    updates.extend(records.map(|one| {
                        (header.base_offset, one.key.unwrap()[0], one.value.map(|value| value[0]))
                    }));
                }
                _ => {}
            }
        }
        next = slice.next_offset;
    }
    updates
}

fn table(updates: impl IntoIterator<Item = Update>) -> BTreeMap<u8, (Offset, u8)> {
    let last: BTreeMap<_, _> =
        updates.into_iter().map(|(offset, key, value)| (key, (offset, value))).collect();
    last.into_iter().filter_map(|(key, (offset, value))| Some((key, (offset, value?)))).collect()
}

fn run(steps: &[Step]) {
    let (disk, mut now) = (SimDisk::new(1), START);
    disk.create_dir_durably(DIR.as_ref()).unwrap();
    let mut store = open_compacted(&disk, now);
    let (mut committed, mut open, mut sequences) = (BTreeSet::new(), [const { Vec::new() }; 4], [0; 4]);
    let mut times = BTreeMap::new();
    for step in steps {
        let offset = store.log.log_end_offset();
        let mut append =
            |batch: Batch| store.replicate(&batch.stamped(offset, LeaderEpoch(0)).bytes, now).unwrap();
        match *step {
            Step::Write { producer, key, value } => {
                let (mut batch, sequence) = (BatchBuilder::new(), &mut sequences[producer as usize]);
                if producer > 0 {
                    batch = batch
                        .producer(ProducerId(producer), ProducerEpoch(0), Sequence(*sequence))
                        .transactional();
                }
                *sequence += 1;
                batch.push(now, Some(&[key]), value.as_ref().map(std::slice::from_ref), &[]);
                append(batch.build().unwrap());
                times.insert(offset, now);
                open[producer as usize].push((offset, key, value));
                committed.extend(open[0].drain(..));
            }
            Step::End { producer, commit } => {
                append(marker(
                    ProducerId(producer),
                    if commit { Outcome::Commit } else { Outcome::Abort },
                    now,
                ));
                committed.extend(open[producer as usize].drain(..).filter(|_| commit));
            }
            Step::Compact { map_bytes } => {
                if let Some(plan) = store.plan_compaction(now, map_bytes, [1, 2], true).unwrap() {
                    store.log.install_cleaned(plan.run(&mut || true).unwrap()).unwrap();
                }
            }
            Step::Wait(millis) => now = now.plus(Millis(millis)),
            Step::Expire => {
                let before = read_committed(&store);
                let Store { log, replica, .. } = &mut store;
                log.enforce_retention(now, replica.last_stable_offset(), &|| replica.snapshot_rows())
                    .unwrap();
                replica.log_start_moved(log.log_start_offset());
                let mut removed = before.iter().filter(|(offset, ..)| *offset < log.log_start_offset());
                assert!(removed.all(|(offset, ..)| now.since(times[offset]) >= RETENTION));
                committed.retain(|(offset, ..)| *offset >= log.log_start_offset());
            }
            Step::Restart => {
                store.close().unwrap();
                store.retire();
                store = open_compacted(&disk, now);
            }
        }
        let end = store.log.log_end_offset();
        store.leader_moved(end, store.log.log_start_offset()).unwrap();
        let stable = open.iter().flatten().map(|(offset, ..)| *offset).min().unwrap_or(end);
        assert_eq!(store.replica.last_stable_offset(), stable);
        let read = read_committed(&store);
        assert!(read.iter().all(|update| committed.contains(update)), "{read:?}");
        assert_eq!(table(read), table(committed.iter().copied().filter(|(offset, ..)| *offset < stable)));
    }
}

proptest! {
    #[test]
    fn a_reader_gets_the_table_of_the_whole_log_after_every_step(steps in prop::collection::vec(step(), 1..200)) {
        run(&steps);
    }
}
