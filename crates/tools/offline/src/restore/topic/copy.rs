//! Copies one partition. Its n-th committed record gets the offset n by a conditional append, so none is stored twice.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    time::Duration,
};

use anyhow::{Result, bail, ensure};
use semel_client::{AppendError, Appender, Cluster, Isolation, NewRecord, ReadOptions, Refusal, v1};
use semel_model::Offset;
use semel_record::Record;
use tokio::runtime::Handle;

use super::committed;
use crate::restore::source::{SavedPartition, Source};

/// Half of what consumers fetch from a partition by default.
const BATCH_BYTES: usize = 512 << 10;
const RECORD_OVERHEAD_BYTES: usize = 16;
const SETTINGS_WAIT: Duration = Duration::from_millis(100);
const SETTINGS_WAITS_MAX: u32 = 600;
const START_AGAIN: &str = "stop the topic's producers, delete it, and start again";

pub(super) struct Copier<'a> {
    pub(super) source: &'a Source,
    pub(super) runtime: &'a Handle,
    pub(super) cluster: &'a Cluster,
    /// The new one.
    pub(super) topic: &'a str,
    pub(super) topic_id: String,
    /// That copy at the same time.
    pub(super) threads: usize,
}

/// How far a partition is.
pub(super) struct Copied {
    pub(super) records: i64,
    /// The new offset of the first record at or after each of the old offsets that were asked for.
    pub(super) offsets: BTreeMap<Offset, Offset>,
    /// The old offsets that have not been passed yet.
    asked: BTreeSet<Offset>,
}

impl Copied {
    pub(super) const fn new(asked: BTreeSet<Offset>) -> Self {
        Self { records: 0, offsets: BTreeMap::new(), asked }
    }

    /// Translates the old offsets up to `offset`, which is that of the next record.
    fn pass(&mut self, offset: Offset) {
        while self.asked.first().is_some_and(|first| *first <= offset) {
            self.offsets.extend(self.asked.pop_first().map(|old| (old, Offset(self.records))));
        }
    }
}

impl Copier<'_> {
    /// Copies the records with these old offsets, which follow those that are `copied`.
    pub(super) fn copy(
        &self,
        saved: &SavedPartition,
        range: &Range<Offset>,
        remembers_keys: bool,
        copied: &mut Copied,
    ) -> Result<()> {
        let partition = saved.id.partition;
        let stored = self
            .runtime
            .block_on(self.cluster.offsets(self.topic, partition, Isolation::ReadUncommitted))?
            .end;
        let appender = self.cluster.appender(self.topic, partition);
        let mut appender = if remembers_keys { appender.keeping_duplicates() } else { appender };
        let (mut batch, mut bytes, mut last_stored) = (Vec::new(), 0, None);
        committed::for_each(self.source, saved, range, self.threads, |offset, record| {
            copied.pass(offset);
            let next = Offset(copied.records);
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
            copied.records += 1;
            Ok(())
        })?;
        // Other clients may have written since the copy was complete.
        self.check_stored(saved, last_stored)?;
        self.append(&mut appender, Offset(copied.records), &batch)?;
        if range.end == saved.copy.end {
            copied.pass(Offset(i64::MAX));
        }
        Ok(())
    }

    /// Appends go by name, so they would continue in a topic that has replaced the new one.
    pub(super) fn check_same_topic(&self) -> Result<()> {
        let found = self.runtime.block_on(self.cluster.admin().describe_topic(self.topic))?;
        ensure!(
            found.topic_id == self.topic_id,
            "topic {} was deleted and created again during the restore, and may have some of the records: {START_AGAIN}",
            self.topic
        );
        Ok(())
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
        let (start, mut waits) = (end.plus(-(records.len() as i64)), 0);
        // Another run of this restore may have stored them.
        let is_in_place = |one: &v1::Duplicate| one.first_offset == start.plus(one.index.into()).0;
        loop {
            match self.runtime.block_on(appender.append_at(start, records)) {
                Ok(stored) if stored.duplicates.iter().all(is_in_place) => return Ok(()),
                Ok(_) => bail!(
                    "a broker of an earlier release has dropped records for their idempotency keys: upgrade it, {START_AGAIN}"
                ),
                Err(error @ AppendError::UnexpectedOffset { .. }) => {
                    bail!(
                        "another client has written to it ({error}). Unless that is another run of this restore, {START_AGAIN}"
                    )
                }
                // The leader gets the topic's new settings a moment after they are confirmed.
                Err(AppendError::Other(error))
                    if error.refusal() == Some(Refusal::KeysOff) && waits < SETTINGS_WAITS_MAX =>
                {
                    self.check_same_topic()?;
                    waits += 1;
                    std::thread::sleep(SETTINGS_WAIT);
                }
                Err(error) => return Err(error.into()),
            }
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
