//! Several logs with one journal, on a disk that crashes.

mod deferred;

use std::{path::Path, sync::Arc};

use bytes::Bytes;
use proptest::prelude::*;
use semel_env::{Disk as _, sim::SimDisk};
use semel_model::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition};

use super::{NOW, batch, contents, no_producers, small};
use crate::{
    BufferPool, DirectoryId, Identity, JournalTicket, Known, LogDir, Offsets, PartitionLog, PartitionName,
    Replayed,
};

const LOGS: usize = 3;
/// Too little for every log to have the largest buffer.
const POOL_BYTES: usize = 1280;
const TOPIC: TopicId = TopicId::from_bytes([5; 16]);

struct Node {
    disk: SimDisk,
    dir: LogDir<SimDisk>,
    logs: Vec<PartitionLog<SimDisk>>,
    replayed: Replayed,
    appended: i64,
    epoch: LeaderEpoch,
    pool: Arc<BufferPool>,
    defers: bool,
}

fn name(index: usize) -> PartitionName {
    PartitionName::parse(&format!("t-{index}")).unwrap()
}

fn open_log(dir: &LogDir<SimDisk>, index: usize, known: Known) -> PartitionLog<SimDisk> {
    let at = dir.create_partition(&name(index), TOPIC).unwrap();
    let (mut log, recovery) = PartitionLog::open(
        dir.disk().clone(),
        at.path,
        small(),
        crate::OpenOptions { known, is_start_exact: false },
        NOW,
    )
    .unwrap();
    assert_eq!((recovery.corrupt, recovery.lost), (Vec::new(), None));
    log.attach(dir.journal(), TopicPartition { topic: TOPIC, partition: PartitionIndex(index as i32) });
    log
}

impl Node {
    fn start(disk: SimDisk, journal_bytes: u64) -> Self {
        let identity = Identity {
            cluster_id: None,
            node_id: BrokerId(1),
            new_directory_id: DirectoryId::from_bytes([1; 16]),
        };
        let (dir, opened) = LogDir::open(disk.clone(), "/data".into(), &identity).unwrap();
        dir.journal().enable(journal_bytes, disk.operations());
        let pool = BufferPool::new(POOL_BYTES, 512);
        dir.journal().enable_buffers(&pool);
        let known = |index| Known {
            recovery_point: opened.recovery_points.get(&name(index)).copied(),
            clean: opened.clean,
            ..Known::default()
        };
        let logs: Vec<_> = (0..LOGS).map(|index| open_log(&dir, index, known(index))).collect();
        let epoch = logs.iter().map(PartitionLog::latest_epoch).fold(LeaderEpoch(0), Ord::max);
        let node = Self {
            appended: disk.operations() as i64,
            disk,
            dir,
            logs,
            replayed: opened.replayed,
            epoch,
            pool,
            defers: true,
        };
        node.checkpoint(None);
        node
    }

    fn checkpoint(&self, without: Option<usize>) {
        let named = self.logs.iter().enumerate().filter(|(index, _)| Some(*index) != without);
        let points: Offsets = named.map(|(index, log)| (name(index), log.flushed_end())).collect();
        self.dir.write_recovery_points(&points).unwrap();
    }

    /// No two batches have the same bytes.
    fn append(&mut self, index: usize, size: usize) {
        self.appended += 1;
        let log = &mut self.logs[index];
        log.defer_appends(self.defers);
        log.append(
            &batch(self.appended, 1, size),
            None,
            log.log_end_offset(),
            self.epoch,
            NOW,
            &no_producers,
        )
        .unwrap();
    }

    fn tickets(&self) -> (Vec<usize>, Vec<JournalTicket<SimDisk>>) {
        (0..LOGS)
            .filter_map(|index| Some((index, self.logs[index].journal_ticket(self.dir.journal())?)))
            .unzip()
    }

    fn commit(&mut self, (indexes, tickets): (Vec<usize>, Vec<JournalTicket<SimDisk>>)) -> bool {
        let is_committed = self.dir.journal().commit(&tickets).unwrap();
        for (index, ticket) in indexes.into_iter().zip(tickets).filter(|_| is_committed) {
            self.logs[index].journaled(&ticket);
        }
        is_committed
    }

    fn append_to_all_and_commit(&mut self) -> bool {
        (0..LOGS).for_each(|index| self.append(index, 20));
        self.commit(self.tickets())
    }

    fn restart(self, end: fn(&SimDisk), journal_bytes: u64) -> Self {
        let disk = self.disk.clone();
        end(&disk);
        drop(self);
        Self::start(disk, journal_bytes)
    }

    fn contents(&self) -> Vec<Vec<(i64, Bytes)>> {
        self.logs.iter().map(contents).collect()
    }
}

#[test]
fn one_commit_saves_every_log_with_its_new_segments_and_epochs() {
    let mut node = Node::start(SimDisk::new(1), 1 << 20);
    for round in 0..30 {
        node.epoch = LeaderEpoch(round / 10);
        assert!(node.append_to_all_and_commit());
    }
    assert!(node.logs.iter().all(|log| log.flushed_end() == Offset(0)
        && log.durable_end() == Offset(30)
        && log.segment_count() > 2));
    let before = node.contents();
    let node = node.restart(SimDisk::crash_losing_all, 1 << 20);
    assert_eq!(node.contents(), before);
    assert_eq!(node.logs[0].end_offset_for_epoch(LeaderEpoch(1)).unwrap().end_offset, Offset(20));
    assert!(node.replayed.bytes > 0 && !node.replayed.is_damaged);
}

#[test]
fn a_file_is_written_over_only_when_its_logs_are_synced() {
    let mut node = Node::start(SimDisk::new(1), 8 << 10);
    let commits = (0..100).take_while(|_| node.append_to_all_and_commit()).count();
    assert!((4..20).contains(&commits), "{commits}");
    assert_eq!(node.dir.journal().due().len(), LOGS);
    node.logs[0].flush().unwrap();
    node.logs[1].flush().unwrap();
    assert!(!node.append_to_all_and_commit());
    node.logs[2].flush().unwrap();
    assert!(node.append_to_all_and_commit());
}

#[test]
fn a_torn_header_of_a_file_that_is_used_again_is_no_damage() {
    for seed in 0..32 {
        let mut node = Node::start(SimDisk::new(seed), 8 << 10);
        while node.append_to_all_and_commit() {}
        node.logs.iter_mut().for_each(|log| log.flush().unwrap());
        node.append(0, 20);
        node.disk.halt_after(1);
        assert!(node.dir.journal().commit(&node.tickets().1).is_err());
        assert!(!node.restart(SimDisk::crash, 8 << 10).replayed.is_damaged, "seed {seed}");
    }
}

#[test]
fn a_clean_stop_leaves_no_journal_and_is_refused_while_a_log_needs_it() {
    let mut node = Node::start(SimDisk::new(1), 1 << 20);
    node.append_to_all_and_commit();
    let has_journal = |disk: &SimDisk| {
        disk.read_dir(Path::new("/data")).unwrap().iter().any(|entry| entry.name.contains("journal"))
    };
    assert!(node.dir.mark_clean(BrokerEpoch(1)).is_err() && has_journal(&node.disk));
    node.logs.iter_mut().for_each(|log| log.close(&[]).unwrap());
    node.dir.mark_clean(BrokerEpoch(1)).unwrap();
    node.disk.crash_losing_all();
    assert!(!has_journal(&node.disk));
}

#[test]
fn a_failed_sync_of_a_segment_fails_the_directory_and_the_journal_mends_it() {
    let mut node = Node::start(SimDisk::new(1), 1 << 20);
    node.append_to_all_and_commit();
    let before = node.contents();
    node.disk.fail_after(0);
    assert!(node.logs[0].flush().is_err());
    node.disk.heal();
    assert!(node.dir.has_failed() && node.dir.journal().commit(&[]).is_err());
    assert_eq!(node.restart(SimDisk::crash_losing_all, 1 << 20).contents(), before);
}

#[test]
fn a_full_disk_turns_commits_away_and_still_lets_a_log_be_deleted() {
    let mut node = Node::start(SimDisk::new(1), 1 << 20);
    node.append_to_all_and_commit();
    let is_committed = (0..200).all(|_| {
        (0..LOGS).for_each(|index| node.append(index, 20));
        node.disk.set_capacity(Some(node.disk.used()));
        let is_committed = node.commit(node.tickets());
        node.disk.set_capacity((!is_committed).then(|| node.disk.used()));
        is_committed
    });
    assert!(!is_committed);
    for index in 0..LOGS {
        node.dir.doom_partition(&name(index), 1).unwrap();
    }
    assert!(!node.dir.has_failed());
}

#[test]
fn a_log_in_the_trash_keeps_what_only_the_journal_had() {
    let mut node = Node::start(SimDisk::new(1), 1 << 20);
    node.append_to_all_and_commit();
    let before = node.contents();
    node.dir.trash_partition(&name(0), TOPIC).unwrap();
    assert!(node.dir.take_partition_back(&name(0), TOPIC).unwrap());
    assert_eq!(node.restart(SimDisk::crash_losing_all, 1 << 20).contents(), before);
}

#[test]
fn damage_is_reported_and_brings_back_nothing_that_was_replaced() {
    // The first commit, and the entry that makes it void for one log.
    for damaged in [512 + 20, 1024 + 20] {
        let mut node = Node::start(SimDisk::new(1), 1 << 20);
        node.append_to_all_and_commit();
        node.logs[0].truncate(Offset(0), crate::TruncateOptions::default(), NOW).unwrap();
        node.append(0, 20);
        node.logs[0].flush().unwrap();
        node.append_to_all_and_commit();
        let before = node.contents();
        // One bit would be corrected.
        node.disk.rot(Path::new("/data/semel-journal-1"), damaged, 3).unwrap();
        let node = node.restart(SimDisk::kill, 1 << 20);
        assert!(node.replayed.is_damaged);
        assert_eq!(node.contents(), before);
    }
}

#[test]
fn epochs_that_recovery_found_on_a_full_disk_stay_behind_the_recovery_point() {
    let mut node = Node::start(SimDisk::new(1), 1 << 20);
    node.epoch = LeaderEpoch(3);
    (0..4).for_each(|_| assert!(node.append_to_all_and_commit()));
    node.dir.journal().write_out().unwrap();
    let (disk, dir) = (node.disk.clone(), node.logs[0].dir().to_owned());
    disk.set_capacity(Some(disk.used()));
    let (mut log, _) = PartitionLog::open(
        disk.clone(),
        dir,
        small(),
        crate::OpenOptions { known: super::unclean(Offset(0)), is_start_exact: false },
        NOW,
    )
    .unwrap();
    assert_eq!((log.flushed_end(), log.durable_end()), (Offset(0), Offset(4)));
    disk.set_capacity(None);
    log.flush().unwrap();
    assert_eq!(log.flushed_end(), Offset(4));
}

#[test]
fn what_recovery_makes_of_indexes_and_snapshots_outlasts_the_next_power_cut() {
    let mut node = Node::start(SimDisk::new(1), 1 << 20);
    (0..3).for_each(|_| node.append(0, 400));
    let stale = node.logs[0].dir().join("00000000000000000009.snapshot");
    node.disk.write_atomic(&stale, b"of a tail that was lost").unwrap();
    let index = node.logs[0].dir().join("00000000000000000000.txnindex");
    node.disk.write_atomic(&index, &[1; 34]).unwrap();
    let node = node.restart(SimDisk::kill, 1 << 20);
    let rebuilt = super::file(&node.disk, &index);
    node.disk.crash_losing_all();
    assert_eq!((rebuilt, super::file(&node.disk, &index)), (Vec::new(), Vec::new()));
    assert!(node.disk.file_len(&stale).is_err());
}

#[derive(Clone, Debug)]
enum Step {
    Append(usize, usize),
    /// As with `acks=1`, and then the process is killed.
    AppendAndKill(usize),
    WriteOut,
    NextEpoch,
    /// Tickets are taken, and committed at a later step.
    Take,
    Commit,
    Flush(usize),
    Checkpoint,
    Truncate(usize, i64),
    StartOver(usize),
    Recreate(usize),
    Kill,
    /// The power fails after so many operations of a commit.
    PowerCut(u64),
}

fn step() -> impl Strategy<Value = Step> {
    let log = || 0..LOGS;
    prop_oneof![
        20 => (log(), 0..300_usize).prop_map(|(log, size)| Step::Append(log, size)),
        1 => log().prop_map(Step::AppendAndKill),
        2 => Just(Step::WriteOut),
        2 => Just(Step::NextEpoch),
        8 => Just(Step::Take),
        10 => Just(Step::Commit),
        4 => log().prop_map(Step::Flush),
        2 => Just(Step::Checkpoint),
        2 => (log(), 1..6_i64).prop_map(|(log, count)| Step::Truncate(log, count)),
        1 => log().prop_map(Step::StartOver),
        1 => log().prop_map(Step::Recreate),
        1 => Just(Step::Kill),
        2 => (0..8_u64).prop_map(Step::PowerCut),
    ]
}

/// Each log comes back as a prefix of what it was, with all that was durable, and knows who wrote each batch.
fn crash(node: Node, end: fn(&SimDisk), journal_bytes: u64, before: &[Vec<(i64, Bytes)>]) -> Node {
    let durable: Vec<Offset> = node.logs.iter().map(PartitionLog::durable_end).collect();
    let node = node.restart(end, journal_bytes);
    assert!(!node.replayed.is_damaged);
    for ((log, before), durable) in node.logs.iter().zip(before).zip(durable) {
        assert!(
            before.starts_with(&contents(log)) && log.log_end_offset() >= durable,
            "{}",
            log.dir().display()
        );
        for batch in super::read_all(log, log.log_start_offset(), 300) {
            assert_eq!(log.epoch_at(batch.header.base_offset), batch.header.leader_epoch);
        }
    }
    node
}

proptest! {
    #[test]
    fn what_was_durable_survives_and_what_was_cut_stays_away(
        seed: u64,
        journal_bytes in prop_oneof![Just(6_u64 << 10), Just(1 << 20)],
        steps in prop::collection::vec(step(), 1..150),
    ) {
        let (mut node, mut taken) = (Node::start(SimDisk::new(seed), journal_bytes), None);
        for step in steps.into_iter().chain([Step::PowerCut(0)]) {
            prop_assert!(node.pool.used() <= POOL_BYTES);
            match step {
                Step::Append(index, size) => node.append(index, size),
                Step::AppendAndKill(index) => {
                    node.defers = false;
                    node.append(index, 20);
                    let before = node.contents();
                    (node, taken) = (crash(node, SimDisk::kill, journal_bytes, &before), None);
                    prop_assert_eq!(&node.contents()[index], &before[index]);
                }
                Step::WriteOut => node.dir.journal().write_out().unwrap(),
                Step::NextEpoch => node.epoch = LeaderEpoch(node.epoch.get() + 1),
                Step::Take => taken = Some(node.tickets()),
                Step::Commit => _ = node.commit(taken.take().unwrap_or_else(|| node.tickets())),
                Step::Flush(index) => node.logs[index].flush().unwrap(),
                Step::Checkpoint => node.checkpoint(None),
                Step::Truncate(index, count) => {
                    let log = &mut node.logs[index];
                    log.truncate(log.log_end_offset().plus(-count).max(log.log_start_offset()), crate::TruncateOptions::default(), NOW).unwrap();
                }
                Step::StartOver(index) => node.logs[index].start_over(Offset(0), crate::StartOverOptions::default(), NOW).unwrap(),
                Step::Recreate(index) => {
                    node.dir.doom_partition(&name(index), node.disk.operations().into()).unwrap();
                    node.checkpoint(Some(index));
                    node.logs[index] = open_log(&node.dir, index, super::clean(Offset(0)));
                    node.checkpoint(None);
                }
                Step::Kill => {
                    let before = node.contents();
                    (node, taken) = (crash(node, SimDisk::kill, journal_bytes, &before), None);
                }
                Step::PowerCut(operations) => {
                    let (before, (_, tickets)) = (node.contents(), node.tickets());
                    node.disk.halt_after(operations);
                    let _ = node.dir.journal().commit(&tickets);
                    (node, taken) = (crash(node, SimDisk::crash, journal_bytes, &before), None);
                }
            }
        }
    }
}
