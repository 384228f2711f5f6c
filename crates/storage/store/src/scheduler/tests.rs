use semel_env::sim::SimDisk;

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

#[test]
fn a_log_that_the_journal_did_not_take_is_synced() {
    let (scheduler, batch) = (&mut with_waiting(Lane::Commit, 2), &mut CommitBatch::<_, SimDisk>::default());
    for commit in [Commit::Nothing, Commit::Sync] {
        let log = scheduler.next_for(batch, 0).unwrap();
        scheduler.add(batch, log, commit);
    }
    assert_eq!(next(scheduler, Lane::Sync), [1]);
}

#[test]
fn only_large_appends_under_a_backlog_on_a_fast_disk_are_written_once() {
    for (others, bytes, sync_ms, expected) in
        [(9, 100, 2, true), (8, 100, 2, false), (99, 99, 1, false), (9, 100, 3, false), (9, 150, 3, true)]
    {
        let mut scheduler = with_waiting(Lane::Commit, others);
        assert!(!scheduler.writes_once(bytes), "the disk's latency is not known yet");
        scheduler.measured(Duration::ZERO);
        (0..2 * LATENCY_SAMPLES).for_each(|_| scheduler.measured(Duration::from_millis(sync_ms)));
        scheduler.measured(Duration::from_secs(1));
        assert_eq!(scheduler.writes_once(bytes), expected, "{others} others, {bytes} bytes, {sync_ms} ms");
    }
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
