//! The coordinator behind its log: what callers and partitions see when an append fails, or nobody knows.

use std::{collections::BTreeSet, sync::Arc};

use semel_model::{Millis, PartitionIndex, ProducerId, Timestamp, TopicName};
use semel_rsm::{BatchNumber, Ctx, Driver, Ended, Limits, Stored};

use crate::{
    AddPartitions, EndTransaction, InitProducer, MarkerResults, Partition, Producer, Record, Reply, Request,
    State, TransactionVersion, Transactions,
};

const PRODUCER: Producer = Producer::new(ProducerId(7));

struct Shard {
    driver: Driver<Transactions, &'static str>,
    /// What the log has taken.
    log: Vec<Record>,
}

type Answers = Vec<(&'static str, Ended<Reply, crate::Error>)>;

impl Shard {
    /// With a transaction of one partition open.
    fn open() -> Self {
        let limits = Limits { in_flight: 8, parked: 8 };
        let mut driver = Driver::new(Transactions::new(Arc::default()), limits);
        driver.activate().unwrap();
        let mut shard = Self { driver, log: Vec::new() };
        let init = InitProducer {
            id: "t".into(),
            timeout: Millis(1000),
            current: None,
            two_phase_commit: false,
            keep_prepared: false,
            new_producer_id: Some(PRODUCER.id),
        };
        for request in [Request::InitProducer(init), add(PRODUCER)] {
            let (batch, _) = shard.ask("setup", request);
            shard.commit(batch.unwrap());
        }
        shard
    }

    fn ask(&mut self, who: &'static str, request: Request) -> (Option<BatchNumber>, Answers) {
        let entropy = self.log.len() as u128;
        let ctx = Ctx { now: Timestamp(0), position: 0, entropy };
        let (batch, step) = self.driver.handle(&ctx, request, who);
        (batch.map(|batch| batch.number), step.ended)
    }

    fn commit(&mut self, batch: BatchNumber) -> Answers {
        self.log.extend_from_slice(self.driver.unknown(batch).unwrap().records);
        self.driver.committed(batch).unwrap().ended
    }

    fn state(&self) -> State {
        self.driver.committed_state().get("t").unwrap().state
    }
}

fn add(producer: Producer) -> Request {
    let partition = Partition { topic: TopicName::new("a").unwrap(), index: PartitionIndex(0) };
    Request::AddPartitions(AddPartitions {
        id: "t".into(),
        producer,
        partitions: BTreeSet::from([partition]),
        version: TransactionVersion::V2,
        sent: None,
    })
}

fn commit() -> Request {
    Request::End(EndTransaction {
        id: "t".into(),
        producer: PRODUCER,
        commit: true,
        version: TransactionVersion::V2,
        new_producer_id: None,
        sent: None,
    })
}

#[test]
fn nobody_hears_of_a_commit_that_is_not_in_the_log() {
    let mut shard = Shard::open();
    let (batch, ended) = shard.ask("client", commit());
    assert!(ended.is_empty());
    assert!(shard.driver.effects().is_empty(), "no marker before the decision is durable");
    let ended = shard.commit(batch.unwrap());
    assert_eq!(ended, [("client", Ended::Answered(Ok(Reply::Producer(PRODUCER.next()))))]);
    assert_eq!(shard.driver.effects().len(), 1);
}

#[test]
fn a_refused_commit_never_was() {
    let mut shard = Shard::open();
    let (batch, _) = shard.ask("client", commit());
    let ended = shard.driver.rejected(batch.unwrap()).unwrap().ended;
    assert_eq!(ended, [("client", Ended::Rejected)]);
    assert_eq!(shard.state(), State::Ongoing);
    let (batch, _) = shard.ask("client", commit());
    shard.commit(batch.unwrap());
    assert_eq!(shard.state(), State::PrepareCommit);
}

#[test]
fn a_commit_of_unknown_fate_is_whatever_the_log_says() {
    for survived in [false, true] {
        let mut shard = Shard::open();
        let (batch, _) = shard.ask("client", commit());
        let records = shard.driver.unknown(batch.unwrap()).unwrap().records.to_vec();
        assert_eq!(shard.driver.fence().ended, [("client", Ended::Unknown)]);
        // The next owner reads the log.
        shard.driver.install(Transactions::new(Arc::default())).unwrap();
        shard.driver.replay(&shard.log).unwrap();
        if survived {
            shard.driver.replay(&records).unwrap();
        }
        shard.driver.activate().unwrap();
        assert_eq!(shard.driver.effects().len(), usize::from(survived), "markers follow from the log");
        // The client asks again, and can't tell the difference.
        let (batch, mut ended) = shard.ask("client", commit());
        ended.extend(batch.map(|batch| shard.commit(batch)).into_iter().flatten());
        assert_eq!(ended, [("client", Ended::Answered(Ok(Reply::Producer(PRODUCER.next()))))]);
        assert_eq!(shard.state(), State::PrepareCommit);
    }
}

#[test]
fn the_next_transaction_begins_in_the_batch_behind_the_last_ones_end() {
    let mut shard = Shard::open();
    let (batch, _) = shard.ask("client", commit());
    shard.commit(batch.unwrap());
    let next = PRODUCER.next();
    let (parked, ended) = shard.ask("early", add(next));
    assert!(ended.is_empty());
    shard.driver.committed(parked.unwrap()).unwrap();

    let written = shard.driver.effects().into_iter().collect();
    let results = MarkerResults { written, ..Default::default() };
    let (complete, woken) = shard.ask("role", Request::MarkerResults(results));
    assert_eq!(woken, [("early", Ended::Answered(Ok(Reply::AskAgain)))]);
    // Decided on what is not in the log yet, and answered behind it.
    let (begun, ended) = shard.ask("late", add(next));
    assert!(ended.is_empty());
    shard.commit(complete.unwrap());
    assert_eq!(shard.commit(begun.unwrap()), [("late", Ended::Answered(Ok(Reply::Done)))]);
    assert_eq!(shard.state(), State::Ongoing);

    let mut replayed = Transactions::new(Arc::default());
    for record in
        shard.log.iter().filter(|record| !matches!(Transactions::encode(record), semel_rsm::Entry::Soft))
    {
        semel_rsm::StateMachine::apply(&mut replayed, record);
    }
    assert_eq!(replayed.by_id, shard.driver.committed_state().by_id);
}

/// The death of a coordinator at one of its appends: the log took that one, or never saw it.
#[derive(Clone, Copy, Debug)]
struct Death {
    append: usize,
    taken: bool,
}

/// Asks as `who`, up to the answer; `None` if the coordinator died on the way. The next one has the shard then.
fn settle(shard: &mut Shard, appends: &mut usize, death: Option<Death>, request: Request) -> Option<Reply> {
    let (batch, mut ended) = shard.ask("client", request);
    if let Some(batch) = batch {
        *appends += 1;
        if let Some(death) = death.filter(|death| death.append == *appends) {
            if death.taken {
                shard.log.extend_from_slice(shard.driver.unknown(batch).unwrap().records);
            }
            shard.driver.fence();
            shard.driver.install(Transactions::new(Arc::default())).unwrap();
            let durable = |record: &&Record| !matches!(Transactions::encode(record), semel_rsm::Entry::Soft);
            let log: Vec<Record> = shard.log.iter().filter(durable).cloned().collect();
            shard.driver.replay(&log).unwrap();
            shard.driver.activate().unwrap();
            return None;
        }
        ended.extend(shard.commit(batch));
    }
    match ended.pop() {
        Some((_, Ended::Answered(Ok(reply)))) => Some(reply),
        other => panic!("{other:?}"),
    }
}

/// A committed transaction of two partitions and an aborted one, by a client that repeats what was not answered.
/// Returns what the shard has in the end, the markers that were written, and the number of appends.
fn two_transactions(death: Option<Death>) -> (Vec<Record>, BTreeSet<crate::Marker>, usize) {
    let mut shard = Shard::open();
    let (mut appends, mut markers) = (0, BTreeSet::new());
    let mut producer = PRODUCER;
    for commits in [true, false] {
        for index in [0, 1] {
            let mut request = add(producer);
            if let Request::AddPartitions(add) = &mut request {
                let topic = TopicName::new("a").unwrap();
                add.partitions = BTreeSet::from([Partition { topic, index: PartitionIndex(index) }]);
            }
            while settle(&mut shard, &mut appends, death, request.clone()).is_none() {}
        }
        let mut request = commit();
        if let Request::End(end) = &mut request {
            (end.producer, end.commit) = (producer, commits);
        }
        producer = loop {
            match settle(&mut shard, &mut appends, death, request.clone()) {
                Some(Reply::Producer(next)) => break next,
                Some(other) => panic!("{other:?}"),
                None => {}
            }
        };
        // One marker at a time, derived from the log by whoever has the shard. To write one again changes nothing.
        while let Some(marker) = shard.driver.effects().into_iter().next() {
            markers.insert(marker.clone());
            let results = MarkerResults { written: vec![marker], ..Default::default() };
            let _ = settle(&mut shard, &mut appends, death, Request::MarkerResults(results));
        }
    }
    (shard.driver.committed_state().snapshot(), markers, appends)
}

#[test]
fn a_coordinator_may_die_at_any_step_and_nobody_can_tell() {
    let (state, markers, appends) = two_transactions(None);
    assert_eq!(markers.len(), 4);
    assert!(appends >= 9, "{appends} appends");
    for append in 1..=appends {
        for taken in [false, true] {
            let death = Death { append, taken };
            let (other_state, other_markers, _) = two_transactions(Some(death));
            assert_eq!((&other_state, &other_markers), (&state, &markers), "{death:?}");
        }
    }
}

#[test]
fn a_commit_from_before_an_unclean_election_of_the_log_is_repeated_only_if_its_epoch_tells_it() {
    use semel_rsm::StateMachine as _;

    let own = Partition { topic: TopicName::new("__transaction_state").unwrap(), index: PartitionIndex(0) };
    let config =
        Arc::new(crate::Config { unclean_elections: [(own, Timestamp(5))].into(), ..Default::default() });
    for (shard, version, markers) in
        [(0, TransactionVersion::V0, 0), (0, TransactionVersion::V2, 1), (1, TransactionVersion::V0, 1)]
    {
        let mut state = Shard::open().driver.committed_state().clone();
        state.shard = Some(PartitionIndex(shard));
        let Request::End(end) = commit() else { unreachable!() };
        let end = EndTransaction { version, ..end };
        for (now, request) in [(1, Request::End(end)), (9, Request::Configured(config.clone()))] {
            let outcome =
                state.handle(&Ctx { now: Timestamp(now), position: 0, entropy: 0 }, request).unwrap();
            outcome.records.iter().for_each(|record| state.apply(record));
        }
        assert_eq!((state.effects().len(), state.invariants()), (markers, Ok(())));
    }
}

const fn drain(attempt: u64, hold_ms: i64) -> Request {
    Request::DrainCommits(crate::DrainCommits { attempt, hold: Millis(hold_ms) })
}

impl Shard {
    /// Asks, lets the log take the decision, and returns the replies.
    fn replies(&mut self, request: Request) -> Vec<Reply> {
        let (batch, ended) = self.ask("anyone", request);
        let ended = ended.into_iter().chain(batch.into_iter().flat_map(|batch| self.commit(batch)));
        ended
            .map(
                |(_, ended)| if let Ended::Answered(Ok(reply)) = ended { reply } else { panic!("{ended:?}") },
            )
            .collect()
    }
}

#[test]
fn a_commit_waits_until_the_hold_is_released_or_lapses() {
    for ending in [Request::ReleaseCommits(1), Request::Fired(crate::Timer::Hold(1))] {
        let mut shard = Shard::open();
        assert_eq!(shard.replies(drain(1, 200)), [Reply::Drained(BTreeSet::new())]);
        assert_eq!(shard.replies(commit()), []);
        assert!(matches!(shard.ask("another", drain(2, 200)).1[..], [(_, Ended::Answered(Err(_)))]));
        assert_eq!(shard.replies(Request::ReleaseCommits(2)), [Reply::Released(false)]);
        assert_eq!(shard.state(), State::Ongoing);
        assert_eq!(shard.replies(ending), [Reply::AskAgain, Reply::Released(true)]);
        assert_eq!(shard.replies(Request::ReleaseCommits(1)), [Reply::Released(false)]);
        assert_eq!(shard.replies(commit()), [Reply::Producer(PRODUCER.next())]);
    }
}

#[test]
fn an_abort_is_neither_held_nor_drained() {
    let mut shard = Shard::open();
    shard.replies(drain(1, 200));
    let Request::End(end) = commit() else { unreachable!() };
    shard.replies(Request::End(EndTransaction { commit: false, ..end }));
    assert_eq!(shard.state(), State::PrepareAbort);
    assert_eq!(shard.replies(drain(2, 0)), [Reply::Drained(BTreeSet::new())]);
}

#[test]
fn a_drain_waits_for_the_markers_of_a_commit_in_flight() {
    for hold_ms in [0, 200] {
        let mut shard = Shard::open();
        let batches = [shard.ask("client", commit()).0, shard.ask("cut", drain(1, hold_ms)).0];
        assert_eq!(batches.map(|batch| shard.commit(batch.unwrap()).len()), [1, 0]);
        assert_eq!(shard.replies(commit()), [Reply::Producer(PRODUCER.next())], "a retry decides nothing");
        let results =
            MarkerResults { written: shard.driver.effects().into_iter().collect(), ..Default::default() };
        assert_eq!(
            shard.replies(Request::MarkerResults(results)),
            [Reply::Done, Reply::Drained(BTreeSet::new())]
        );
    }
}
