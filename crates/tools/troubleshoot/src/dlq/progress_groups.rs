//! Loads a replay's progress from the consumer groups that store it.

use std::collections::BTreeMap;

use semel_client::{Cluster, Error, v1};
use semel_model::PartitionIndex;

use crate::dlq::{GROUP, Progress, Span, names::own_group};

impl Progress {
    /// What is known to have been put back, of all partitions.
    pub async fn load(
        cluster: &Cluster,
        topic: &str,
        spans: &[Span],
    ) -> Result<BTreeMap<PartitionIndex, Self>, Error> {
        let mut all = Self::load_group(cluster, GROUP, topic, spans).await?;
        for (partition, own) in Self::load_group(cluster, &own_group(topic), topic, spans).await? {
            all.entry(partition).and_modify(|progress| progress.merge(&own));
        }
        Ok(all)
    }

    /// What one of the two groups knows.
    async fn load_group(
        cluster: &Cluster,
        group: &str,
        topic: &str,
        spans: &[Span],
    ) -> Result<BTreeMap<PartitionIndex, Self>, Error> {
        let partitions = spans.iter().map(|span| span.partition.get()).collect();
        let wanted = v1::GroupPartitions { topic: topic.to_owned(), partitions };
        let known = cluster.group(group).positions(vec![wanted]).await?;
        let known: BTreeMap<_, _> = known.into_iter().map(|one| (one.partition, one)).collect();
        let view = cluster.topic(topic).await?;
        let progress = |span: &Span| {
            let progress = Self::new(&view.topic_id, known.get(&span.partition), span.from);
            (span.partition, progress)
        };
        Ok(spans.iter().map(progress).collect())
    }
}
