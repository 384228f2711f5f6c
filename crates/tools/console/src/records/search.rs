//! A bounded search through a topic, with its progress.

use std::time::Duration;

use axum::response::Response;
use semel_client::{Cluster, v1};
use serde::Deserialize;
use serde_json::json;
use tokio::time::Instant;

use super::{
    backward::BackwardScan,
    filter::FilterParams,
    position::{Cursor, Position, Selection},
    record::{LogRecord, PREVIEW_BYTES},
    scan::{Scan, Step},
    select::Selector,
    stream::{self, Format, Output},
};
use crate::{
    error::Result,
    extract::{Job, Params},
    schemas::decode::Schemas,
};

const MATCHES_DEFAULT: usize = 100;
const MATCHES_MAX: usize = 1000;
/// After decompression.
const BYTES_MAX: usize = 1 << 30;
const TIME_MAX: Duration = Duration::from_secs(60);
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, Deserialize)]
pub(crate) struct Limit {
    pub(super) limit: Option<usize>,
}

/// A scan of several partitions, within the offsets that they had when it began.
#[derive(Debug)]
pub(super) struct Search {
    cluster: Cluster,
    pub(super) selector: Selector,
    logs: Vec<v1::PartitionInspection>,
    direction: Direction,
    cursor: Cursor,
    bytes: usize,
    matches: usize,
}

#[derive(Debug)]
enum Direction {
    /// One partition after the other, with the scan of the current one.
    Forward(Option<Box<Scan>>),
    Backward(BackwardScan),
}

pub(crate) async fn start(
    Job(session, permit): Job,
    schemas: Schemas,
    Params(selection): Params<Selection>,
    Params(filter): Params<FilterParams>,
    Params(Limit { limit }): Params<Limit>,
) -> Result<Response> {
    let search = Search::begin(&session, schemas, &selection, &filter, PREVIEW_BYTES).await?;
    let limit = limit.unwrap_or(MATCHES_DEFAULT).clamp(1, MATCHES_MAX);
    stream::respond(&session, permit, Format::Events, 2 * TIME_MAX, |output| search.report(limit, output))
}

impl Search {
    /// `bytes_max`: see [`Selector`].
    pub(super) async fn begin(
        session: &crate::auth::Session,
        schemas: Schemas,
        selection: &Selection,
        filter: &FilterParams,
        bytes_max: usize,
    ) -> Result<Self> {
        let cluster = &session.cluster;
        let selector = Selector::new(session, schemas, filter.compile(false)?, bytes_max);
        let logs = selection.logs(cluster).await?.complete()?.available;
        let cursor = selection.start(cluster, &logs, Position::Earliest).await?;
        let direction = match cursor.is_backward {
            true => Direction::Backward(BackwardScan::new(&logs, &cursor)),
            false => Direction::Forward(None),
        };
        Ok(Self { cluster: cluster.clone(), selector, logs, direction, cursor, bytes: 0, matches: 0 })
    }

    /// The same search from its start towards newer records.
    pub(super) fn forward(mut self) -> Self {
        (self.cursor.is_backward, self.direction) = (false, Direction::Forward(None));
        self
    }

    /// The next matches, perhaps none; `None` at the end, or when it has `limit` in all.
    pub(super) async fn step(&mut self, limit: usize) -> Result<Option<Vec<LogRecord>>> {
        let Self { cluster, selector, logs, direction, cursor, .. } = self;
        let count = limit - self.matches;
        let step = match direction {
            _ if count == 0 => None,
            Direction::Backward(scan) => scan.step(cluster, selector, cursor, count).await?,
            Direction::Forward(current) => {
                let Some(log) = logs.iter().find(|log| cursor.offsets[&log.partition] < log.high_watermark)
                else {
                    return Ok(None);
                };
                let offsets = cursor.offsets[&log.partition]..log.high_watermark;
                let mut scan = current.take().unwrap_or_else(|| {
                    Box::new(Scan::new(cluster, &log.topic, log.partition, offsets, selector))
                });
                let step = scan.step(count).await?;
                cursor.offsets.insert(log.partition, scan.position());
                *current = (scan.position() < log.high_watermark).then_some(scan);
                step
            }
        };
        let Some(Step { records, bytes, .. }) = step else { return Ok(None) };
        self.bytes += bytes;
        self.matches += records.len();
        Ok(Some(records))
    }

    /// The number of offsets that are left to search.
    fn remaining(&self) -> i64 {
        let of_log = |log: &v1::PartitionInspection| {
            let offset = self.cursor.offsets[&log.partition];
            if self.cursor.is_backward { offset - log.log_start_offset } else { log.high_watermark - offset }
        };
        self.logs.iter().map(of_log).sum()
    }

    async fn report(mut self, limit: usize, mut output: Output) -> Result<()> {
        let (began, mut reported, total) = (Instant::now(), None::<Instant>, self.remaining());
        let reason = loop {
            if reported.is_none_or(|at| at.elapsed() >= PROGRESS_INTERVAL) {
                self.progress(total, &mut output);
                reported = Some(Instant::now());
            }
            output.flush().await;
            let records = self.step(limit).await?;
            records.iter().flatten().for_each(|record| output.record(record));
            match records {
                None if self.matches < limit => break "complete",
                None => break "matches",
                Some(_) if self.bytes >= BYTES_MAX => break "bytes",
                Some(_) if began.elapsed() >= TIME_MAX => break "time",
                Some(_) => {}
            }
        };
        while self.matches < limit
            && let Direction::Backward(scan) = &mut self.direction
            && let Some(record) = scan.pop_buffered(&mut self.cursor)
        {
            self.matches += 1;
            output.record(&record);
        }
        self.progress(total, &mut output);
        let reason = if self.remaining() == 0 { "complete" } else { reason };
        let cursor = (reason != "complete").then(|| self.cursor.to_string());
        output.line(&json!({"type": "end", "reason": reason, "cursor": cursor}));
        output.flush().await;
        Ok(())
    }

    fn progress(&self, total: i64, output: &mut Output) {
        output.line(&json!({
            "type": "progress", "scanned": total - self.remaining(), "total": total, "bytes": self.bytes, "matches": self.matches,
            "skipped": 0, "cursor": self.cursor.to_string(), "undecoded": self.selector.undecoded.first.get(),
        }));
    }
}
