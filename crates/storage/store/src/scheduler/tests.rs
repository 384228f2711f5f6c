use semel_env::sim::SimDisk;
use semel_log::{Config, DirectoryId, Identity, Known, LogDir, OpenOptions, PartitionLog, PartitionName};
use semel_model::{BrokerId, LeaderEpoch, PartitionIndex, Timestamp, TopicId, TopicPartition};
use semel_record::BatchBuilder;

use super::*;

const LIMITS: Limits = Limits {
    workers: 2,
    logs_per_worker: 3,
    backlog_bytes: 1000,
    direct_bytes: 100,
    direct_bytes_per_ms: 50,
    write_back_bytes: 1000,
    step_bytes: 10,
};

fn with_waiting(lane: Lane, logs: u32) -> Scheduler<u32> {
    let mut scheduler = Scheduler::new(LIMITS);
    assert!((0..logs).all(|log| scheduler.request(lane, &log)));
    scheduler
}

fn next(scheduler: &mut Scheduler<u32>, lane: Lane) -> Vec<u32> {
    let mut logs = Vec::new();
    scheduler.next_syncs(lane, &mut logs);
    logs
}

#[test]
fn an_append_during_a_sync_gets_another_sync_after_it() {
    let scheduler = &mut with_waiting(Lane::Sync, 1);
    assert!(!scheduler.request(Lane::Sync, &0));
    assert_eq!(next(scheduler, Lane::Sync), [0]);
    assert!(!scheduler.request(Lane::Sync, &0) && !scheduler.has_work(Lane::Sync));
    scheduler.done(Lane::Sync, &0);
    assert_eq!(next(scheduler, Lane::Sync), [0]);
    scheduler.done(Lane::Sync, &0);
    assert!(!scheduler.has_work(Lane::Sync));
}

#[test]
fn a_worker_leaves_work_for_the_others() {
    let scheduler = &mut with_waiting(Lane::Sync, 8);
    assert_eq!([(); 6].map(|()| next(scheduler, Lane::Sync).len()), [3, 2, 1, 1, 1, 0]);
}

#[test]
fn only_a_single_sync_that_appends_wait_for_is_not_written_back_first() {
    for (lane, logs, expected) in [
        (Lane::Sync, 1, false),
        (Lane::Sync, 4, true),
        (Lane::Checkpoint, 1, true),
        (Lane::WriteBack, 1, true),
    ] {
        assert_eq!(with_waiting(lane, logs).next_syncs(lane, &mut Vec::new()), expected, "{lane:?}");
    }
}

/// Logs with one journal, whose names are synced.
struct Logs(LogDir<SimDisk>, Vec<PartitionLog<SimDisk>>);

impl Logs {
    fn new(count: i32, journal_bytes: u64) -> Self {
        let identity = Identity {
            cluster_id: None,
            node_id: BrokerId(1),
            new_directory_id: DirectoryId::from_bytes([1; 16]),
        };
        let (dir, _) = LogDir::open(SimDisk::new(1), "/data".into(), &identity).unwrap();
        dir.journal().enable(journal_bytes, 1);
        let topic = TopicId::from_bytes([5; 16]);
        let open = |index| {
            let at =
                dir.create_partition(&PartitionName::parse(&format!("t-{index}")).unwrap(), topic).unwrap();
            let options = OpenOptions { known: Known::default(), is_start_exact: false };
            let (mut log, _) =
                PartitionLog::open(dir.disk().clone(), at.path, Config::default(), options, Timestamp(1))
                    .unwrap();
            log.attach(dir.journal(), TopicPartition { topic, partition: PartitionIndex(index) });
            append(&mut log, 0);
            log.flush().unwrap();
            log
        };
        let logs = (0..count).map(open).collect();
        Self(dir, logs)
    }

    /// Appends a record of that size to each log, and returns the logs that the journal is to take.
    fn route(&mut self, scheduler: &mut Scheduler<u32>, sizes: &[(u32, usize)]) -> Vec<u32> {
        for (log, size) in sizes {
            append(&mut self.1[*log as usize], *size);
            scheduler.request(Lane::Commit, log);
        }
        let mut batch = CommitBatch::default();
        scheduler.begin_commit(&mut batch);
        let ticket = |log: &u32| self.1[*log as usize].journal_ticket(self.0.journal());
        batch.commits.extend(batch.logs.iter().map(|log| ticket(log).map_or(Commit::Sync, Commit::Journal)));
        scheduler.route(&mut batch, self.0.journal());
        batch.logs
    }
}

fn append(log: &mut PartitionLog<SimDisk>, size: usize) {
    let mut batch = BatchBuilder::new();
    batch.push(Timestamp(1), None, Some(&vec![0; size]), &[]);
    let end = log.log_end_offset();
    log.append(&batch.build().unwrap(), None, end, LeaderEpoch(0), Timestamp(1), &Vec::new).unwrap();
}

#[test]
fn a_log_that_the_journal_cannot_take_is_synced() {
    let scheduler = &mut Scheduler::new(LIMITS);
    assert!(Logs::new(1, 0).route(scheduler, &[(0, 1)]).is_empty());
    assert_eq!(next(scheduler, Lane::Sync), [0]);
}

#[test]
fn only_large_appends_under_a_backlog_on_a_fast_disk_are_written_once() {
    for (size, sync_ms, journaled) in [(500, 2, &[2][..]), (300, 2, &[0, 1, 2]), (500, 20, &[0, 1, 2])] {
        let scheduler = &mut Scheduler::new(LIMITS);
        scheduler.measured(Duration::ZERO);
        (0..2 * LATENCY_SAMPLES).for_each(|_| scheduler.measured(Duration::from_millis(sync_ms)));
        scheduler.measured(Duration::from_secs(1));
        let routed = Logs::new(3, 1 << 20).route(scheduler, &[(0, size), (1, size), (2, 1)]);
        assert_eq!(routed, journaled, "{size} bytes, {sync_ms} ms");
    }
}

#[test]
fn a_group_is_looked_at_again_when_its_last_sync_is_done_and_a_quiet_log_does_not_wait_for_it() {
    let (scheduler, mut logs) = (&mut Scheduler::new(LIMITS), Logs::new(3, 1 << 20));
    scheduler.measured(Duration::ZERO);
    assert!(logs.route(scheduler, &[(0, 500), (1, 500)]).is_empty());
    assert_eq!([(); 2].map(|()| next(scheduler, Lane::Sync)), [[0], [1]]);
    assert_eq!(logs.route(scheduler, &[(0, 1), (1, 1), (2, 1)]), [2]);
    for log in [0, 1] {
        assert!(!scheduler.has_work(Lane::Commit));
        logs.1[log as usize].flush().unwrap();
        scheduler.done(Lane::Sync, &log);
    }
    assert_eq!(logs.route(scheduler, &[(0, 1), (1, 1)]), [0, 1]);
}

#[test]
fn what_does_not_fit_into_a_frame_is_first_in_the_next() {
    let (scheduler, mut logs) = (&mut Scheduler::new(LIMITS), Logs::new(5, 8 << 10));
    assert_eq!(logs.route(scheduler, &[(0, 500), (1, 500), (2, 500), (3, 500)]), [0, 1]);
    assert_eq!(logs.route(scheduler, &[(4, 500)]), [2, 3]);
}

#[test]
fn checkpoints_are_paced_until_they_fall_behind() {
    let (scheduler, lane) = (&mut Scheduler::new(LIMITS), Lane::Checkpoint);
    scheduler.checkpoint(&[0, 1]);
    assert_eq!((next(scheduler, lane), scheduler.step_bytes(lane)), (vec![0], Some(10)));
    assert!(next(scheduler, lane).is_empty());
    scheduler.checkpoint(&[1]);
    assert_eq!((next(scheduler, lane), scheduler.step_bytes(lane)), (vec![1], None));
    scheduler.checkpoint(&[]);
    assert_eq!(scheduler.step_bytes(lane), Some(10));
}
