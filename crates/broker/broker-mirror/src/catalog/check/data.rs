//! The format and the size of the source's records.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use semel_kafka_wire::{ErrorCode, messages::DescribeLogDirsRequest};
use semel_mirror::catalog::findings::{
    Findings,
    Severity::{Blocker, Warning},
};

use super::{Check, LACKS_READ, refused};
use crate::{
    catalog::{SOURCE_REQUESTS_MAX, coordinators::unless, together},
    kafka_client::{FetchOptions, Position, Target},
};

/// For each of the source's brokers.
const SAMPLED_PARTITIONS_MAX: usize = 256;
const SAMPLE_BYTES: u32 = 64 << 10;
/// The position of the format's version, which is the same in all formats.
const MAGIC_AT: usize = 16;

impl Check<'_> {
    /// Reads the oldest batch of some partitions of each topic, which also shows whether the leaders can be reached.
    pub(super) async fn sample(&self) -> Result<Findings, String> {
        let (mut found, mut by_leader) = (Findings::default(), BTreeMap::<_, Vec<_>>::new());
        for &name in &self.topics {
            let partitions = &self.metadata.topics[name].partitions;
            let offline =
                partitions.iter().filter(|one| one.leader < 0).map(|one| format!("{name}-{}", one.partition));
            found.about(
                Warning,
                "source_unavailable",
                "these partitions have no leader at the source",
                offline,
            );
            for target in partitions.iter().filter(|one| one.leader >= 0) {
                by_leader.entry(target.leader).or_default().push(target.clone());
            }
        }
        let calls =
            Vec::from_iter(by_leader.into_iter().map(|(leader, targets)| self.sample_at(leader, targets)));
        for result in together(SOURCE_REQUESTS_MAX, calls).await {
            match result {
                Ok(more) => found.merge(more),
                Err(error) => found.add(Warning, "source_unavailable", &error.to_string()),
            }
        }
        Ok(found)
    }

    async fn sample_at(
        &self,
        leader: i32,
        targets: Vec<Target>,
    ) -> Result<Findings, crate::kafka_client::Error> {
        let mut connection = self.cluster.connect(leader).await?;
        let starts = connection.list_offsets(&targets, Position::Earliest).await?;
        let ends = connection.list_offsets(&targets, Position::HighWatermark).await?;
        let ranges = targets.into_iter().zip(starts.into_iter().zip(ends));
        let mut wanted = Vec::from_iter(
            ranges.filter_map(|(target, (start, end))| Some((start.ok()? == end.ok()?, target, start.ok()?))),
        );
        // An empty partition shows only the right to read. Each topic comes once before any comes again.
        wanted.sort_by_key(|(is_empty, target, _)| (*is_empty, target.partition));
        let mut topics = BTreeSet::new();
        let (first, further): (Vec<_>, Vec<_>) =
            wanted.into_iter().partition(|(_, target, _)| topics.insert(target.topic.clone()));
        let wanted = first.into_iter().chain(further).take(SAMPLED_PARTITIONS_MAX);
        let wanted = Vec::from_iter(wanted.map(|(_, target, start)| (target, start)));
        let max_bytes = SAMPLE_BYTES * SAMPLED_PARTITIONS_MAX as u32;
        let options = FetchOptions {
            read_committed: false,
            max_wait: Duration::ZERO,
            max_bytes,
            partition_max_bytes: SAMPLE_BYTES,
        };
        let (results, mut found) = (connection.fetch(options, &wanted).await?, Findings::default());
        for ((target, _), result) in wanted.iter().zip(results) {
            match result {
                Ok(fetched) if matches!(fetched.batches.get(MAGIC_AT), Some(0 | 1)) => {
                    found.about(Blocker, "old_message_format", "these topics have records in a format from before Kafka 0.11, which Semel cannot store", [&target.topic]);
                }
                Err(ErrorCode::TopicAuthorizationFailed) => {
                    found.about(Blocker, "missing_right", LACKS_READ, [&target.topic])
                }
                _ => {}
            }
        }
        Ok(found)
    }

    /// Assumes that the copies are spread evenly, and that the other brokers have as much space as this one.
    pub(super) async fn disk(&self) -> Result<Findings, String> {
        let responses = self.source().call_all(1..=4, DescribeLogDirsRequest { topics: None }).await?;
        let mut sizes = BTreeMap::new();
        for response in &responses {
            let directories =
                unless(response.error_code, &response.results).map_err(|code| refused(code, "DESCRIBE"))?;
            for topic in directories.iter().flat_map(|directory| &directory.topics) {
                let name = topic.name.as_str();
                let is_new = self.topics.contains(name) && self.image.topic_by_name(name).is_none();
                for one in topic.partitions.iter().filter(|_| is_new) {
                    let size = sizes.entry((name, one.partition_index)).or_insert(0);
                    *size = one.partition_size.max(*size);
                }
            }
        }
        let total: i128 = sizes
            .into_iter()
            .map(|((name, _), size)| i128::from(size) * i128::from(self.replicas(name)))
            .sum();
        let needed = total / self.image.brokers().count().max(1) as i128;
        let free: i128 =
            self.node.partitions.describe_directories().iter().map(|one| i128::from(one.usable_bytes)).sum();
        let mut found = Findings::default();
        if needed > free / 10 * 9 {
            let (needed, free, broker) = (needed >> 20, free >> 20, self.node.membership.id);
            found.add(Warning, "disk_space", &format!("the copies need about {needed} MiB on each broker, and broker {broker} has {free} MiB free"));
        }
        Ok(found)
    }
}
