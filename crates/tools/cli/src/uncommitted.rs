//! Noticing that `consume` printed records of aborted or open transactions.
//!
//! A read_uncommitted fetch does not say which records those are. So a range of printed offsets that may have some is read again
//! with read_committed, and the counts are compared. Transaction markers take offsets: a range without a gap that reaches the end
//! of its log has none, and costs nothing.

use std::{collections::BTreeMap, time::Duration};

use semel_client::{At, Cluster, Error, Isolation, OffsetQuery, ReadOptions, v1};
use semel_model::{Offset, PartitionIndex};

use crate::output::Io;

/// The most bytes that one command reads again.
const REREAD_BYTES_MAX: usize = 64 << 20;
/// The least that a second read is charged, which bounds their number.
const REREAD_BYTES_MIN: usize = 64 << 10;
/// The longest that output waits for a check.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);

/// A topic's index among the consumed topics, and a partition of that topic.
pub(crate) type PartitionKey = (usize, i32);

/// Follows what was printed of some topics, and warns once.
pub(crate) struct UncommittedCheck {
    topics: Vec<String>,
    /// Printed and not yet checked, by partition.
    ranges: BTreeMap<PartitionKey, PrintedRange>,
    /// Bytes that may still be read again; `None`: there is nothing more to say.
    budget: Option<usize>,
}

struct PrintedRange {
    from: i64,
    /// Exclusive.
    until: i64,
    records: i64,
    bytes: usize,
    /// Whether a fetch showed a gap after the records, or a last stable offset among them.
    is_suspect: bool,
    /// Whether a fetch showed that nothing follows.
    is_at_end: bool,
}

impl UncommittedCheck {
    pub(crate) fn new(topics: &[String], is_wanted: bool) -> Self {
        Self {
            topics: topics.to_vec(),
            ranges: BTreeMap::new(),
            budget: is_wanted.then_some(REREAD_BYTES_MAX),
        }
    }

    pub(crate) fn printed(&mut self, partition: PartitionKey, records: &[v1::Record]) {
        let (Some(first), Some(last), Some(_)) = (records.first(), records.last(), self.budget) else {
            return;
        };
        let empty = PrintedRange {
            from: first.offset,
            until: first.offset,
            records: 0,
            bytes: 0,
            is_suspect: false,
            is_at_end: false,
        };
        let range = self.ranges.entry(partition).or_insert(empty);
        if first.offset < range.until {
            // A rebalance took the member back: these were counted before.
            (range.from, range.records, range.bytes) = (first.offset, 0, 0);
        }
        let length = |bytes: &Option<bytes::Bytes>| bytes.as_ref().map_or(0, bytes::Bytes::len);
        range.bytes +=
            records.iter().map(|record| length(&record.key) + length(&record.value) + 8).sum::<usize>();
        range.records += records.len() as i64;
        range.until = last.offset + 1;
    }

    /// Takes in the offsets of a fetch whose records were all printed.
    pub(crate) fn fetched(&mut self, partition: PartitionKey, response: &v1::FetchResponse) {
        if let Some(range) = self.ranges.get_mut(&partition) {
            range.is_suspect |=
                response.next_offset > range.until || response.last_stable_offset < range.until;
            range.is_at_end = response.high_watermark <= range.until;
        }
    }

    /// Checks the ranges with signs of transactions; `is_last`: also those whose markers may come after them.
    pub(crate) async fn run(&mut self, cluster: &Cluster, is_last: bool, io: &mut Io) {
        let is_due =
            |_: &PartitionKey, range: &mut PrintedRange| range.has_signs() || is_last && !range.is_at_end;
        let due: Vec<_> = self.ranges.extract_if(.., is_due).collect();
        for ((topic, partition), range) in due {
            let topic = self.topics[topic].clone();
            let checking = self.check(cluster, &topic, PartitionIndex(partition), &range);
            // Only advice: the records are printed whatever becomes of this.
            let Ok(Ok(finding)) = tokio::time::timeout(CHECK_TIMEOUT, checking).await else {
                return self.stop();
            };
            if let Some(finding) = finding {
                io.tell_line(&format!(
                    "note: the output of {topic}-{partition} {finding}; --isolation committed leaves them out"
                ));
                return self.stop();
            }
        }
    }

    fn stop(&mut self) {
        self.ranges.clear();
        self.budget = None;
    }

    async fn check(
        &mut self,
        cluster: &Cluster,
        topic: &str,
        partition: PartitionIndex,
        range: &PrintedRange,
    ) -> Result<Option<&'static str>, Error> {
        self.budget = self.budget.and_then(|left| left.checked_sub(range.bytes.max(REREAD_BYTES_MIN)));
        if self.budget.is_none() {
            return Ok(range.has_signs().then_some("may include records of aborted transactions"));
        }
        let (isolation, until) = (Isolation::ReadCommitted, Offset(range.until));
        let query = OffsetQuery { topic: topic.to_owned(), partition, at: At::Latest };
        if cluster.find_offset(&query, isolation).await?.offset.is_some_and(|stable| stable < until) {
            return Ok(Some("includes records that wait for an open transaction, which may be aborted"));
        }
        let options = ReadOptions::new(topic, partition, Offset(range.from));
        let mut reader =
            cluster.read(ReadOptions { until: Some(until), stop_at_end: true, isolation, ..options });
        let mut committed = 0;
        while let Some(response) = reader.next().await {
            committed += response?.records.map_or(0, |records| records.records.len()) as i64;
        }
        Ok((committed < range.records).then_some("includes records of aborted transactions"))
    }
}

impl PrintedRange {
    fn has_signs(&self) -> bool {
        self.is_suspect || self.until - self.from > self.records
    }
}
