//! The owners' reads of sources and state topics, with the node's rights. A caller's rights are checked when it asks for jobs.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use futures::future::join_all;
use prost::Message as _;
use semel_broker_ops::CLIENT_THREADS;
use semel_messaging::queue::{Fetch, Fetched, Position, SourceRecord};
use semel_model::{LeaderEpoch, Offset, OffsetRange, ProducerId, TopicPartition};
use semel_proto::v1::{
    self, Error, ErrorCode, Isolation,
    list_offsets_request::{self, Query, query::At},
};
use semel_record::{
    BatchError, BatchHeader, BatchHeaders, DecodeLimits, RecordHeader, Visible, VisibleRecords,
};
use semel_runtime::budget::{Budget, Permit, Principal, Share, memory};
use tokio::time::{Instant, timeout};
use twox_hash::XxHash3_64;

use crate::{
    call::{Call, leader_address, retry, timed_out},
    error::not_found,
    subscribe::fetcher::{Fetcher, PAGE_BYTES},
};

/// How long a leader holds a fetch that has no records.
const FETCH_WAIT_MS: i32 = 60_000;
/// For a request that waits for no records.
const TIMEOUT: Duration = Duration::from_secs(10);
/// For the ends of partitions, which only improve a count.
const ENDS_TIMEOUT: Duration = Duration::from_millis(500);

/// Shared by all queues of a broker.
pub(super) struct Reader {
    pub(super) call: Call,
    fetcher: Fetcher,
    /// The batches that await their decoding.
    memory: Share,
    /// By topic, so that one with costly batches does not hold up the others. Each makes a page.
    decoders: Budget,
}

/// What a read is for.
#[derive(Clone, Copy)]
pub(super) enum Content {
    /// Committed records, each as an encoded [`v1::Record`].
    Jobs,
    /// The values of a state topic. Copies and errors are in no transaction, and may follow an open one.
    Values,
}

impl Reader {
    pub(super) fn new(call: Call) -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Self {
            fetcher: Fetcher::new(call.clone()),
            call,
            memory: Budget::of_memory(memory::QUEUE_FETCHES, 256 << 20).of(Principal::Node),
            decoders: Budget::new("queue_decoders", cores.clamp(2, 4)),
        }
    }

    /// One attempt to get a source's next records.
    pub(super) async fn fetch(
        &self,
        Fetch { partition, position, max_bytes, .. }: Fetch,
        waits: bool,
    ) -> Result<Fetched, Error> {
        if self.call.node.image().topic(partition.topic).is_none() {
            return Ok(Fetched::Deleted);
        }
        if position.offset < Offset::ZERO {
            return Ok(Fetched::StartsAt(self.start(partition).await?));
        }
        let fetched = self
            .held_batches(
                partition,
                position.offset,
                Isolation::ReadCommitted,
                max_bytes,
                if waits { FETCH_WAIT_MS } else { 0 },
            )
            .await;
        let (topic, response, _memory) = match fetched {
            Err(error) if error.error_code() == ErrorCode::OffsetOutOfRange => {
                return self.reset(partition, position).await?.ok_or(error);
            }
            result => result?,
        };
        if headers(&response).next().is_some_and(|first| first.leader_epoch > position.leader_epoch) {
            let offset = self.epoch_end(partition, position, Offset(response.log_start_offset)).await?;
            if offset < position.offset {
                return Ok(Fetched::TruncatedTo(offset));
            }
        }
        let end = Offset(response.last_stable_offset);
        let (records, next) = self.decode(topic, response, position, Content::Jobs).await?;
        Ok(Fetched::Page { records, next, end })
    }

    /// The records from an offset that was committed, and the offset up to which they are complete.
    pub(super) async fn read(
        &self,
        partition: TopicPartition,
        offset: Offset,
        content: Content,
        max_bytes: usize,
    ) -> Result<(Vec<SourceRecord>, Offset), Error> {
        match self.held_batches(partition, offset, Isolation::ReadUncommitted, max_bytes, 0).await {
            Err(error) if error.error_code() == ErrorCode::OffsetOutOfRange => {
                Ok((Vec::new(), self.start(partition).await?.max(offset.next())))
            }
            Err(error) => Err(error),
            Ok((_, response, _)) if response.batches.is_empty() => {
                // A new leader refuses this until its high watermark is complete.
                let is_beyond = self.end(partition, Isolation::ReadUncommitted).await?.offset <= offset;
                let is_gone = is_beyond || response.high_watermark > offset.get();
                is_gone.then(|| (Vec::new(), offset.next())).ok_or_else(timed_out)
            }
            Ok((topic, response, _memory)) => {
                let from = Position { offset, ..Position::EARLIEST };
                self.decode(topic, response, from, content)
                    .await
                    .map(|(records, next)| (records, next.offset))
            }
        }
    }

    /// A state topic's committed batches. It waits a moment for an open transaction to end.
    pub(super) async fn state(
        &self,
        partition: TopicPartition,
        offset: Offset,
    ) -> Result<v1::FetchResponse, Error> {
        Ok(self.batches(partition, offset, Isolation::ReadCommitted, 4 << 20, 1000).await?.1)
    }

    /// Where a partition ends, and its leader's epoch.
    pub(super) async fn end(
        &self,
        partition: TopicPartition,
        isolation: Isolation,
    ) -> Result<Position, Error> {
        self.list_offset(partition, list_offsets_request::Position::Latest, isolation).await
    }

    /// The first committed record with this time or a later one.
    pub(super) async fn offset_at(
        &self,
        partition: TopicPartition,
        time: semel_model::Timestamp,
    ) -> Result<Option<Offset>, Error> {
        let list = || async {
            self.call
                .list_offset(
                    self.name_of(partition)?,
                    partition,
                    At::TimestampMs(time.get()),
                    Isolation::ReadCommitted,
                )
                .await
        };
        let found = retry(Instant::now() + TIMEOUT, list).await?;
        Ok((found.offset >= 0).then_some(Offset(found.offset)))
    }

    /// The last stable offsets of those partitions whose leaders answer at once.
    pub(super) async fn ends<T: Copy>(&self, partitions: Vec<(T, TopicPartition)>) -> Vec<(T, Offset)> {
        let (image, mut by_leader) = (self.call.node.image(), BTreeMap::<_, Vec<_>>::new());
        for (tag, partition) in partitions {
            if let Ok((address, query)) = leader_address(&image, partition).and_then(|address| {
                Ok((address, self.query(partition, list_offsets_request::Position::Latest)?))
            }) {
                by_leader.entry(address).or_default().push((tag, query));
            }
        }
        let ask = |(address, queries): (_, Vec<(T, Query)>)| async move {
            let (tags, queries): (Vec<_>, _) = queries.into_iter().unzip();
            let answers =
                timeout(ENDS_TIMEOUT, self.call.list_offsets(address, queries, Isolation::ReadCommitted))
                    .await;
            let answers = tags.into_iter().zip(answers.into_iter().flatten().flatten());
            answers.filter(|(_, found)| found.error.is_none()).map(|(tag, found)| (tag, Offset(found.offset)))
        };
        join_all(by_leader.into_iter().map(ask)).await.into_iter().flatten().collect()
    }

    /// Where to go on from an offset that the partition does not have; `None` if its leader may be outdated.
    async fn reset(&self, partition: TopicPartition, position: Position) -> Result<Option<Fetched>, Error> {
        let start = self.start(partition).await?;
        if position.offset < start {
            return Ok(Some(Fetched::StartsAt(start)));
        }
        let end = self.end(partition, Isolation::ReadUncommitted).await?;
        let is_later = end.leader_epoch > position.leader_epoch
            || position.leader_epoch == Position::EARLIEST.leader_epoch;
        if !is_later || end.offset >= position.offset {
            return Ok(None);
        }
        Ok(Some(Fetched::TruncatedTo(
            self.epoch_end(partition, Position { offset: end.offset, ..position }, start).await?,
        )))
    }

    /// The first offset below the position that has a later leader epoch, or the position's own.
    async fn epoch_end(
        &self,
        partition: TopicPartition,
        position: Position,
        start: Offset,
    ) -> Result<Offset, Error> {
        let (mut low, mut high) = (start.get(), position.offset.get());
        // Nearly always nothing was truncated, which the last offset shows.
        let mut probe = high - 1;
        while low < high {
            let (_, response) =
                self.batches(partition, Offset(probe), Isolation::ReadUncommitted, 1, 0).await?;
            if headers(&response).next().ok_or_else(timed_out)?.leader_epoch > position.leader_epoch {
                high = probe;
            } else {
                low = probe + 1;
            }
            probe = low.midpoint(high);
        }
        Ok(Offset(high))
    }

    pub(super) async fn start(&self, partition: TopicPartition) -> Result<Offset, Error> {
        let start =
            self.list_offset(partition, list_offsets_request::Position::Earliest, Isolation::ReadCommitted);
        Ok(start.await?.offset)
    }

    async fn decode(
        &self,
        topic: String,
        response: v1::FetchResponse,
        from: Position,
        content: Content,
    ) -> Result<(Vec<SourceRecord>, Position), Error> {
        let _turn = self.decoders.of(Principal::User(topic.as_str().into())).acquire(1).await;
        offload(move || decode(&topic, &response, from, content)).await
    }

    /// [`batches`](Self::batches) with their memory. A fetch that waits for records reserves none, or idle queues would use it all up.
    async fn held_batches(
        &self,
        partition: TopicPartition,
        offset: Offset,
        isolation: Isolation,
        max_bytes: usize,
        wait_ms: i32,
    ) -> Result<(String, v1::FetchResponse, Permit), Error> {
        let (topic, response) = self.batches(partition, offset, isolation, max_bytes, wait_ms).await?;
        let bytes = response.batches.len();
        if let Some(memory) = self.memory.try_acquire(bytes) {
            return Ok((topic, response, memory));
        }
        drop(response);
        let mut memory = self.memory.acquire(bytes).await;
        let (topic, response) = self.batches(partition, offset, isolation, bytes.min(max_bytes), 0).await?;
        memory.resize(response.batches.len());
        Ok((topic, response, memory))
    }

    /// The topic's name, and the batches.
    async fn batches(
        &self,
        partition: TopicPartition,
        offset: Offset,
        isolation: Isolation,
        max_bytes: usize,
        wait_ms: i32,
    ) -> Result<(String, v1::FetchResponse), Error> {
        let topic = self.name_of(partition)?;
        let request = v1::FetchRequest {
            topic: topic.clone(),
            partition: partition.partition.get(),
            offset: offset.get(),
            isolation: isolation.into(),
            encoding: v1::fetch_request::Encoding::Batches.into(),
            max_bytes: max_bytes as i32,
            stop_at_end: wait_ms == 0,
            ..Default::default()
        };
        let fetch = self.call.at_leader(partition, |address| self.fetcher.fetch(address, request, wait_ms));
        let limit = Duration::from_millis(wait_ms.unsigned_abs().into()) + 6 * TIMEOUT;
        let response = timeout(limit, fetch).await.map_err(|_| timed_out())??;
        // The request names the topic, and another may have that name by now.
        self.name_of(partition)?;
        Ok((topic, response))
    }

    async fn list_offset(
        &self,
        partition: TopicPartition,
        position: list_offsets_request::Position,
        isolation: Isolation,
    ) -> Result<Position, Error> {
        let list = || async {
            self.call
                .list_offset(self.name_of(partition)?, partition, At::Position(position.into()), isolation)
                .await
        };
        let found = retry(Instant::now() + TIMEOUT, list).await?;
        Ok(Position { offset: Offset(found.offset), leader_epoch: LeaderEpoch(found.leader_epoch) })
    }

    fn query(
        &self,
        partition: TopicPartition,
        position: list_offsets_request::Position,
    ) -> Result<Query, Error> {
        Ok(Query {
            topic: self.name_of(partition)?,
            partition: partition.partition.get(),
            at: Some(At::Position(position.into())),
        })
    }

    fn name_of(&self, partition: TopicPartition) -> Result<String, Error> {
        let name = self.call.node.image().topic(partition.topic).map(|topic| topic.name.to_string());
        name.ok_or_else(|| not_found("its topic was deleted"))
    }
}

/// Decompression is bounded in memory, not in time, so it leaves the network's threads.
pub(super) async fn offload<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    CLIENT_THREADS.offload(Principal::Node, work).await.map_err(|failure| failure.to_grpc())?
}

/// A response's records from an offset on, without markers and aborted transactions.
pub(super) fn visible(response: &v1::FetchResponse, from: Offset) -> VisibleRecords {
    let aborted = response.aborted.iter().map(|one| (Offset(one.first_offset), ProducerId(one.producer_id)));
    let range = OffsetRange { start: from, end: Offset(i64::MAX) };
    VisibleRecords::new(response.batches.clone(), aborted, range, DecodeLimits::default())
}

pub(super) fn unreadable(records: &VisibleRecords, error: &BatchError) -> Error {
    let why = format!("cannot read offset {}: {error}", records.position());
    Error { retriable: false, ..Error::new(ErrorCode::CorruptMessage, why) }
}

fn headers(response: &v1::FetchResponse) -> impl Iterator<Item = BatchHeader> {
    BatchHeaders::new(&response.batches).filter_map(|header| Some(header.ok()?.1))
}

fn decode(
    topic: &str,
    response: &v1::FetchResponse,
    from: Position,
    content: Content,
) -> Result<(Vec<SourceRecord>, Position), Error> {
    let (mut records, mut bytes, mut batches) = (Vec::<SourceRecord>::new(), 0, headers(response).peekable());
    let seed = XxHash3_64::oneshot(topic.as_bytes());
    let mut visible = visible(response, from.offset);
    loop {
        let next = if bytes < PAGE_BYTES { visible.peek() } else { Ok(None) };
        let fits = next.as_ref().is_ok_and(|next| bytes + next.map_or(0, |next| next.bytes) < PAGE_BYTES);
        if let Some(last) = records.last().filter(|_| !fits) {
            let next = Position { offset: last.offset.next(), leader_epoch: last.leader_epoch };
            return Ok((records, next));
        }
        let next = next.map_err(|error| unreadable(&visible, &error))?;
        let Some(Visible { offset, record }) = next.and_then(|_| visible.take_peeked()) else { break };
        while batches.next_if(|batch| batch.next_offset() <= offset).is_some() {}
        let (timestamp, leader_epoch) =
            (record.timestamp.get(), batches.peek().map_or(from.leader_epoch, |batch| batch.leader_epoch));
        let key_hash = record.key.as_ref().map_or(0, |key| XxHash3_64::oneshot_with_seed(seed, key).max(1));
        let content = match content {
            Content::Jobs => encode(record),
            Content::Values => Bytes::copy_from_slice(&record.value.unwrap_or_default()),
        };
        bytes += size_of::<SourceRecord>() + content.len();
        records.push(SourceRecord { offset, leader_epoch, timestamp, key_hash, content });
    }
    let leader_epoch = batches.last().map_or(from.leader_epoch, |last| last.leader_epoch);
    Ok((records, Position { offset: Offset(response.next_offset).max(from.offset), leader_epoch }))
}

fn encode(record: semel_record::Record) -> Bytes {
    let header =
        |RecordHeader { key, value }| v1::Header { key: String::from_utf8_lossy(&key).into_owned(), value };
    let headers = record.headers.into_iter().map(header).collect();
    let timestamp_ms = Some(record.timestamp.get());
    v1::Record { key: record.key, value: record.value, headers, timestamp_ms, offset: 0 }
        .encode_to_vec()
        .into()
}
