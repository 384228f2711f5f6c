//! A bounded search through a topic, with its progress.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use axum::response::Response;
use semel_client::{Cluster, v1};
use serde::Deserialize;
use serde_json::json;
use tokio::time::Instant;

use super::{
    filter::FilterParams,
    position::{Cursor, Position, Selection},
    record::{LogRecord, PREVIEW_BYTES},
    scan::Scan,
    select::Selector,
    stream::{self, Format, Output},
};
use crate::{
    error::Result,
    extract::{Job, Params},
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

/// A scan of several partitions, one after the other, up to where they ended when it began.
#[derive(Debug)]
pub(super) struct Search {
    cluster: Cluster,
    selector: Selector,
    /// The first is being read.
    logs: VecDeque<v1::PartitionInspection>,
    scan: Option<Scan>,
    cursor: Cursor,
    /// Offsets.
    scanned: i64,
    total: i64,
    bytes: usize,
    matches: usize,
}

pub(crate) async fn start(
    Job(session, permit): Job,
    Params(selection): Params<Selection>,
    Params(filter): Params<FilterParams>,
    Params(Limit { limit }): Params<Limit>,
) -> Result<Response> {
    let search = Search::begin(&session, &selection, &filter, PREVIEW_BYTES).await?;
    let limit = limit.unwrap_or(MATCHES_DEFAULT).clamp(1, MATCHES_MAX);
    stream::respond(&session, permit, Format::Events, 2 * TIME_MAX, |output| search.report(limit, output))
}

impl Search {
    /// `bytes_max`: see [`Selector`].
    pub(super) async fn begin(
        session: &crate::auth::Session,
        selection: &Selection,
        filter: &FilterParams,
        bytes_max: usize,
    ) -> Result<Self> {
        let cluster = &session.cluster;
        let selector =
            Selector { principal: session.into(), filter: Arc::new(filter.compile(false)?), bytes_max };
        let logs = selection.logs(cluster).await?.complete()?.available;
        let cursor =
            Cursor { is_backward: false, ..selection.start(cluster, &logs, Position::Earliest).await? };
        let total = logs.iter().map(|log| log.high_watermark - cursor.offsets[&log.partition]).sum();
        Ok(Self {
            cluster: cluster.clone(),
            selector,
            logs: logs.into(),
            scan: None,
            cursor,
            scanned: 0,
            total,
            bytes: 0,
            matches: 0,
        })
    }

    /// The next matches, perhaps none; `None` at the end, or when it has `limit` in all.
    pub(super) async fn step(&mut self, limit: usize) -> Result<Option<Vec<LogRecord>>> {
        while let Some(log) = self.logs.front().filter(|_| self.matches < limit) {
            let from = self.cursor.offsets[&log.partition];
            let begin = || {
                Scan::new(&self.cluster, &log.topic, log.partition, from..log.high_watermark, &self.selector)
            };
            let scan = self.scan.get_or_insert_with(begin);
            if let Some(step) = scan.step(limit - self.matches).await? {
                self.cursor.offsets.insert(log.partition, scan.position());
                self.scanned += scan.position() - from;
                self.bytes += step.bytes;
                self.matches += step.records.len();
                return Ok(Some(step.records));
            }
            self.scan = None;
            self.logs.pop_front();
        }
        Ok(None)
    }

    async fn report(mut self, limit: usize, mut output: Output) -> Result<()> {
        let (began, mut reported) = (Instant::now(), None::<Instant>);
        let reason = loop {
            if reported.is_none_or(|at| at.elapsed() >= PROGRESS_INTERVAL) {
                self.progress(&mut output);
                reported = Some(Instant::now());
            }
            output.flush().await;
            let records = self.step(limit).await?;
            records.iter().flatten().for_each(|record| output.record(record));
            match records {
                _ if self.scanned >= self.total => break "complete",
                None => break "matches",
                Some(_) if self.bytes >= BYTES_MAX => break "bytes",
                Some(_) if began.elapsed() >= TIME_MAX => break "time",
                Some(_) => {}
            }
        };
        self.progress(&mut output);
        let cursor = (self.scanned < self.total).then(|| self.cursor.to_string());
        output.line(&json!({"type": "end", "reason": reason, "cursor": cursor}));
        output.flush().await;
        Ok(())
    }

    fn progress(&self, output: &mut Output) {
        output.line(&json!({
            "type": "progress", "scanned": self.scanned, "total": self.total, "bytes": self.bytes, "matches": self.matches,
            "skipped": 0, "cursor": self.cursor.to_string(),
        }));
    }
}
