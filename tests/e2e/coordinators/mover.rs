//! A client that moves a group's offset in transactions, as Kafka's clients speak, and knows what it was promised.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use semel_kafka_wire::{ErrorCode as E, Records, messages as m};
use semel_tests::batch::{Batch, Producer, batches};
use semel_tests::typed::{CONTROL, Client, READ_COMMITTED, TRANSACTIONAL, is_early};
use semel_tests::wire::{Body, Conn};
use semel_tests::{clock, requests, wait};

/// Both kinds of coordinator have as many, and the topic has a partition for each.
pub(super) const SHARDS: u32 = 50;
const TOPIC: &str = "moved";
/// Before a client asks again. Real ones wait for 100 ms.
const AGAIN: Duration = Duration::from_millis(3);
/// Between two transactions. What is measured are the coordinators, not how much the machine can do.
const PAUSE: Duration = Duration::from_millis(500);
/// How long a client goes on asking.
const PATIENCE: Duration = Duration::from_secs(30);

/// What a client shows of itself.
#[derive(Debug, Default)]
pub(super) struct Shown {
    /// Transactions that have ended.
    pub(super) rounds: AtomicU32,
    /// Why it has given up.
    pub(super) trouble: Mutex<Option<String>>,
}

/// What a client was promised.
#[derive(Debug)]
pub(super) struct Promised {
    partition: i32,
    /// The rounds that were committed, in order.
    rounds: Vec<u32>,
    /// The group whose offset is the next round.
    group: String,
}

impl Promised {
    /// What the group's offset must be.
    fn offset(&self) -> i64 {
        self.rounds.last().map_or(-1, |last| i64::from(*last) + 1)
    }

    /// Checks that all of it is there, once, and nothing else; returns how much it is.
    pub(super) fn check(&self, client: &mut Client) -> Result<usize> {
        let Self { partition, rounds, group } = self;
        client.await_stable(TOPIC, *partition)?;
        let found = read_committed(client, *partition)?;
        ensure!(found == *rounds, "partition {partition}: {}", difference(&found, rounds));
        let offset =
            wait::until("a stable offset", PATIENCE, || Ok(fetch_offset(client, group, *partition)?.ok()))?;
        ensure!(offset == self.offset(), "{group}: the offset is {offset} and not {}", self.offset());
        Ok(rounds.len())
    }
}

/// The topic that all clients write to.
pub(super) fn create_topic(address: SocketAddr) -> Result<()> {
    Conn::open(address)?.create_topic(TOPIC, SHARDS.cast_signed(), &[])
}

fn difference(found: &[u32], promised: &[u32]) -> String {
    let at = found.iter().zip(promised).take_while(|(one, other)| one == other).count();
    let part = |of: &[u32]| format!("{:?}", &of[at..of.len().min(at + 5)]);
    format!(
        "{} records found, {} promised; from {at} on {} and not {}",
        found.len(),
        promised.len(),
        part(found),
        part(promised)
    )
}

/// The values of a partition as a reader with read_committed sees them.
fn read_committed(client: &mut Client, partition: i32) -> Result<Vec<u32>> {
    let (mut offset, mut values) = (0, Vec::new());
    // Producers whose records are passed over, until their marker.
    let mut aborting = std::collections::BTreeSet::new();
    loop {
        let request = m::FetchRequest {
            max_wait_ms: 10,
            min_bytes: 1,
            max_bytes: 8 << 20,
            isolation_level: READ_COMMITTED,
            ..requests::fetch(TOPIC, partition, offset, 8 << 20)
        };
        let mut answer = client.ask(11, request)?;
        let topic = answer.responses.pop().context("a topic in the answer")?;
        let data = topic.partitions.into_iter().next().context("a partition in the answer")?;
        ensure!(data.error_code == E::None, "fetch: {:?}", data.error_code);
        let Records::Bytes(bytes) = &data.records else { return Ok(values) };
        let mut aborted: Vec<_> = data
            .aborted_transactions
            .iter()
            .flatten()
            .map(|one| (one.first_offset, one.producer_id))
            .collect();
        aborted.sort_unstable_by_key(|one| std::cmp::Reverse(*one));
        let before = offset;
        for batch in batches(bytes) {
            offset = batch.last_offset + 1;
            while let Some((_, producer)) = aborted.pop_if(|(first, _)| *first <= batch.last_offset) {
                aborting.insert(producer);
            }
            if batch.attributes & CONTROL != 0 {
                aborting.remove(&batch.producer_id());
            } else if !aborting.contains(&batch.producer_id()) {
                for value in batch.values() {
                    values.push(std::str::from_utf8(value)?.parse()?);
                }
            }
        }
        if offset == before {
            return Ok(values);
        }
    }
}

/// `OffsetFetch` v7 of one partition, stable. The inner error is one that clients retry on.
pub(super) fn fetch_offset(client: &mut Client, group: &str, partition: i32) -> Result<Result<i64, E>> {
    let request =
        m::OffsetFetchRequest { require_stable: true, ..requests::offset_fetch(group, TOPIC, partition) };
    let answer = client.ask(7, request)?;
    let found = answer.topics.first().and_then(|topic| topic.partitions.first());
    let code = found.map_or(answer.error_code, |partition| partition.error_code);
    match (code, found) {
        (E::None, Some(partition)) => Ok(Ok(partition.committed_offset)),
        (code, _) if is_early(code) || code == E::UnstableOffsetCommit => Ok(Err(code)),
        (code, _) => bail!("OffsetFetch: {code:?}"),
    }
}

/// The group and the transactional id of the client of a shard.
pub(super) fn keys_of(shard: u32) -> (String, String) {
    (key_in("group", shard), key_in("mover", shard))
}

/// A key whose shard is this one: Kafka takes it from Java's hash of the string.
fn key_in(prefix: &str, shard: u32) -> String {
    let hash =
        |key: &str| key.bytes().fold(0_u32, |hash, byte| hash.wrapping_mul(31).wrapping_add(byte.into()));
    (0..)
        .map(|number| format!("{prefix}-{number}"))
        .find(|key| (hash(key) & 0x7fff_ffff) % SHARDS == shard)
        .expect("there is one")
}

/// What a request was answered with, if clients know how to go on after it.
type Answered = Result<E>;

/// What has just happened in a client's transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// Its partition was added; by an older client only.
    Added,
    Produced,
    OffsetsSent,
    /// EndTxn is on its way, and not answered.
    Ending,
    /// EndTxn was answered: markers are owed.
    Ended,
}

/// Told of each [`Step`].
pub(super) type Observer<'a> = &'a mut dyn FnMut(Step) -> Result<()>;

/// One client: a producer with a transactional id, and the only member of a group.
pub(super) struct Mover {
    client: Client,
    shown: Arc<Shown>,
    partition: i32,
    id: String,
    /// `transaction.version` 2 on the wire.
    newer: bool,
    producer: Producer,
    sequence: i32,
    round: u32,
    promised: Promised,
    member: Member,
}

struct Member {
    group: String,
    id: String,
    /// Generation or member epoch.
    epoch: i32,
    protocol: Protocol,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Protocol {
    Classic,
    Consumer,
}

impl Mover {
    /// A client of one shard of each kind, joined and ready. Its number says which protocols it speaks.
    pub(super) fn start(address: SocketAddr, shard: u32) -> Result<Self> {
        Self::new(address, shard, Arc::default())?.ready()
    }

    fn ready(mut self) -> Result<Self> {
        self.producer = self.client.init_transactions(&self.id)?;
        self.client.find_group(&self.member.group)?;
        self.join().context("joining")?;
        Ok(self)
    }

    pub(super) fn new(address: SocketAddr, shard: u32, shown: Arc<Shown>) -> Result<Self> {
        let (group, id) = keys_of(shard);
        let member = Member {
            group,
            id: String::new(),
            epoch: 0,
            protocol: if shard & 2 == 0 { Protocol::Consumer } else { Protocol::Classic },
        };
        Ok(Self {
            client: Client::open(address)?,
            shown,
            partition: shard.cast_signed(),
            id,
            newer: !shard.is_multiple_of(2),
            producer: semel_tests::batch::NO_PRODUCER,
            sequence: 0,
            round: 0,
            promised: Promised {
                partition: shard.cast_signed(),
                rounds: Vec::new(),
                group: member.group.clone(),
            },
            member,
        })
    }

    pub(super) fn run(self, over: &AtomicBool) -> Result<Promised> {
        let mut mover = self.ready()?;
        while !over.load(Ordering::Relaxed) {
            let round = mover.round;
            mover.transact(round % 5 != 4, &mut |_| Ok(())).with_context(|| format!("round {round}"))?;
            if round % 4 == 1 {
                let (expected, found) = (mover.promised.offset(), mover.offset()?);
                ensure!(found == expected, "round {round}: the offset is {found} and not {expected}");
            }
            mover.shown.rounds.fetch_add(1, Ordering::Relaxed);
            thread::sleep(PAUSE);
        }
        Ok(mover.promised)
    }

    /// What it was promised so far.
    pub(super) fn promised(&self) -> &Promised {
        &self.promised
    }

    /// Repeats a request as clients do, until it is answered.
    ///
    /// Errors: an answer on which a client would give up.
    fn ask(&mut self, what: &str, again: &[E], mut ask: impl FnMut(&mut Self) -> Answered) -> Result<()> {
        let began = clock::now();
        loop {
            let code = ask(self).with_context(|| what.to_owned())?;
            if code == E::None {
                return Ok(());
            }
            ensure!(again.contains(&code), "{what}: {code:?}, on which clients give up");
            ensure!(began.elapsed() < PATIENCE, "{what}: {code:?} for {PATIENCE:?}");
            thread::sleep(AGAIN);
        }
    }

    /// One transaction, from the first request to the answer that it is decided.
    pub(super) fn transact(&mut self, commits: bool, observer: Observer<'_>) -> Result<()> {
        const TRANSACTION: &[E] = &[
            E::CoordinatorNotAvailable,
            E::NotCoordinator,
            E::CoordinatorLoadInProgress,
            E::ConcurrentTransactions,
        ];
        let round = self.round;
        self.round += 1;
        self.heartbeat()?;
        if !self.newer {
            self.ask("AddPartitionsToTxn", TRANSACTION, |me| {
                me.client.add_partition(&me.id, me.producer, TOPIC, me.partition)
            })?;
            observer(Step::Added)?;
        }
        let mut batch = Batch::of(clock::unix_ms(), &[(None, Some(round.to_string().as_bytes()))])
            .by(self.producer, self.sequence);
        batch.attributes |= TRANSACTIONAL;
        let produce = [TRANSACTION, &[E::NotEnoughReplicas, E::RequestTimedOut]].concat();
        self.ask("Produce", &produce, |me| {
            let version = if me.newer { 12 } else { 9 };
            Ok(me.client.produce_batch(version, Some(&me.id), TOPIC, me.partition, &batch)?.0)
        })?;
        observer(Step::Produced)?;
        if !self.newer {
            self.ask("AddOffsetsToTxn", TRANSACTION, |me| {
                let request = requests::add_offsets_to_txn(&me.id, me.producer, &me.member.group);
                Ok(me.client.ask(3, request)?.error_code)
            })?;
        }
        let commit = [TRANSACTION, &[E::RequestTimedOut]].concat();
        self.ask("TxnOffsetCommit", &commit, |me| me.commit_offset(i64::from(round) + 1))?;
        observer(Step::OffsetsSent)?;
        let (mut next, mut is_first) = (self.producer, true);
        self.ask("EndTxn", TRANSACTION, |me| {
            let version = if me.newer { 5 } else { 3 };
            let request = requests::end_txn(&me.id, me.producer, commits);
            me.client.send(version, request)?;
            if std::mem::take(&mut is_first) {
                observer(Step::Ending)?;
            }
            let answer = me.client.receive::<m::EndTxnRequest>(version)?;
            next = Producer { id: answer.producer_id, epoch: answer.producer_epoch };
            Ok(answer.error_code)
        })?;
        if self.newer {
            ensure!(next.epoch > self.producer.epoch || next.id != self.producer.id, "{next:?} is not newer");
            (self.producer, self.sequence) = (next, 0);
        } else {
            self.sequence += 1;
        }
        if commits {
            self.promised.rounds.push(round);
        }
        observer(Step::Ended)
    }

    fn commit_offset(&mut self, offset: i64) -> Answered {
        let partitions = vec![m::txn_offset_commit::TxnOffsetCommitRequestPartition {
            partition_index: self.partition,
            committed_offset: offset,
            ..Default::default()
        }];
        let request = m::TxnOffsetCommitRequest {
            transactional_id: self.id.as_str().into(),
            group_id: self.member.group.as_str().into(),
            producer_id: self.producer.id,
            producer_epoch: self.producer.epoch,
            generation_id_or_member_epoch: self.member.epoch,
            member_id: self.member.id.as_str().into(),
            topics: vec![m::txn_offset_commit::TxnOffsetCommitRequestTopic {
                name: TOPIC.into(),
                partitions,
                ..Default::default()
            }],
            ..Default::default()
        };
        let answer = self.client.ask(if self.newer { 5 } else { 3 }, request)?;
        let partition = answer.topics.first().and_then(|topic| topic.partitions.first());
        Ok(partition.context("a partition in the answer")?.error_code)
    }

    fn offset(&mut self) -> Result<i64> {
        let mut offset = -1;
        let again = [
            E::CoordinatorNotAvailable,
            E::NotCoordinator,
            E::CoordinatorLoadInProgress,
            E::UnstableOffsetCommit,
        ];
        self.ask("OffsetFetch", &again, |me| {
            Ok(match fetch_offset(&mut me.client, &me.member.group, me.partition)? {
                Ok(found) => {
                    offset = found;
                    E::None
                }
                Err(code) => code,
            })
        })?;
        Ok(offset)
    }

    fn join(&mut self) -> Result<()> {
        match self.member.protocol {
            Protocol::Classic => self.join_classic(),
            Protocol::Consumer => {
                self.member.id = format!("member-of-{}", self.member.group);
                self.consumer_heartbeat(Some(Vec::new()))
            }
        }
    }

    fn join_classic(&mut self) -> Result<()> {
        let metadata = Body::new().i16(0).i32(1).str(TOPIC).i32(-1);
        let again = [
            E::CoordinatorNotAvailable,
            E::NotCoordinator,
            E::CoordinatorLoadInProgress,
            E::MemberIdRequired,
        ];
        self.ask("JoinGroup", &again, |me| {
            let request = m::JoinGroupRequest {
                rebalance_timeout_ms: 60_000,
                member_id: me.member.id.as_str().into(),
                ..requests::join_group(&me.member.group, 45_000, metadata.0.clone().into())
            };
            let answer = me.client.ask(7, request)?;
            me.member.id = answer.member_id.to_string();
            me.member.epoch = answer.generation_id;
            Ok(answer.error_code)
        })?;
        let again = [E::CoordinatorNotAvailable, E::NotCoordinator];
        self.ask("SyncGroup", &again, |me| {
            let request = m::SyncGroupRequest {
                group_id: me.member.group.as_str().into(),
                generation_id: me.member.epoch,
                member_id: me.member.id.as_str().into(),
                assignments: vec![m::sync_group::SyncGroupRequestAssignment {
                    member_id: me.member.id.as_str().into(),
                    assignment: Body::new().i16(0).i32(0).i32(-1).0.into(),
                }],
                ..Default::default()
            };
            Ok(me.client.ask(3, request)?.error_code)
        })
    }

    fn heartbeat(&mut self) -> Result<()> {
        if self.member.protocol == Protocol::Consumer {
            return self.consumer_heartbeat(None);
        }
        // Any other code has a consumer fail its heartbeat or join again.
        let again = [E::CoordinatorNotAvailable, E::NotCoordinator];
        self.ask("Heartbeat", &again, |me| {
            let request = m::HeartbeatRequest {
                group_id: me.member.group.as_str().into(),
                generation_id: me.member.epoch,
                member_id: me.member.id.as_str().into(),
                ..Default::default()
            };
            Ok(me.client.ask(3, request)?.error_code)
        })
    }

    /// The first one, with what is owned, joins. What is assigned is told back at once.
    fn consumer_heartbeat(
        &mut self,
        owned: Option<Vec<m::consumer_group_heartbeat::TopicPartitions>>,
    ) -> Result<()> {
        let mut owned = owned;
        loop {
            let mut assigned = None;
            let again = [E::CoordinatorNotAvailable, E::NotCoordinator, E::CoordinatorLoadInProgress];
            self.ask("ConsumerGroupHeartbeat", &again, |me| {
                let joins = me.member.epoch == 0;
                let request = m::ConsumerGroupHeartbeatRequest {
                    group_id: me.member.group.as_str().into(),
                    member_id: me.member.id.as_str().into(),
                    member_epoch: me.member.epoch,
                    rebalance_timeout_ms: if joins { 60_000 } else { -1 },
                    subscribed_topic_names: joins.then(|| vec![TOPIC.into()]),
                    topic_partitions: owned.clone(),
                    ..Default::default()
                };
                let answer = me.client.ask(1, request)?;
                if answer.error_code == E::None {
                    ensure!(
                        joins || answer.member_epoch == me.member.epoch,
                        "an epoch that nobody asked for"
                    );
                    me.member.epoch = answer.member_epoch;
                    assigned = answer.assignment.map(|assignment| assignment.topic_partitions);
                }
                Ok(answer.error_code)
            })?;
            match assigned {
                Some(partitions) => owned = Some(partitions),
                None => return Ok(()),
            }
        }
    }
}
