//! Repeats Kafka Streams' purges at the source while copying back. Its repartition topics have no retention, and would fill the source.

use std::{collections::BTreeMap, time::Duration};

use semel_kafka_wire::messages::delete_records::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use semel_metadata::ClusterImage;
use semel_mirror::catalog::some_of;
use semel_model::Offset;

use super::state::Supervisor;
use crate::{catalog::ask, kafka_client::To, reports::Reports};

const EVERY: Duration = Duration::from_secs(15);
const TIMEOUT_MS: i32 = 5_000;

impl Supervisor {
    pub(super) async fn copy_purges(
        &mut self,
        image: &ClusterImage,
        reports: &Reports,
    ) -> Result<(), String> {
        let now = self.node.clock.monotonic();
        if self.purged.as_ref().is_none_or(|(at, _)| now >= *at + EVERY) {
            self.purged = Some((now, self.purge(image, reports).await));
        }
        self.purged.as_ref().map_or(Ok(()), |(_, result)| result.clone())
    }

    async fn purge(&self, image: &ClusterImage, reports: &Reports) -> Result<(), String> {
        let mut starts = BTreeMap::new();
        for (topic, mirrored) in image.topics_of_mirror(&self.name) {
            if topic.name.as_str().ends_with("-repartition")
                && !mirrored.is_compacted
                && mirrored.stopped.is_none()
            {
                // Not beyond what was compared, which a rollback would wait for.
                starts.extend(topic.iter().filter_map(|(id, _)| {
                    let start = reports.partitions.get(&id)?.local.bounds.start;
                    Some((id, start.min(mirrored.progress_of(id.partition).compared)))
                }));
            }
        }
        starts.retain(|_, start| *start > Offset::ZERO);
        if starts.is_empty() {
            return Ok(());
        }
        let (ids, targets) = self.targets(image, &self.mirrored_metadata(image).await?);
        let mut by_leader = BTreeMap::<_, BTreeMap<_, Vec<_>>>::new();
        for ((id, _), target) in ids.iter().zip(targets).filter(|(_, target)| target.leader >= 0) {
            let Some(start) = starts.get(id) else { continue };
            let partition = DeleteRecordsPartition { partition_index: target.partition, offset: start.0 };
            by_leader.entry(target.leader).or_default().entry(target.topic).or_default().push(partition);
        }
        let mut refused = Vec::new();
        for (leader, topics) in by_leader {
            let topics = topics
                .into_iter()
                .map(|(name, partitions)| DeleteRecordsTopic { name, partitions })
                .collect();
            let request = DeleteRecordsRequest { topics, timeout_ms: TIMEOUT_MS };
            for topic in ask(&self.source, To::Broker(leader), 0..=2, request).await?.topics {
                let code = topic.partitions.iter().map(|one| one.error_code).find(|code| !code.is_none());
                refused.extend(code.map(|code| format!("{} ({})", topic.name, code.name())));
            }
        }
        if refused.is_empty() {
            return Ok(());
        }
        Err(format!(
            "cannot purge repartition topics at the source, so they grow there; this needs Delete on them: {}",
            some_of(refused)
        ))
    }
}
