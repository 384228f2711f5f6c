//! Reading a partition by offset, a page at a time.

use std::time::Duration;

use hyper::StatusCode;
use semel_proto::v1::{self, Isolation, list_offsets_request::Position};
use semel_runtime::budget::{Permit, Share};
use tokio::time::{Instant, timeout};

use crate::{
    PartitionReader,
    rest::{problem::Problem, read_options::Start, record_json::estimated_bytes, request::ApiRequest},
};

/// What a leader decodes for one response, and its JSON.
pub(super) const PAGE_BYTES: usize = 6 << 20;
/// Log that is fetched for each record that is asked for, up to [`FETCH_BYTES_MAX`]. All of it counts against the quota.
const FETCH_BYTES_PER_RECORD: usize = 4 << 10;
const FETCH_BYTES_MAX: usize = 1 << 20;
/// What a stream of a whole topic may keep for each partition while it serves another.
const WATCHED_BYTES_MAX: usize = 16 << 10;
const WATCHED_RECORDS: usize = WATCHED_BYTES_MAX / FETCH_BYTES_PER_RECORD;
const MEMORY_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a read goes on through aborted records and markers, if it has not asked to wait longer.
const SKIP_TIMEOUT: Duration = Duration::from_secs(1);

/// A position in one partition.
#[derive(Clone)]
pub(crate) struct Cursor {
    pub(crate) reader: PartitionReader,
    /// The next to read.
    pub(crate) offset: i64,
}

/// A leader's response, and the memory that is reserved for its records.
pub(crate) struct Fetched {
    response: v1::FetchResponse,
    memory: Option<Permit>,
}

/// The records of one read.
pub(crate) struct Page {
    pub(crate) records: Vec<v1::Record>,
    pub(crate) next_offset: i64,
    pub(crate) start_offset: i64,
    pub(crate) end_offset: i64,
    _memory: Option<Permit>,
}

impl Page {
    /// About the length of its JSON.
    pub(crate) fn estimated_bytes(&self) -> usize {
        self.records.iter().map(estimated_bytes).sum()
    }
}

impl Cursor {
    pub(crate) async fn open(reader: PartitionReader, start: Start) -> Result<Self, Problem> {
        let offset = match start {
            Start::Offset(offset) => offset,
            Start::Named(position) => reader.offset_of(position).await?,
        };
        Ok(Self { reader, offset })
    }

    /// At most `limit` of the records. The caller moves the cursor on when it has written them.
    pub(crate) fn page(&self, Fetched { response, memory }: Fetched, limit: usize) -> Page {
        let (start_offset, end_offset) = (response.log_start_offset, self.end_of(&response));
        let mut records = response.records.unwrap_or_default().records;
        let next_offset =
            records.get(limit).map_or(response.next_offset.max(self.offset), |record| record.offset);
        records.truncate(limit);
        Page { records, next_offset, start_offset, end_offset, _memory: memory }
    }

    /// Waits for records, as one of many cursors. `None`: there are some, but they cannot be kept until it is this cursor's turn.
    pub(crate) async fn watch(&self, memory: &Share, until: Instant) -> Result<Option<Fetched>, Problem> {
        let response = self.fetch(WATCHED_RECORDS, until).await?;
        let bytes = response.records.iter().flat_map(|list| &list.records).map(estimated_bytes).sum();
        Ok(match bytes {
            0 => Some(Fetched { response, memory: None }),
            // A stalled client keeps these for long, so they must leave most of the user's share to pages.
            1..=WATCHED_BYTES_MAX if memory.held() < memory.limit() / 4 => {
                memory.try_acquire(bytes).map(|memory| Fetched { response, memory: Some(memory) })
            }
            _ => None,
        })
    }

    /// The next records; none if there are none after `wait`, or when the broker stops. Safe to cancel.
    ///
    /// A read that waits at the end of its partition reserves no memory, or idle ones would use it all up.
    pub(crate) async fn poll(
        &mut self,
        request: &ApiRequest,
        limit: usize,
        wait: Duration,
    ) -> Result<Fetched, Problem> {
        let started = Instant::now();
        let has_records = |response: &v1::FetchResponse| {
            response.records.as_ref().is_some_and(|list| !list.records.is_empty())
        };
        let mut bytes = PAGE_BYTES;
        loop {
            let memory = request.page_memory(bytes);
            let (response, reserved) = self.read_page(memory, bytes, limit).await?;
            if json_bytes_max(&response) > bytes {
                // It is read again, so that nothing is held while it waits.
                bytes = json_bytes_max(&response);
                continue;
            }
            if has_records(&response) {
                return Ok(Fetched { response, memory: reserved });
            }
            drop(reserved);
            let is_skipping =
                self.offset < response.next_offset && response.next_offset < self.end_of(&response);
            self.offset = self.offset.max(response.next_offset);
            if is_skipping && started.elapsed() < wait.max(SKIP_TIMEOUT) {
                continue;
            }
            // Leaders wait for whole milliseconds.
            if wait.saturating_sub(started.elapsed()).as_millis() == 0 {
                return Ok(Fetched { response, memory: None });
            }
            let awaited = tokio::select! {
                biased;
                () = request.stop.cancelled() => return Ok(Fetched { response, memory: None }),
                awaited = self.fetch(limit, started + wait) => awaited?,
            };
            let needed = json_bytes_max(&awaited);
            if has_records(&awaited)
                && let Some(reserved) = request.page_memory(needed).try_acquire(needed)
            {
                return Ok(Fetched { response: awaited, memory: Some(reserved) });
            }
        }
    }

    /// What is at the offset now. While slow clients hold the user's memory, small records come in short pages, which need none.
    async fn read_page(
        &self,
        memory: &Share,
        bytes: usize,
        limit: usize,
    ) -> Result<(v1::FetchResponse, Option<Permit>), Problem> {
        let mut reserved = memory.try_acquire(bytes);
        if reserved.is_none() {
            if bytes == PAGE_BYTES
                && let Some(short) = shortened(self.fetch(limit.min(WATCHED_RECORDS), Instant::now()).await?)
            {
                return Ok((short, None));
            }
            reserved = Some(
                timeout(MEMORY_TIMEOUT, memory.acquire(bytes)).await.map_err(|_| Problem::out_of_memory())?,
            );
        }
        Ok((self.fetch(limit, Instant::now()).await?, reserved))
    }

    async fn fetch(&self, limit: usize, until: Instant) -> Result<v1::FetchResponse, Problem> {
        let max_bytes = limit.saturating_mul(FETCH_BYTES_PER_RECORD).min(FETCH_BYTES_MAX) as i32;
        match self.reader.fetch(self.offset, max_bytes, until).await.map_err(Problem::from) {
            Err(problem) if problem.status == StatusCode::RANGE_NOT_SATISFIABLE => Err(problem
                .with("partition", Some(self.reader.index()))
                .with("start_offset", self.reader.offset_of(Position::Earliest).await.ok())
                .with("end_offset", self.reader.offset_of(Position::Latest).await.ok())),
            result => result,
        }
    }

    fn end_of(&self, response: &v1::FetchResponse) -> i64 {
        if self.reader.isolation() == Isolation::ReadCommitted {
            response.last_stable_offset
        } else {
            response.high_watermark
        }
    }
}

/// The response with its first records up to [`WATCHED_BYTES_MAX`]; `None` if the first is larger.
fn shortened(mut response: v1::FetchResponse) -> Option<v1::FetchResponse> {
    let Some(v1::Records { records }) = &mut response.records else { return Some(response) };
    let mut bytes = 0;
    let first_left = records.iter().position(|record| {
        bytes += estimated_bytes(record);
        bytes > WATCHED_BYTES_MAX
    });
    if let Some(at) = first_left {
        response.next_offset = records[at].offset;
        records.truncate(at);
    }
    (first_left != Some(0)).then_some(response)
}

/// What to reserve for a response. A byte can take six in JSON.
fn json_bytes_max(response: &v1::FetchResponse) -> usize {
    match response.records.as_ref().map(|list| &list.records[..]) {
        Some([only]) => (6 * estimated_bytes(only)).max(PAGE_BYTES),
        _ => PAGE_BYTES,
    }
}
