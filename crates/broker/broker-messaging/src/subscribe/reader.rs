//! Reads one partition for a stream, a page at a time, within the stream's and the broker's memory.
//!
//! A reader that is behind reserves memory before it fetches. One that waits at the end of its partition reserves none, or idle
//! streams would use it all up; if there is none when records come, it drops them and fetches them again as one that is behind.

use std::{collections::VecDeque, pin::pin, sync::Arc, time::Duration};

use prost::Message as _;
use semel_messaging::start::{OutOfRange, StartAt};
use semel_model::{Offset, TopicPartition};
use semel_proto::v1::{self, Error, ErrorCode, list_offsets_request::Position};
use semel_runtime::budget::Permit;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, timeout},
};

use super::{
    fetcher::Fetcher,
    member::{Member, REQUEST_TIMEOUT},
};
use crate::{call::retry, error::is_transient, shares::principal};

const PAGE_BYTES: u32 = super::fetcher::PAGE_BYTES as u32;
/// What a stream with a backlog fetches, if its user has the memory for the buffers; and what the others fetch.
const FETCH_BYTES: i32 = 1 << 20;
const SMALL_FETCH_BYTES: i32 = 32 << 10;
/// Bytes of records that one stream holds for its caller.
const STREAM_READ_AHEAD_BYTES: usize = 8 << 20;
/// How long a reservation is kept for a request that a quota or an outage holds up.
const RESERVATION_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a leader holds a fetch that has no records.
const FETCH_WAIT_MS: i32 = 5000;

/// What the readers of one stream share.
pub(super) struct Source {
    member: Arc<Member>,
    fetcher: Fetcher,
    read_ahead: Arc<Semaphore>,
}

/// A partition between two pages.
pub(super) struct Reader {
    source: Arc<Source>,
    pub(super) partition: TopicPartition,
    /// The next to fetch; `None` until the group's offset is known.
    offset: Option<Offset>,
    is_behind: bool,
    has_fetched: bool,
}

/// Fetched records that wait for credit. It has none if only holes, markers and aborted records were left in the partition.
pub(crate) struct Page {
    pub(super) records: VecDeque<v1::Record>,
    pub(super) fetched_at: Instant,
    /// Goes on at `end`.
    pub(super) reader: Reader,
    /// Beyond the last record, and beyond markers and aborted records that follow it.
    end: Offset,
    _memory: Memory,
}

/// Permits of the stream and of the broker.
struct Memory(OwnedSemaphorePermit, Permit);

impl Source {
    pub(super) fn new(member: Arc<Member>) -> Self {
        let read_ahead = Arc::new(Semaphore::new(STREAM_READ_AHEAD_BYTES));
        Self { fetcher: Fetcher::new(member.call.clone()), member, read_ahead }
    }

    async fn reserve_page(&self) -> Option<Memory> {
        let of_stream = self.read_ahead.clone().acquire_many_owned(PAGE_BYTES).await.ok()?;
        let of_broker = self.member.call.read_ahead().acquire(PAGE_BYTES as usize).await;
        Some(Memory(of_stream, of_broker))
    }

    fn try_reserve(&self, bytes: u32) -> Option<Memory> {
        let of_stream = self.read_ahead.clone().try_acquire_many_owned(bytes).ok()?;
        let of_broker = self.member.call.read_ahead().try_acquire(bytes as usize)?;
        Some(Memory(of_stream, of_broker))
    }
}

impl Memory {
    fn shrink_to(mut self, bytes: u32) -> Self {
        drop(self.0.split(self.0.num_permits().saturating_sub(bytes as usize)));
        self.1.resize(bytes as usize);
        self
    }
}

impl Page {
    /// The offset of the first record that is not delivered.
    pub(super) fn position(&self) -> Offset {
        self.records.front().map_or(self.end, |record| Offset(record.offset))
    }

    /// Frees the memory; what was not delivered is fetched again.
    pub(super) fn into_reader(self) -> Reader {
        let (offset, is_behind) = (Some(self.position()), self.reader.is_behind || !self.records.is_empty());
        Reader { offset, is_behind, ..self.reader }
    }
}

impl Reader {
    pub(super) const fn new(source: Arc<Source>, partition: TopicPartition) -> Self {
        Self { source, partition, offset: None, is_behind: true, has_fetched: false }
    }

    /// Waits for committed records.
    pub(super) async fn next_page(mut self) -> Result<Page, Error> {
        let mut offset = match self.offset {
            Some(offset) => offset,
            None => self.in_turn(self.first_offset()).await?,
        };
        loop {
            let (response, reserved) = match self.fetch_reserved(offset).await {
                Err(error) if error.error_code() == ErrorCode::OffsetOutOfRange => {
                    offset = self.in_turn(self.begin_again(offset)).await?;
                    continue;
                }
                result => result?,
            };
            self.has_fetched = true;
            let end = Offset(response.next_offset).max(offset);
            self.is_behind = offset < end && end.get() < response.last_stable_offset;
            self.source
                .member
                .call
                .buffers
                .iter()
                .try_for_each(|buffers| buffers.fit(response.encoded_len().min(PAGE_BYTES as usize)))?;
            let records = response.records.unwrap_or_default().records;
            if records.is_empty() && (end == offset || self.is_behind) {
                offset = end;
                continue;
            }
            let bytes = size_in_memory(&records);
            match reserved.map(|memory| memory.shrink_to(bytes)).or_else(|| self.source.try_reserve(bytes)) {
                Some(_memory) => {
                    let (records, fetched_at) = (records.into(), Instant::now());
                    return Ok(Page { records, fetched_at, reader: self, end, _memory });
                }
                None => self.is_behind = true,
            }
        }
    }

    /// Paces a user's lookups. One that is held up makes way for those of other partitions.
    async fn in_turn<T>(&self, lookup: impl Future<Output = T>) -> T {
        let call = &self.source.member.call;
        let permit = call.node.lookups.of(principal(&call.context)).acquire(1).await;
        holding(Some(permit), Box::pin(lookup)).await.0
    }

    async fn fetch_reserved(&self, offset: Offset) -> Result<(v1::FetchResponse, Option<Memory>), Error> {
        let reserved = if self.is_behind { self.source.reserve_page().await } else { None };
        let (response, reserved) = holding(reserved, pin!(self.fetch(offset))).await;
        Ok((response?, reserved))
    }

    async fn fetch(&self, offset: Offset) -> Result<v1::FetchResponse, Error> {
        let Source { member, fetcher, .. } = &*self.source;
        let has_backlog = self.is_behind && self.has_fetched;
        let is_large = member
            .call
            .buffers
            .as_ref()
            .is_none_or(|buffers| buffers.afford(FETCH_BYTES as usize, has_backlog));
        let request = &v1::FetchRequest {
            topic: member.subscription.topic_of(self.partition),
            partition: self.partition.partition.get(),
            offset: offset.get(),
            isolation: v1::Isolation::ReadCommitted.into(),
            stop_at_end: self.is_behind,
            max_bytes: if is_large { FETCH_BYTES } else { SMALL_FETCH_BYTES },
            ..Default::default()
        };
        let fetch = |address| fetcher.fetch(address, request.clone(), FETCH_WAIT_MS);
        // A partition without a leader, or a quota, is no reason to take the other partitions away.
        loop {
            let attempt = || member.call.at_leader(self.partition, fetch);
            match retry(Instant::now() + 2 * REQUEST_TIMEOUT, attempt).await {
                Err(error) if is_transient(&error) => {
                    tracing::info!(%error, topic = request.topic, request.partition, "a subscription is waiting");
                }
                result => return result,
            }
        }
    }

    async fn first_offset(&self) -> Result<Offset, Error> {
        let member = &self.source.member;
        if let Some(committed) = member.committed_offset(self.partition).await? {
            return Ok(committed);
        }
        Ok(match member.start(self.partition).await? {
            StartAt::Earliest => self.list_offset(Position::Earliest).await?,
            StartAt::Latest => {
                let offset = self.list_offset(Position::Latest).await?;
                member.commit_start(self.partition, offset).await?;
                offset
            }
        })
    }

    /// Where to go on from an offset that the partition does not have. Only a group without a position can.
    async fn begin_again(&self, offset: Offset) -> Result<Offset, Error> {
        if !self.has_fetched
            && let first = self.first_offset().await?
            && first > offset
        {
            return Ok(first);
        }
        let (subscription, earliest) =
            (&self.source.member.subscription, self.list_offset(Position::Earliest).await?);
        let (topic, partition) = (subscription.topic_of(self.partition), self.partition.partition.get());
        let place = match OutOfRange::of(offset, earliest, self.has_fetched) {
            OutOfRange::Truncated => {
                return Err(Error::new(
                    ErrorCode::OffsetNotAvailable,
                    format!("{topic}-{partition} was truncated below {offset}"),
                ));
            }
            OutOfRange::Deleted => "before the start",
            OutOfRange::BeyondEnd => "beyond the end",
        };
        let why = format!(
            "the offset {offset} of group {:?} is {place} of {topic}-{partition}: stop its members, then run \
             `semel group reset-offsets GROUP --topic {topic} --partition {partition} --to POSITION`",
            subscription.group_id
        );
        Err(Error::new(ErrorCode::OffsetOutOfRange, why))
    }

    async fn list_offset(&self, position: Position) -> Result<Offset, Error> {
        let Member { call, subscription, .. } = &*self.source.member;
        let topic = subscription.topic_of(self.partition);
        let list = || {
            call.list_offset(
                topic.clone(),
                self.partition,
                v1::list_offsets_request::query::At::Position(position.into()),
                v1::Isolation::ReadCommitted,
            )
        };
        Ok(Offset(retry(Instant::now() + REQUEST_TIMEOUT, list).await?.offset))
    }
}

/// Awaits a request, and returns the reservation with its result. The reservation is released after [`RESERVATION_TIMEOUT`].
async fn holding<T, R>(reserved: Option<R>, mut request: impl Future<Output = T> + Unpin) -> (T, Option<R>) {
    if let Ok(result) = timeout(RESERVATION_TIMEOUT, &mut request).await {
        return (result, reserved);
    }
    drop(reserved);
    (request.await, None)
}

/// A single record beyond [`PAGE_BYTES`] counts as that much: it holds its memory by itself.
fn size_in_memory(records: &[v1::Record]) -> u32 {
    let size = |record: &v1::Record| {
        size_of::<v1::Record>() + record.headers.len() * size_of::<v1::Header>() + record.encoded_len()
    };
    u32::try_from(records.iter().map(size).sum::<usize>()).map_or(PAGE_BYTES, |bytes| bytes.min(PAGE_BYTES))
}
