//! Records as they are written.
//!
//! It asks the leaders how far their logs are, and scans what is new. A stream for each partition would stay open on the connection
//! that the session's other calls need.

use std::{
    collections::{BTreeSet, VecDeque},
    time::Duration,
};

use axum::response::Response;
use futures::{StreamExt as _, stream::iter};
use semel_client::{Cluster, v1};
use serde_json::json;
use tokio::time::Instant;

use super::{
    filter::FilterParams,
    position::{CONCURRENCY, Cursor, Position, Selection},
    record::{LogRecord, PREVIEW_BYTES, RecordState},
    scan::{Marker, Scan},
    select::Selector,
    stream::{self, Format, Output},
};
use crate::{
    error::Result,
    extract::{Job, Params},
    schemas::decode::Schemas,
};

const INTERVAL: Duration = Duration::from_millis(250);
const TIME_MAX: Duration = Duration::from_secs(15 * 60);
/// The newest records that one round shows.
const SHOWN_MAX: usize = 200;
/// The offsets that one round scans in all partitions; older ones are skipped.
const SCANNED_MAX: i64 = 100_000;

struct Follow {
    cluster: Cluster,
    selection: Selection,
    selector: Selector,
    cursor: Cursor,
    totals: Totals,
}

#[derive(Default)]
struct Totals {
    scanned: i64,
    skipped: i64,
    bytes: usize,
    matches: usize,
}

/// What is new in one partition.
#[derive(Default)]
struct Update {
    partition: i32,
    reached: i64,
    /// Whether offsets were passed over, and with them perhaps the markers of records that were shown as open.
    has_gap: bool,
    records: VecDeque<LogRecord>,
    /// Each producer's first: only that one can decide records of earlier rounds.
    markers: Vec<Marker>,
    totals: Totals,
}

pub(crate) async fn start(
    Job(session, permit): Job,
    schemas: Schemas,
    Params(selection): Params<Selection>,
    Params(filter): Params<FilterParams>,
) -> Result<Response> {
    let cluster = session.cluster.clone();
    let selector = Selector::new(&session, schemas, filter.compile(true)?, PREVIEW_BYTES);
    let logs = selection.logs(&cluster).await?.available;
    // A cursor is taken as it is, so that the first round tells of a gap if the log has moved on.
    let start = match selection.cursor()? {
        Some(cursor) => cursor,
        None => selection.start(&cluster, &logs, Position::Latest).await?,
    };
    let cursor = Cursor { is_backward: false, ..start };
    let follow = Follow { cluster, selection, selector, cursor, totals: Totals::default() };
    stream::respond(&session, permit, Format::Events, TIME_MAX + Duration::from_secs(60), |output| {
        follow.run(output)
    })
}

impl Follow {
    async fn run(mut self, mut output: Output) -> Result<()> {
        let began = Instant::now();
        while began.elapsed() < TIME_MAX {
            let Totals { scanned, skipped, bytes, matches } = self.totals;
            output.line(&json!({
                "type": "progress", "scanned": scanned, "total": null, "bytes": bytes, "matches": matches, "skipped": skipped,
                "cursor": self.cursor.to_string(), "undecoded": self.selector.undecoded.first.get(),
            }));
            output.flush().await;
            tokio::time::sleep(INTERVAL).await;
            match self.round(&mut output).await {
                // A leader that moves, or a broker that restarts, is waited for.
                Err(failure) if failure.is_transient() => {}
                other => other?,
            }
        }
        output.line(&json!({"type": "end", "reason": "time", "cursor": self.cursor.to_string()}));
        output.flush().await;
        Ok(())
    }

    async fn round(&mut self, output: &mut Output) -> Result<()> {
        self.selector.schemas.forget_old_failures();
        let logs = self.selection.logs(&self.cluster).await?.available;
        let grown: Vec<_> = logs
            .iter()
            .filter(|log| self.cursor.offsets.get(&log.partition) != Some(&self.end(log)))
            .collect();
        let reads: Vec<_> = grown.iter().map(|log| self.read(log, grown.len())).collect();
        let updates: Vec<_> = iter(reads).buffer_unordered(CONCURRENCY).collect().await;
        let mut records = Vec::new();
        for update in updates.into_iter().collect::<Result<Vec<_>>>()? {
            if update.has_gap {
                output.line(&json!({"type": "gap", "partition": update.partition}));
            }
            for Marker { offset, producer_id, outcome } in update.markers {
                output.line(&json!({
                    "type": "outcome", "partition": update.partition, "offset": offset, "producerId": producer_id.to_string(),
                    "state": RecordState::from(outcome),
                }));
            }
            self.cursor.offsets.insert(update.partition, update.reached);
            self.totals.scanned += update.totals.scanned;
            self.totals.skipped += update.totals.skipped;
            self.totals.bytes += update.totals.bytes;
            self.totals.matches += update.totals.matches;
            let mut latest = i64::MIN;
            records.extend(update.records.into_iter().map(|record| {
                latest = latest.max(record.timestamp);
                (latest, record)
            }));
        }
        records.sort_by_key(|(time, _)| *time);
        records.iter().for_each(|(_, record)| output.record(record));
        Ok(())
    }

    /// Who asks for committed or aborted records waits until they are that.
    fn end(&self, log: &v1::PartitionInspection) -> i64 {
        match self.selector.filter.state {
            Some(RecordState::Committed | RecordState::Aborted) => log.last_stable_offset,
            Some(RecordState::Open | RecordState::Unknown) | None => log.high_watermark,
        }
    }

    /// `shares`: the number of partitions that share this round's bounds.
    async fn read(&self, log: &v1::PartitionInspection, shares: usize) -> Result<Update> {
        let known = self.cursor.offsets.get(&log.partition).copied().unwrap_or(log.log_start_offset);
        let from = known.min(log.high_watermark).max(log.log_start_offset);
        let end = self.end(log).max(from);
        let (start, shown) = (from.max(end - SCANNED_MAX / shares as i64), SHOWN_MAX.div_ceil(shares));
        let totals = Totals { scanned: end - start, skipped: start - from, ..Totals::default() };
        let mut update = Update {
            partition: log.partition,
            reached: end,
            has_gap: start != known,
            totals,
            ..Update::default()
        };
        let mut scan = Scan::new(&self.cluster, &log.topic, log.partition, start..end, &self.selector);
        let mut producers = BTreeSet::new();
        while let Some(step) = scan.step(10 * SHOWN_MAX).await? {
            update.totals.bytes += step.bytes;
            update.totals.matches += step.records.len();
            // After a gap the first marker that is seen may be that of a later transaction.
            let is_first = |marker: &Marker| !update.has_gap && producers.insert(marker.producer_id);
            update.markers.extend(step.markers.into_iter().filter(is_first));
            update.records.extend(step.records);
            let excess = update.records.len().saturating_sub(shown);
            update.records.drain(..excess);
            update.totals.skipped += excess as i64;
        }
        Ok(update)
    }
}
