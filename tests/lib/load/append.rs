//! Transactions that append to lists in several partitions, read them, and keep their progress in a group's offsets.
//!
//! Transactions of one transactional id exclude each other: a client that takes the id over ends what the one before it had
//! open, and fences it. So what such a transaction reads still holds when it commits, and a history of them must be strictly
//! serializable. A *database* here is a transactional id with a topic and a group of its own, all of one name.
//!
//! Reads are exact without a clock: a transaction appends first, and then reads the partition up to its own append, which only
//! the true leader has.

mod view;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, ensure};
use semel_kafka_wire::{ErrorCode, messages as m};

use self::view::View;
use super::Signals;
use crate::batch::{Batch, Producer};
use crate::history::append::{self as history, Figures, Key, Outcome, Transaction, Value};
use crate::rng::Rng;
use crate::routed::{Place, Refusal, Routed};
use crate::typed::{Client, TRANSACTIONAL};
use crate::{clock, requests, wait};

/// How long an answer may take before the request is sent again.
const ANSWER: Duration = Duration::from_secs(5);
/// A list that is longer is left alone for a new one: each read names its whole list.
const LIST: usize = 32;
/// Lists in use in each partition.
const LISTS: u64 = 2;
/// The list that stands for a group's offsets. See [`Attempt::progress`].
const PROGRESS: Key = Key::MAX;

/// What a load consists of.
#[derive(Debug, Clone, Copy)]
pub struct Plan {
    /// Databases; each uses the first or the second of Kafka's transaction protocols, in turn.
    pub databases: usize,
    /// Clients for each database. More than one: they take it from each other all the time.
    pub clients: usize,
    /// Partitions of each database.
    pub partitions: i32,
    /// How clients read: anything but [`READ_COMMITTED`] is a fault that the checker must find.
    pub isolation: i8,
    /// What the clients' choices follow from.
    pub seed: u64,
}

/// Clients that run.
#[derive(Debug)]
pub struct Load {
    plan: Plan,
    name: String,
    signals: Signals,
    clients: Vec<JoinHandle<Result<Vec<Attempt>>>>,
}

/// What clients did, by database.
#[derive(Debug)]
pub struct Record {
    plan: Plan,
    name: String,
    attempts: Vec<Vec<Attempt>>,
}

/// A transaction that was tried.
#[derive(Debug)]
struct Attempt {
    transaction: Transaction,
    /// The value found with the group's offset, and the one committed in its place. Each value names the one before it, so in
    /// the end they are a list like the others.
    progress: Option<(Option<Value>, Value)>,
}

/// What a database's name is within a load.
fn database(name: &str, index: usize) -> String {
    format!("{name}-{index}")
}

impl Plan {
    /// The topics that must exist, with [`Plan::partitions`] each.
    #[must_use]
    pub fn topics(&self, name: &str) -> Vec<String> {
        (0..self.databases).map(|index| database(name, index)).collect()
    }
}

impl Load {
    /// Starts the clients on topics that exist.
    #[must_use]
    pub fn start(bootstrap: &[SocketAddr], name: &str, plan: Plan) -> Self {
        let signals = Signals::default();
        let begin = clock::now();
        let start = |number: usize| {
            let index = number % plan.databases;
            let mut worker = Worker {
                number,
                name: database(name, index),
                partitions: plan.partitions,
                protocol: if index.is_multiple_of(2) { Protocol::Second } else { Protocol::First },
                is_alone: plan.clients == 1,
                client: Routed::new(bootstrap.to_vec(), ANSWER),
                signals: signals.clone(),
                rng: Rng::new(plan.seed ^ (number as u64) << 32),
                begin,
                last: 0,
                owner: None,
                view: View::new(plan.isolation),
            };
            thread::spawn(move || worker.run())
        };
        let clients = (0..plan.databases * plan.clients).map(start).collect();
        Self { plan, name: name.to_owned(), signals, clients }
    }

    /// Waits until this many more transactions have committed.
    ///
    /// # Errors
    /// They have not in `limit`, or a client met an error that it may not go on after.
    pub fn await_more(&self, count: u64, limit: Duration) -> Result<()> {
        let goal = self.signals.counted() + count;
        wait::until(format!("{count} more transactions"), limit, || {
            // The reason is told by `finish`.
            ensure!(!self.clients.iter().any(JoinHandle::is_finished), "a client has ended");
            Ok((self.signals.counted() >= goal).then_some(()))
        })
    }

    /// Stops the clients once each has ended its transaction.
    ///
    /// # Errors
    /// One met an error that no client goes on after, or something that never ended.
    pub fn finish(self) -> Result<Record> {
        self.signals.stop();
        let mut attempts: Vec<_> = (0..self.plan.databases).map(|_| Vec::new()).collect();
        for (number, client) in self.clients.into_iter().enumerate() {
            let done = client.join().map_err(|_| anyhow!("a client panicked"))?;
            attempts[number % self.plan.databases].extend(done.with_context(|| format!("client {number}"))?);
        }
        Ok(Record { plan: self.plan, name: self.name, attempts })
    }
}

impl Record {
    /// Reads every list as it is in the end, and looks for an order in which all transactions could have happened.
    ///
    /// # Errors
    /// Anomalies, by name, or a list that can't be read.
    pub fn check(self, bootstrap: &[SocketAddr]) -> Result<Figures> {
        let mut client = Routed::new(bootstrap.to_vec(), ANSWER);
        let mut all = Figures::default();
        for (index, attempts) in self.attempts.into_iter().enumerate() {
            let name = database(&self.name, index);
            let begin = clock::now();
            let mut patient = || begin.elapsed() < super::PATIENCE;
            // Ends what a client left open.
            let owner = client.ask(&Place::Transactions(name.clone()), &mut patient, |c| init(c, &name));
            owner.map_err(|refusal| anyhow!("taking {name} over: {refusal:?}"))?;
            let mut view = View::new(self.plan.isolation);
            for partition in 0..self.plan.partitions {
                let leader = Place::Leader(name.clone(), partition);
                let end = client
                    .ask(&leader, &mut patient, |c| Ok((ErrorCode::None, c.latest(&name, partition, 0)?)));
                let end = end.map_err(|refusal| anyhow!("the end of {name}-{partition}: {refusal:?}"))?;
                view.advance(&mut client, &mut patient, &name, partition, end)?;
            }
            let last = client.ask(&Place::Group(name.clone()), &mut patient, |c| progress(c, &name));
            let last = last.map_err(|refusal| anyhow!("the offsets of {name}: {refusal:?}"))?;
            let (history, lists) = with_progress(attempts, view.into_lists(), last);
            let figures = history::check(&history, &lists).map_err(|anomalies| {
                let texts: Vec<_> = anomalies.iter().take(10).map(ToString::to_string).collect();
                anyhow!("{} anomalies in {name}:\n{}", anomalies.len(), texts.join("\n"))
            })?;
            all.committed += figures.committed;
            all.recovered += figures.recovered;
            all.aborted += figures.aborted;
            all.values += figures.values;
        }
        Ok(all)
    }
}

/// Makes a list of the values that a group's offset has had, and reads and appends of it.
fn with_progress(
    attempts: Vec<Attempt>,
    mut lists: BTreeMap<Key, Vec<Value>>,
    last: Option<Value>,
) -> (Vec<Transaction>, BTreeMap<Key, Vec<Value>>) {
    let before: BTreeMap<Value, Option<Value>> =
        attempts.iter().filter_map(|one| one.progress).map(|(found, left)| (left, found)).collect();
    let mut list = Vec::new();
    let mut next = last;
    // A value that was there twice would make a ring.
    while let Some(value) = next.filter(|value| !list.contains(value)) {
        list.push(value);
        next = before.get(&value).copied().flatten();
    }
    list.reverse();
    let places: BTreeMap<Value, usize> = list.iter().copied().zip(1..).collect();
    let history = attempts.into_iter().map(|Attempt { mut transaction, progress }| {
        if let Some((found, left)) = progress {
            let read = match found {
                None => Vec::new(),
                // One that is not in the list was read and has vanished: it is no beginning of anything.
                Some(value) => places.get(&value).map_or_else(|| vec![value], |end| list[..*end].to_vec()),
            };
            transaction.reads.push((PROGRESS, read));
            transaction.appends.push((PROGRESS, left));
        }
        transaction
    });
    let history = history.collect();
    lists.insert(PROGRESS, list);
    (history, lists)
}

/// Which of Kafka's protocols a producer speaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Protocol {
    /// Each partition is added to the transaction before it is written to.
    First,
    /// The first write adds it, and each transaction has an epoch of its own (KIP-890).
    Second,
}

/// A client with its database.
struct Worker {
    number: usize,
    name: String,
    partitions: i32,
    protocol: Protocol,
    is_alone: bool,
    client: Routed,
    signals: Signals,
    rng: Rng,
    begin: Instant,
    /// Values made so far.
    last: u64,
    /// The identity with which it owns the database, and each partition's next sequence.
    owner: Option<(Producer, BTreeMap<i32, i32>)>,
    view: View,
}

/// Why a transaction did not come to its end.
enum Broken {
    /// Another client has taken the database over; with whether the last request may have been carried out before.
    Fenced { in_doubt: bool },
    /// Something that must not be.
    Fault(anyhow::Error),
}

impl From<anyhow::Error> for Broken {
    fn from(fault: anyhow::Error) -> Self {
        Self::Fault(fault)
    }
}

impl Worker {
    fn run(&mut self) -> Result<Vec<Attempt>> {
        let (mut attempts, mut losses) = (Vec::new(), 0_u32);
        while self.signals.goes_on() {
            let begun = self.begin.elapsed();
            let transaction = Transaction {
                client: self.number,
                begun,
                ended: begun,
                outcome: Outcome::Aborted,
                reads: Vec::new(),
                appends: Vec::new(),
            };
            let mut attempt = Attempt { transaction, progress: None };
            match self.transact(&mut attempt) {
                Ok(outcome) => attempt.transaction.outcome = outcome,
                // Whoever never asked for a commit has no doubt.
                Err(Broken::Fenced { .. }) => {}
                Err(Broken::Fault(fault)) => return Err(fault),
            }
            attempt.transaction.ended = self.begin.elapsed();
            if attempt.transaction.outcome == Outcome::Committed {
                self.signals.count();
                losses = 0;
            }
            attempts.push(attempt);
            if self.owner.is_none() {
                // Otherwise two clients do nothing but take turns. On a busy machine a transaction needs a longer pause.
                thread::sleep(Duration::from_millis(self.rng.below(400 << losses.min(4))));
                losses += 1;
            }
        }
        Ok(attempts)
    }

    /// One transaction; `attempt` has what it did whether or not it came to its end.
    fn transact(&mut self, attempt: &mut Attempt) -> Result<Outcome, Broken> {
        let coordinator = Place::Transactions(self.name.clone());
        let name = self.name.clone();
        // Whoever does not get to the end has to take the database over again.
        let (producer, mut sequences) = match self.owner.take() {
            Some(owner) => owner,
            None => {
                (self.ask(&coordinator, "InitProducerId", |client| init(client, &name))?, BTreeMap::new())
            }
        };
        let partitions = self.partitions;
        let first = i32::try_from(self.rng.below(partitions.unsigned_abs().into())).unwrap_or(0);
        let count = 1 + i32::try_from(self.rng.below(3)).unwrap_or(0);
        for partition in first..first + count.min(partitions) {
            let partition = partition % partitions;
            let sequence = sequences.entry(partition).or_default();
            self.append_and_read(attempt, producer, partition, sequence)?;
        }
        if self.rng.below(2) == 0 {
            self.keep_progress(attempt, producer)?;
        }
        // Now and then it thinks better of it.
        let commits = self.rng.below(8) != 0;
        let version = self.version(3, 5);
        if commits && self.rng.below(16) == 0 {
            // It dies at the worst moment, and whoever comes next finds a transaction that is there as a whole or not at all.
            let request = requests::end_txn(&name, producer, true);
            self.client.abandon(&coordinator, |client| client.send(version, request));
            return Ok(Outcome::Unknown);
        }
        match self.ask(&coordinator, "EndTxn", |client| client.end(version, &name, producer, commits)) {
            Ok(next) => {
                self.owner = Some(match self.protocol {
                    Protocol::First => (producer, sequences),
                    Protocol::Second => (next, BTreeMap::new()),
                });
                Ok(if commits { Outcome::Committed } else { Outcome::Aborted })
            }
            // The commit may have been done before the other client came.
            Err(Broken::Fenced { in_doubt: true }) if commits => Ok(Outcome::Unknown),
            Err(broken) => Err(broken),
        }
    }

    fn append_and_read(
        &mut self,
        attempt: &mut Attempt,
        producer: Producer,
        partition: i32,
        sequence: &mut i32,
    ) -> Result<(), Broken> {
        let name = self.name.clone();
        let appends: Vec<_> = (0..=self.rng.below(2)).map(|_| (self.list(partition), self.value())).collect();
        attempt.transaction.appends.extend(&appends);
        if self.protocol == Protocol::First {
            self.ask(&Place::Transactions(name.clone()), "AddPartitionsToTxn", |client| {
                Ok((client.add_partition(&name, producer, &name, partition)?, ()))
            })?;
        }
        let values: Vec<_> = appends.iter().map(|(key, value)| format!("{key} {value}")).collect();
        let records: Vec<_> = values.iter().map(|value| (None, Some(value.as_bytes()))).collect();
        let mut batch = Batch::of(clock::unix_ms(), &records).by(producer, *sequence);
        batch.attributes |= TRANSACTIONAL;
        *sequence += batch.count;
        let version = self.version(9, 12);
        let offset = self.ask(&Place::Leader(name.clone(), partition), "Produce", |client| {
            client.produce_batch(version, Some(&name), &name, partition, &batch)
        })?;
        let signals = self.signals.clone();
        self.view.advance(&mut self.client, &mut || signals.is_patient(), &name, partition, offset)?;
        let key = self.list(partition);
        attempt.transaction.reads.push((key, self.view.list(key).to_vec()));
        Ok(())
    }

    fn keep_progress(&mut self, attempt: &mut Attempt, producer: Producer) -> Result<(), Broken> {
        let name = self.name.clone();
        let group = Place::Group(name.clone());
        let found = self.ask(&group, "OffsetFetch", |client| progress(client, &name))?;
        let left = self.value();
        attempt.progress = Some((found, left));
        if self.protocol == Protocol::First {
            let coordinator = Place::Transactions(name.clone());
            self.ask(&coordinator, "AddOffsetsToTxn", |client| add_offsets(client, &name, producer))?;
        }
        let version = self.version(3, 5);
        self.ask(&group, "TxnOffsetCommit", |client| commit_offset(client, version, &name, producer, left))
    }

    fn version(&self, first: i16, second: i16) -> i16 {
        if self.protocol == Protocol::First { first } else { second }
    }

    /// Asks until it is done.
    fn ask<T>(
        &mut self,
        place: &Place,
        what: &str,
        ask: impl FnMut(&mut Client) -> Result<(ErrorCode, T)>,
    ) -> Result<T, Broken> {
        let signals = self.signals.clone();
        self.client.ask(place, || signals.is_patient(), ask).map_err(|refusal| match refusal {
            Refusal { code: Some(code), in_doubt } if !self.is_alone && is_fence(code) => {
                Broken::Fenced { in_doubt }
            }
            _ => anyhow!("{what} for {}: {refusal:?}", self.name).into(),
        })
    }

    /// A list of a partition that is not full yet.
    fn list(&mut self, partition: i32) -> Key {
        let (partitions, partition) = (self.partitions.unsigned_abs(), partition.unsigned_abs());
        let (partitions, partition) = (u64::from(partitions), u64::from(partition));
        let mut key = partition + partitions * self.rng.below(LISTS);
        while self.view.list(key).len() >= LIST {
            key += partitions * LISTS;
        }
        key
    }

    fn value(&mut self) -> Value {
        self.last += 1;
        (self.number as u64 + 1) << 32 | self.last
    }
}

/// What a producer hears whose id was taken over. Kafka's clients end at each of them.
fn is_fence(code: ErrorCode) -> bool {
    matches!(code, ErrorCode::InvalidProducerEpoch | ErrorCode::ProducerFenced | ErrorCode::InvalidTxnState)
}

fn init(client: &mut Client, id: &str) -> Result<(ErrorCode, Producer)> {
    let request = requests::init_producer_id(id, 60_000);
    let answer = client.ask(4, request)?;
    Ok((answer.error_code, Producer { id: answer.producer_id, epoch: answer.producer_epoch }))
}

fn add_offsets(client: &mut Client, id: &str, producer: Producer) -> Result<(ErrorCode, ())> {
    let request = requests::add_offsets_to_txn(id, producer, id);
    Ok((client.ask(3, request)?.error_code, ()))
}

/// The value with the group's offset, once no transaction is open on it.
fn progress(client: &mut Client, id: &str) -> Result<(ErrorCode, Option<Value>)> {
    let request = m::OffsetFetchRequest { require_stable: true, ..requests::offset_fetch(id, id, 0) };
    let answer = client.ask(7, request)?;
    if answer.error_code != ErrorCode::None {
        return Ok((answer.error_code, None));
    }
    let partition = answer.topics.first().and_then(|topic| topic.partitions.first());
    let partition = partition.context("a partition in the answer")?;
    let value = partition.metadata.as_deref().filter(|text| !text.is_empty());
    Ok((partition.error_code, value.map(str::parse).transpose()?))
}

fn commit_offset(
    client: &mut Client,
    version: i16,
    id: &str,
    producer: Producer,
    value: Value,
) -> Result<(ErrorCode, ())> {
    let request = requests::txn_offset_commit(id, producer, id, id, 1, &value.to_string());
    let answer = client.ask(version, request)?;
    let partition = answer.topics.first().and_then(|topic| topic.partitions.first());
    Ok((partition.context("a partition in the answer")?.error_code, ()))
}
