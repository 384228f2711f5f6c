//! One page of records, and one record whole.

use std::{collections::VecDeque, ops::Range};

use axum::{
    Json,
    response::{IntoResponse as _, Response},
};
use futures::{StreamExt as _, stream};
use semel_client::{Cluster, v1};
use semel_runtime::off_worker_if;
use serde::{Deserialize, Serialize};

use super::{
    filter::Filter,
    position::{CONCURRENCY, Cursor, Logs, Position, Selection},
    record::{LogRecord, PREVIEW_BYTES, WHOLE_BYTES_MAX},
    scan::Scan,
    select::Selector,
};
use crate::{
    error::{Failure, Result},
    extract::{Caller, Params},
    memory::{self, ENCODING_BYTES},
    page::Paging,
    schemas::decode::Schemas,
};

#[derive(Debug, Serialize)]
pub(crate) struct RecordPage {
    records: Vec<LogRecord>,
    older: Option<String>,
    newer: Option<String>,
    end: String,
    unavailable: Vec<i32>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Place {
    topic: String,
    partition: i32,
    offset: i64,
}

/// A page has no other filter: one that is rarely met makes a search, which has bounds of its own.
#[derive(Debug, Deserialize)]
pub(crate) struct Shown {
    markers: Option<bool>,
}

/// What a page reads of one partition.
struct Read<'a> {
    cluster: &'a Cluster,
    log: &'a v1::PartitionInspection,
    selector: &'a Selector,
    limit: usize,
}

pub(crate) async fn page(
    Caller(session): Caller,
    schemas: Schemas,
    Params(selection): Params<Selection>,
    Params(Shown { markers }): Params<Shown>,
    Params(paging): Params<Paging>,
) -> Result<Json<RecordPage>> {
    let (cluster, limit) = (&session.cluster, paging.limit());
    let selector = &Selector::new(&session, schemas, Filter::all(markers.unwrap_or(true)), PREVIEW_BYTES);
    let Logs { available: logs, unavailable } = selection.logs(cluster).await?;
    let start = selection.start(cluster, &logs, Position::Latest).await?;
    let reads: Vec<_> = logs.iter().map(|log| Read { cluster, log, selector, limit }.run(&start)).collect();
    let mut reads = stream::iter(reads).buffer_unordered(CONCURRENCY);
    let mut merge = Merge { reached: start.clone(), records: Vec::new(), limit };
    while let Some(read) = reads.next().await {
        let (partition, records, reached) = read?;
        merge.add(partition, records, reached);
    }
    let mut records: Vec<_> = merge.records.into_iter().map(|(_, record)| record).collect();
    let (mut older, mut newer) = (start.offsets.clone(), merge.reached.offsets);
    if start.is_backward {
        records.reverse();
        std::mem::swap(&mut older, &mut newer);
    }
    let has_older = logs.iter().any(|log| older[&log.partition] > log.log_start_offset);
    let has_newer = logs.iter().any(|log| newer[&log.partition] < log.high_watermark);
    let end = Cursor { is_backward: false, offsets: newer }.to_string();
    Ok(Json(RecordPage {
        records,
        older: has_older.then(|| Cursor { is_backward: true, offsets: older }.to_string()),
        newer: has_newer.then(|| end.clone()),
        end,
        unavailable: unavailable.iter().map(|log| log.partition).collect(),
    }))
}

pub(crate) async fn one(
    Caller(session): Caller,
    schemas: Schemas,
    Params(place): Params<Place>,
) -> Result<Response> {
    let (cluster, Place { topic, partition, offset }) = (&session.cluster, place);
    let logs = Logs::inspect(cluster, &topic, &[partition], 1).await?.available;
    let selector = &Selector::new(&session, schemas, Filter::all(true), WHOLE_BYTES_MAX);
    let missing =
        || Failure::not_found(format!("there is no record at offset {offset} of {topic}-{partition}"));
    let log = logs
        .iter()
        .find(|log| (log.log_start_offset..log.high_watermark).contains(&offset))
        .ok_or_else(missing)?;
    let _room = memory::of(&session).acquire(ENCODING_BYTES).await;
    let (mut records, _) = Read { cluster, log, selector, limit: 1 }.forward(offset..offset + 1).await?;
    let record = records.pop().ok_or_else(missing)?;
    Ok(off_worker_if(true, || Json(record).into_response()))
}

impl Read<'_> {
    /// The partition, its next records in the cursor's direction, and the offset that they reach.
    async fn run(self, start: &Cursor) -> Result<(i32, Vec<LogRecord>, i64)> {
        let from = start.offsets[&self.log.partition];
        let (records, reached) = match start.is_backward {
            true => self.backward(from).await?,
            false => self.forward(from..self.log.high_watermark).await?,
        };
        Ok((self.log.partition, records, reached))
    }

    fn scan(&self, offsets: Range<i64>) -> Scan {
        Scan::new(self.cluster, &self.log.topic, self.log.partition, offsets, self.selector)
    }

    async fn forward(&self, offsets: Range<i64>) -> Result<(Vec<LogRecord>, i64)> {
        let (mut records, mut from, mut width) = (Vec::new(), offsets.start, self.limit as i64);
        // In windows, so that little is fetched beyond the page. They grow, since compaction leaves gaps of any length.
        while records.len() < self.limit && from < offsets.end {
            let mut scan = self.scan(from..offsets.end.min(from.saturating_add(width)));
            while records.len() < self.limit
                && let Some(step) = scan.step(self.limit - records.len()).await?
            {
                records.extend(step.records);
            }
            (from, width) = (scan.position(), width.saturating_mul(4));
        }
        Ok((records, from))
    }

    async fn backward(&self, mut until: i64) -> Result<(Vec<LogRecord>, i64)> {
        let (mut records, mut width) = (Vec::new(), self.limit as i64);
        while records.len() < self.limit && until > self.log.log_start_offset {
            let from = until.saturating_sub(width).max(self.log.log_start_offset);
            let (mut scan, mut last) = (self.scan(from..until), VecDeque::new());
            while let Some(step) = scan.step(self.limit).await? {
                last.extend(step.records);
                last.drain(..last.len().saturating_sub(self.limit - records.len()));
            }
            records.extend(last.into_iter().rev());
            (until, width) = (from, width.saturating_mul(4));
        }
        let reached = records.get(self.limit - 1).map_or(until, |record: &LogRecord| record.offset);
        Ok((records, reached))
    }
}

/// The first records of several partitions by time, each partition's in the order of their offsets.
struct Merge {
    /// Up to where the page covers each partition.
    reached: Cursor,
    /// With their rank; a record ranks no earlier than the one before it in its partition.
    records: Vec<((i64, i32), LogRecord)>,
    limit: usize,
}

impl Merge {
    /// `records` are in the cursor's direction.
    fn add(&mut self, partition: i32, records: Vec<LogRecord>, reached: i64) {
        let is_backward = self.reached.is_backward;
        self.reached.offsets.insert(partition, reached);
        let mut latest = i64::MIN;
        for record in records {
            latest =
                latest.max(if is_backward { record.timestamp.saturating_neg() } else { record.timestamp });
            self.records.push(((latest, if is_backward { -partition } else { partition }), record));
        }
        self.records.sort_by_key(|(rank, _)| *rank);
        // The last to be dropped of a partition is where its next page begins.
        for (_, dropped) in self.records.drain(self.limit.min(self.records.len())..).rev() {
            self.reached.offsets.insert(dropped.partition, dropped.offset + i64::from(is_backward));
        }
    }
}
