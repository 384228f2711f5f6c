//! Writers that race conditional appends to one partition: each names the end that it saw last.

use std::fmt;
use std::net::SocketAddr;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Result, bail};
use semel_kafka_wire::ErrorCode;

use super::Signals;
use crate::batch::Batch;
use crate::clock;
use crate::history::conditional::{self as history, Attempt, Outcome};
use crate::history::set::Element;
use crate::routed::{Place, Refusal, Routed};

/// The header that states the condition.
pub const HEADER: &str = "semel-expected-offset";

/// How long a response may take before the request is sent again.
const ANSWER: Duration = Duration::from_secs(5);
/// Between a look at the end and the append: the time in which another writer can come first.
const PACE: Duration = Duration::from_millis(15);

/// Writers that run.
#[derive(Debug)]
pub struct Load {
    topic: String,
    signals: Signals,
    writers: Vec<JoinHandle<Result<Vec<Attempt>>>>,
}

/// What each writer tried.
#[derive(Debug)]
pub struct Record {
    topic: String,
    writers: Vec<Vec<Attempt>>,
}

/// What a history consisted of.
#[derive(Debug, Clone, Copy, Default)]
pub struct Figures {
    /// Appends that won.
    pub stored: u64,
    /// Appends that were told that they had lost.
    pub refused: u64,
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} conditional appends stored and {} refused", self.stored, self.refused)
    }
}

impl Load {
    /// Starts the writers on partition 0 of a topic that exists. Any `header` but [`HEADER`] is a fault that the checker must find.
    #[must_use]
    pub fn start(bootstrap: &[SocketAddr], topic: &str, writers: usize, header: &'static str) -> Self {
        let signals = Signals::default();
        let start = |writer| {
            let (mut client, signals) = (Routed::new(bootstrap.to_vec(), ANSWER), signals.clone());
            let topic = topic.to_owned();
            thread::spawn(move || race(&mut client, &signals, &topic, writer, header))
        };
        let writers = (0..writers).map(start).collect();
        Self { topic: topic.to_owned(), signals, writers }
    }

    /// Waits until this many more appends have won.
    ///
    /// # Errors
    /// They have not in `limit`, or a writer met an error that it may not go on after.
    pub fn await_more(&self, count: u64, limit: Duration) -> Result<()> {
        super::await_more(&self.signals, &self.writers, (count, "conditional appends"), limit)
    }

    /// Stops the writers.
    ///
    /// # Errors
    /// One met an error that no client goes on after.
    pub fn finish(self) -> Result<Record> {
        self.signals.stop();
        let writers = self.writers.into_iter().map(super::join).collect::<Result<_>>()?;
        Ok(Record { topic: self.topic, writers })
    }
}

impl Record {
    /// Reads the partition and holds it against what the writers were told.
    ///
    /// # Errors
    /// Anomalies, by name, or a partition that can't be read.
    pub fn check(&self, bootstrap: &[SocketAddr]) -> Result<Figures> {
        let log = super::read_to_end(&mut Routed::new(bootstrap.to_vec(), ANSWER), &self.topic, 0)?;
        let stored = history::check(&self.writers, &log.into_iter().collect())
            .map_err(|anomalies| super::verdict(&self.topic, &anomalies))?;
        let refused = self.writers.iter().flatten().filter(|attempt| attempt.outcome == Outcome::Refused);
        Ok(Figures { stored, refused: refused.count() as u64 })
    }
}

fn race(
    client: &mut Routed,
    signals: &Signals,
    topic: &str,
    writer: usize,
    header: &str,
) -> Result<Vec<Attempt>> {
    let (leader, patient) = (Place::Leader(topic.to_owned(), 0), || signals.is_patient());
    let (mut producer, mut sequence) = (super::new_producer(client, signals)?, 0);
    let mut attempts = Vec::new();
    while signals.goes_on() {
        let goes_on = || signals.goes_on();
        let end = client.ask(&leader, goes_on, |client| Ok((ErrorCode::None, client.latest(topic, 0, 0)?)));
        let Ok(expected) = end else { break };
        thread::sleep(PACE);
        let (value, offset) =
            (Element { writer, number: attempts.len() as u64 }.encode(), expected.to_string());
        let record = ((None, Some(value.as_bytes())), vec![(header, Some(offset.as_bytes()))]);
        let batch = Batch::with_headers(clock::unix_ms(), &[record]).by(producer, sequence);
        let outcome =
            match client.ask(&leader, patient, |client| client.produce_batch(9, None, topic, 0, &batch)) {
                Ok(offset) => {
                    sequence += 1;
                    signals.count();
                    Outcome::Stored(offset)
                }
                Err(Refusal { code: Some(ErrorCode::InvalidRecord), in_doubt: false }) => Outcome::Refused,
                // An earlier request may still be on its way to another leader, so its sequence can't be used again.
                Err(Refusal { code: Some(ErrorCode::InvalidRecord), in_doubt: true }) => {
                    (producer, sequence) = (super::new_producer(client, signals)?, 0);
                    Outcome::Unknown
                }
                Err(refusal) => bail!("{topic}, an append at {expected}: {refusal:?}"),
            };
        attempts.push(Attempt { expected, outcome });
    }
    Ok(attempts)
}
