//! Idempotent writers, each of which repeats a batch until it is acknowledged.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, bail};
use semel_kafka_wire::ErrorCode;

use super::Signals;
use crate::batch::{Batch, batches};
use crate::history::set::{self, Element, Written};
use crate::routed::{Place, Routed};
use crate::wire::Conn;
use crate::{clock, wait};

/// How long an answer may take before the request is sent again.
const ANSWER: Duration = Duration::from_secs(5);
/// Between two batches of a writer: what is tested is the cluster, not how much the machine bears.
const PACE: Duration = Duration::from_millis(2);
/// Records in a batch.
const BATCH: u64 = 5;

/// Writers that run.
#[derive(Debug)]
pub struct Load {
    topic: String,
    partitions: i32,
    signals: Signals,
    writers: Vec<JoinHandle<Result<Writer>>>,
}

/// What a writer remembers.
#[derive(Debug)]
struct Writer {
    written: Written,
    /// When each batch was acknowledged.
    acknowledged: Vec<Instant>,
    met: BTreeMap<ErrorCode, u64>,
    unanswered: u64,
}

/// What was written.
#[derive(Debug)]
pub struct Record {
    topic: String,
    partitions: i32,
    writers: Vec<Writer>,
}

impl Load {
    /// One writer with acks=all for each partition of a topic that exists.
    #[must_use]
    pub fn start(bootstrap: &[SocketAddr], topic: &str, partitions: i32) -> Self {
        Self::with_acks(-1, bootstrap, topic, partitions)
    }

    /// The same with other acks: with 1 a record is acknowledged before anybody but the leader has it, and may be lost.
    #[must_use]
    pub fn with_acks(acks: i16, bootstrap: &[SocketAddr], topic: &str, partitions: i32) -> Self {
        let signals = Signals::default();
        let start = |partition: i32| {
            let (mut client, signals) = (Routed::new(bootstrap.to_vec(), ANSWER), signals.clone());
            let topic = topic.to_owned();
            thread::spawn(move || write(&mut client, &signals, acks, &topic, partition))
        };
        let writers = (0..partitions).map(start).collect();
        Self { topic: topic.to_owned(), partitions, signals, writers }
    }

    /// Waits until this many more batches are acknowledged, by whichever writers.
    ///
    /// # Errors
    /// They are not in `limit`, or a writer met an error that it may not repeat a batch for.
    pub fn await_more(&self, count: u64, limit: Duration) -> Result<()> {
        super::await_more(&self.signals, &self.writers, (count, "batches"), limit)
    }

    /// Stops the writers once each knows of its last batch.
    ///
    /// # Errors
    /// One met an error that no client repeats a batch for.
    pub fn finish(self) -> Result<Record> {
        self.signals.stop();
        let writers = self.writers.into_iter().map(super::join).collect::<Result<_>>()?;
        Ok(Record { topic: self.topic, partitions: self.partitions, writers })
    }
}

impl Record {
    /// Reads every partition from its leader and holds it against what was acknowledged. Gives the number of records.
    ///
    /// # Errors
    /// Anomalies, by name, or a partition that can't be read.
    pub fn check(&self, bootstrap: &[SocketAddr]) -> Result<u64> {
        let mut client = Routed::new(bootstrap.to_vec(), ANSWER);
        let mut logs = BTreeMap::new();
        for partition in 0..self.partitions {
            let mut read = Err(anyhow!("no leader"));
            wait::until(format!("{}-{partition} to be read", self.topic), Duration::from_secs(60), || {
                let Some(leader) = client.locate(&Place::Leader(self.topic.clone(), partition)) else {
                    return Ok(None);
                };
                read = Conn::open(leader).and_then(|mut conn| conn.read_all(&self.topic, partition));
                Ok(read.is_ok().then_some(()))
            })
            .or_else(|late| bail!("{late}: {:?}", read.as_ref().err()))?;
            let bytes = read?;
            let values =
                batches(&bytes).flat_map(|batch| batch.values().map(Element::decode).collect::<Vec<_>>());
            logs.insert(partition, values.collect());
        }
        let written: Vec<_> = self.writers.iter().map(|writer| writer.written).collect();
        set::check(&written, &logs).map_err(|anomalies| super::verdict(&self.topic, &anomalies))
    }

    /// The longest time without an acknowledgement that a partition's writer met from about that moment on, in which its leader
    /// died.
    #[must_use]
    pub fn pause(&self, partition: i32, died: Instant) -> Option<Duration> {
        let writer = self.writers.iter().find(|writer| writer.written.partition == partition)?;
        // An answer of the dead may still have been on its way.
        let soon = died + Duration::from_millis(50);
        let gaps = writer.acknowledged.windows(2).filter(|pair| pair[1] > died && pair[0] < soon);
        gaps.map(|pair| pair[1] - pair[0]).max()
    }

    /// Errors that clients met and got over, and requests without an answer.
    #[must_use]
    pub fn met(&self) -> (BTreeMap<ErrorCode, u64>, u64) {
        let mut all = BTreeMap::new();
        for (code, count) in self.writers.iter().flat_map(|writer| &writer.met) {
            *all.entry(*code).or_default() += count;
        }
        (all, self.writers.iter().map(|writer| writer.unanswered).sum())
    }

    /// How long each batch waited, sorted: from one acknowledgement to the next.
    #[must_use]
    pub fn intervals(&self) -> Vec<Duration> {
        let pairs = self.writers.iter().flat_map(|writer| writer.acknowledged.windows(2));
        let mut all: Vec<_> = pairs.map(|pair| pair[1] - pair[0]).collect();
        all.sort();
        all
    }
}

fn write(client: &mut Routed, signals: &Signals, acks: i16, topic: &str, partition: i32) -> Result<Writer> {
    let patient = || signals.is_patient();
    let producer = super::new_producer(client, signals)?;
    let leader = Place::Leader(topic.to_owned(), partition);
    let writer = usize::try_from(partition)?;
    let mut written = Written { partition, acknowledged: 0, sent: 0 };
    let mut acknowledged = Vec::new();
    while signals.goes_on() {
        let numbers = written.sent..written.sent + BATCH;
        let values: Vec<_> = numbers.map(|number| Element { writer, number }.encode()).collect();
        let records: Vec<_> = values.iter().map(|value| (None, Some(value.as_bytes()))).collect();
        let sequence = i32::try_from(written.sent)?;
        let batch = Batch::of(clock::unix_ms(), &records).by(producer, sequence);
        written.sent += BATCH;
        client
            .ask(&leader, patient, |client| client.produce_acked(9, acks, None, topic, partition, &batch))
            .map_err(|refusal| anyhow!("{topic}-{partition}, sequence {sequence}: {refusal:?}"))?;
        written.acknowledged = written.sent;
        acknowledged.push(clock::now());
        signals.count();
        thread::sleep(PACE);
    }
    let (met, unanswered) = client.met();
    Ok(Writer { written, acknowledged, met: met.clone(), unanswered })
}
