//! Lag in readable records. The difference of two offsets also counts markers and aborted records, and so never reaches zero.

use std::collections::{BTreeMap, BTreeSet};

use semel_client::{Cluster, Error, v1};
use serde::Serialize;

/// The offsets to count from in one query; a broker takes no more in a call.
const OFFSETS_PER_QUERY_MAX: usize = 20_000;

/// A group's lag in one partition. What only the leader knows is `None` while there is none that responds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Lag {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// The next offset that the group reads.
    pub committed: i64,
    /// The partition's first offset.
    pub log_start_offset: Option<i64>,
    /// The end of what read_committed may read, exclusive.
    pub last_stable_offset: Option<i64>,
    /// The end of what every in-sync replica has stored, exclusive.
    pub high_watermark: Option<i64>,
    /// The records that a read_committed consumer can get now.
    pub readable: Option<i64>,
    /// Whether `readable` was counted to the end; else its last part is estimated.
    pub exact: bool,
    /// The offsets that it cannot reach before a transaction ends.
    pub blocked: Option<i64>,
}

/// The lag of each group in each of its positions, in their order. It takes one call to each leader for 20,000 different positions.
pub async fn lag(cluster: &Cluster, groups: &[v1::GroupInspection]) -> Result<Vec<Vec<Lag>>, Error> {
    let queries = queries(groups);
    let inspected = cluster.inspector().partitions(&queries).await?;
    let mut counted = BTreeMap::new();
    for (query, log) in queries.iter().zip(&inspected) {
        let counts = query.count_from.iter().zip(&log.readable);
        counted.extend(
            counts.map(|(from, readable)| ((&*query.topic, query.partition, *from), (log, readable))),
        );
    }
    let of_position = |at: &v1::group_inspection::Position| {
        let (log, readable) = counted.get(&(&*at.topic, at.partition, at.offset)).copied().unzip();
        Lag {
            topic: at.topic.clone(),
            partition: at.partition,
            committed: at.offset,
            log_start_offset: log.map(|log| log.log_start_offset),
            last_stable_offset: log.map(|log| log.last_stable_offset),
            high_watermark: log.map(|log| log.high_watermark),
            readable: readable.map(|readable| readable.records),
            exact: readable.is_some_and(|readable| readable.exact),
            blocked: log.map(|log| (log.high_watermark - log.last_stable_offset.max(at.offset)).max(0)),
        }
    };
    Ok(groups.iter().map(|group| group.positions.iter().map(of_position).collect()).collect())
}

/// Groups that stand at the same offset share one count.
fn queries(groups: &[v1::GroupInspection]) -> Vec<v1::PartitionQuery> {
    let mut offsets = BTreeMap::<(&str, i32), BTreeSet<i64>>::new();
    for position in groups.iter().flat_map(|group| &group.positions) {
        offsets.entry((&position.topic, position.partition)).or_default().insert(position.offset);
    }
    let mut queries = Vec::new();
    for ((topic, partition), offsets) in offsets {
        let query = |offsets: &[i64]| v1::PartitionQuery {
            topic: topic.to_owned(),
            partition,
            count_from: offsets.to_vec(),
        };
        queries.extend(Vec::from_iter(offsets).chunks(OFFSETS_PER_QUERY_MAX).map(query));
    }
    queries
}
