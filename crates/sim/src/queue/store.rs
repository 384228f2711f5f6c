//! An owner's reads and writes (the shell's `QueueLog`, `store` and `reader`).

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
    time::Duration,
};

use bytes::Bytes;
use semel_kafka_wire::ErrorCode;
use semel_messaging::{
    error::RequestError,
    queue::{
        CallId, Fetch, Fetched, Key, Loader, Position, Queue, Read, Reply, SourcePartition, SourceRecord,
        Transaction, Write,
        driver::{self, BACKOFF, Host as _, HostError, TransactionError, Trouble},
    },
};
use semel_metadata::queue::QueuePolicy;
use semel_model::{LeaderEpoch, Offset, PartitionIndex, Timestamp, TopicPartition};
use semel_partition::Isolation;

use super::{
    QueueFlaw,
    host::{Entry, Host, TIMEOUT, Writer},
    owner::ReplySlot,
};
use crate::{
    client::messaging::rpc::{Request, Response},
    cluster::Cluster,
    message::{self, Message, Produce},
    truth::mirrored::consumed,
};

/// In one batch.
const ATTACHMENTS: usize = 4;

/// The value of one result.
pub(super) type Output = Vec<u8>;

/// One leadership of the state partition.
pub(super) struct QueueLog<'a> {
    pub(super) host: &'a Host<'a>,
    leadership: (u64, LeaderEpoch),
    pub(super) queue: RefCell<Option<Queue<Output>>>,
    pub(super) callers: RefCell<BTreeMap<CallId, ReplySlot>>,
    pub(super) is_out_of_memory: Cell<bool>,
    /// While a flaw has told the loop of a write that is not committed yet.
    pub(super) holds_replies: Cell<bool>,
}

/// A failed request.
#[derive(Debug)]
pub(super) struct Failed(RequestError);

impl HostError for Failed {
    fn text(&self) -> String {
        format!("{:?}", self.0)
    }

    fn refuses_outputs(&self) -> bool {
        self.0.output_fault().is_some()
    }

    fn is_transient(&self) -> bool {
        self.0.is_transient()
    }
}

impl driver::Host for QueueLog<'_> {
    type Output = Output;
    type Error = Failed;

    fn name(&self) -> &str {
        "simulated"
    }

    fn now(&self) -> Timestamp {
        self.host.sim.cluster.world(|world| world.wall(self.host.node))
    }

    async fn sleep(&self, duration: Duration) {
        // A timer may be late, which lets other requests overtake a repeated one.
        self.host.sim.pause(duration, duration + BACKOFF.max).await;
    }

    fn is_current(&self) -> bool {
        let Host { sim, at, .. } = self.host;
        sim.cluster.with(|cluster| cluster.brokers[*at].leadership(sim.state)) == Some(self.leadership)
    }

    fn plan(&self) -> Option<(QueuePolicy, Vec<SourcePartition>)> {
        self.host.sim.cluster.world(|world| {
            Some((world.truth.queue().policy.clone(), world.truth.queue().source_partitions()))
        })
    }

    fn loader(&self) -> Loader {
        let Host { sim, at, .. } = self.host;
        let log =
            sim.cluster.with(|cluster| cluster.brokers[*at].local(sim.state)).expect("a leader has its log");
        Loader::new(
            log.bounds.start,
            if sim.has(QueueFlaw::ServedBeforeLoaded) { log.bounds.stable } else { log.log_end },
        )
    }

    async fn load_from(&self, mut loader: Loader, from: Offset) -> Result<Loader, Failed> {
        let Some(page) = self.read_state(from, Isolation::ReadCommitted).await else { return Ok(loader) };
        for (offset, record) in consumed(&page).split_off(&from) {
            let (key, value) = (record.key.unwrap_or_default(), record.value.unwrap_or_default());
            loader.apply(offset, &key, &value).expect("only owners write the state");
        }
        loader.advance(page.next_offset);
        Ok(loader)
    }

    async fn finish(
        &self,
        loader: Loader,
        policy: QueuePolicy,
        _: &mut [SourcePartition],
    ) -> Result<Queue<Output>, Failed> {
        Ok(loader.finish(
            policy,
            self.now(),
            self.host.sim.cluster.world(|world| world.random.next()),
            |_| true,
        ))
    }

    async fn write(&self, write: &Write) -> Result<Vec<Offset>, Failed> {
        let writer = Writer::plain(self.host.sim.cluster.now() + TIMEOUT);
        self.append(&write.rows, &writer).await.map_err(Failed)?;
        let mut offsets = Vec::new();
        for batch in write.attachments.chunks(ATTACHMENTS) {
            let base = self.append(batch, &writer).await.map_err(Failed)?;
            offsets.extend((0..batch.len() as i64).map(|index| base.plus(index)));
        }
        Ok(offsets)
    }

    async fn commit(&self, transaction: Transaction<Output>) -> Result<(), TransactionError<Failed>> {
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
                sim.cluster.sleep(BACKOFF.first).await;
            }
            if self.is_fenced() {
                return Err(ErrorCode::NotLeaderOrFollower.into());
            }
            host.produce(sink, &results, writer).await.map(drop)
        };
        host.transact(write).await.map_err(|(error, is_uncertain)| TransactionError {
            error: Failed(error),
            is_uncertain: is_uncertain && !sim.has(QueueFlaw::UnknownTakenForAborted),
        })
    }

    /// Sources lose no records here.
    async fn fetch(&self, Fetch { partition, position, .. }: Fetch, _: bool) -> Result<Fetched, Failed> {
        if position.offset < Offset::ZERO {
            return Ok(Fetched::StartsAt(Offset::ZERO));
        }
        let page = self.read_source(partition, position.offset).await;
        let next = Position { offset: page.next_offset, ..Position::EARLIEST };
        Ok(Fetched::Page { records: records(&page, position.offset), next, end: page.last_stable_offset })
    }

    async fn read(
        &self,
        Read { partition, offset, .. }: Read,
    ) -> Result<(Vec<SourceRecord>, Offset), Failed> {
        let page = match partition {
            Some(source) => Some(self.read_source(source, offset).await),
            None => self.read_state(offset, Isolation::ReadUncommitted).await,
        };
        let page = page.ok_or(Failed(ErrorCode::RequestTimedOut.into()))?;
        Ok((records(&page, offset), page.next_offset))
    }

    fn with<T>(&self, work: impl FnOnce(&mut Queue<Output>) -> T) -> T {
        work(self.queue.borrow_mut().as_mut().expect("the queue is loaded"))
    }

    fn send_replies(&self, now: Timestamp) {
        let replies =
            if self.holds_replies.get() { Vec::new() } else { self.with(|queue| queue.take_replies()) };
        for reply in replies {
            let (Reply::Leased(id, _) | Reply::Settled((id, _), _) | Reply::Redriven(id, _)) = reply;
            match (self.callers.borrow_mut().remove(&id).expect("a call gets one reply"), reply) {
                (slot, Reply::Leased(_, leases)) if Rc::strong_count(&slot) == 1 => {
                    self.with(|queue| leases.iter().for_each(|lease| queue.undelivered(now, lease.receipt)));
                }
                (slot, reply) => slot.set(Some(reply)),
            }
        }
    }

    fn is_out_of_memory(&self, _: usize) -> bool {
        self.is_out_of_memory.get()
    }

    fn report(&self, _: Trouble<Failed>) {}
}

impl<'a> QueueLog<'a> {
    /// Waits until the broker leads.
    pub(super) async fn open(host: &'a Host<'a>) -> Self {
        let leadership = host
            .sim
            .cluster
            .until(|cluster: &mut Cluster| cluster.brokers[host.at].leadership(host.sim.state))
            .await;
        let (queue, callers, is_out_of_memory, holds_replies) = Default::default();
        Self { host, leadership, queue, callers, is_out_of_memory, holds_replies }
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
                _ => cluster.sleep(BACKOFF.first).await,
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
