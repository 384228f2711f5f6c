//! The source of an event stream: one partition, or all partitions of a topic in turn.
//!
//! Each of several partitions is either in `ready` or watched by a task. A stream holds one page at a time, and a few small responses,
//! however many partitions it reads and however slow its client is.

use std::{collections::VecDeque, io::Write as _, sync::LazyLock, time::Duration};

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use hyper::StatusCode;
use semel_model::{Offset, PartitionIndex, TopicId, lineage::Outlived};
use semel_proto::{error::reason::TOPIC_RESTORED, v1};
use semel_runtime::budget::{Budget, Permit, Share, memory};
use serde::Serialize;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, sleep_until},
};

use crate::{
    PartitionReader,
    rest::{
        cursor::{Cursor, Fetched, Page},
        event_id::{EventId, PARTITIONS_MAX},
        problem::Problem,
        read_options::{ReadOptions, Start},
        record_json::{Encoded, Encoding},
        request::ApiRequest,
    },
};

/// How long one fetch waits. Rights are checked after each.
const WATCH_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_secs(1);
const LOOKUPS_AT_ONCE: usize = 16;
/// The most that the ids add to the events of one page.
const ID_BYTES_MAX: usize = 1 << 20;
/// What a stream holds for each of its partitions while it waits.
const PARTITION_BYTES: usize = 7 << 10;

static STREAMS: LazyLock<Budget> = LazyLock::new(|| Budget::of_memory(memory::REST_STREAMS, usize::MAX));

pub(crate) struct Feed {
    request: ApiRequest,
    encoding: Encoding,
    log_id: TopicId,
    /// How many more records the request takes.
    remaining: usize,
    /// Whether it reads all partitions, including those that are added later.
    is_whole_topic: bool,
    /// Whether the ids have the form for a whole topic.
    has_whole_topic_ids: bool,
    /// Not empty. For a whole topic, by partition.
    cursors: Vec<Cursor>,
    ready: VecDeque<Watched>,
    watched: JoinSet<Watched>,
    held: Permit,
}

/// A cursor's index, and the result of [`Cursor::watch`].
type Watched = (usize, Result<Option<Fetched>, Problem>);

#[derive(Serialize)]
struct EventJson<'a> {
    partition: i32,
    #[serde(flatten)]
    record: Encoded<'a, v1::Record>,
}

impl Feed {
    pub(crate) async fn open(
        request: ApiRequest,
        options: ReadOptions,
        resumed: Option<EventId>,
        memory: Share,
    ) -> Result<Self, Problem> {
        let names_all = request.parameters.get("partition").is_some_and(|value| value == "all");
        let partition = if names_all { None } else { request.parameters.partition()? };
        let reader =
            request.call.reader(&request.name, partition.unwrap_or(0), options.isolation, memory).await?;
        let count = if partition.is_some() { 1 } else { partition_count(&reader)? };
        let has_whole_topic_ids = names_all || count > 1 || resumed.as_ref().is_some_and(|id| id.is_of_topic);
        let starts = match (resumed, options.start) {
            _ if has_whole_topic_ids && partition.is_some() => {
                return Err(Problem::invalid(
                    "Last-Event-ID is from a stream of the whole topic: remove partition",
                ));
            }
            (Some(id), _) => resumed_starts(&id, &reader, count)?,
            (None, Start::Offset(_)) if count > 1 => {
                return Err(Problem::invalid(format!(
                    "the topic has {count} partitions: set partition, or set offset to earliest or latest"
                )));
            }
            (None, start) => vec![start; count],
        };
        let held = STREAMS
            .of(request.call.principal())
            .try_acquire(count * PARTITION_BYTES)
            .ok_or_else(too_many_streams)?;
        let open = |(index, start)| Cursor::open(reader.of_partition(index), start);
        let cursors = stream::iter((reader.index()..).zip(starts)).map(open).buffered(LOOKUPS_AT_ONCE);
        let mut feed = Self {
            cursors: cursors.try_collect().await?,
            request,
            encoding: options.encoding,
            log_id: reader.lineage().log_id,
            remaining: options.limit.unwrap_or(usize::MAX),
            is_whole_topic: partition.is_none(),
            has_whole_topic_ids,
            ready: VecDeque::new(),
            watched: JoinSet::new(),
            held,
        };
        if feed.cursors.len() > 1 {
            (0..feed.cursors.len()).for_each(|index| feed.watch(index, Duration::ZERO));
        }
        Ok(feed)
    }

    /// Whether the request has all its records, or the broker stops.
    pub(crate) fn has_ended(&self) -> bool {
        self.remaining == 0 || self.request.stop.is_cancelled()
    }

    /// The events of the next records, or after `wait` only the position.
    pub(crate) async fn next_events(&mut self, wait: Duration) -> Result<Bytes, Problem> {
        let deadline = Instant::now() + wait;
        loop {
            self.add_partitions()?;
            let turn = self.next_turn(deadline).await;
            self.request.login.review().await?;
            if let Some((index, fetched)) = turn {
                match self.write(index, fetched).await {
                    Ok(Some(events)) => return Ok(events),
                    Ok(None) => {}
                    Err(problem) => return Err(self.pause(index, problem).await),
                }
            }
            // Leaders wait for whole milliseconds.
            if deadline.saturating_duration_since(Instant::now()).as_millis() == 0 || self.has_ended() {
                return Ok(self.keep_alive());
            }
        }
    }

    /// A new partition is read from offset 0, so that a record which retention has already deleted is reported.
    fn add_partitions(&mut self) -> Result<(), Problem> {
        let (reader, known) = (self.cursors[0].reader.clone(), self.cursors.len());
        let count = if self.is_whole_topic { partition_count(&reader)? } else { known };
        if count > known {
            self.held.resize(count * PARTITION_BYTES);
            self.has_whole_topic_ids = true;
            let added =
                (known..count).map(|index| Cursor { reader: reader.of_partition(index as i32), offset: 0 });
            self.cursors.extend(added);
            let first_unwatched = if known == 1 { 0 } else { known };
            (first_unwatched..count).for_each(|index| self.watch(index, Duration::ZERO));
        }
        Ok(())
    }

    /// A cursor's index, and what it has read. `None` at the deadline, when the broker stops, or if partitions are added.
    async fn next_turn(&mut self, deadline: Instant) -> Option<(usize, Result<Fetched, Problem>)> {
        let (reader, count) = (self.cursors[0].reader.clone(), self.cursors.len());
        let grown = reader.until_more_partitions(count);
        if let [only] = &mut self.cursors[..] {
            let wait = deadline.saturating_duration_since(Instant::now());
            return tokio::select! {
                fetched = only.poll(&self.request, self.remaining, wait) => Some((0, fetched)),
                () = grown, if self.is_whole_topic => None,
            };
        }
        while let Some(joined) = self.watched.try_join_next() {
            self.ready.push_back(joined.expect("a watch neither panics nor is aborted"));
        }
        let (index, watched) = match self.ready.pop_front() {
            Some(ready) => ready,
            None => tokio::select! {
                Some(joined) = self.watched.join_next() => joined.expect("a watch neither panics nor is aborted"),
                () = grown => return None,
                () = sleep_until(deadline) => return None,
                () = self.request.stop.cancelled() => return None,
            },
        };
        Some(match watched.transpose() {
            Some(fetched) => (index, fetched),
            None => {
                let limit = self.page_limit();
                (index, self.cursors[index].poll(&self.request, limit, Duration::ZERO).await)
            }
        })
    }

    /// Moves a cursor past what it has read, and returns the events, if there are any.
    async fn write(
        &mut self,
        index: usize,
        fetched: Result<Fetched, Problem>,
    ) -> Result<Option<Bytes>, Problem> {
        let page = self.cursors[index].page(fetched?, self.page_limit());
        let (count, next_offset) = (page.records.len(), page.next_offset);
        let has_more = count > 0 && next_offset < page.end_offset;
        let mut events = None;
        if count > 0 {
            let (id, partition, encoding) = (self.id(), self.cursors[index].reader.index(), self.encoding);
            let bytes = page.estimated_bytes() + count * id.next_offsets.len() * size_of::<i64>();
            let write = move || as_events(&page, id, index, partition, encoding);
            events = Some(self.request.charged_page(self.request.compute(bytes, write).await??));
        }
        self.cursors[index].offset = next_offset;
        self.remaining -= count;
        match self.cursors.len() {
            1 => {}
            _ if has_more => self.ready.push_back((index, Ok(None))),
            _ => self.watch(index, Duration::ZERO),
        }
        Ok(events)
    }

    /// Delays the next read of a partition that has failed, and not those of the others.
    async fn pause(&mut self, index: usize, problem: Problem) -> Problem {
        match self.cursors.len() {
            _ if !problem.is_retriable() => {}
            1 => sleep(RETRY_DELAY).await,
            _ => self.watch(index, RETRY_DELAY),
        }
        problem
    }

    fn watch(&mut self, index: usize, delay: Duration) {
        let (cursor, memory) = (self.cursors[index].clone(), self.request.response_memory.clone());
        self.watched.spawn(async move {
            if !delay.is_zero() {
                sleep(delay).await;
            }
            (index, cursor.watch(&memory, Instant::now() + WATCH_TIMEOUT).await)
        });
    }

    fn page_limit(&self) -> usize {
        if self.cursors.len() == 1 {
            return self.remaining;
        }
        let digits = |cursor: &Cursor| cursor.offset.checked_ilog10().unwrap_or(0) as usize + 1;
        let id_bytes: usize = self.cursors.iter().map(|cursor| digits(cursor) + 1).sum();
        self.remaining.min(ID_BYTES_MAX / id_bytes)
    }

    fn id(&self) -> EventId {
        EventId {
            log_id: Some(self.log_id),
            is_of_topic: self.has_whole_topic_ids,
            next_offsets: self.cursors.iter().map(|cursor| cursor.offset).collect(),
        }
    }

    /// With the id, a client that began at `latest` misses nothing if it reconnects before its first record.
    fn keep_alive(&self) -> Bytes {
        let id = self.id();
        // A page's script sees an id only in an event that has data.
        let lines = if self.has_whole_topic_ids { "event: position\ndata: {}" } else { ": keep-alive" };
        format!("{lines}\nid: {id}\n\n").into()
    }
}

fn too_many_streams() -> Problem {
    let detail = "the user's event streams read too many partitions at this broker (rest_stream_bytes): close some, or set partition";
    Problem::throttled(detail)
}

/// At least 1: it is the fetch that reports a deleted topic.
fn partition_count(reader: &PartitionReader) -> Result<usize, Problem> {
    match reader.partition_count() {
        count @ ..=PARTITIONS_MAX => Ok(count.max(1)),
        count => {
            let detail = format!(
                "the topic has {count} partitions, and one stream serves at most {PARTITIONS_MAX}: set partition"
            );
            Err(Problem::new(StatusCode::BAD_REQUEST, "TOO_MANY_PARTITIONS", detail))
        }
    }
}

fn resumed_starts(id: &EventId, reader: &PartitionReader, count: usize) -> Result<Vec<Start>, Problem> {
    let lineage = reader.lineage();
    let log_id = id.log_id.unwrap_or(lineage.log_id);
    let (mut kept, mut is_ahead) = (EventId { log_id: Some(lineage.log_id), ..id.clone() }, false);
    for (index, next) in (reader.index()..).zip(&mut kept.next_offsets) {
        match lineage.check(log_id, PartitionIndex(index), Offset(*next)) {
            Ok(()) => {}
            Err(Outlived::Restored { continue_at }) => (*next, is_ahead) = (continue_at.0, true),
            Err(Outlived::Replaced) => {
                let detail = "Last-Event-ID is from another topic, an earlier topic of this name, or another restore of it";
                return Err(Problem::new(StatusCode::GONE, "INCONSISTENT_TOPIC_ID", detail));
            }
        }
    }
    // A restore loses the partitions that were added after its cut.
    kept.next_offsets.truncate(count);
    if is_ahead {
        let detail = format!(
            "the topic was restored from a backup, and may have lost events that this stream has sent: to continue with its new records, \
             resume at {kept}"
        );
        return Err(Problem::new(StatusCode::GONE, TOPIC_RESTORED, detail));
    }
    if id.next_offsets.len() > count && log_id == lineage.log_id {
        return Err(Problem::unavailable("Last-Event-ID has partitions that this broker does not know yet"));
    }
    Ok((0..count).map(|index| Start::Offset(id.next_offsets.get(index).copied().unwrap_or(0))).collect())
}

/// `index` is the partition's place in `id`.
fn as_events(
    page: &Page,
    mut id: EventId,
    index: usize,
    partition: i32,
    encoding: Encoding,
) -> serde_json::Result<Vec<u8>> {
    let mut events = Vec::new();
    for record in &page.records {
        id.next_offsets[index] = record.offset + 1;
        write!(events, "id: {id}\ndata: ").map_err(serde_json::Error::io)?;
        serde_json::to_writer(&mut events, &EventJson { partition, record: Encoded(record, encoding) })?;
        events.extend_from_slice(b"\n\n");
    }
    Ok(events)
}
