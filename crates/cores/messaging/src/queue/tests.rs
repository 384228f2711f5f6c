//! A queue over a log in memory, with a shell that completes its I/O when a test says so.

use std::collections::BTreeSet;

use bytes::Bytes;
use proptest::prelude::*;
use semel_model::{LeaderEpoch, PartitionIndex, TopicId};

use super::*;

const SOURCE: TopicPartition = TopicPartition { topic: TopicId::ZERO, partition: PartitionIndex(0) };

struct Bench {
    queue: Queue<i64>,
    now: i64,
    /// The key of each record. Its content is its offset.
    source: Vec<u64>,
    /// `None` where compaction has removed a record.
    state: Vec<Option<(Key, Bytes)>>,
    fetch: Option<Fetch>,
    write: Option<Write>,
    transactions: Vec<Transaction<i64>>,
    leases: Vec<Lease>,
    outcomes: Vec<Outcome>,
    outputs: Vec<i64>,
    calls: u64,
}

impl Bench {
    fn new(policy: QueuePolicy, source: Vec<u64>) -> Self {
        let policy = QueuePolicy { topics: vec!["in".into()], ..policy };
        let queue = Loader::new(Offset(0), Offset(0)).finish(policy, Timestamp(0), 0, |_| true);
        let (state, fetch, write, transactions, leases, outcomes, outputs) = Default::default();
        let mut bench = Self {
            queue,
            now: 1,
            source,
            state,
            fetch,
            write,
            transactions,
            leases,
            outcomes,
            outputs,
            calls: 0,
        };
        bench.reload();
        bench
    }

    fn reload(&mut self) {
        let mut loader = Loader::new(Offset(0), Offset(self.state.len() as i64));
        for (offset, record) in (0..).zip(&self.state) {
            record
                .iter()
                .for_each(|(key, value)| loader.apply(Offset(offset), &key.encode(), value).unwrap());
        }
        self.calls += 1;
        self.queue = loader.finish(self.queue.policy().clone(), Timestamp(self.now), self.calls, |_| true);
        let start = Position { offset: Offset(0), leader_epoch: LeaderEpoch(0) };
        self.queue.follow(vec![SourcePartition {
            topic: "in".into(),
            partition: SOURCE,
            start,
            retention_ms: None,
        }]);
        (self.fetch, self.write, self.transactions) = Default::default();
    }

    fn compact(&mut self) {
        let mut seen = BTreeSet::new();
        self.state.iter_mut().rev().for_each(|record| drop(record.take_if(|(key, _)| !seen.insert(*key))));
    }

    fn records(&self, from: Offset) -> (Vec<SourceRecord>, Offset) {
        let end = (from.get() + 3).min(self.source.len() as i64);
        let record = |offset: i64| record(offset, self.source[offset as usize], offset.to_string().into());
        ((from.get()..end).map(record).collect(), Offset(end))
    }

    /// Starts all I/O, and completes the reads.
    fn step(&mut self) {
        let now = Timestamp(self.now);
        for reply in self.queue.take_replies() {
            match reply {
                Reply::Leased(_, leases) => self.leases.extend(leases),
                Reply::Settled(_, outcome) => self.outcomes.push(outcome),
                Reply::Redriven(..) => {}
            }
        }
        self.fetch = self.fetch.or_else(|| self.queue.begin_fetch(now));
        if let Some(fetch) =
            self.fetch.take_if(|fetch| fetch.position.offset.get() < self.source.len() as i64)
        {
            let (records, offset) = self.records(fetch.position.offset);
            let (next, end) = (Position { offset, ..fetch.position }, Offset(self.source.len() as i64));
            self.queue.fetched(now, fetch.source, Fetched::Page { records, next, end });
        }
        while let Some(read) = self.queue.begin_read(now) {
            let copy = || {
                self.state[read.offset.get() as usize]
                    .iter()
                    .map(|(_, value)| record(read.offset.get(), 0, value.clone()))
            };
            let found = read
                .partition
                .map_or_else(|| (copy().collect(), read.offset.next()), |_| self.records(read.offset));
            self.queue.read(now, read, Ok(found));
        }
        self.queue.advance(now);
        self.write = self.write.take().or_else(|| self.queue.begin_write());
        self.transactions.extend(std::iter::from_fn(|| self.queue.begin_transaction()));
    }

    /// Appends the write under way. It may be appended again, as after a timeout.
    fn append(&mut self, is_acknowledged: bool) {
        let Some(Write { rows, attachments }) = self.write.clone() else { return };
        let offsets: Vec<_> =
            (0..attachments.len()).map(|at| Offset((self.state.len() + rows.len() + at) as i64)).collect();
        self.state.extend(rows.into_iter().chain(attachments).map(Some));
        if is_acknowledged {
            self.write = None;
            self.queue.written(&offsets);
        }
    }

    fn end_transaction(&mut self, result: Result<(), Abort<'_>>) {
        let Some(Transaction { id, freed, outputs }) = self.transactions.pop() else { return };
        if result.is_ok() {
            self.state.extend(freed.into_iter().map(|key| Some((key, Bytes::new()))));
            self.outputs.extend(outputs);
        }
        self.queue.transaction_ended(Timestamp(self.now), id, result);
    }

    fn run(&mut self) {
        for _ in 0..8 {
            self.step();
            self.append(true);
            self.end_transaction(Ok(()));
        }
    }

    /// The jobs that a caller gets now.
    fn receive(&mut self, max_jobs: usize) -> Vec<Lease> {
        self.calls += 1;
        let (call, known) = (self.calls, self.leases.len());
        self.queue.receive(Timestamp(self.now), call, max_jobs, None);
        self.run();
        self.queue.cancel(Timestamp(self.now), call);
        self.leases[known..].to_vec()
    }

    fn settle(&mut self, lease: &Lease, settlement: Settlement<i64>) {
        self.queue.settle(Timestamp(self.now), (0, 0), lease.receipt, settlement);
    }

    fn ack(&mut self, lease: &Lease) {
        assert_eq!(lease.record, lease.offset.to_string(), "a job has its own record");
        self.settle(lease, Settlement::AckWith { outputs: lease.offset.get(), bytes: 1, writer: "w".into() });
    }
}

fn record(offset: i64, key_hash: u64, content: Bytes) -> SourceRecord {
    SourceRecord { offset: Offset(offset), leader_epoch: LeaderEpoch(0), timestamp: 0, key_hash, content }
}

fn nack(is_fatal: bool) -> Settlement<i64> {
    Settlement::Nack { error: "why".into(), delay_ms: None, is_fatal }
}

#[test]
fn the_default_attempts_take_about_an_hour() {
    let mut bench = Bench::new(QueuePolicy::default(), vec![0]);
    while bench.queue.status(Timestamp(bench.now)).jobs[JobState::Dead as usize] == 0 {
        bench.receive(1).iter().for_each(|lease| bench.settle(lease, nack(false)));
        bench.now += 1000;
    }
    assert_eq!(bench.leases.len(), 20);
    assert!((50..70).contains(&(bench.now / 60_000)), "{}", bench.now);
}

#[test]
fn a_job_that_crashes_its_worker_takes_no_other_with_it() {
    let mut bench = Bench::new(QueuePolicy { max_attempts: 3, ..QueuePolicy::default() }, vec![0; 3]);
    for _ in 0..10 {
        let leases = [bench.receive(10), bench.receive(10)].concat();
        if leases.iter().all(|lease| lease.offset != Offset(1)) {
            leases.iter().for_each(|lease| bench.ack(lease));
        }
        for _ in 0..2 {
            bench.run();
            bench.now += 40_000;
        }
    }
    bench.outputs.sort_unstable();
    assert_eq!((bench.queue.status(Timestamp(bench.now)).jobs, bench.outputs), ([0, 0, 0, 0, 1], vec![0, 2]));
}

#[test]
fn long_jobs_of_a_crashed_worker_run_together_again() {
    let mut bench = Bench::new(QueuePolicy { max_attempts: 2, ..QueuePolicy::default() }, vec![0; 3]);
    assert_eq!(bench.receive(3).len(), 3);
    for _ in 0..2 {
        bench.now += 40_000;
        bench.run();
    }
    for _ in 0..3 {
        let [lease] = &bench.receive(3)[..] else { panic!("not alone") };
        assert!(bench.receive(3).is_empty());
        bench.settle(lease, Settlement::Extend { lease_ms: None });
    }
    // One of them crashes the worker again, and it is unknown which.
    for _ in 0..2 {
        bench.now += 40_000;
        bench.run();
    }
    let [lease] = &bench.receive(3)[..] else { panic!("not alone") };
    bench.settle(lease, Settlement::Extend { lease_ms: None });
    assert!(bench.receive(3).is_empty());
    bench.now += 40_000;
    bench.run();
    assert_eq!(bench.queue.status(Timestamp(bench.now)).jobs, [2, 0, 0, 0, 1]);
}

#[test]
fn no_lease_fails_while_the_state_cannot_be_written() {
    let mut bench = Bench::new(QueuePolicy { max_attempts: 1, ..QueuePolicy::default() }, vec![0; 2]);
    let leases = bench.receive(2);
    bench.settle(&leases[0], Settlement::Ack);
    for _ in 0..60 {
        bench.step();
        bench.now += 5000;
    }
    bench.run();
    bench.settle(&leases[1], Settlement::Extend { lease_ms: None });
    bench.run();
    assert_eq!(bench.outcomes, [Outcome::Applied; 2]);
}

#[test]
fn a_dead_or_long_delayed_job_is_copied_before_its_reply() {
    let mut bench = Bench::new(QueuePolicy::default(), vec![0; 3]);
    let settlements = [nack(true), Settlement::Release { delay_ms: 60_000 }, nack(false)];
    bench.receive(3).iter().zip(settlements).for_each(|(lease, settlement)| bench.settle(lease, settlement));
    bench.run();
    let copied: Vec<_> = bench.queue.list(None, None, 0, 3).iter().map(|job| job.copy.is_some()).collect();
    assert_eq!(copied, [true, true, false]);
}

#[test]
fn a_record_from_the_future_is_copied_before_retention_deletes_it() {
    let mut bench = Bench::new(QueuePolicy::default(), vec![0; 2]);
    // The records' timestamp is 0.
    bench.now = -1_000_000;
    bench.reload();
    let start = Position::EARLIEST;
    bench.queue.follow(vec![SourcePartition {
        topic: "in".into(),
        partition: SOURCE,
        start,
        retention_ms: Some(100_000),
    }]);
    for copies in [0, 0, 2] {
        bench.queue.tick(Timestamp(bench.now));
        bench.run();
        assert_eq!(bench.queue.list(None, None, 0, 2).iter().filter_map(|job| job.copy).count(), copies);
        bench.now += 25_000;
    }
}

#[test]
fn without_memory_a_queue_admits_nothing_and_finishes_what_it_has() {
    let mut bench = Bench::new(QueuePolicy::default(), vec![0; 4]);
    let running = bench.receive(2);
    bench.queue.set_out_of_memory(true);
    bench.settle(&running[0], Settlement::Release { delay_ms: 0 });
    bench.run();
    assert_eq!(bench.queue.status(Timestamp(bench.now)).full, Some(Full::Memory));
    let [again] = &bench.receive(4)[..] else { panic!("a new record was admitted, or the old one is stuck") };
    [again, &running[1]].into_iter().for_each(|lease| bench.ack(lease));
    assert!(bench.receive(4).is_empty());

    bench.queue.set_out_of_memory(false);
    [bench.receive(1), bench.receive(1)].concat().iter().for_each(|lease| bench.ack(lease));
    bench.run();
    bench.outputs.sort_unstable();
    assert_eq!(bench.outputs, [0, 1, 2, 3]);
}

#[test]
fn due_retries_and_new_records_take_turns() {
    let mut bench = Bench::new(QueuePolicy::default(), vec![0; 6]);
    bench.receive(3).iter().for_each(|lease| bench.settle(lease, Settlement::Release { delay_ms: 0 }));
    bench.run();
    let offsets: Vec<_> = bench.receive(4).iter().map(|lease| lease.offset.get()).collect();
    assert_eq!(offsets, [0, 3, 1, 4]);
}

#[test]
fn a_job_whose_record_is_gone_is_dead_and_says_so() {
    let mut bench = Bench::new(QueuePolicy::default(), vec![0]);
    bench.receive(1).iter().for_each(|lease| bench.settle(lease, nack(false)));
    bench.run();
    bench.reload();
    let read = bench.queue.begin_read(Timestamp(1)).unwrap();
    bench.queue.read(Timestamp(1), read, Ok((Vec::new(), Offset(1))));
    assert_eq!(bench.queue.list(Some(JobState::Dead), None, 0, 10).len(), 1);
    assert!(bench.queue.begin_read(Timestamp(1)).is_none());
}

proptest! {
    #[test]
    fn each_job_has_one_result_and_a_key_keeps_its_order(
        source in prop::collection::vec(0..3_u64, 1..12),
        actions in prop::collection::vec((0..16_u8, any::<prop::sample::Index>()), 0..150),
    ) {
        let policy = QueuePolicy { order_by_key: true, dead_blocks_key: true, max_attempts: 3, ..QueuePolicy::default() };
        let mut bench = Bench::new(policy, source.clone());
        for (action, pick) in actions {
            let recent = &bench.leases[bench.leases.len().saturating_sub(5)..];
            let lease = (!recent.is_empty()).then(|| pick.get(recent).clone());
            bench.calls += 1;
            match (action, lease) {
                (0 | 1, _) => bench.queue.receive(Timestamp(bench.now), bench.calls, 2, None),
                (2 | 3, Some(lease)) => bench.ack(&lease),
                (4, Some(lease)) => bench.settle(&lease, nack(pick.index(2) == 0)),
                (5, Some(lease)) => bench.settle(&lease, Settlement::Extend { lease_ms: None }),
                (6, Some(lease)) => bench.settle(&lease, Settlement::Release { delay_ms: 10 }),
                (7, _) => bench.end_transaction(Ok(())),
                (8, _) => bench.end_transaction(Err([Abort::Unavailable("why"), Abort::Refused("why")][pick.index(2)])),
                (9, _) => bench.append(false),
                (10, _) => bench.now += pick.index(40_000) as i64,
                (11, _) => bench.reload(),
                (12, _) => bench.queue.redrive(Timestamp(bench.now), 0, None, false),
                (13, _) => bench.compact(),
                _ => bench.append(true),
            }
            bench.step();
        }
        bench.run();
        bench.reload();
        for _ in 0..30 {
            bench.queue.redrive(Timestamp(bench.now), 0, None, false);
            bench.receive(20).iter().for_each(|lease| bench.ack(lease));
            bench.run();
            bench.now += 400_000;
        }
        for key in [1, 2] {
            prop_assert!(bench.outputs.iter().filter(|offset| source[**offset as usize] == key).is_sorted());
        }
        bench.outputs.sort_unstable();
        prop_assert_eq!(&bench.outputs, &(0..source.len() as i64).collect::<Vec<_>>());
        bench.compact();
        let left = bench.state.iter().flatten().filter(|(key, value)| !value.is_empty() && !matches!(key, Key::Cursor(_)));
        prop_assert_eq!((left.count(), bench.queue.memory()), (0, 0));
    }
}
