//! Copies one partition. Its n-th committed record gets the offset n by a conditional append, so none is stored twice.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, bail, ensure};
use semel_client::{AppendError, Appender, Cluster, Isolation, NewRecord, ReadOptions, v1};
use semel_model::Offset;
use semel_record::Record;
use tokio::runtime::Handle;

use super::committed;
use crate::source::{SavedPartition, Source};

/// Half of what consumers fetch from a partition by default.
const BATCH_BYTES: usize = 512 << 10;
const RECORD_OVERHEAD_BYTES: usize = 16;
const START_AGAIN: &str =
    "stop the topic's producers, delete it, and start again, as it still has the settings for the copy";

pub(super) struct Copier<'a> {
    pub(super) source: &'a Source,
    pub(super) runtime: &'a Handle,
    pub(super) cluster: &'a Cluster,
    /// The new one.
    pub(super) topic: &'a str,
    /// That copy at the same time.
    pub(super) threads: usize,
}

/// A partition that is complete.
pub(super) struct Copied {
    pub(super) records: i64,
    /// The new offset of the first record at or after each of the old offsets that were asked for.
    pub(super) offsets: BTreeMap<Offset, Offset>,
}

impl Copier<'_> {
    pub(super) fn copy(&self, saved: &SavedPartition, mut asked: BTreeSet<Offset>) -> Result<Copied> {
        let partition = saved.id.partition;
        let stored = self
            .runtime
            .block_on(self.cluster.offsets(self.topic, partition, Isolation::ReadUncommitted))?
            .end;
        let (mut appender, mut offsets) = (self.cluster.appender(self.topic, partition), BTreeMap::new());
        let (mut next, mut batch, mut bytes) = (Offset::ZERO, Vec::new(), 0);
        let mut last_stored = None;
        committed::for_each(self.source, saved, self.threads, |offset, record| {
            while asked.first().is_some_and(|first| *first <= offset) {
                offsets.extend(asked.pop_first().map(|old| (old, next)));
            }
            if next < stored {
                last_stored = Some((next, record));
            } else {
                self.check_stored(saved, last_stored.take())?;
                let Record { timestamp, key, value, headers, .. } = record;
                let parts = key
                    .iter()
                    .chain(&value)
                    .chain(headers.iter().flat_map(|one| one.value.iter().chain([&one.key])));
                let size = parts.map(bytes::Bytes::len).sum::<usize>() + RECORD_OVERHEAD_BYTES;
                if bytes + size > BATCH_BYTES {
                    self.append(&mut appender, next, &std::mem::take(&mut batch))?;
                    bytes = 0;
                }
                batch.push(NewRecord { key, value, headers, timestamp: Some(timestamp) });
                bytes += size;
            }
            next = next.plus(1);
            Ok(())
        })?;
        // Other clients may have written since the copy was complete.
        self.check_stored(saved, last_stored)?;
        self.append(&mut appender, next, &batch)?;
        offsets.extend(asked.into_iter().map(|old| (old, next)));
        Ok(Copied { records: next.0, offsets })
    }

    /// Checks that an earlier run has stored this record at this offset.
    fn check_stored(&self, saved: &SavedPartition, expected: Option<(Offset, Record)>) -> Result<()> {
        let Some((offset, record)) = expected else { return Ok(()) };
        let is_stored = self.read(saved, offset)?.is_some_and(|found| is_same(&found, &record));
        ensure!(is_stored, "it has other records than this cut: {START_AGAIN}");
        Ok(())
    }

    /// `end` is the offset behind the records.
    fn append(&self, appender: &mut Appender, end: Offset, records: &[NewRecord]) -> Result<()> {
        if records.is_empty() {
            return Ok(());
        }
        match self.runtime.block_on(appender.append_at(end.plus(-(records.len() as i64)), records)) {
            Ok(_) => Ok(()),
            Err(error @ AppendError::UnexpectedOffset { .. }) => {
                bail!("another client has written to it ({error}): {START_AGAIN}")
            }
            Err(error) => Err(error.into()),
        }
    }

    fn read(&self, saved: &SavedPartition, offset: Offset) -> Result<Option<v1::Record>> {
        let options = ReadOptions {
            until: Some(offset.plus(1)),
            ..ReadOptions::new(self.topic, saved.id.partition, offset)
        };
        self.runtime.block_on(async {
            let mut reader = self.cluster.read(options);
            while let Some(response) = reader.next().await {
                let mut records = response?.records.unwrap_or_default().records.into_iter();
                if let Some(found) = records.find(|record| record.offset == offset.0) {
                    return Ok(Some(found));
                }
            }
            Ok(None)
        })
    }
}

fn is_same(found: &v1::Record, saved: &Record) -> bool {
    (&found.key, &found.value, found.timestamp_ms.unwrap_or(-1))
        == (&saved.key, &saved.value, saved.timestamp.0)
}
