//! What a supervisor remembers, and how it looks at the source.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use semel_metadata::{ClusterImage, mirror::Phase};
use semel_mirror::{
    catalog::{kept, owners::topics_owned_by, some_of},
    proof::SourceEnd,
};
use semel_model::{LeaderEpoch, PartitionIndex, TopicId, TopicPartition};
use semel_proto::mirror_v1::Copied;

use crate::{
    catalog::{Coordinators, GroupCopier, Side},
    kafka_client::{Cluster, Metadata, Position, Target, TopicMetadata},
    node::Node,
    schemas::SchemaCopier,
};

/// The outcome of the last round.
#[derive(Clone, Default)]
pub(crate) struct Status {
    pub(crate) problems: Vec<String>,
    pub(crate) copied: Copied,
    /// The groups that have moved here, and lack offsets on the mirror's topics. `None` until a round has looked at all of those.
    pub(super) waiting_groups: Option<Vec<String>>,
}

impl Status {
    /// With the groups that must not start here yet. Those are no trouble for the mirror itself.
    pub(crate) fn all_problems(mut self, image: &ClusterImage, name: &str) -> Vec<String> {
        let known = self.waiting_groups.iter().flatten().map(String::as_str);
        let waiting = BTreeSet::from_iter(known.chain(kept::waiting(image, name)));
        let is_later_wave =
            image.mirror(name).is_some_and(|mirror| mirror.phase == Phase::Copying && !mirror.spec.paused)
                && image.topics_of_mirror(name).next().is_some()
                && !topics_owned_by(image, Side::Here).is_empty();
        if !waiting.is_empty() {
            let text = "do not run these groups here until the new copies have their offsets";
            self.problems.push(format!("{text}: {}", some_of(waiting)));
        } else if self.waiting_groups.is_none() && is_later_wave {
            self.problems.push("the groups' offsets have not been copied yet".to_owned());
        }
        self.problems
    }
}

/// Times are monotonic.
pub(super) struct Supervisor {
    pub(super) node: Arc<Node>,
    pub(super) name: Arc<str>,
    pub(super) source: Arc<Cluster>,
    pub(super) turns: super::Turns,
    pub(super) status: Arc<Mutex<Status>>,
    pub(super) groups: GroupCopier,
    pub(super) schemas: SchemaCopier,
    /// Since when the source has not had each topic under its id.
    pub(super) missing_since: BTreeMap<TopicId, Duration>,
    /// Since when problems have gone unrecorded.
    pub(super) failing_since: Option<Duration>,
    pub(super) checkpointed_at: Duration,
    /// When the source was last searched for hanging transactions, and what was found.
    pub(super) hanging: Option<(Duration, Option<String>)>,
    /// When purges were last copied back, and with what result.
    pub(super) purged: Option<(Duration, Result<(), String>)>,
    /// The principals that have rights on the mirrored topics only in this cluster.
    pub(super) only_allowed_here: Vec<String>,
}

impl Supervisor {
    pub(super) fn new(node: Arc<Node>, name: Arc<str>, source: Arc<Cluster>, turns: super::Turns) -> Self {
        Self {
            checkpointed_at: node.clock.monotonic(),
            node,
            name,
            source,
            turns,
            status: Arc::default(),
            groups: GroupCopier::default(),
            schemas: SchemaCopier::default(),
            missing_since: BTreeMap::new(),
            failing_since: None,
            hanging: None,
            purged: None,
            only_allowed_here: Vec::new(),
        }
    }

    pub(super) fn coordinators(&self, side: Side) -> Coordinators<'_> {
        Coordinators { node: &self.node, cluster: &self.source, side }
    }

    pub(super) async fn mirrored_metadata(&self, image: &ClusterImage) -> Result<Metadata, String> {
        let names: Vec<_> =
            image.topics_of_mirror(&self.name).map(|(topic, _)| topic.name.to_string()).collect();
        self.source.metadata(Some(&names)).await.map_err(|error| error.to_string())
    }

    /// Every partition of the mirrored topics, also those that only the source has.
    pub(super) fn targets(
        &self,
        image: &ClusterImage,
        metadata: &Metadata,
    ) -> (Vec<(TopicPartition, LeaderEpoch)>, Vec<Target>) {
        let (mut ids, mut targets) = (Vec::new(), Vec::new());
        for (topic, mirrored) in image.topics_of_mirror(&self.name) {
            for target in same_topic(metadata, topic.name.as_str(), mirrored.source_id)
                .iter()
                .flat_map(|same| &same.partitions)
            {
                ids.push((
                    TopicPartition { topic: topic.id, partition: PartitionIndex(target.partition) },
                    target.leader_epoch,
                ));
                targets.push(target.clone());
            }
        }
        (ids, targets)
    }

    /// Of the partitions whose leaders answer.
    pub(super) async fn list_ends(
        &self,
        image: &ClusterImage,
        metadata: &Metadata,
    ) -> BTreeMap<TopicPartition, SourceEnd> {
        let (ids, targets) = self.targets(image, metadata);
        let stable = self.source.list_offsets(&targets, Position::LastStable).await;
        let replicated = self.source.list_offsets(&targets, Position::HighWatermark).await;
        let ends = self.source.list_offsets(&targets, Position::LogEnd).await;
        let all = ids.into_iter().zip(stable).zip(replicated.into_iter().zip(ends));
        all.filter_map(|(((id, leader_epoch), stable), (replicated, end))| {
            let (stable, replicated, end) = (stable.ok()?, replicated.ok()?, end.ok()?);
            Some((id, SourceEnd { stable, replicated, end, leader_epoch }))
        })
        .collect()
    }
}

/// The source's topic, unless it has been replaced.
pub(super) fn same_topic<'a>(metadata: &'a Metadata, name: &str, id: TopicId) -> Option<&'a TopicMetadata> {
    metadata
        .topics
        .get(name)
        .filter(|topic| !topic.partitions.is_empty() && [topic.id, TopicId::ZERO].contains(&id))
}
