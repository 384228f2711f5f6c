//! Reading a range of one partition: with read_committed as far as that goes, and with read_uncommitted from there.

use std::{collections::VecDeque, ops::Range, sync::LazyLock};

use semel_client::{Cluster, Isolation, Offset, PartitionIndex, ReadOptions, Reader};
use semel_record::Outcome;
use semel_runtime::budget::Budget;

use super::{
    outcomes::{self, LookAhead, MarkedBatch},
    record::LogRecord,
    select::Selector,
};
use crate::error::Result;

/// A range of at most this many offsets is fetched in small pieces: a reader reads ahead, and most of that would be dropped.
const SHORT_RANGE: i64 = 1000;
const SHORT_FETCH_BYTES: i32 = 64 << 10;

/// The steps that decode at a time in this process: each may hold a batch that is far larger once it is decompressed.
static DECODERS: LazyLock<Budget> = LazyLock::new(|| Budget::new("console_decoders", 4));

#[derive(Debug)]
pub(super) struct Scan {
    cluster: Cluster,
    selector: Selector,
    /// `from` is the next offset to fetch.
    source: ReadOptions,
    reader: Option<Reader>,
    look_ahead: LookAhead,
    /// Fetched, and not yet looked at.
    batches: VecDeque<MarkedBatch>,
    /// What has not been looked at.
    rest: Range<i64>,
}

/// What one step of a scan has found.
#[derive(Debug, Default)]
pub(super) struct Step {
    pub(super) records: Vec<LogRecord>,
    /// The markers that it has fetched, whatever the filter says.
    pub(super) markers: Vec<Marker>,
    /// After decompression.
    pub(super) bytes: usize,
    /// The largest timestamp of its first batch of records, whether or not they match.
    pub(super) first_timestamp: Option<i64>,
}

#[derive(Debug)]
pub(super) struct Marker {
    pub(super) offset: i64,
    pub(super) producer_id: i64,
    pub(super) outcome: Outcome,
}

impl Scan {
    /// `offsets` must end at or before the high watermark.
    pub(super) fn new(
        cluster: &Cluster,
        topic: &str,
        partition: i32,
        offsets: Range<i64>,
        selector: &Selector,
    ) -> Self {
        let source = ReadOptions {
            until: Some(Offset(offsets.end)),
            stop_at_end: true,
            isolation: Isolation::ReadCommitted,
            batches: true,
            max_bytes: if offsets.end - offsets.start <= SHORT_RANGE { SHORT_FETCH_BYTES } else { 0 },
            ..ReadOptions::new(topic, PartitionIndex(partition), Offset(offsets.start))
        };
        Self {
            cluster: cluster.clone(),
            selector: selector.clone(),
            source,
            reader: None,
            look_ahead: LookAhead::default(),
            batches: VecDeque::new(),
            rest: offsets,
        }
    }

    /// The first offset that has not been looked at.
    pub(super) const fn position(&self) -> i64 {
        self.rest.start
    }

    /// Goes on, to at most `count` more records; `None` at the end.
    pub(super) async fn step(&mut self, count: usize) -> Result<Option<Step>> {
        if self.rest.is_empty() {
            return Ok(None);
        }
        let markers = if self.batches.is_empty() { Box::pin(self.fetch()).await? } else { Vec::new() };
        let (selector, partition, rest) =
            (self.selector.clone(), self.source.partition.get(), self.rest.clone());
        let mut batches = std::mem::take(&mut self.batches);
        let first_timestamp =
            batches.iter().find(|one| one.marker.is_none()).map(|one| one.batch.header.max_timestamp.get());
        let permit = DECODERS.of(selector.principal.clone()).acquire(1).await;
        let select = move || {
            let _permit = permit;
            selector.step(partition, &mut batches, &rest, count).map(|selected| (selected, batches))
        };
        let (selected, batches) = tokio::task::spawn_blocking(select).await??;
        self.batches = batches;
        self.rest.start = selected.next_offset.unwrap_or(self.source.from.get()).min(self.rest.end);
        if let Some(schema) = selected.not_loaded {
            self.selector.schemas.load(schema).await;
        }
        Ok(Some(Step { records: selected.records, markers, bytes: selected.bytes, first_timestamp }))
    }

    async fn fetch(&mut self) -> Result<Vec<Marker>> {
        let response = loop {
            let reader = self.reader.get_or_insert_with(|| self.cluster.read(self.source.clone()));
            match reader.next().await {
                Some(response) => break response?,
                None if self.source.isolation == Isolation::ReadCommitted => {
                    (self.source.isolation, self.reader) = (Isolation::ReadUncommitted, None);
                }
                // Compaction has left nothing in the rest.
                None => {
                    self.source.from = Offset(self.rest.end);
                    return Ok(Vec::new());
                }
            }
        };
        let mut batches = outcomes::parse(&response)?;
        let next_offset = batches.iter().map(MarkedBatch::offset).find(|offset| *offset >= self.rest.end);
        batches.retain(|marked| marked.offset() < self.rest.end);
        match self.source.isolation {
            Isolation::ReadCommitted => outcomes::mark_stable(&mut batches, &response.aborted),
            Isolation::ReadUncommitted => {
                let next_offset = next_offset.unwrap_or(response.next_offset);
                self.look_ahead.mark(&self.cluster, &self.source, &mut batches, next_offset).await?;
            }
        }
        self.source.from = Offset(response.next_offset);
        let marker = |one: &MarkedBatch| {
            Some(Marker { offset: one.offset(), producer_id: one.producer(), outcome: one.marker? })
        };
        let markers = batches.iter().filter_map(marker).collect();
        self.batches = batches.into();
        Ok(markers)
    }
}
