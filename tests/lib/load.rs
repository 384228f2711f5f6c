//! Loads for clusters that break: clients that go on whatever happens and remember what they were told, for the checkers in
//! [`history`](crate::history).

pub mod append;
pub mod conditional;
pub mod keyed;
pub mod keyed_request;
pub mod set;
pub mod spread;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use semel_kafka_wire::{ErrorCode, messages as m};

use crate::batch::Producer;
use crate::history::set::Element;
use crate::routed::{Place, Routed};
use crate::{clock, wait};

/// How long a client goes on with what it had begun once it was told to stop. Whatever was broken has healed by then, so a
/// request that still gets no answer is a fault.
const PATIENCE: Duration = Duration::from_secs(60);

/// What a load's clients share.
#[derive(Debug, Clone, Default)]
struct Signals {
    stop: Arc<AtomicBool>,
    stopped_at: Arc<Mutex<Option<Instant>>>,
    done: Arc<AtomicU64>,
}

impl Signals {
    fn stop(&self) {
        *self.stopped_at.lock().unwrap_or_else(PoisonError::into_inner) = Some(clock::now());
        self.stop.store(true, Ordering::Relaxed);
    }

    /// Whether to begin something new.
    fn goes_on(&self) -> bool {
        !self.stop.load(Ordering::Relaxed)
    }

    /// Whether to go on with what has begun.
    fn is_patient(&self) -> bool {
        let stopped = *self.stopped_at.lock().unwrap_or_else(PoisonError::into_inner);
        stopped.is_none_or(|since| since.elapsed() < PATIENCE)
    }

    fn count(&self) {
        self.done.fetch_add(1, Ordering::Relaxed);
    }

    fn counted(&self) -> u64 {
        self.done.load(Ordering::Relaxed)
    }
}

/// Waits until `clients` have counted `count` more of `what`.
fn await_more<T>(
    signals: &Signals,
    clients: &[JoinHandle<T>],
    (count, what): (u64, &str),
    limit: Duration,
) -> Result<()> {
    let goal = signals.counted() + count;
    wait::until(format!("{count} more {what}"), limit, || {
        // The reason is told by `join`.
        ensure!(!clients.iter().any(JoinHandle::is_finished), "a client has ended");
        Ok((signals.counted() >= goal).then_some(()))
    })
}

fn join<T>(client: JoinHandle<Result<T>>) -> Result<T> {
    client.join().map_err(|_| anyhow!("a client panicked"))?
}

/// A new producer id, as a client gets when it starts.
fn new_producer(client: &mut Routed, signals: &Signals) -> Result<Producer> {
    let patient = || signals.is_patient();
    let producer = client.ask(&Place::Anyone, patient, |client| {
        let request = m::InitProducerIdRequest { transactional_id: None, ..Default::default() };
        let answer = client.ask(4, request)?;
        Ok((answer.error_code, Producer { id: answer.producer_id, epoch: answer.producer_epoch }))
    });
    producer.map_err(|refusal| anyhow!("InitProducerId: {refusal:?}"))
}

/// The first few anomalies of a topic, as an error.
fn verdict(topic: &str, anomalies: &[impl ToString]) -> anyhow::Error {
    let texts: Vec<_> = anomalies.iter().take(10).map(ToString::to_string).collect();
    anyhow!("{} anomalies in {topic}:\n{}", anomalies.len(), texts.join("\n"))
}

/// The records of a topic's partition 0 from `next` on, each with its offset.
fn read_to_end(client: &mut Routed, topic: &str, mut next: i64) -> Result<Vec<(i64, Option<Element>)>> {
    let (leader, began) = (Place::Leader(topic.to_owned(), 0), clock::now());
    let patient = || began.elapsed() < PATIENCE;
    // Unlike a fetch, this waits until a new leader's high watermark has caught up.
    let end = client.ask(&leader, patient, |client| Ok((ErrorCode::None, client.latest(topic, 0, 0)?)));
    let end = end.map_err(|refusal| anyhow!("the end of {topic}: {refusal:?}"))?;
    let mut log = Vec::new();
    while next < end {
        ensure!(patient(), "{topic} has nothing at {next}, and ends at {end}");
        let read = client.ask(&leader, patient, |client| client.fetch_values(topic, 0, next));
        let read = read.map_err(|refusal| anyhow!("reading {topic} at {next}: {refusal:?}"))?;
        log.extend(read.records.iter().map(|(offset, value)| (*offset, Element::decode(value))));
        next = read.next;
    }
    Ok(log)
}
