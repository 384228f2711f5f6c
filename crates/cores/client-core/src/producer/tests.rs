//! The producer against brokers that lose, repeat and delay.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use proptest::prelude::*;
use semel_model::{Offset, PartitionIndex, ProducerEpoch, ProducerId, SplitMix64, Timestamp};
use semel_record::{Batch, Codec, Compression, DecodeLimits};

use super::*;

const BROKERS: u64 = 3;
const PARTITIONS: i32 = 3;

/// One partition with all its replicas: its state survives its leaders.
#[derive(Default)]
struct Partition {
    leader: u64,
    log: Vec<u32>,
    /// By producer id: first sequence, record count and first offset of the last five batches.
    producers: BTreeMap<i64, VecDeque<(i32, i32, i64)>>,
}

/// What is on its way to a broker and back. A connection that the client gave up goes on to deliver.
struct Wire {
    broker: u64,
    requests: VecDeque<Request>,
    answers: VecDeque<(u64, Result<Acknowledged, Trouble>)>,
    open: bool,
    /// A message was too long: the broker ends the connection after its answers to what came before.
    ends: bool,
}

struct World {
    random: SplitMix64,
    /// Faults happen in one of so many steps; 0: never.
    faults: u64,
    now: Duration,
    partitions: Vec<Partition>,
    wires: BTreeMap<LinkId, Wire>,
    lookups: Vec<(LaneId, PartitionIndex)>,
    identifying: Vec<LaneId>,
    packing: Vec<Pack>,
    version: u64,
    next_producer: i64,
    batch_bytes_max: usize,
    /// A longer one ends its connection.
    message_bytes_max: usize,
    /// One record in so many has a reused idempotency key; 0: none has.
    reused_every: u32,
    /// How many such records a refusal names.
    named_max: usize,
    /// Those that it named, by request.
    culprits: BTreeMap<u64, Vec<u32>>,
    /// By batch and number in it.
    records: BTreeMap<(u32, u32), u32>,
    outcomes: BTreeMap<u32, Result<Option<i64>, Failure>>,
}

fn trouble(code: i16, fate: Fate) -> Trouble {
    Trouble { code, retriable: false, message: "by chance".into(), address: "some broker".into(), fate }
}

fn is_reused(value: u32, every: u32) -> bool {
    every > 0 && value % every == every - 1
}

impl Partition {
    /// The records with reused keys. Keys are looked at only in a batch whose sequence is the next.
    fn reused(&self, batch: &bytes::Bytes, every: u32) -> Vec<u32> {
        let batch = Batch::parse(batch.clone()).expect("a batch");
        let last = self.producers.get(&batch.header.producer_id.get()).and_then(VecDeque::back);
        if every == 0
            || last.is_some_and(|(first, count, _)| first + count != batch.header.base_sequence.get())
        {
            return Vec::new();
        }
        let values = batch.records(&DecodeLimits::default()).expect("a codec").map(|record| {
            let value = record.expect("a record").value.expect("a value");
            u32::from_le_bytes(value[..4].try_into().expect("four bytes"))
        });
        (0..).zip(values).filter(|(_, value)| is_reused(*value, every)).map(|(at, _)| at).collect()
    }

    fn append(&mut self, batch: &Batch) -> Result<i64, i16> {
        batch.verify_crc().expect("whole batches");
        let header = batch.header;
        let base = self.log.len() as i64;
        if header.producer_id.get() >= 0 {
            let known = self.producers.entry(header.producer_id.get()).or_default();
            let (sequence, count) = (header.base_sequence.get(), header.record_count);
            if let Some((_, _, offset)) = known.iter().find(|(s, c, _)| (*s, *c) == (sequence, count)) {
                return Ok(*offset);
            }
            // Of a producer that it doesn't know a broker takes any first sequence.
            if known.back().is_some_and(|(first, count, _)| first + count != sequence) {
                return Err(45);
            }
            known.push_back((sequence, count, base));
            if known.len() > 5 {
                known.pop_front();
            }
        }
        for record in batch.records(&DecodeLimits::default()).expect("a codec") {
            let value = record.expect("a record").value.expect("a value");
            self.log.push(u32::from_le_bytes(value[..4].try_into().expect("four bytes")));
        }
        Ok(base)
    }
}

impl World {
    fn new(seed: u64, faults: u64) -> Self {
        Self {
            random: SplitMix64::new(seed),
            faults,
            now: Duration::ZERO,
            partitions: (0..PARTITIONS).map(|_| Partition::default()).collect(),
            wires: BTreeMap::new(),
            lookups: Vec::new(),
            identifying: Vec::new(),
            packing: Vec::new(),
            version: 1,
            next_producer: 100,
            batch_bytes_max: usize::MAX,
            message_bytes_max: usize::MAX,
            reused_every: 0,
            named_max: [0, 2, usize::MAX][(seed % 3) as usize],
            culprits: BTreeMap::new(),
            records: BTreeMap::new(),
            outcomes: BTreeMap::new(),
        }
    }

    fn draw(&mut self, below: usize) -> usize {
        (self.random.next_u64() % below.max(1) as u64) as usize
    }

    fn fault(&mut self) -> bool {
        self.faults > 0 && self.random.next_u64().is_multiple_of(self.faults)
    }

    fn append(&mut self, producer: &mut Producer<u32>, lane: LaneId, value: u32) -> bool {
        let bytes = value.to_le_bytes().repeat(1 + value as usize % 9);
        let record = Record { timestamp: Timestamp(1), key: None, value: Some(&bytes), headers: &[] };
        match producer.append(self.now, lane, &record, || value) {
            Ok(placed) => {
                self.packing.extend(placed.pack);
                assert_eq!(self.records.insert((placed.token, placed.index), value), None);
                true
            }
            Err(Refused::Full) => false,
            Err(refused) => panic!("{refused:?}"),
        }
    }

    /// Takes what the producer hands out, and perhaps nothing more happens.
    fn obey(&mut self, producer: &mut Producer<u32>) {
        while let Some(output) = producer.poll(self.now) {
            match output {
                Output::Pack(pack) => self.packing.push(pack),
                Output::Locate { lane, partition, .. } => self.lookups.push((lane, partition)),
                Output::Identify { lane } => self.identifying.push(lane),
                Output::Send(request) => {
                    let broker = request.address.parse().expect("a number");
                    let fresh = || Wire {
                        broker,
                        requests: VecDeque::new(),
                        answers: VecDeque::new(),
                        open: true,
                        ends: false,
                    };
                    let wire = self.wires.entry(request.link).or_insert_with(fresh);
                    assert!(wire.open, "a request on a connection that was hung up");
                    wire.requests.push_back(request);
                }
                Output::HangUp { link } => self.wires.get_mut(&link).expect("a connection").open = false,
                Output::Settled(Settled { token, first, count, outcome, records, .. }) => {
                    assert_eq!(records.is_some(), outcome.is_err());
                    for at in 0..count {
                        let value = self.records[&(token, first + at)];
                        let outcome =
                            outcome.clone().map(|ok| ok.offset.map(|base| base.get() + i64::from(at)));
                        assert!(self.outcomes.insert(value, outcome).is_none(), "{value} was decided twice");
                    }
                }
            }
        }
    }

    /// One thing happens.
    fn step(&mut self, producer: &mut Producer<u32>) {
        // What is left of connections that ended must not slow the others down.
        self.wires.retain(|_, wire| wire.open || !wire.requests.is_empty() || !wire.answers.is_empty());
        let what = self.draw(8);
        match what {
            0 if !self.packing.is_empty() => {
                let at = self.draw(self.packing.len());
                producer.packed(self.packing.swap_remove(at).run());
            }
            1 if !self.lookups.is_empty() => {
                let (lane, partition) = self.lookups.swap_remove(0);
                let leader = self.partitions[partition.get() as usize].leader;
                let found = match self.fault() {
                    true => Err(trouble(5, Fate::Answered)),
                    false => Ok((leader.to_string().into(), self.version)),
                };
                producer.located(self.now, lane, found);
            }
            2 if !self.identifying.is_empty() => {
                let lane = self.identifying.swap_remove(0);
                self.next_producer += 1;
                let identity = Identity { id: ProducerId(self.next_producer), epoch: ProducerEpoch(0) };
                let identity = if self.fault() { Err(trouble(13, Fate::Unknown)) } else { Ok(identity) };
                producer.identified(self.now, lane, identity);
            }
            3 | 4 => self.serve(),
            5 => self.answer(producer),
            6 if self.fault() => self.disturb(producer),
            _ => {
                // Time goes on, sometimes to where the producer wants to be woken.
                let small = Duration::from_micros(100 * self.draw(20) as u64);
                // Without faults nobody waits for long.
                let may = what == 7 && (self.faults > 0 || self.idle());
                let deadline = producer.deadline().filter(|_| may);
                self.now = deadline.unwrap_or(self.now + small).max(self.now);
            }
        }
        self.obey(producer);
        assert!(producer.buffered() <= producer.shared.config.buffer_bytes);
    }

    /// Whether only time can bring news.
    fn idle(&self) -> bool {
        let still =
            |wire: &Wire| wire.requests.is_empty() && wire.answers.is_empty() && !(wire.ends && wire.open);
        self.packing.is_empty()
            && self.lookups.is_empty()
            && self.identifying.is_empty()
            && self.wires.values().all(still)
    }

    /// A broker looks at the next request of some connection.
    fn serve(&mut self) {
        let at = self.draw(self.wires.len());
        let refused = self.fault().then(|| [6, 7, 19, 20, 56, 87][self.draw(6)]);
        let appends = self.draw(2) == 0;
        let bound = self.batch_bytes_max;
        let message_bound = self.message_bytes_max;
        let reused_every = self.reused_every;
        let Some(wire) = self.wires.values_mut().nth(at) else { return };
        if wire.ends {
            // Nobody reads them.
            wire.requests.clear();
        }
        let Some(request) = wire.requests.pop_front() else { return };
        if request.batch.len() > message_bound {
            wire.requests.clear();
            wire.ends = wire.open;
            return;
        }
        let partition = &mut self.partitions[request.partition.get() as usize];
        let culprits = partition.reused(&request.batch, reused_every);
        let outcome = match refused {
            None if partition.leader == wire.broker && !culprits.is_empty() => {
                self.culprits.insert(request.number, culprits.into_iter().take(self.named_max).collect());
                let message = "IDEMPOTENCY_KEY_REUSED: by the test".into();
                wire.answers
                    .push_back((request.number, Err(Trouble { message, ..trouble(87, Fate::Answered) })));
                return;
            }
            _ if partition.leader != wire.broker => Err(6),
            _ if request.batch.len() > bound => Err(10),
            // Some of the refusals come after the append: two always, two may.
            Some(code @ (7 | 20)) => {
                partition.append(&Batch::parse(request.batch).expect("a batch")).and(Err(code))
            }
            Some(code @ (6 | 56)) if appends => {
                partition.append(&Batch::parse(request.batch).expect("a batch")).and(Err(code))
            }
            Some(code) => Err(code),
            None => partition.append(&Batch::parse(request.batch).expect("a batch")),
        };
        let acknowledged = |base| Acknowledged { offset: Some(Offset(base)), append_time: None };
        let outcome = outcome.map(acknowledged).map_err(|code| trouble(code, Fate::Answered));
        wire.answers.push_back((request.number, outcome));
    }

    fn answer(&mut self, producer: &mut Producer<u32>) {
        let at = self.draw(self.wires.len());
        let (swap, repeat) = (self.fault(), self.fault());
        let Some((link, wire)) = self.wires.iter_mut().nth(at) else { return };
        if swap && wire.answers.len() > 1 {
            wire.answers.swap(0, 1);
        }
        let Some((number, outcome)) = wire.answers.pop_front() else {
            if std::mem::take(&mut wire.ends) && std::mem::take(&mut wire.open) {
                producer.lost(self.now, *link, trouble(10, Fate::Answered));
            }
            return;
        };
        if !wire.open {
            return;
        }
        match (outcome.clone(), self.culprits.get(&number)) {
            (Err(trouble), Some(culprits)) => producer.refused(self.now, *link, number, trouble, culprits),
            (outcome, _) => producer.answered(self.now, *link, number, outcome),
        }
        if repeat {
            producer.answered(self.now, *link, number, outcome);
        }
    }

    /// A connection breaks, or a leader moves.
    fn disturb(&mut self, producer: &mut Producer<u32>) {
        if self.draw(2) == 0 {
            let (at, leader) = (self.draw(PARTITIONS as usize), self.draw(BROKERS as usize) as u64);
            self.partitions[at].leader = leader;
            self.version += 1;
            return;
        }
        let (at, arrives) = (self.draw(self.wires.len()), self.draw(2) == 0);
        let Some((link, wire)) = self.wires.iter_mut().nth(at) else { return };
        if std::mem::take(&mut wire.open) {
            if !arrives {
                wire.requests.clear();
            }
            producer.lost(self.now, *link, trouble(13, Fate::Unknown));
        }
    }

    /// What a client may rely on.
    fn check(&self, appended: u32, of: impl Fn(u32) -> usize) {
        assert_eq!(self.outcomes.len(), appended as usize, "records without a verdict");
        for partition in &self.partitions {
            let once: BTreeSet<_> = partition.log.iter().collect();
            assert_eq!(once.len(), partition.log.len(), "a record is there twice: {:?}", partition.log);
            let sure = |value: &&u32| self.outcomes[value].is_ok();
            assert!(partition.log.iter().filter(sure).is_sorted(), "out of order: {:?}", partition.log);
        }
        for (value, outcome) in &self.outcomes {
            let log = &self.partitions[of(*value)].log;
            match outcome {
                Ok(Some(offset)) => assert_eq!(log.get(*offset as usize), Some(value)),
                Ok(None) => assert!(log.contains(value)),
                Err(failure) => {
                    assert!(failure.uncertain || !log.contains(value), "{value} is there: {failure:?}");
                }
            }
        }
    }
}

fn identity() -> Identity {
    Identity { id: ProducerId(1), epoch: ProducerEpoch(0) }
}

fn lanes(producer: &mut Producer<u32>) -> Vec<LaneId> {
    let topic: Arc<str> = "t".into();
    (0..PARTITIONS).map(|at| producer.lane(&topic, PartitionIndex(at))).collect()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, ..ProptestConfig::default() })]

    /// Whatever happens on the way, each record is there once and in order, all get a verdict, memory stays bounded, and
    /// when the faults end everything goes on.
    #[test]
    fn each_record_once_and_in_order_whatever_happens(
        seed: u64,
        faults in 2..40_u64,
        in_flight_max in 1..6_usize,
        batch_bytes in 40..400_usize,
        buffer_bytes in 500..3000_usize,
        batch_bytes_max in prop_oneof![Just(usize::MAX), 150..300_usize],
        message_bytes_max in prop_oneof![3 => Just(usize::MAX), 1 => 150..300_usize],
        delivery_timeout in prop_oneof![Just(120_000_u64), 20..400_u64],
        retries in prop_oneof![4 => Just(u32::MAX), 1 => 0..4_u32],
        lz4: bool,
        link_requests_max in 1..8_usize,
        reused_every in prop_oneof![2 => Just(0), 1 => 5..60_u32],
    ) {
        let config = Config {
            batch_bytes,
            buffer_bytes,
            in_flight_max,
            link_requests_max,
            retries,
            compression: Compression::of(if lz4 { Codec::Lz4 } else { Codec::None }),
            delivery_timeout: Duration::from_millis(delivery_timeout),
            request_timeout: Duration::from_millis(300),
            linger: Duration::from_millis(2),
            backoff_first: Duration::from_millis(1),
            backoff_max: Duration::from_millis(10),
            ..Config::default()
        };
        let mut producer = Producer::new(config, identity(), seed);
        let lanes = lanes(&mut producer);
        let mut world = World::new(seed, faults);
        world.batch_bytes_max = batch_bytes_max;
        world.message_bytes_max = message_bytes_max;
        world.reused_every = reused_every;
        let mut appended = 0;
        for _ in 0..3000 {
            let lane = lanes[appended as usize % lanes.len()];
            if appended < 300 && world.draw(3) == 0 && world.append(&mut producer, lane, appended) {
                appended += 1;
            }
            world.step(&mut producer);
        }
        // Calm: the rest is decided within a bounded number of steps.
        world.faults = 0;
        let mark = producer.flush();
        let mut steps = 0;
        while producer.oldest_undecided() < mark {
            world.step(&mut producer);
            steps += 1;
            prop_assert!(steps < 200_000, "nothing moves: {producer:?}");
        }
        prop_assert_eq!(producer.buffered(), 0);
        world.check(appended, |value| value as usize % lanes.len());
    }
}

/// Runs without faults until all is decided.
fn settle(world: &mut World, producer: &mut Producer<u32>) {
    let mark = producer.flush();
    for _ in 0..100_000 {
        if producer.oldest_undecided() >= mark {
            return;
        }
        world.step(producer);
    }
    panic!("nothing moves: {producer:?}");
}

#[test]
fn a_reused_key_fails_alone_and_for_certain() {
    for (seed, every) in (0..40).zip([1, 2, 7, 50].into_iter().cycle()) {
        let mode = if seed % 5 == 0 { Mode::Plain } else { Mode::Idempotent };
        let mut producer =
            Producer::new(Config { mode, batch_bytes: 800, ..Config::default() }, identity(), seed);
        let lanes = lanes(&mut producer);
        let mut world = World::new(seed, 0);
        world.reused_every = every;
        assert!((0..100).all(|value| world.append(&mut producer, lanes[0], value)));
        settle(&mut world, &mut producer);
        world.check(100, |_| 0);
        for (value, outcome) in &world.outcomes {
            let told = outcome
                .as_ref()
                .err()
                .map(|failure| (failure.trouble.as_ref().and_then(Trouble::refusal), failure.uncertain));
            let expected = is_reused(*value, every).then_some((Some(crate::Refusal::KeyReused), false));
            assert_eq!(told, expected, "record {value}, seed {seed}");
        }
    }
}

#[test]
fn a_full_buffer_makes_open_batches_leave_at_once() {
    let config = Config { buffer_bytes: 200, linger: Duration::from_secs(3600), ..Config::default() };
    let mut producer = Producer::new(config, identity(), 1);
    let lanes = lanes(&mut producer);
    let mut world = World::new(1, 0);
    let mut value = 0;
    while world.append(&mut producer, lanes[0], value) {
        value += 1;
    }
    assert!((2..8).contains(&value), "{value} records fit");
    for _ in 0..2000 {
        world.step(&mut producer);
    }
    assert_eq!((world.outcomes.len() as u32, producer.buffered()), (value, 0));
    let large = Record { timestamp: Timestamp(1), key: None, value: Some(&[0; 300]), headers: &[] };
    let refused = producer.append(world.now, lanes[0], &large, || 0).map(|_| ());
    assert_eq!(refused, Err(Refused::TooLarge));
}

#[test]
fn a_record_that_no_broker_takes_is_refused_at_once() {
    let config = Config { request_bytes_max: 200, ..Config::default() };
    let mut producer = Producer::new(config, identity(), 1);
    let lanes = lanes(&mut producer);
    let record = Record { timestamp: Timestamp(1), key: None, value: Some(&[0; 200]), headers: &[] };
    let refused = producer.append(Duration::ZERO, lanes[0], &record, || 0).map(|_| ());
    assert_eq!(refused, Err(Refused::TooLarge));
}

/// As when the broker's bound is lower than this client believes.
#[test]
fn a_message_that_ends_the_connection_fails_alone() {
    let mut producer = Producer::new(Config { batch_bytes: 60, ..Config::default() }, identity(), 1);
    let lanes = lanes(&mut producer);
    let mut world = World::new(1, 0);
    world.message_bytes_max = 200;
    for value in 0..3 {
        assert!(world.append(&mut producer, lanes[value as usize], value));
    }
    let record = Record { timestamp: Timestamp(1), key: None, value: Some(&[0; 300]), headers: &[] };
    let placed = producer.append(world.now, lanes[0], &record, || 1000).expect("room");
    world.records.insert((placed.token, placed.index), 1000);
    world.packing.extend(placed.pack);
    for value in 3..9 {
        assert!(world.append(&mut producer, lanes[value as usize % 3], value));
    }
    settle(&mut world, &mut producer);
    let failure = world.outcomes.remove(&1000).expect("a verdict").expect_err("too large");
    assert_eq!((failure.reason, failure.uncertain, failure.attempts), (Reason::Refused, false, 1));
    assert!(world.outcomes.len() == 9 && world.outcomes.values().all(Result::is_ok), "{:?}", world.outcomes);
}

#[test]
fn the_first_failure_ends_a_transaction_and_the_next_goes_on() {
    let config = Config { mode: Mode::Transactional, batch_bytes: 60, ..Config::default() };
    let mut producer = Producer::new(config, identity(), 1);
    let lanes = lanes(&mut producer);
    let mut world = World::new(1, 0);
    world.batch_bytes_max = 120;
    for value in 0..6 {
        assert!(world.append(&mut producer, lanes[value as usize % 3], value));
    }
    settle(&mut world, &mut producer);
    assert!(producer.doom().is_none() && world.outcomes.values().all(Result::is_ok));
    let large = Record { timestamp: Timestamp(1), key: None, value: Some(&[0; 150]), headers: &[] };
    let placed = producer.append(world.now, lanes[0], &large, || 1000).expect("room");
    world.records.insert((placed.token, placed.index), 1000);
    world.packing.extend(placed.pack);
    settle(&mut world, &mut producer);
    assert_eq!(producer.doom().map(|failure| failure.reason), Some(Reason::Refused));
    let small = Record { value: Some(&[0; 4]), ..large };
    assert!(matches!(producer.append(world.now, lanes[1], &small, || 0), Err(Refused::Doomed(_))));
    producer.begin(Identity { epoch: ProducerEpoch(1), ..identity() });
    assert!(world.append(&mut producer, lanes[1], 7));
    // The model knows producers by id only, and a new epoch begins at 0.
    world.partitions.iter_mut().for_each(|partition| partition.producers.clear());
    settle(&mut world, &mut producer);
    assert_eq!(world.outcomes[&7], Ok(Some(2)));
}

/// One batch that meets the same trouble again and again.
fn fate_of(config: Config, code: i16, fate: Fate) -> Failure {
    let mut producer = Producer::new(config, identity(), 1);
    let lanes = lanes(&mut producer);
    let mut world = World::new(1, 0);
    assert!(world.append(&mut producer, lanes[0], 0));
    producer.flush();
    for _ in 0..100_000 {
        world.obey(&mut producer);
        if let Some(outcome) = world.outcomes.remove(&0) {
            return outcome.expect_err("a failure");
        }
        for pack in std::mem::take(&mut world.packing) {
            producer.packed(pack.run());
        }
        for (lane, _) in std::mem::take(&mut world.lookups) {
            producer.located(world.now, lane, Ok(("0".into(), 1)));
        }
        for (link, wire) in &mut world.wires {
            for request in std::mem::take(&mut wire.requests) {
                match fate {
                    Fate::Answered => {
                        producer.answered(world.now, *link, request.number, Err(trouble(code, fate)));
                    }
                    _ => producer.lost(world.now, *link, trouble(code, fate)),
                }
            }
        }
        world.obey(&mut producer);
        if world.idle() {
            world.now = producer.deadline().unwrap_or(world.now).max(world.now);
        }
    }
    panic!("nothing moves: {producer:?}");
}

#[test]
fn each_way_to_fail_has_its_reason() {
    let config = Config { delivery_timeout: Duration::from_secs(2), ..Config::default() };
    let few = Config { retries: 3, ..config };
    let told = |failure: Failure| (failure.reason, failure.uncertain);
    assert_eq!(told(fate_of(config, 13, Fate::NotSent)), (Reason::Unreachable, false));
    assert_eq!(told(fate_of(config, 13, Fate::Unknown)), (Reason::TimedOut, true));
    assert_eq!(told(fate_of(config, 19, Fate::Answered)), (Reason::TimedOut, false));
    assert_eq!(told(fate_of(config, 87, Fate::Answered)), (Reason::Refused, false));
    // The broker may have appended before it said so.
    for code in [6, 7, 20, 56] {
        assert_eq!(told(fate_of(config, code, Fate::Answered)), (Reason::TimedOut, true), "{code}");
    }
    assert_eq!(told(fate_of(config, -1, Fate::Answered)), (Reason::Refused, true));
    let failure = fate_of(few, 19, Fate::Answered);
    assert_eq!((failure.reason, failure.attempts, failure.uncertain), (Reason::RetriesExhausted, 4, false));
}

#[test]
fn a_record_costs_no_allocation_of_its_own() {
    let mut producer = Producer::new(Config::default(), identity(), 1);
    let lanes = lanes(&mut producer);
    let record = Record { timestamp: Timestamp(1), key: Some(b"key"), value: Some(&[7; 100]), headers: &[] };
    let appended = 20_000_u32;
    let counted = allocation_counter::measure(|| {
        for at in 0..appended {
            let placed =
                producer.append(Duration::ZERO, lanes[at as usize % 3], &record, || at).expect("room");
            if let Some(pack) = placed.pack {
                producer.packed(pack.run());
            }
        }
    });
    // Batches have some: their buffers and their places in the books.
    assert!(
        counted.count_total < u64::from(appended) / 100,
        "{} for {appended} records",
        counted.count_total
    );
}
