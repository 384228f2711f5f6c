//! An owner's reads and writes (the shell's `QueueLog`, `store` and `reader`).

use std::time::Duration;

use bytes::Bytes;
use semel_kafka_wire::ErrorCode;
use semel_messaging::{
    error::RequestError,
    jobs::{Fetched, Key, Loader, Position, Read, SourceRecord, Transaction, Write},
};
use semel_model::{LeaderEpoch, Offset, PartitionIndex, TopicPartition};
use semel_partition::Isolation;

use super::{
    QueueFlaw,
    host::{Entry, Host, TIMEOUT, Writer},
};
use crate::{
    client::messaging::rpc::{Request, Response},
    cluster::Cluster,
    message::{self, Message, Produce},
    truth::mirrored::consumed,
};

/// In one batch.
const ATTACHMENTS: usize = 4;
const BACKOFF: (Duration, Duration) = (Duration::from_millis(10), Duration::from_secs(1));

/// The value of one result.
pub(super) type Output = Vec<u8>;

/// One leadership of the state partition.
pub(super) struct QueueLog<'a> {
    pub(super) host: &'a Host<'a>,
    leadership: (u64, LeaderEpoch),
}

impl<'a> QueueLog<'a> {
    /// Waits until the broker leads.
    pub(super) async fn open(host: &'a Host<'a>) -> Self {
        let leadership = |cluster: &mut Cluster| cluster.brokers[host.at].leadership(host.sim.state);
        Self { host, leadership: host.sim.cluster.until(leadership).await }
    }

    pub(super) fn is_current(&self) -> bool {
        let Host { sim, at, .. } = self.host;
        sim.cluster.with(|cluster| cluster.brokers[*at].leadership(sim.state)) == Some(self.leadership)
    }

    /// `None` if the leadership ends first.
    pub(super) async fn load(&self) -> Option<Loader> {
        let Host { sim, at, .. } = self.host;
        let log = sim.cluster.with(|cluster| cluster.brokers[*at].local(sim.state))?;
        let end = if sim.has(QueueFlaw::ServedBeforeLoaded) { log.bounds.stable } else { log.log_end };
        let mut loader = Loader::new(log.bounds.start, end);
        while let Some(from) = loader.next_offset() {
            let page = self.read_state(from, Isolation::ReadCommitted).await;
            if !self.is_current() {
                return None;
            }
            let Some(page) = page else { continue };
            for (offset, record) in consumed(&page).split_off(&from) {
                let (key, value) = (record.key.unwrap_or_default(), record.value.unwrap_or_default());
                loader.apply(offset, &key, &value).expect("only owners write the state");
            }
            loader.advance(page.next_offset);
        }
        Some(loader)
    }

    /// Repeats the write until the owner is fenced. Returns the offsets of its attachments.
    pub(super) async fn write(&self, write: Write) -> Option<Vec<Offset>> {
        let sim = self.host.sim;
        loop {
            let writer = Writer::plain(sim.cluster.now() + TIMEOUT);
            let attempt = async {
                self.append(&write.rows, &writer).await?;
                let mut offsets = Vec::new();
                for batch in write.attachments.chunks(ATTACHMENTS) {
                    let base = self.append(batch, &writer).await?;
                    offsets.extend((0..batch.len() as i64).map(|index| base.plus(index)));
                }
                Ok::<_, RequestError>(offsets)
            };
            match attempt.await {
                Err(_) if !self.is_fenced() => sim.pause(BACKOFF.0, BACKOFF.1).await,
                result => return result.ok(),
            }
        }
    }

    /// The error tells whether it may be committed all the same.
    pub(super) async fn commit(&self, transaction: Transaction<Output>) -> Result<(), (RequestError, bool)> {
        let (host, sim) = (self.host, self.host.sim);
        let freed: Vec<_> = transaction.freed.iter().map(|key| (*key, Bytes::new())).collect();
        let results: Vec<Entry> = transaction.outputs.into_iter().map(|value| (None, value)).collect();
        let sink = sim.cluster.world(|world| {
            let partition = PartitionIndex(world.random.index(world.settings.partitions as usize) as i32);
            TopicPartition { topic: world.truth.topics.sink, partition }
        });
        let write = async |writer: &Writer| {
            while let Err(error) = self.append(&freed, writer).await {
                if !error.is_transient() || self.is_fenced() || sim.cluster.now() >= writer.deadline {
                    return Err(error);
                }
                sim.cluster.sleep(BACKOFF.0).await;
            }
            if self.is_fenced() {
                return Err(ErrorCode::NotLeaderOrFollower.into());
            }
            host.produce(sink, &results, writer).await.map(drop)
        };
        host.transact(write).await
    }

    /// Sources lose no records here.
    pub(super) async fn fetch(&self, partition: TopicPartition, from: Offset) -> Fetched {
        if from < Offset::ZERO {
            return Fetched::StartsAt(Offset::ZERO);
        }
        let page = self.read_source(partition, from).await;
        let next = Position { offset: page.next_offset, ..Position::EARLIEST };
        Fetched::Page { records: records(&page, from), next, end: page.last_stable_offset }
    }

    pub(super) async fn read(&self, Read { partition, offset, .. }: Read) -> (Vec<SourceRecord>, Offset) {
        loop {
            let page = match partition {
                Some(source) => Some(self.read_source(source, offset).await),
                None => self.read_state(offset, Isolation::ReadUncommitted).await,
            };
            if let Some(page) = page {
                return (records(&page, offset), page.next_offset);
            }
        }
    }

    /// Whether the owner may no longer append.
    fn is_fenced(&self) -> bool {
        let sim = self.host.sim;
        !self.is_current() && !sim.has(QueueFlaw::NewLeaderFollowed) && !sim.has(QueueFlaw::EpochUnchecked)
    }

    /// One attempt with acks=all. Nothing happens between the check of the epoch and the append.
    async fn append(&self, records: &[(Key, Bytes)], writer: &Writer) -> Result<Offset, RequestError> {
        let (host, sim) = (self.host, self.host.sim);
        let entry = |(key, value): &(Key, Bytes)| (Some(key.encode().into()), value.to_vec());
        let entries: Vec<Entry> = records.iter().map(entry).collect();
        if self.is_fenced() {
            return Err(ErrorCode::FencedLeaderEpoch.into());
        }
        if sim.has(QueueFlaw::NewLeaderFollowed) && !self.is_current() {
            let Response::Offset(base) = host.produce(sim.state, &entries, writer).await? else {
                unreachable!("a batch gets an offset")
            };
            return Ok(base);
        }
        let (batch, timeout) =
            (host.batch(&entries, writer), writer.deadline.saturating_sub(sim.cluster.now()));
        let produce = Produce { call: 0, partition: sim.state, claim: writer.claim(), batch, timeout };
        let connection = sim.cluster.deliver(host.at, Message::Produce(produce));
        let response = sim.cluster.timeout(timeout, async { Ok(connection.receive().await) }).await;
        let is_lost = sim.cluster.world(|world| world.goes_wrong(world.settings.answers_lost));
        match response {
            Ok(Message::Produced(_, result)) if !is_lost => result.map_err(|refused| refused.code().into()),
            _ => Err(ErrorCode::RequestTimedOut.into()),
        }
    }

    /// `None` unless it gets further.
    async fn read_state(&self, offset: Offset, isolation: Isolation) -> Option<message::Fetched> {
        let Host { sim, at, .. } = self.host;
        let (partition, max_bytes, wait) = (sim.state, 8 << 10, Duration::ZERO);
        let fetch =
            message::Fetch { call: 0, partition, offset, leader_epoch: None, isolation, max_bytes, wait };
        sim.cluster.sleep(Duration::from_millis(4)).await;
        let page = sim.cluster.with(|Cluster { brokers, world, .. }| brokers[*at].read_local(&fetch, world));
        page.ok().filter(|page| page.next_offset > offset)
    }

    /// Waits until it gets further.
    async fn read_source(&self, partition: TopicPartition, offset: Offset) -> message::Fetched {
        let cluster = self.host.sim.cluster;
        loop {
            match self.host.call(Request::Fetch(partition, offset), cluster.now() + TIMEOUT).await {
                Ok(Response::Fetched(page)) if page.next_offset > offset => return page,
                _ => cluster.sleep(BACKOFF.0).await,
            }
        }
    }
}

fn records(page: &message::Fetched, from: Offset) -> Vec<SourceRecord> {
    let record = |(offset, record): (Offset, semel_record::Record)| SourceRecord {
        offset,
        leader_epoch: Position::EARLIEST.leader_epoch,
        timestamp: record.timestamp.get(),
        key_hash: record.key.map_or(0, |key| key.iter().fold(1, |hash, byte| hash << 8 | u64::from(*byte))),
        content: record.value.unwrap_or_default(),
    };
    consumed(page).split_off(&from).into_iter().map(record).collect()
}
