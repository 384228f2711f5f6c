//! Every order of events in a small world, on the real [`Transactions`] and the real [`Replica`].
//!
//! One producer runs its transactions through a network that loses and delays requests and answers; it gives up on an
//! answer, goes on through another connection and repeats its request, as Kafka's clients do. Coordinators die between any
//! two steps, and markers of a dead one arrive late. Operators abort, and another producer takes over. After each step the
//! invariants are checked; the shortest way to a broken one is the answer.
//!
//! Partitions get new leaders, which have the log and have not heard when the transactions began that ended in it.
//!
//! Not in the model: that a batch waits between the coordinator's word and the append (`semel_partition::verification`
//! has that, with its own tests).

use std::{
    collections::{BTreeSet, VecDeque},
    fmt::Write as _,
    hash::{DefaultHasher, Hash, Hasher},
    sync::Arc,
};

use expect_test::expect;
use semel_model::{
    BrokerEpoch, BrokerId, CoordinatorEpoch, LeaderEpoch, Millis, Offset, PartitionEpoch, PartitionIndex,
    ProducerEpoch, ProducerId, Sequence, Timestamp, TopicName,
};
use semel_partition::{
    Acks, AppendContext, Durability, LeaderState, MarkerContext, MarkerVerdict, RecoveredLog, Replica,
    TransactionVerification, Verdict,
};
use semel_record::{BatchBuilder, EndTransactionMarker, Outcome as Decision, control::end_txn_marker};
use semel_rsm::{Answer, Ctx, StateMachine, Stored};

use crate::{
    AbortTransaction, AddPartitions, Config, Connection, EndTransaction, Error, InitProducer, Marker,
    MarkerResults, Partition, Producer, Record, Reply, Request, Sent, State, TransactionVersion,
    Transactions, VerifyPartitions,
};

const ID: &str = "t";
const NOW: Timestamp = Timestamp(0);
const PARTITIONS: usize = 2;

/// A transaction that the client means to run.
#[derive(Clone, Copy)]
struct Plan {
    commit: bool,
    /// How many partitions it writes one record to.
    partitions: u8,
}

#[derive(Clone)]
struct Rules {
    version: TransactionVersion,
    guard: bool,
    /// Whether the client has ended a transaction in its epoch before the plan begins.
    has_past: bool,
    plan: Vec<Plan>,
    /// How often the client may give up on an answer.
    timeouts: u8,
    crashes: u8,
    aborts: u8,
    takeovers: u8,
    /// How often a message may arrive and still be under way.
    doubles: u8,
    /// Whether an owner that was replaced still answers what needs no log.
    ghosts: bool,
    /// How often a partition may get another leader.
    elections: u8,
    /// Whether markers say to which leadership they are sent.
    addressed: bool,
    /// Whether the client begins a new connection with ApiVersions.
    greets: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Message {
    Add {
        request: (u64, u64),
        partition: u8,
        epoch: i16,
    },
    Produce {
        request: (u64, u64),
        partition: u8,
        epoch: i16,
        sequence: i32,
        transaction: u8,
    },
    End {
        request: (u64, u64),
        epoch: i16,
        commit: bool,
    },
    /// An attempt that its coordinator has given up, or could not finish.
    Marker(Attempt),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Logged {
    Data { epoch: i16, sequence: i32, transaction: u8 },
    Marker { epoch: i16, start: i64, commit: bool, lease: i32 },
}

/// To write a marker, under a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Attempt {
    partition: u8,
    epoch: i16,
    start: i64,
    commit: bool,
    version: TransactionVersion,
    lease: i32,
    /// The partition's leadership at that moment.
    leader_epoch: i32,
}

impl Attempt {
    fn at(marker: &Marker, lease: i32, leaders: &[Leadership; PARTITIONS]) -> Self {
        let partition = marker.partition.index.0 as u8;
        Self {
            leader_epoch: leaders[usize::from(partition)].epoch,
            partition,
            epoch: marker.producer.epoch.0,
            start: marker.start.0,
            commit: marker.commit,
            version: marker.version,
            lease,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Client {
    epoch: i16,
    transaction: u8,
    step: u8,
    connection: u64,
    request: u64,
    /// What its next record to each partition has.
    sequences: [i32; PARTITIONS],
    /// Refusals in a row through this connection that asked for a repetition.
    unproven: u8,
    failed: Option<String>,
}

/// Of one partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Leadership {
    epoch: i32,
    /// How much of the log is from before: of its markers the leader knows what a log tells.
    inherited: usize,
}

#[derive(Clone)]
struct World {
    coordinator: Transactions,
    /// An owner that was replaced and does not know it.
    ghost: Option<Transactions>,
    /// Whether the ghost is asked just now: the log refuses what it decides.
    asks_ghost: bool,
    lease: i32,
    logs: [Vec<Logged>; PARTITIONS],
    leaders: [Leadership; PARTITIONS],
    /// Sorted.
    network: Vec<Message>,
    client: Client,
    rival: Option<Producer>,
    timeouts: u8,
    crashes: u8,
    aborts: u8,
    takeovers: u8,
    doubles: u8,
    elections: u8,
}

#[derive(Clone, Debug)]
enum Action {
    /// A partition gets another leader.
    Elect(usize),
    /// It goes to an owner that was replaced, by way of a broker that doesn't know either.
    AskGhost(Message),
    /// It arrives, and will once more.
    Double(Message),
    Deliver {
        message: Message,
        answer_is_lost: bool,
    },
    GiveUp,
    Mark {
        marker: Marker,
        answer_is_lost: bool,
    },
    /// The coordinator will repeat a marker whose first attempt is still under way.
    Linger(Marker),
    Crash,
    Abort,
    TakeOver,
}

enum Answered {
    Fine(Option<Producer>),
    Repeat,
    Refused(String),
}

fn partition(index: u8) -> Partition {
    Partition { topic: TopicName::new("p").unwrap(), index: PartitionIndex(index.into()) }
}

fn producer(epoch: i16) -> Producer {
    Producer { id: ProducerId(1), epoch: ProducerEpoch(epoch) }
}

fn sent((number, request): (u64, u64)) -> Option<Sent> {
    let connection = Connection { broker: BrokerId(1), broker_epoch: BrokerEpoch(1), number };
    Some(Sent { connection, request })
}

fn replica_of(log: &[Logged], leadership: Leadership) -> Replica {
    let config = semel_partition::Config { durability: Durability::Os, ..semel_partition::Config::default() };
    let empty = RecoveredLog {
        log_start_offset: Offset(0),
        log_end_offset: Offset(0),
        high_watermark: Offset(0),
        flushed_end: Offset(0),
    };
    let mut replica = Replica::recovered(BrokerId(1), config, empty, &[], NOW);
    let alone = BTreeSet::from([BrokerId(1)]);
    let leader = LeaderState {
        leader_epoch: LeaderEpoch(leadership.epoch),
        partition_epoch: PartitionEpoch(0),
        isr: alone.clone(),
        replicas: alone,
    };
    replica.become_leader(leader, NOW).unwrap();
    for (offset, logged) in (0..).zip(log) {
        let (header, marker) = match logged {
            Logged::Data { epoch, sequence, .. } => (data(*epoch, *sequence), None),
            Logged::Marker { epoch, commit, lease, .. } => {
                let marker = marker_of(*commit, *lease);
                (end_txn_marker(marker, ProducerId(1), ProducerEpoch(*epoch), NOW).header, Some(marker))
            }
        };
        replica.apply(&header.stamped(Offset(offset), LeaderEpoch(0)), marker.as_ref(), NOW);
        if let Logged::Marker { start, .. } = logged
            && offset >= leadership.inherited as i64
        {
            replica.transaction_ended(&header, Timestamp(*start));
        }
    }
    replica
}

fn data(epoch: i16, sequence: i32) -> semel_record::BatchHeader {
    let mut batch =
        BatchBuilder::new().transactional().producer(ProducerId(1), ProducerEpoch(epoch), Sequence(sequence));
    batch.push(NOW, None, None, &[]);
    batch.build().unwrap().header
}

fn marker_of(commit: bool, lease: i32) -> EndTransactionMarker {
    let outcome = if commit { Decision::Commit } else { Decision::Abort };
    EndTransactionMarker { outcome, coordinator_epoch: CoordinatorEpoch(lease) }
}

impl World {
    fn new(rules: &Rules) -> Self {
        let config = Config { guard: rules.guard, ..Config::default() };
        let mut world = Self {
            coordinator: Transactions::new(Arc::new(config)),
            ghost: None,
            asks_ghost: false,
            lease: 1,
            logs: Default::default(),
            leaders: Default::default(),
            network: Vec::new(),
            client: Client {
                epoch: 0,
                transaction: 0,
                step: 0,
                connection: 1,
                request: 1,
                sequences: [0; PARTITIONS],
                unproven: 0,
                failed: None,
            },
            rival: None,
            timeouts: rules.timeouts,
            crashes: rules.crashes,
            aborts: rules.aborts,
            takeovers: rules.takeovers,
            doubles: rules.doubles,
            elections: rules.elections,
        };
        let began = world.ask(init(Some(ProducerId(1))));
        assert!(matches!(began, Some(Answered::Fine(_))));
        if rules.has_past && rules.version == TransactionVersion::V0 {
            let mut known = crate::Transaction::clone(world.coordinator.get(ID).unwrap());
            known.last_request = sent((1, 1));
            world.coordinator.apply(&Record::Put { id: ID.into(), transaction: Arc::new(known) });
        }
        world.send(rules);
        world
    }

    /// Asks the coordinator. `None`: the request waits there for markers; try it later.
    fn ask(&mut self, request: Request) -> Option<Answered> {
        let ctx = Ctx { now: NOW, position: 0, entropy: 0 };
        let outcome = match self.coordinator.handle(&ctx, request) {
            Ok(outcome) => outcome,
            Err(Error::ConcurrentTransactions(_)) => return None,
            Err(error) => return Some(Answered::Refused(error.to_string())),
        };
        if self.asks_ghost
            && outcome
                .records
                .iter()
                .any(|record| !matches!(Transactions::encode(record), semel_rsm::Entry::Soft))
        {
            return None;
        }
        for record in outcome.records.iter().filter(|record| !matches!(record, Record::Waits(_))) {
            self.coordinator.apply(record);
        }
        Some(match outcome.answer {
            Answer::Park(_) => return None,
            Answer::Now(Reply::Unproven) => Answered::Repeat,
            Answer::Now(Reply::Producer(producer)) => Answered::Fine(Some(producer)),
            Answer::Now(Reply::Verified(has)) if has.is_empty() => {
                Answered::Refused("not in the transaction".into())
            }
            Answer::Now(_) => Answered::Fine(None),
        })
    }

    /// The client's next request, or the same again.
    fn send(&mut self, rules: &Rules) {
        let client = &mut self.client;
        let Some(plan) = rules.plan.get(usize::from(client.transaction)) else { return };
        client.request += 1;
        let (request, epoch) = ((client.connection, client.request), client.epoch);
        let writes = match rules.version {
            TransactionVersion::V0 => 2 * plan.partitions,
            TransactionVersion::V2 => plan.partitions,
        };
        let step = client.step;
        let message = if step == writes {
            Message::End { request, epoch, commit: plan.commit }
        } else if rules.version == TransactionVersion::V0 && step.is_multiple_of(2) {
            Message::Add { request, partition: step / 2, epoch }
        } else {
            let partition = if rules.version == TransactionVersion::V0 { step / 2 } else { step };
            let sequence = client.sequences[usize::from(partition)];
            Message::Produce { request, partition, epoch, sequence, transaction: client.transaction }
        };
        self.network.push(message);
        self.network.sort();
    }

    fn is_awaited(&self, message: &Message) -> bool {
        let current = (self.client.connection, self.client.request);
        self.client.failed.is_none()
            && match message {
                Message::Add { request, .. }
                | Message::Produce { request, .. }
                | Message::End { request, .. } => *request == current,
                Message::Marker(_) => false,
            }
    }

    fn actions(&self, rules: &Rules) -> Vec<Action> {
        let mut actions = Vec::new();
        for message in &self.network {
            let message = message.clone();
            if self.doubles > 0 {
                actions.push(Action::Double(message.clone()));
            }
            if self.ghost.is_some() && !matches!(message, Message::Marker(_)) {
                actions.push(Action::AskGhost(message.clone()));
            }
            if self.is_awaited(&message) && self.timeouts > 0 {
                actions.push(Action::Deliver { message: message.clone(), answer_is_lost: true });
            }
            actions.push(Action::Deliver { message, answer_is_lost: false });
        }
        let works = self.client.failed.is_none() && usize::from(self.client.transaction) < rules.plan.len();
        if works && self.timeouts > 0 {
            actions.push(Action::GiveUp);
        }
        for marker in self.coordinator.effects() {
            actions.push(Action::Mark { marker: marker.clone(), answer_is_lost: false });
            if self.doubles > 0 {
                actions.push(Action::Linger(marker.clone()));
            }
            if self.crashes > 0 {
                actions.push(Action::Mark { marker, answer_is_lost: true });
            }
        }
        if self.crashes > 0 {
            actions.push(Action::Crash);
        }
        if self.elections > 0 {
            actions.extend((0..PARTITIONS).filter(|at| !self.logs[*at].is_empty()).map(Action::Elect));
        }
        let is_ongoing = self.coordinator.get(ID).is_some_and(|known| known.state == State::Ongoing);
        if self.aborts > 0 && is_ongoing {
            actions.push(Action::Abort);
        }
        if self.takeovers > 0 {
            actions.push(Action::TakeOver);
        }
        actions
    }

    /// The world after an action; `None` if it can't happen now.
    fn after(&self, rules: &Rules, action: &Action) -> Option<Self> {
        let mut next = self.clone();
        match action {
            Action::Elect(partition) => {
                next.elections -= 1;
                let leadership = &mut next.leaders[*partition];
                leadership.epoch += 1;
                leadership.inherited = self.logs[*partition].len();
            }
            Action::AskGhost(message) => {
                let at = next.network.iter().position(|other| other == message)?;
                next.network.remove(at);
                let owner = std::mem::replace(&mut next.coordinator, next.ghost.take()?);
                next.asks_ghost = true;
                let answer = next.receive(rules, message)?;
                next.ghost = Some(std::mem::replace(&mut next.coordinator, owner));
                next.asks_ghost = false;
                // It may refuse, from memory, what is right: then the producer has to begin anew, and nothing is lost.
                if self.is_awaited(message) && !matches!(answer, Answered::Refused(_)) {
                    next.hear(rules, message, answer);
                }
            }
            Action::Double(message) => {
                next.doubles -= 1;
                let answer = next.receive(rules, message)?;
                if self.is_awaited(message) {
                    next.hear(rules, message, answer);
                }
            }
            Action::Deliver { message, answer_is_lost } => {
                let at = next.network.iter().position(|other| other == message)?;
                next.network.remove(at);
                let answer = next.receive(rules, message)?;
                if self.is_awaited(message) && !answer_is_lost {
                    next.hear(rules, message, answer);
                }
            }
            Action::GiveUp => {
                next.timeouts -= 1;
                next.client.connection += 1;
                next.client.request = rules.greets.into();
                next.client.unproven = 0;
                next.send(rules);
            }
            Action::Linger(marker) => {
                next.doubles -= 1;
                next.network.push(Message::Marker(Attempt::at(marker, next.lease, &next.leaders)));
                next.network.sort();
            }
            Action::Mark { marker, answer_is_lost } => {
                let done = next.write_marker(rules, Attempt::at(marker, next.lease, &next.leaders));
                if done && !answer_is_lost {
                    let results = MarkerResults { written: vec![marker.clone()], ..Default::default() };
                    next.ask(Request::MarkerResults(results))?;
                }
            }
            Action::Crash => {
                next.crashes -= 1;
                for marker in self.coordinator.effects() {
                    next.network.push(Message::Marker(Attempt::at(&marker, self.lease, &self.leaders)));
                }
                next.network.sort();
                next.lease += 1;
                let mut coordinator = Transactions::new(self.coordinator.config.clone());
                self.coordinator.snapshot().iter().for_each(|record| coordinator.apply(record));
                let replaced = std::mem::replace(&mut next.coordinator, coordinator);
                next.ghost = rules.ghosts.then_some(replaced);
            }
            Action::Abort => {
                next.aborts -= 1;
                next.ask(Request::Abort(AbortTransaction { id: ID.into() }))?;
            }
            Action::TakeOver => match next.ask(init(None)) {
                Some(Answered::Fine(producer)) => {
                    next.takeovers -= 1;
                    next.rival = producer;
                }
                // It has begun to abort what is open, or waits for that.
                None if next.coordinator.by_id != self.coordinator.by_id => {}
                _ => return None,
            },
        }
        Some(next)
    }

    fn receive(&mut self, rules: &Rules, message: &Message) -> Option<Answered> {
        match *message {
            Message::Add { request, partition: index, epoch } => {
                self.ask(Request::AddPartitions(AddPartitions {
                    id: ID.into(),
                    producer: producer(epoch),
                    partitions: BTreeSet::from([partition(index)]),
                    version: TransactionVersion::V0,
                    sent: sent(request),
                }))
            }
            Message::End { request, epoch, commit } => self.ask(Request::End(EndTransaction {
                id: ID.into(),
                producer: producer(epoch),
                commit,
                version: rules.version,
                new_producer_id: None,
                sent: sent(request).filter(|_| rules.version == TransactionVersion::V0),
            })),
            Message::Produce { partition, epoch, sequence, transaction, .. } => {
                self.append(rules, partition, epoch, sequence, transaction)
            }
            Message::Marker(attempt) => {
                self.write_marker(rules, attempt);
                Some(Answered::Fine(None))
            }
        }
    }

    /// As a broker does: asks the coordinator before the first batch of a transaction.
    fn append(
        &mut self,
        rules: &Rules,
        index: u8,
        epoch: i16,
        sequence: i32,
        transaction: u8,
    ) -> Option<Answered> {
        let at = usize::from(index);
        let replica = replica_of(&self.logs[at], self.leaders[at]);
        let header = data(epoch, sequence);
        let (unasked, asked) = match rules.version {
            TransactionVersion::V0 => (TransactionVerification::Missing, TransactionVerification::Verified),
            TransactionVersion::V2 => {
                (TransactionVerification::NotAdded, TransactionVerification::VerifiedWithEpochBump)
            }
        };
        let context = |verification| AppendContext {
            acks: Acks::Leader,
            current_leader_epoch: None,
            verification,
            first_sequence: None,
        };
        let mut verdict = replica.check_append(&header, &context(unasked));
        if matches!(verdict, Err(semel_partition::Error::TransactionNotVerified { .. })) {
            let (id, producer) = (ID.into(), producer(epoch));
            let partitions = BTreeSet::from([partition(index)]);
            let question = match rules.version {
                TransactionVersion::V0 => {
                    Request::VerifyPartitions(VerifyPartitions { id, producer, partitions })
                }
                TransactionVersion::V2 => Request::AddPartitions(AddPartitions {
                    id,
                    producer,
                    partitions,
                    version: TransactionVersion::V2,
                    sent: None,
                }),
            };
            match self.ask(question)? {
                Answered::Fine(_) => verdict = replica.check_append(&header, &context(asked)),
                refused => return Some(refused),
            }
        }
        Some(match verdict {
            Ok(Verdict::Append { .. }) => {
                self.logs[usize::from(index)].push(Logged::Data { epoch, sequence, transaction });
                Answered::Fine(None)
            }
            Ok(Verdict::Duplicate { .. }) => Answered::Fine(None),
            Err(error) => Answered::Refused(error.kafka_name().into()),
        })
    }

    fn write_marker(&mut self, rules: &Rules, attempt: Attempt) -> bool {
        let Attempt { partition, epoch, start, commit, version, lease, leader_epoch } = attempt;
        let leadership = self.leaders[usize::from(partition)];
        let log = &mut self.logs[usize::from(partition)];
        let marker = marker_of(commit, lease);
        let header = end_txn_marker(marker, ProducerId(1), ProducerEpoch(epoch), NOW).header;
        let version = match version {
            TransactionVersion::V0 => semel_partition::TransactionVersion::V1,
            TransactionVersion::V2 => semel_partition::TransactionVersion::V2,
        };
        let context = MarkerContext {
            version,
            started: Some(Timestamp(start)),
            current_leader_epoch: rules.addressed.then_some(LeaderEpoch(leader_epoch)),
        };
        match replica_of(log, leadership).check_marker(&header, &marker, &context) {
            Ok(MarkerVerdict::Append { .. }) => {
                log.push(Logged::Marker { epoch, start, commit, lease });
                true
            }
            Ok(MarkerVerdict::AlreadyEnded) => true,
            Err(_) => false,
        }
    }

    /// The client gets an answer and goes on.
    fn hear(&mut self, rules: &Rules, message: &Message, answer: Answered) {
        let client = &mut self.client;
        match answer {
            Answered::Refused(why) => {
                client.failed = Some(why);
                return;
            }
            Answered::Repeat => client.unproven += 1,
            Answered::Fine(producer) => {
                client.unproven = 0;
                client.step += 1;
                match message {
                    Message::Produce { partition, .. } => client.sequences[usize::from(*partition)] += 1,
                    Message::End { .. } => {
                        client.transaction += 1;
                        client.step = 0;
                        if rules.version == TransactionVersion::V2 {
                            client.epoch = producer.map_or(client.epoch, |producer| producer.epoch.0);
                            client.sequences = [0; PARTITIONS];
                        }
                    }
                    Message::Add { .. } | Message::Marker(_) => {}
                }
            }
        }
        self.send(rules);
    }

    /// Invariants 5 to 8 of the design, and that a client that does nothing wrong is not refused.
    fn check(&self, rules: &Rules) -> Result<(), String> {
        self.coordinator.invariants()?;
        let interfered = self.aborts < rules.aborts || self.takeovers < rules.takeovers || {
            // A takeover that still waits.
            rules.takeovers > 0 && self.coordinator.get(ID).is_some_and(|known| known.producer.epoch.0 > 0)
        };
        if let Some(why) = &self.client.failed
            && !interfered
        {
            return Err(format!("the client is refused for good: {why}"));
        }
        // Each request left behind or doubled can push out the memory of a refusal once, and so can each crash.
        let pushed_out = (rules.timeouts - self.timeouts)
            + (rules.crashes - self.crashes)
            + (rules.doubles - self.doubles);
        if self.client.unproven > 1 + pushed_out {
            return Err("the client is asked for repetitions without end".into());
        }
        for (index, log) in self.logs.iter().enumerate() {
            for (at, logged) in log.iter().enumerate() {
                let Logged::Data { transaction, epoch, .. } = *logged else { continue };
                let plan = rules.plan[usize::from(transaction)];
                let ended = log[at..].iter().find_map(|later| match later {
                    Logged::Marker { commit, .. } => Some(*commit),
                    Logged::Data { .. } => None,
                });
                let current = self.client.transaction;
                match ended {
                    Some(true) if !plan.commit => {
                        return Err(format!("transaction {transaction} was to be aborted, and is committed"));
                    }
                    Some(false) if plan.commit && (!interfered || current > transaction) => {
                        return Err(format!("transaction {transaction} was to be committed, and is aborted"));
                    }
                    Some(_) => {}
                    None => {
                        let touched = partition(index as u8);
                        let known = self.coordinator.get(ID).ok_or("the id is gone")?;
                        let is_owed =
                            self.coordinator.owed.get(ID).is_some_and(|owed| owed.contains(&touched));
                        let is_open = known.state == State::Ongoing && known.partitions.contains(&touched);
                        if is_open && current > transaction {
                            return Err(format!(
                                "the end of transaction {transaction} was acknowledged, and is lost"
                            ));
                        }
                        if !is_owed && !is_open {
                            return Err(format!("transaction {transaction} hangs in {touched}"));
                        }
                        if let Some(rival) = self.rival
                            && epoch < rival.epoch.0
                        {
                            return Err("a fenced producer has written".into());
                        }
                    }
                }
            }
        }
        Ok(())
    }

    fn fingerprint(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        let coordinator = &self.coordinator;
        (&coordinator.by_id, &coordinator.owed, &coordinator.unproven).hash(&mut hasher);
        if let Some(ghost) = &self.ghost {
            (&ghost.by_id, &ghost.owed, &ghost.unproven).hash(&mut hasher);
        }
        (self.lease, &self.logs, &self.leaders, &self.network, &self.client, self.rival).hash(&mut hasher);
        (self.timeouts, self.crashes, self.aborts, self.takeovers, self.doubles, self.elections)
            .hash(&mut hasher);
        hasher.finish()
    }
}

fn init(new_producer_id: Option<ProducerId>) -> Request {
    Request::InitProducer(InitProducer {
        id: ID.into(),
        timeout: Millis(1000),
        current: None,
        two_phase_commit: false,
        keep_prepared: false,
        new_producer_id,
    })
}

/// How many states there are, or the shortest way to one that must not be.
fn explore(rules: &Rules) -> Result<usize, String> {
    let first = World::new(rules);
    let mut seen = BTreeSet::from([first.fingerprint()]);
    let mut steps: Vec<(usize, Action)> = Vec::new();
    let mut frontier = VecDeque::from([(first, usize::MAX)]);
    while let Some((world, from)) = frontier.pop_front() {
        let mut is_final = true;
        for action in world.actions(rules) {
            let Some(next) = world.after(rules, &action) else { continue };
            is_final = false;
            if !seen.insert(next.fingerprint()) {
                continue;
            }
            steps.push((from, action));
            let at = steps.len() - 1;
            if let Err(broken) = next.check(rules) {
                return Err(told(&steps, at, &broken));
            }
            frontier.push_back((next, at));
        }
        let is_decided = world.coordinator.get(ID).is_some_and(|known| known.state.is_prepared());
        if is_final && is_decided {
            return Err(told(&steps, from, "a decided transaction never ends"));
        }
    }
    Ok(seen.len())
}

fn told(steps: &[(usize, Action)], mut at: usize, broken: &str) -> String {
    let mut way = Vec::new();
    while let Some((before, action)) = steps.get(at) {
        way.push(format!("{action:?}"));
        at = *before;
    }
    let mut text = String::new();
    for step in way.iter().rev() {
        writeln!(text, "{step}").unwrap();
    }
    text + broken
}

fn older(guard: bool, plan: &[(bool, u8)]) -> Rules {
    let plan =
        plan.iter().map(|(commit, partitions)| Plan { commit: *commit, partitions: *partitions }).collect();
    let version = TransactionVersion::V0;
    Rules {
        version,
        guard,
        has_past: true,
        plan,
        timeouts: 1,
        crashes: 0,
        aborts: 0,
        takeovers: 0,
        doubles: 0,
        ghosts: false,
        elections: 0,
        addressed: true,
        greets: true,
    }
}

fn newer(plan: &[(bool, u8)]) -> Rules {
    Rules { version: TransactionVersion::V2, timeouts: 2, ..older(true, plan) }
}

#[test]
fn kafkas_flaw_without_the_guard() {
    // The first transaction's EndTxn arrives when the second is open.
    let flaw = explore(&older(false, &[(true, 1), (false, 1)])).unwrap_err();
    expect![[r#"
        Deliver { message: Add { request: (1, 2), partition: 0, epoch: 0 }, answer_is_lost: false }
        Deliver { message: Produce { request: (1, 3), partition: 0, epoch: 0, sequence: 0, transaction: 0 }, answer_is_lost: false }
        GiveUp
        Deliver { message: End { request: (2, 2), epoch: 0, commit: true }, answer_is_lost: false }
        Mark { marker: Marker { id: "t", partition: p-0, producer: 1/0, start: Timestamp(0), commit: true, version: V0, last_abort: None, deferral: Deferral { at: None, is_awaited: false, earlier: [] } }, answer_is_lost: false }
        Deliver { message: Add { request: (2, 3), partition: 0, epoch: 0 }, answer_is_lost: false }
        Deliver { message: End { request: (1, 4), epoch: 0, commit: true }, answer_is_lost: false }
        Deliver { message: Produce { request: (2, 4), partition: 0, epoch: 0, sequence: 1, transaction: 1 }, answer_is_lost: false }
        the client is refused for good: not in the transaction"#]].assert_eq(&flaw);
    explore(&older(false, &[(false, 1), (true, 2)])).unwrap_err();
}

/// `timeouts, crashes, aborts, takeovers, doubles`.
fn check(rules: &Rules, budgets: &[[u8; 5]]) {
    for &[timeouts, crashes, aborts, takeovers, doubles] in budgets {
        let rules = Rules { timeouts, crashes, aborts, takeovers, doubles, ..rules.clone() };
        let states = explore(&rules).unwrap_or_else(|way| panic!("{way}"));
        assert!(states > 500, "{states} states are not much of a world");
    }
}

#[test]
fn older_clients_with_the_guard() {
    let budgets = [[3, 0, 0, 0, 0], [2, 1, 0, 0, 0], [2, 0, 1, 0, 0], [2, 0, 0, 1, 0], [1, 0, 0, 0, 2]];
    for has_past in [false, true] {
        check(&Rules { has_past, ..older(true, &[(true, 1), (false, 1)]) }, &budgets);
    }
    let budgets = [[2, 0, 0, 0, 0], [1, 1, 0, 0, 0], [1, 0, 1, 0, 0], [1, 0, 0, 1, 0], [1, 0, 0, 0, 1]];
    check(&older(true, &[(false, 1), (true, 2)]), &budgets);
    check(
        &Rules { greets: false, ..older(true, &[(true, 1), (false, 1)]) },
        &[[3, 0, 0, 0, 0], [2, 1, 0, 0, 0]],
    );
}

#[test]
fn the_guard_rests_on_brokers_that_deliver_a_request_once() {
    // One that was refused and arrives again looks as if its client had repeated it.
    let rules = Rules { timeouts: 2, doubles: 1, ..older(true, &[(true, 1), (false, 1)]) };
    explore(&rules).unwrap_err();
}

#[test]
fn newer_clients() {
    for plan in [[(true, 1), (false, 1)], [(false, 1), (true, 2)]] {
        let budgets = [[2, 0, 0, 0, 2], [1, 1, 0, 0, 1], [1, 0, 1, 0, 1], [1, 0, 0, 1, 1]];
        check(&newer(&plan), &budgets);
    }
}

#[test]
fn a_marker_reaches_no_leader_but_the_one_it_was_sent_to() {
    for plan in [[(true, 1), (false, 1)], [(false, 1), (true, 1)]] {
        let rules = Rules { elections: 1, ..older(true, &plan) };
        check(&rules, &[[1, 0, 0, 0, 1], [1, 1, 0, 0, 0]]);
        // A new leader does not know the transaction that a late marker had ended, and takes it for the next one's.
        let unaddressed = Rules { addressed: false, timeouts: 0, doubles: 1, ..rules };
        let flaw = explore(&unaddressed).unwrap_err();
        assert!(flaw.contains("Elect"), "{flaw}");
    }
}

#[test]
fn an_owner_that_was_replaced_promises_nothing() {
    for plan in [[(true, 1), (true, 1)], [(false, 1), (true, 2)]] {
        for rules in [older(true, &plan), newer(&plan)] {
            check(&Rules { ghosts: true, ..rules }, &[[1, 1, 0, 0, 0]]);
        }
    }
}
