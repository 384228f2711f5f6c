//! The records of many partitions, a page at a time. Each partition reads ahead only stored batches, and one is decompressed.

use std::collections::BTreeMap;

use semel_client::{Cluster, ReadOptions, Reader, v1};
use semel_model::{Offset, OffsetRange, ProducerId};
use semel_record::{DecodeLimits, Visible, VisibleRecords};
use tokio_stream::{StreamExt as _, StreamMap};

use super::{PartitionKey, shown};
use crate::failure::Failure;

/// What one answer of each partition has together, unless their batches are larger.
const ANSWERS_BYTES: usize = 16 << 20;
const ANSWER_BYTES_MAX: usize = 1 << 20;
/// Of decoded records, unless there is only one.
const PAGE_BYTES: usize = 1 << 20;

pub(super) struct Pages {
    readers: StreamMap<PartitionKey, Reader>,
    /// Each partition's name, and what is left to read of it.
    left: BTreeMap<PartitionKey, (String, OffsetRange)>,
    current: Option<(PartitionKey, VisibleRecords)>,
    /// What has ended the records, to be told after those before it.
    failure: Option<Failure>,
}

impl Pages {
    pub(super) fn new(cluster: &Cluster, reads: Vec<(PartitionKey, ReadOptions)>) -> Self {
        let max_bytes = (ANSWERS_BYTES / reads.len().max(1)).clamp(1, ANSWER_BYTES_MAX) as i32;
        let left = |(key, options): &(PartitionKey, ReadOptions)| {
            let range = OffsetRange { start: options.from, end: options.until.unwrap_or(Offset(i64::MAX)) };
            (*key, (format!("{}-{}", options.topic, options.partition), range))
        };
        let read = |(key, options)| (key, cluster.read(ReadOptions { batches: true, max_bytes, ..options }));
        Self {
            left: reads.iter().map(left).collect(),
            readers: reads.into_iter().map(read).collect(),
            current: None,
            failure: None,
        }
    }

    /// `None` at the end of all partitions. Safe to cancel.
    pub(super) async fn next(&mut self) -> Option<Result<(PartitionKey, Vec<v1::Record>), Failure>> {
        loop {
            if let Some(page) = self.page() {
                return Some(Ok(page));
            }
            if let Some(failure) = self.failure.take() {
                return Some(Err(failure));
            }
            let (key, answer) = self.readers.next().await?;
            let v1::FetchResponse { batches, aborted, next_offset, log_start_offset, .. } = match answer {
                Ok(answer) => answer,
                Err(error) => return Some(Err(error.into())),
            };
            let (_, left) = self.left.get_mut(&key)?;
            // A reader that began with what was left may get a batch that is partly deleted.
            let range = OffsetRange { start: left.start.max(Offset(log_start_offset)), ..*left };
            left.start = Offset(next_offset);
            let aborted = aborted.iter().map(|one| (Offset(one.first_offset), ProducerId(one.producer_id)));
            let records = VisibleRecords::new(batches, aborted, range, DecodeLimits::default());
            self.current = Some((key, records.checking_crc()));
        }
    }

    fn page(&mut self) -> Option<(PartitionKey, Vec<v1::Record>)> {
        let (key, records) = self.current.as_mut()?;
        let (mut page, mut bytes) = (Vec::new(), 0);
        while bytes < PAGE_BYTES {
            match records.peek() {
                Ok(Some(next)) => bytes += next.bytes,
                Ok(None) => break,
                Err(error) => {
                    let (name, offset) = (&self.left[key].0, VisibleRecords::position(records));
                    self.failure =
                        Some(Failure::other(format!("cannot read offset {offset} of {name}: {error}")));
                    break;
                }
            }
            let Visible { offset, record } = records.take_peeked()?;
            page.push(shown(offset, record.timestamp, [record.key, record.value], record.headers));
        }
        if page.is_empty() {
            self.current = None;
            return None;
        }
        Some((*key, page))
    }
}
