//! Reading a partition by offset, a page at a time.

use std::time::Duration;

use bytes::Bytes;
use hyper::StatusCode;
use semel_broker_messaging::PartitionReader;
use semel_budget::{Permit, Share};
use semel_proto::v1::{self, Isolation, list_offsets_request::Position};
use serde::Serialize;
use tokio::time::{Instant, timeout};

use crate::{
    problem::Problem,
    record_json::{Encoded, Encoding, estimated_bytes},
    request::TopicRequest,
};

/// What a leader decodes for one response, and its JSON.
const PAGE_BYTES: usize = 6 << 20;
/// Log that is fetched for each record that is asked for, up to [`FETCH_BYTES_MAX`]. All of it counts against the quota.
const FETCH_BYTES_PER_RECORD: usize = 4 << 10;
const FETCH_BYTES_MAX: usize = 1 << 20;
const MEMORY_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a read goes on through aborted records and markers, if it has not asked to wait longer.
const SKIP_TIMEOUT: Duration = Duration::from_secs(1);

/// One request's position in its partition.
pub(crate) struct Cursor {
    pub(crate) request: TopicRequest,
    reader: PartitionReader,
    isolation: Isolation,
    encoding: Encoding,
    /// The next to read.
    offset: i64,
    /// How many more records the request takes.
    pub(crate) remaining: usize,
}

/// The records of one read.
#[derive(Serialize)]
pub(crate) struct Page<'a> {
    pub(crate) records: Vec<Encoded<'a, v1::Record>>,
    pub(crate) next_offset: i64,
    start_offset: i64,
    end_offset: i64,
}

type PageFormat = fn(&Page<'_>) -> serde_json::Result<Vec<u8>>;

impl Cursor {
    pub(crate) async fn open(
        request: TopicRequest,
        memory: Share,
        resumed: Option<i64>,
        remaining: usize,
    ) -> Result<Self, Problem> {
        let parameters = &request.parameters;
        let isolation = parameters.choice(
            "isolation",
            [("read_committed", Isolation::ReadCommitted), ("read_uncommitted", Isolation::ReadUncommitted)],
        )?;
        let encoding =
            parameters.choice("encoding", [("auto", Encoding::Auto), ("base64", Encoding::Base64)])?;
        let number = parameters.number("offset", 0..=i64::MAX).ok().flatten();
        let position =
            parameters.choice("offset", [("earliest", Position::Earliest), ("latest", Position::Latest)]);
        if number.is_none() && position.is_err() {
            return Err(Problem::invalid(
                "offset must be earliest, latest, or an integer that is not negative",
            ));
        }
        let partition = request.required_partition().await?;
        let reader = request.call.reader(&request.topic, partition, isolation, memory).await?;
        let offset = match resumed.or(number) {
            Some(offset) => offset,
            None => reader.offset_of(position?).await?,
        };
        Ok(Self { request, reader, isolation, encoding, offset, remaining })
    }

    /// The next records; none if there are none after `wait`, or when the broker stops.
    pub(crate) async fn next_page(&mut self, wait: Duration, format: PageFormat) -> Result<Bytes, Problem> {
        let fetched = self.poll(wait).await;
        self.request.login.review().await?;
        let (response, _memory) = fetched?;
        let (start_offset, end_offset, encoding) =
            (response.log_start_offset, self.end_of(&response), self.encoding);
        let mut records = response.records.unwrap_or_default().records;
        let next_offset =
            records.get(self.remaining).map_or(response.next_offset.max(self.offset), |record| record.offset);
        records.truncate(self.remaining);
        let (count, bytes) = (records.len(), records.iter().map(estimated_bytes).sum());
        let write = move || {
            let records = records.iter().map(|record| Encoded(record, encoding)).collect();
            format(&Page { records, next_offset, start_offset, end_offset })
        };
        let written = self.request.compute(bytes, write).await??;
        (self.offset, self.remaining) = (next_offset, self.remaining - count);
        Ok(self.request.charged(written))
    }

    /// A read that waits at the end of its partition reserves no memory, or idle ones would use it all up.
    async fn poll(&mut self, wait: Duration) -> Result<(v1::FetchResponse, Option<Permit>), Problem> {
        let (started, memory) = (Instant::now(), self.request.response_memory.clone());
        let has_records = |response: &v1::FetchResponse| {
            response.records.as_ref().is_some_and(|list| !list.records.is_empty())
        };
        loop {
            let reserved = timeout(MEMORY_TIMEOUT, memory.acquire(PAGE_BYTES))
                .await
                .map_err(|_| Problem::out_of_memory())?;
            let response = self.fetch(Instant::now()).await?;
            if has_records(&response) {
                return Ok((response, Some(reserved)));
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
                return Ok((response, None));
            }
            let awaited = tokio::select! {
                biased;
                () = self.request.stop.cancelled() => return Ok((response, None)),
                awaited = self.fetch(started + wait) => awaited?,
            };
            if has_records(&awaited)
                && let Some(reserved) = memory.try_acquire(PAGE_BYTES)
            {
                return Ok((awaited, Some(reserved)));
            }
        }
    }

    async fn fetch(&self, until: Instant) -> Result<v1::FetchResponse, Problem> {
        let max_bytes = self.remaining.saturating_mul(FETCH_BYTES_PER_RECORD).min(FETCH_BYTES_MAX) as i32;
        match self.reader.fetch(self.offset, max_bytes, until).await.map_err(Problem::from) {
            Err(problem) if problem.status == StatusCode::RANGE_NOT_SATISFIABLE => Err(problem
                .with("start_offset", self.reader.offset_of(Position::Earliest).await.ok())
                .with("end_offset", self.reader.offset_of(Position::Latest).await.ok())),
            result => result,
        }
    }

    fn end_of(&self, response: &v1::FetchResponse) -> i64 {
        if self.isolation == Isolation::ReadCommitted {
            response.last_stable_offset
        } else {
            response.high_watermark
        }
    }
}
