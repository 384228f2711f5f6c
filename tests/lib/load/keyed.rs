//! Services that send orders with idempotency keys to one partition. They restart under new producer ids, also between a request and
//! its response, and send old orders again. A reader notes every record and then has it deleted, so that keys must outlast their records.

use std::fmt;
use std::net::SocketAddr;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use semel_kafka_wire::{ErrorCode, messages as m};

use super::Signals;
use crate::batch::{Batch, Producer};
use crate::clock;
use crate::history::keyed::{self as history, Sent};
use crate::history::set::Element;
use crate::rng::Rng;
use crate::routed::{Place, Refusal, Routed};

/// The topic setting that the load needs.
pub const KEYS_ON: &str = "semel.idempotency.keys=true";

/// How long a response may take before the request is sent again.
const ANSWER: Duration = Duration::from_secs(5);
/// Between two batches of a service.
const PACE: Duration = Duration::from_millis(10);
/// Between two deletions.
const READER_PACE: Duration = Duration::from_millis(300);
const SERVICES: usize = 2;

/// Services that run, and their reader.
#[derive(Debug)]
pub struct Load {
    signals: Signals,
    services: Vec<JoinHandle<Result<Service>>>,
    reader: JoinHandle<Reader>,
}

/// What was sent and read.
#[derive(Debug)]
pub struct Record {
    services: Vec<Service>,
    reader: Reader,
}

/// What a history consisted of.
#[derive(Debug, Clone, Copy, Default)]
pub struct Figures {
    /// Orders, each stored once.
    pub stored: u64,
    /// How often an order was sent again in another batch.
    pub repeated: u64,
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} orders with keys and {} repetitions", self.stored, self.repeated)
    }
}

impl Load {
    /// Starts them on partition 0 of a topic that exists. Without [`KEYS_ON`] the checker must find duplicates.
    #[must_use]
    pub fn start(bootstrap: &[SocketAddr], topic: &str, seed: u64) -> Self {
        let signals = Signals::default();
        let client = || Routed::new(bootstrap.to_vec(), ANSWER);
        let start = |writer: usize| {
            let (client, signals, topic) = (client(), signals.clone(), topic.to_owned());
            let rng = Rng::new(seed ^ (writer as u64) << 32);
            thread::spawn(move || Service::start(writer, topic, client, signals)?.run(rng))
        };
        let services = (0..SERVICES).map(start).collect();
        let reader = Reader { topic: topic.to_owned(), next: 0, log: Vec::new() };
        let (client, stop) = (client(), signals.clone());
        Self { signals, services, reader: thread::spawn(move || reader.run(client, &stop)) }
    }

    /// Waits until this many more batches are acknowledged.
    ///
    /// # Errors
    /// They are not in `limit`, or a service met an error that it may not go on after.
    pub fn await_more(&self, count: u64, limit: Duration) -> Result<()> {
        super::await_more(&self.signals, &self.services, (count, "batches with keys"), limit)
    }

    /// Stops the services once each has sent all its orders once more.
    ///
    /// # Errors
    /// One met an error that no client goes on after.
    pub fn finish(self) -> Result<Record> {
        self.signals.stop();
        let services = self.services.into_iter().map(super::join).collect::<Result<_>>()?;
        Ok(Record { services, reader: self.reader.join().map_err(|_| anyhow!("the reader panicked"))? })
    }
}

impl Record {
    /// Reads the rest of the partition, and holds all that it ever had against what was acknowledged.
    ///
    /// # Errors
    /// Anomalies, by name, or a partition that can't be read.
    pub fn check(mut self, bootstrap: &[SocketAddr]) -> Result<Figures> {
        let Reader { topic, next, log } = &mut self.reader;
        log.extend(super::read_to_end(&mut Routed::new(bootstrap.to_vec(), ANSWER), topic, *next)?);
        let repeated = self.services.iter().map(|service| service.repeated).sum();
        let sent: Vec<_> = self.services.into_iter().map(|service| service.history).collect();
        let stored = history::check(&sent, log).map_err(|anomalies| super::verdict(topic, &anomalies))?;
        Ok(Figures { stored, repeated })
    }
}

#[derive(Debug)]
struct Service {
    writer: usize,
    topic: String,
    client: Routed,
    signals: Signals,
    producer: Producer,
    sequence: i32,
    history: Sent,
    repeated: u64,
}

impl Service {
    fn start(writer: usize, topic: String, mut client: Routed, signals: Signals) -> Result<Self> {
        let producer = super::new_producer(&mut client, &signals)?;
        Ok(Self {
            writer,
            topic,
            client,
            signals,
            producer,
            sequence: 0,
            history: Sent::default(),
            repeated: 0,
        })
    }

    fn run(mut self, mut rng: Rng) -> Result<Self> {
        while self.signals.goes_on() {
            let orders = self.next_orders(&mut rng);
            if rng.below(10) == 0 {
                self.crash_after_sending(&orders)?;
            }
            self.send(&orders)?;
            self.history.acknowledged = self.history.sent;
            self.signals.count();
            if self.history.acknowledged > 0 && rng.below(20) == 0 {
                self.reuse_key(rng.below(self.history.acknowledged))?;
            }
            thread::sleep(PACE);
        }
        self.restart()?;
        let all: Vec<_> = (0..self.history.sent).collect();
        self.repeated += self.history.sent;
        all.chunks(1000).try_for_each(|orders| self.send(orders))?;
        Ok(self)
    }

    /// New orders and old ones in any mixture, so that a batch may be wholly or partly duplicate, also within itself.
    fn next_orders(&mut self, rng: &mut Rng) -> Vec<u64> {
        let next = |_| {
            if self.history.sent > 0 && rng.below(3) == 0 {
                self.repeated += 1;
                return rng.below(self.history.sent);
            }
            self.history.sent += 1;
            self.history.sent - 1
        };
        (0..4).map(next).collect()
    }

    fn restart(&mut self) -> Result<()> {
        (self.producer, self.sequence) = (super::new_producer(&mut self.client, &self.signals)?, 0);
        Ok(())
    }

    fn crash_after_sending(&mut self, orders: &[u64]) -> Result<()> {
        let records = Some(self.batch(orders, "").encode().into());
        let partition_data = vec![m::produce::PartitionProduceData { index: 0, records }];
        let name = self.topic.as_str().into();
        let topic_data = vec![m::produce::TopicProduceData { name, partition_data, ..Default::default() }];
        let request = m::ProduceRequest { transactional_id: None, acks: -1, timeout_ms: 30_000, topic_data };
        self.client.abandon(&Place::Leader(self.topic.clone(), 0), |client| client.send(9, request));
        self.repeated += orders.len() as u64;
        self.restart()
    }

    fn send(&mut self, orders: &[u64]) -> Result<()> {
        let batch = self.batch(orders, "");
        self.produce(&batch).map_err(|refusal| anyhow!("{}, orders {orders:?}: {refusal:?}", self.topic))
    }

    fn reuse_key(&mut self, order: u64) -> Result<()> {
        match self.produce(&self.batch(&[order], " changed")) {
            Ok(()) => self.history.reused.push(order),
            Err(Refusal { code: Some(ErrorCode::InvalidRecord), .. }) => {}
            Err(refusal) => bail!("{}, order {order} with other content: {refusal:?}", self.topic),
        }
        Ok(())
    }

    fn produce(&mut self, batch: &Batch) -> Result<(), Refusal> {
        let Self { client, signals, topic, .. } = self;
        let (leader, patient) = (Place::Leader(topic.clone(), 0), || signals.is_patient());
        client.ask(&leader, patient, |client| client.produce_batch(9, None, topic, 0, batch))?;
        self.sequence += batch.count;
        Ok(())
    }

    /// Each value is its order's key, followed by `suffix`.
    fn batch(&self, orders: &[u64], suffix: &str) -> Batch {
        let keys = orders.iter().map(|number| Element { writer: self.writer, number: *number }.encode());
        let texts: Vec<_> = keys.map(|key| (format!("{key}{suffix}"), key)).collect();
        let records = texts.iter().map(|(value, key)| {
            ((None, Some(value.as_bytes())), vec![("idempotency-key", Some(key.as_bytes()))])
        });
        Batch::with_headers(clock::unix_ms(), &records.collect::<Vec<_>>()).by(self.producer, self.sequence)
    }
}

#[derive(Debug)]
struct Reader {
    topic: String,
    next: i64,
    log: Vec<(i64, Option<Element>)>,
}

impl Reader {
    /// A request that fails is left for the next turn: the check reads whatever is left.
    fn run(mut self, mut client: Routed, signals: &Signals) -> Self {
        let (topic, leader) = (&self.topic, Place::Leader(self.topic.clone(), 0));
        while signals.goes_on() {
            thread::sleep(READER_PACE);
            let Ok(read) = client.ask(&leader, || false, |client| client.fetch_values(topic, 0, self.next))
            else {
                continue;
            };
            self.log.extend(read.records.iter().map(|(offset, value)| (*offset, Element::decode(value))));
            self.next = read.next;
            let _ = client.ask(&leader, || false, |client| client.delete_before(topic, 0, read.next));
        }
        self
    }
}
