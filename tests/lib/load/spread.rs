//! A record for every partition of a topic in each request, and their check.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Result, ensure};

use crate::batch::{Batch, batches};
use crate::wire::{Conn, Reader, produce_body};
use crate::{clock, wait};

/// A topic on one broker, and what was acknowledged in it.
#[derive(Debug)]
pub struct Spread {
    topic: String,
    partitions: i32,
    /// The size of each round's values.
    rounds: Vec<usize>,
    /// The timestamp of the first round, and the time from one round to the next.
    pub times: (i64, i64),
    /// Of the next requests: -1 at first, or 1.
    pub acks: i16,
}

impl Spread {
    /// # Errors
    /// The topic was not created.
    pub fn create(
        broker: SocketAddr,
        topic: &str,
        partitions: i32,
        configs: &[(&str, &str)],
    ) -> Result<Self> {
        let mut conn = Conn::open(broker)?;
        conn.create_topic(topic, partitions, configs)?;
        conn.await_topic(topic, partitions)?;
        Ok(Self {
            topic: topic.to_owned(),
            partitions,
            rounds: Vec::new(),
            times: (clock::unix_ms(), 0),
            acks: -1,
        })
    }

    /// One request. Each record has a key of its own, and a value of `size` bytes.
    ///
    /// # Errors
    /// A partition has refused.
    pub fn append_to_all(&mut self, broker: SocketAddr, size: usize) -> Result<()> {
        let round = self.rounds.len();
        let timestamp = self.times.0 + self.times.1 * i64::try_from(round)?;
        let batch = |partition| {
            Batch::of(timestamp, &[(Some(&round.to_be_bytes()), Some(&value(partition, round, size)))])
                .encode()
        };
        let encoded: Vec<_> = (0..self.partitions).map(batch).collect();
        let parts: Vec<_> = (0..).zip(encoded.iter().map(Vec::as_slice)).collect();
        let answer = Conn::open(broker)?.call(0, 3, &produce_body(&self.topic, self.acks, &parts))?;
        let mut answer = Reader(&answer);
        let (_topics, _name, count) = (answer.i32()?, answer.str()?, answer.i32()?);
        ensure!(count == self.partitions);
        for _ in 0..count {
            let (partition, code, _offset, _time) =
                (answer.i32()?, answer.i16()?, answer.i64()?, answer.i64()?);
            ensure!(code == 0, "partition {partition} answers round {round} with error {code}");
        }
        self.rounds.push(size);
        Ok(())
    }

    /// Reads everything.
    ///
    /// # Errors
    /// A partition does not hold exactly what was acknowledged.
    pub fn check(&self, broker: SocketAddr) -> Result<()> {
        let mut conn = Conn::open(broker)?;
        for partition in 0..self.partitions {
            let is_led = || Ok((conn.list_offset(&self.topic, partition, -1)?.0 == 0).then_some(()));
            wait::until("a leader", Duration::from_secs(60), is_led)?;
            let stored = conn.read_all(&self.topic, partition)?;
            let found: Vec<&[u8]> = batches(&stored).flat_map(|batch| batch.values()).collect();
            let sent: Vec<_> =
                self.rounds.iter().enumerate().map(|(round, size)| value(partition, round, *size)).collect();
            ensure!(
                found == sent,
                "partition {partition} has {} records of {}, or other ones",
                found.len(),
                sent.len()
            );
        }
        Ok(())
    }
}

fn value(partition: i32, round: usize, size: usize) -> Vec<u8> {
    format!("{partition}/{round} ").bytes().cycle().take(size).collect()
}
