//! A member of a group that reads, and writes what it made of it in the same transaction as its offsets, by one of both protocols
//! of Kafka's clients.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use semel_group::{
    Request as GroupRequest,
    offsets::{
        commit::{Committer, NewOffset},
        fetch::OffsetFetch,
        transaction::TxnOffsetCommit,
    },
};
use semel_kafka_wire::ErrorCode;
use semel_metadata::shard_of;
use semel_model::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, TopicName, TopicPartition};
use semel_store::{Claim, Protocol};
use semel_txn::{
    AddOffsets, AddPartitions, EndTransaction, InitProducer, Partition, Producer, Reply, Request,
    TransactionVersion,
};

use super::{
    TURN,
    asking::Asking,
    lanes::{Lanes, Settled},
    member::Member,
    reading::{Read, Reading},
};
use crate::{
    cluster::{SINK, SOURCE},
    message::{Answer, Ask, Fetched, Message, Question, Refused, Told},
    truth::{AttemptId, Wrote},
    world::{NodeId, StreamId, Timer, World},
};

/// Between two looks for something to read.
const POLL: Duration = Duration::from_millis(200);

/// What a worker does with what it reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Duty {
    /// Writes it on, by `transaction.version` 2.
    Newer,
    /// The same by the protocol before.
    Older,
}

pub(super) struct Worker {
    me: NodeId,
    duty: Duty,
    /// `transactional.id`; others may have the same.
    name: Arc<str>,
    producer: Producer,
    /// Its last transaction may have left batches behind: it needs another epoch.
    is_unsure: bool,
    /// How often it has looked for something to read.
    looks: usize,
    member: Member,
    asking: Asking,
    lanes: Lanes,
    reading: Reading,
    positions: BTreeMap<TopicPartition, Offset>,
    stage: Stage,
    work: Option<Work>,
}

/// What it waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The end of a pause: with it begins another life.
    Rest(Duration),
    /// Its producer id.
    Begin,
    /// Something to do, not before that time.
    Idle(Duration),
    Position(TopicPartition),
    Read,
    /// Partitions in the transaction.
    Add,
    Write,
    AddOffsets,
    Offsets,
    End(bool),
}

/// One round.
struct Work {
    attempt: AttemptId,
    source: TopicPartition,
    to: Offset,
    committer: Committer,
    wrote: Wrote,
    /// The coordinator knows of the transaction.
    has_begun: bool,
}

impl Worker {
    pub(super) fn new(me: NodeId, duty: Duty, name: &str) -> Self {
        let protocol = if duty == Duty::Newer { Protocol::Add } else { Protocol::Verify };
        let claim = Claim { transactional_id: name.to_owned(), protocol };
        Self {
            me,
            duty,
            name: name.into(),
            producer: Producer { id: ProducerId::NONE, epoch: ProducerEpoch::NONE },
            is_unsure: false,
            looks: 0,
            member: Member::new(me, "workers", SOURCE),
            asking: Asking::new(me),
            lanes: Lanes::new(me, Some(Arc::new(claim))),
            reading: Reading::new(me),
            positions: BTreeMap::new(),
            stage: Stage::Rest(Duration::ZERO),
            work: None,
        }
    }

    pub(super) fn turn(&mut self, world: &mut World) {
        if !matches!(self.stage, Stage::Rest(_)) {
            // What was lost is forgotten before it can come back: others have gone on with it meanwhile.
            self.positions.retain(|id, _| self.member.owned.contains(id));
            self.member.tend(!matches!(self.stage, Stage::Idle(_) | Stage::Begin), world);
        }
        self.asking.tend(world);
        // An older client writes only what its coordinator knows of.
        if self.stage == Stage::Write {
            self.lanes.tend(world);
        }
        self.reading.tend(world);
        self.go_on(world);
        world.timer(self.me, TURN, Timer::Client);
    }

    pub(super) fn receive(&mut self, message: Message, world: &mut World) {
        match message {
            Message::Produced(call, answer) => self.produced(call, answer, world),
            Message::Fetched(call, answer) => self.fetched(call, answer, world),
            Message::Answer(call, answer) => self.told(call, &answer, world),
            _ => {}
        }
    }

    pub(super) fn describe(&self) -> String {
        let Self { me, name, stage, positions, .. } = self;
        format!("worker {me} as {name}: {stage:?}, at {:?}", positions.values())
    }

    /// It ends without a word, and another life begins later.
    fn rest(&mut self, why: &str, world: &mut World) {
        let pause = world.random.spread(Duration::from_millis(100), Duration::from_secs(40));
        world.history.note(world.now, Some(self.me), None, || {
            format!("{} rests for {pause:?}: {why}, {:?}", self.name, self.stage)
        });
        self.stage = Stage::Rest(world.now + pause);
        self.asking.give_up();
        self.lanes.give_up();
        self.reading.give_up();
        self.positions.clear();
        (self.work, self.is_unsure) = (None, false);
    }

    fn go_on(&mut self, world: &mut World) {
        match self.stage {
            Stage::Rest(until) if until <= world.now => {
                self.member.restart(world);
                self.begin(None, world);
            }
            Stage::Idle(at) if at <= world.now => self.look(world),
            Stage::Read if self.reading.is_idle() => self.stage = Stage::Idle(world.now + POLL),
            Stage::Write if self.lanes.is_empty() => self.add_offsets(world),
            Stage::Write if world.settings.is_impatient && world.random.chance(300) => {
                self.fail("its batches take too long", world);
            }
            _ => {}
        }
    }

    fn ask(&mut self, request: Request, stage: Stage, world: &mut World) {
        self.stage = stage;
        self.asking.ask(Question { key: self.name.clone(), ask: Ask::Transaction(request) }, world);
    }

    /// As whoever it was, or anew.
    fn begin(&mut self, current: Option<Producer>, world: &mut World) {
        let request = InitProducer {
            id: (&*self.name).into(),
            timeout: world.settings.transaction_timeout,
            current,
            two_phase_commit: false,
            keep_prepared: false,
            new_producer_id: None,
        };
        self.ask(Request::InitProducer(request), Stage::Begin, world);
    }

    /// Looks for something to read.
    fn look(&mut self, world: &mut World) {
        self.positions.retain(|id, _| self.member.owned.contains(id));
        self.stage = Stage::Idle(world.now + POLL);
        if self.member.owned.is_empty() {
            return;
        }
        self.looks += 1;
        let count = self.member.owned.len();
        let at =
            if world.settings.recovers_like_kafka { self.looks % count } else { world.random.index(count) };
        let Some(id) = self.member.owned.iter().nth(at).copied() else { return };
        let Some(position) = self.positions.get(&id) else { return self.find_position(id, world) };
        if self.reading.fetch(id, *position, world) {
            self.stage = Stage::Read;
        }
    }

    fn find_position(&mut self, id: TopicPartition, world: &mut World) {
        let committer = self.member.committer();
        let request = GroupRequest::Fetch(OffsetFetch {
            group_id: (&*self.member.group).into(),
            member: Some((committer.member_id, committer.epoch)),
            topics: Some(vec![(SOURCE.into(), vec![id.partition])]),
            require_stable: true,
        });
        self.stage = Stage::Position(id);
        self.asking.ask(Question { key: self.member.group.clone(), ask: Ask::Group(request) }, world);
    }

    fn fetched(&mut self, call: u64, answer: Result<Fetched, semel_partition::Error>, world: &mut World) {
        let Some(Read { id, from, to, is_any }) = self.reading.fetched(call, answer, world) else {
            if self.reading.is_idle() && self.stage == Stage::Read {
                self.stage = Stage::Idle(world.now + POLL);
            }
            return;
        };
        self.stage = Stage::Idle(world.now);
        if !is_any || !self.member.owned.contains(&id) {
            // Markers, or what was aborted.
            self.positions.insert(id, to);
            self.stage = Stage::Idle(world.now + POLL);
            return;
        }
        self.work = Some(Work {
            attempt: AttemptId(world.number()),
            source: id,
            to,
            committer: self.member.committer(),
            wrote: Wrote { consumed: BTreeMap::from([(id, (from, to))]), ..Wrote::default() },
            has_begun: false,
        });
        self.write(world);
    }

    /// What it makes of what it has read.
    fn write(&mut self, world: &mut World) {
        let Some(work) = &mut self.work else { return };
        let topic = world.truth.topics.sink;
        let count = world.settings.partitions;
        let mut partitions = BTreeSet::new();
        for _ in 0..=world.random.below(2) {
            let index = i32::try_from(world.random.below(count.unsigned_abs().into())).unwrap_or(0);
            let id = TopicPartition { topic, partition: semel_model::PartitionIndex(index) };
            partitions.insert(id.partition);
            for _ in 0..=world.random.below(2) {
                let value = [work.attempt.0, u64::from(self.me.0)];
                let value: Vec<u8> = value.iter().flat_map(|number| number.to_be_bytes()).collect();
                let values = vec![value; 1 + world.random.index(2)];
                self.lanes.push(id, world.wall(self.me), &values);
                *work.wrote.records.entry(id).or_default() += i64::try_from(values.len()).unwrap_or(0);
            }
        }
        if self.duty == Duty::Newer {
            self.stage = Stage::Write;
            work.has_begun = true;
            return self.lanes.tend(world);
        }
        let Ok(topic) = TopicName::new(SINK) else { return };
        let partitions = partitions.into_iter().map(|index| Partition { topic: topic.clone(), index });
        let request = AddPartitions {
            id: (&*self.name).into(),
            producer: self.producer,
            partitions: partitions.collect(),
            version: TransactionVersion::V0,
            sent: None,
        };
        work.has_begun = true;
        self.ask(Request::AddPartitions(request), Stage::Add, world);
    }

    fn add_offsets(&mut self, world: &mut World) {
        if self.duty != Duty::Older {
            return self.commit_offsets(world);
        }
        let request = AddOffsets {
            id: (&*self.name).into(),
            producer: self.producer,
            group_id: self.member.group.to_string(),
            offsets_partitions: 0,
            version: TransactionVersion::V0,
            sent: None,
        };
        self.ask(Request::AddOffsets(request), Stage::AddOffsets, world);
    }

    fn commit_offsets(&mut self, world: &mut World) {
        if !world.settings.faults.is_empty() && world.random.chance(5) {
            return self.rest("it was killed", world);
        }
        let Some(work) = &mut self.work else { return };
        let offset = NewOffset {
            topic: SOURCE.into(),
            partition: work.source.partition,
            offset: work.to,
            leader_epoch: LeaderEpoch::NONE,
            metadata: work.attempt.0.to_string().into(),
        };
        if let Some(partition) = shard_of(&self.member.group, world.settings.shards) {
            work.wrote.records.insert(TopicPartition { topic: world.truth.topics.groups, partition }, 1);
        }
        let commit = TxnOffsetCommit {
            group_id: (&*self.member.group).into(),
            producer_id: self.producer.id,
            producer_epoch: self.producer.epoch,
            verification: None,
            sent: None,
            committer: work.committer.clone(),
            offsets: vec![offset],
        };
        let ask = Ask::CommitInTransaction(self.name.clone(), self.duty == Duty::Newer, commit);
        self.stage = Stage::Offsets;
        self.asking.ask(Question { key: self.member.group.clone(), ask }, world);
    }

    fn end(&mut self, commit: bool, world: &mut World) {
        let Some(work) = &self.work else { return };
        if !commit {
            self.is_unsure |= !self.lanes.is_empty();
            self.lanes.give_up();
            if !work.has_begun {
                return self.done(world);
            }
        } else {
            world.truth.wants(work.attempt, work.wrote.clone());
        }
        world.history.note(world.now, Some(self.me), None, || {
            let (attempt, producer) = (work.attempt, self.producer);
            format!("{} as {producer} ends {attempt:?}, commit: {commit}", self.name)
        });
        let version = if self.duty == Duty::Newer { TransactionVersion::V2 } else { TransactionVersion::V0 };
        let request = EndTransaction {
            id: (&*self.name).into(),
            producer: self.producer,
            commit,
            version,
            new_producer_id: None,
            sent: None,
        };
        self.ask(Request::End(request), Stage::End(commit), world);
    }

    /// A round is over.
    fn done(&mut self, world: &mut World) {
        self.work = None;
        self.stage = Stage::Idle(world.now);
        if std::mem::take(&mut self.is_unsure) && self.duty == Duty::Older {
            self.begin(Some(self.producer), world);
        }
    }

    /// A coordinator has answered.
    fn told(&mut self, call: u64, answer: &Answer, world: &mut World) {
        self.member.answered(call, answer, world);
        let Some(answer) = self.asking.answered(call, answer.clone(), world) else { return };
        let failed = match (self.stage, answer) {
            (Stage::Begin, Ok(Told::Transaction(Reply::Producer(producer)))) => {
                self.become_producer(producer, world);
                self.stage = Stage::Idle(world.now);
                return;
            }
            (Stage::Position(id), Ok(Told::Group(semel_group::Reply::Fetched(fetched)))) => {
                let offset = fetched.topics.first().and_then(|(_, offsets)| offsets.first());
                match offset.map(|fetched| &fetched.offset) {
                    Some(Ok(Some(committed))) => drop(self.positions.insert(id, committed.offset)),
                    Some(Ok(None)) => drop(self.positions.insert(id, Offset::ZERO)),
                    // A transaction is undecided.
                    other => world
                        .history
                        .note(world.now, Some(self.me), None, || format!("no position: {other:?}")),
                }
                self.stage = Stage::Idle(world.now + super::BACKOFF);
                return;
            }
            (Stage::Position(_), Err(why)) => {
                world.history.note(world.now, Some(self.me), None, || format!("no position: {why:?}"));
                self.stage = Stage::Idle(world.now + POLL);
                return;
            }
            (Stage::Add, Ok(_)) => {
                self.stage = Stage::Write;
                return self.lanes.tend(world);
            }
            (Stage::AddOffsets, Ok(_)) => return self.commit_offsets(world),
            (Stage::Offsets, Ok(Told::Group(semel_group::Reply::Partitions(results))))
                if results.iter().all(Result::is_ok) =>
            {
                let commit = !world.random.chance(80);
                return self.end(commit, world);
            }
            (Stage::End(commit), Ok(Told::Transaction(Reply::Producer(producer)))) => {
                if let Some(work) = &self.work {
                    if commit {
                        world.truth.promised(work.attempt);
                        self.positions.insert(work.source, work.to);
                    } else {
                        self.positions.remove(&work.source);
                    }
                }
                self.become_producer(producer, world);
                return self.done(world);
            }
            (_, Err(failure)) => format!("{failure:?}"),
            (_, Ok(told)) => format!("{told:?}"),
        };
        match self.stage {
            Stage::Begin | Stage::End(_) => self.rest(&failed, world),
            _ => self.fail(&failed, world),
        }
    }

    fn become_producer(&mut self, producer: Producer, world: &mut World) {
        if self.producer != producer {
            world.history.note(world.now, Some(self.me), None, || format!("{} is {producer}", self.name));
        }
        self.producer = producer;
        self.lanes.become_producer(producer.id, producer.epoch);
    }

    /// What it was doing can't be finished.
    fn fail(&mut self, why: &str, world: &mut World) {
        world.history.note(world.now, Some(self.me), None, || {
            format!("{} gives up in {:?}: {why}", self.name, self.stage)
        });
        if let Some(work) = &self.work {
            self.positions.remove(&work.source);
        }
        self.end(false, world);
    }

    fn produced(&mut self, call: u64, answer: Result<Offset, Refused>, world: &mut World) {
        let settled = self.lanes.answered(call, answer, world);
        let Some(Settled::Refused { partition, sequence, why, was_next }) = settled else {
            return self.go_on(world);
        };
        let is_over = match why.code() {
            ErrorCode::InvalidProducerEpoch
            | ErrorCode::InvalidTxnState
            | ErrorCode::TransactionAbortable
            | ErrorCode::InvalidProducerIdMapping => true,
            _ => {
                was_next
                    && matches!(
                        why,
                        Refused::Partition(semel_partition::Error::OutOfOrderSequenceNumber { .. })
                    )
            }
        };
        if is_over && self.stage == Stage::Write {
            self.fail(
                &format!("{sequence} of partition {} was refused: {why:?}", partition.partition),
                world,
            );
        }
    }

    pub(super) fn broken(&mut self, stream: StreamId, world: &World) {
        self.member.broken(stream, world);
        self.asking.broken(stream, world);
        self.lanes.broken(stream, world);
        self.reading.broken(stream);
    }
}
