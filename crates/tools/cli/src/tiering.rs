//! What the `semel topic` commands add for a tiered topic.

use std::collections::BTreeMap;

use semel_client::{Cluster, storage_v1::PartitionTiering};
use serde_json::{Value, json};

use crate::{failure::Failure, output::size};

pub(crate) const TITLES: [&str; 4] = [">TIERED START", ">TIERED END", ">TIERED SIZE", ">LOCAL START"];

/// The partitions of each tiered topic, in order. Without names, of all tiered topics.
pub(crate) async fn describe(
    cluster: &Cluster,
    names: &[String],
) -> Result<BTreeMap<String, Vec<PartitionTiering>>, Failure> {
    let topics = Box::pin(cluster.admin().tiered_topics_at_leaders(names)).await?;
    Ok(topics.into_iter().map(|topic| (topic.name, topic.partitions)).collect())
}

pub(crate) fn cells(one: PartitionTiering) -> [String; 4] {
    let offset = |offset: Option<i64>| offset.map_or_else(|| "-".to_owned(), |offset| offset.to_string());
    let (start, end) = range(&one).unzip();
    [
        offset(start),
        offset(end),
        size(one.size_bytes.try_into().unwrap_or(i64::MAX)),
        offset(one.local_start_offset),
    ]
}

pub(crate) fn add_to_json(mut topic: Value, tiering: Option<&Vec<PartitionTiering>>) -> Value {
    let partitions = topic["partitions"].as_array_mut().into_iter().flatten();
    for (partition, one) in partitions.zip(tiering.into_iter().flatten()) {
        let (start, end) = range(one).unzip();
        partition["tiered"] = json!({
            "start_offset": start, "end_offset": end, "size_bytes": one.size_bytes, "local_start_offset": one.local_start_offset,
        });
    }
    topic
}

fn range(one: &PartitionTiering) -> Option<(i64, i64)> {
    (one.start_offset < one.end_offset).then_some((one.start_offset, one.end_offset))
}
