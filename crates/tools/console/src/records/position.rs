//! Where reading begins in each of a topic's partitions.

use std::collections::BTreeMap;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use semel_client::{At, Cluster, Isolation, OffsetQuery, PartitionIndex, v1};
use serde::Deserialize;

pub(crate) use super::cursor::{Cursor, Position};
use crate::{
    error::{Failure, Result},
    page::given,
};

/// The partitions that one request reads.
const PARTITIONS_MAX: usize = 256;
/// Those that it calls at a time.
pub(super) const CONCURRENCY: usize = 16;

/// The partitions to read, and from where.
#[derive(Debug, Deserialize)]
pub(crate) struct Selection {
    pub(super) topic: String,
    partition: Option<i32>,
    from: Option<String>,
    cursor: Option<String>,
}

/// The chosen partitions, as their leaders see them now.
#[derive(Debug)]
pub(crate) struct Logs {
    pub(crate) available: Vec<v1::PartitionInspection>,
    /// Each has its error.
    pub(crate) unavailable: Vec<v1::PartitionInspection>,
}

impl Logs {
    /// `partitions` empty: all, unless they are more than `partitions_max`.
    pub(crate) async fn inspect(
        cluster: &Cluster,
        topic: &str,
        partitions: &[i32],
        partitions_max: usize,
    ) -> Result<Self> {
        let topic = cluster.admin().describe_topic(topic).await?;
        let all = topic.partitions.iter().map(|one| one.partition);
        let mut chosen: Vec<i32> = if partitions.is_empty() { all.collect() } else { partitions.to_vec() };
        chosen.sort_unstable();
        chosen.dedup();
        if chosen.len() > partitions_max {
            let count = chosen.len();
            return Err(Failure::bad_request(format!(
                "cannot read {count} partitions at once (the limit is {partitions_max}): select a partition"
            )));
        }
        let query =
            |partition| v1::PartitionQuery { topic: topic.name.clone(), partition, count_from: Vec::new() };
        let queries: Vec<_> = chosen.into_iter().map(query).collect();
        let inspected = cluster.inspector().partitions_of(std::slice::from_ref(&topic), &queries).await;
        let (available, unavailable) = inspected.into_iter().partition(|log| log.error.is_none());
        let logs = Self { available, unavailable };
        if logs.available.is_empty() { logs.complete() } else { Ok(logs) }
    }

    /// Errors: that of a partition which can't be read, for results that would mislead without it.
    pub(crate) fn complete(self) -> Result<Self> {
        match self.unavailable.iter().find_map(|log| log.error.as_ref()) {
            Some(error) => Err(error.into()),
            None => Ok(self),
        }
    }
}

impl Selection {
    pub(super) async fn logs(&self, cluster: &Cluster) -> Result<Logs> {
        Logs::inspect(cluster, &self.topic, self.partition.as_slice(), PARTITIONS_MAX).await
    }

    pub(super) fn cursor(&self) -> Result<Option<Cursor>> {
        self.cursor.as_deref().and_then(given).map(str::parse).transpose()
    }

    /// Where to begin in each of `logs`, within its offsets. `default` counts without `from` and `cursor`; from `latest` it goes back.
    pub(super) async fn start(
        &self,
        cluster: &Cluster,
        logs: &[v1::PartitionInspection],
        default: Position,
    ) -> Result<Cursor> {
        let mut cursor = match self.cursor()? {
            Some(cursor) => cursor,
            None => {
                let position =
                    self.from.as_deref().and_then(given).map_or(Ok(default), |text| text.parse())?;
                Cursor {
                    is_backward: position == Position::Latest,
                    offsets: position.resolve(cluster, logs).await?,
                }
            }
        };
        let within = |log: &v1::PartitionInspection| {
            // A partition that is newer than the cursor has only newer records.
            let offset = cursor.offsets.get(&log.partition).copied().unwrap_or(log.log_start_offset);
            (log.partition, offset.min(log.high_watermark).max(log.log_start_offset))
        };
        cursor.offsets = logs.iter().map(within).collect();
        Ok(cursor)
    }
}

impl Position {
    /// By partition. An offset that is given outright is not checked.
    pub(crate) async fn resolve(
        self,
        cluster: &Cluster,
        logs: &[v1::PartitionInspection],
    ) -> Result<BTreeMap<i32, i64>> {
        let look_ups: Vec<_> = logs.iter().map(|log| self.resolve_one(cluster, log)).collect();
        stream::iter(look_ups).buffer_unordered(CONCURRENCY).try_collect().await
    }

    async fn resolve_one(self, cluster: &Cluster, log: &v1::PartitionInspection) -> Result<(i32, i64)> {
        let offset = match self {
            Self::Earliest => log.log_start_offset,
            Self::Latest => log.high_watermark,
            Self::Offset(offset) => offset,
            Self::Last(count) => (log.high_watermark - count).max(log.log_start_offset),
            Self::Time(time) => {
                let query = OffsetQuery {
                    topic: log.topic.clone(),
                    partition: PartitionIndex(log.partition),
                    at: At::Time(time),
                };
                let found = cluster.find_offset(&query, Isolation::ReadUncommitted).await?;
                found.offset.map_or(log.high_watermark, |offset| offset.get())
            }
        };
        Ok((log.partition, offset))
    }
}
