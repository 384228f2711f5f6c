//! A supervisor's regular round.

use std::{collections::BTreeMap, time::Duration};

use semel_kafka_wire::{
    ErrorCode,
    messages::{CreatePartitionsRequest, create_partitions::CreatePartitionsTopic},
};
use semel_metadata::{
    ClusterImage,
    mirror::{Mirror, MirrorChange, Phase, SourceTopic},
};
use semel_mirror::{
    catalog::{
        groups::{CopyMode, common_ends},
        some_of,
    },
    cutover, proof,
};
use semel_model::{Offset, TopicId};

use super::state::{Supervisor, same_topic};
use crate::{
    catalog::{self, Coordinators, Side},
    kafka_client::{Metadata, Position, To, TopicMetadata},
    reports::Reports,
};

/// A broker that has just started may not know a topic yet.
const MISSING_FOR: Duration = Duration::from_secs(5);
const TROUBLE_AFTER: Duration = Duration::from_secs(20);
const CHECKPOINT_EVERY: Duration = Duration::from_secs(15);
const HANGING_EVERY: Duration = Duration::from_secs(60);
const TOPICS_PER_REQUEST: usize = 100;

impl Supervisor {
    pub(super) async fn sync(&mut self) {
        let image = self.node.image();
        let Some(mirror) = image.mirror(&self.name) else { return };
        let (mut problems, mut blindness) = (Vec::new(), None);
        problems.extend(self.settle_fence().await.err());
        let reports = Reports::gather(&self.node, &image, &self.name).await;
        match mirror.phase {
            Phase::Promoting | Phase::RollingBack => {
                problems.extend(cutover::reopen(self, mirror).await.err())
            }
            Phase::Forcing | Phase::RolledBack => {}
            _ if mirror.spec.paused => {}
            Phase::Copying | Phase::CopyingBack => {
                problems.extend(self.checkpoint(&image, mirror, &reports).await.err());
                if mirror.phase == Phase::CopyingBack {
                    problems.extend(
                        self.raise(mirror, proof::alarm(&image, &self.name, &BTreeMap::new())).await.err(),
                    );
                    problems.extend(self.copy_purges(&image, &reports).await.err());
                }
                match self.sync_topics(mirror).await {
                    Ok(of_topics) => problems
                        .extend([of_topics, self.sync_others(&image, mirror, &reports).await].concat()),
                    Err(why) => problems.push(why),
                }
            }
            // A cutover is forced because the source is gone.
            Phase::Promoted if mirror.is_forced => drop(self.watch(&image, mirror).await),
            Phase::Promoted => match self.watch(&image, mirror).await {
                Ok(()) if mirror.alarm.is_some() => {}
                Ok(()) => problems.extend(self.sync_groups(&image, mirror, &reports).await.err()),
                Err(why) => {
                    blindness = Some(format!(
                        "cannot watch the source for writes: {why}; if you no longer need the source, delete the mirror"
                    ));
                    problems.extend(blindness.clone());
                }
            },
        }
        problems.dedup();
        let is_needed = mirror.phase != Phase::Promoted && !mirror.spec.paused;
        let trouble = problems
            .first()
            .cloned()
            .or_else(|| reports.errors(&image).into_iter().next())
            .filter(|_| is_needed)
            .or(blindness);
        self.status.lock().problems = problems;
        self.record_trouble(mirror, trouble).await;
    }

    /// Gives the side that is copied to the other's topics and partitions. Returns the problems of single topics.
    pub(super) async fn sync_topics(&mut self, mirror: &Mirror) -> Result<Vec<String>, String> {
        let image = self.node.image();
        let metadata = self.source.metadata(None).await.map_err(|error| error.to_string())?;
        self.stop_missing(&image, mirror, &metadata).await?;
        if !mirror.phase.precedes_cutover() {
            return self.widen_source(&image, &metadata).await;
        }
        let (mut topics, mut problems) =
            catalog::topics(&self.node, &self.source, &self.name, mirror, &metadata).await?;
        topics.retain(|topic| !self.has(&image, topic));
        for some in topics.chunks(TOPICS_PER_REQUEST) {
            problems.extend(
                self.node
                    .change(&self.name, mirror.revision, MirrorChange::SyncTopics(some.to_vec()))
                    .await?
                    .refusals,
            );
        }
        Ok(problems)
    }

    fn has(&self, image: &ClusterImage, wanted: &SourceTopic) -> bool {
        let topic =
            image.topic_by_name(&wanted.name).filter(|topic| topic.partition_count() >= wanted.partitions);
        topic.and_then(|topic| image.mirrored(topic.id)).is_some_and(|copy| {
            copy.mirror.as_ref() == Some(&self.name)
                && copy.source_id == wanted.id
                && copy.configs == wanted.configs
        })
    }

    pub(super) async fn sync_acls(&mut self, mirror: &Mirror) -> Result<(), String> {
        if !mirror.phase.precedes_cutover() {
            return Ok(());
        }
        let wanted;
        (wanted, self.only_allowed_here) =
            catalog::acls(&self.node, &self.source, &self.name, mirror).await?;
        let (count, image) = (wanted.len() as i32, self.node.image());
        let owners: Vec<_> = image.mirrors().map(|(_, other)| &other.acls).collect();
        let is_settled = |acl| {
            image.acls().contains(acl)
                && (mirror.acls.binary_search(acl).is_ok()
                    || owners.iter().all(|acls| acls.binary_search(acl).is_err()))
        };
        if !wanted.iter().all(is_settled) || mirror.acls.iter().any(|acl| wanted.binary_search(acl).is_err())
        {
            self.node.change(&self.name, mirror.revision, MirrorChange::SyncAcls(wanted)).await?;
        }
        self.status.lock().copied.acls = count;
        Ok(())
    }

    pub(super) async fn sync_schemas(&mut self, mirror: &Mirror, is_final: bool) -> Result<(), String> {
        let to = if mirror.phase.precedes_cutover() { Side::Here } else { Side::Source };
        let count = self.schemas.copy(&self.node, &self.source, mirror, to, is_final).await?;
        self.status.lock().copied.schemas = count as i32;
        Ok(())
    }

    async fn sync_others(&mut self, image: &ClusterImage, mirror: &Mirror, reports: &Reports) -> Vec<String> {
        let outcomes = [
            self.sync_groups(image, mirror, reports).await,
            self.sync_acls(mirror).await,
            self.sync_schemas(mirror, false).await,
            self.find_hanging_transactions(image, mirror).await,
        ];
        outcomes.into_iter().filter_map(Result::err).collect()
    }

    /// Also after the cutover, for consumers that come over later.
    async fn sync_groups(
        &mut self,
        image: &ClusterImage,
        mirror: &Mirror,
        reports: &Reports,
    ) -> Result<(), String> {
        let (source, is_promoted) = (self.coordinators(Side::Source), !mirror.phase.precedes_cutover());
        let _turn = self.turns.clone().read_owned().await;
        let owners = self.node.image();
        let mut groups = source.read_groups(&self.name, mirror).await?;
        let split = source.review_owners(&owners, &self.name, &groups, is_promoted).await?;
        let own = catalog::mirrored_names(image, &self.name);
        groups.offsets.retain(|_, offsets| offsets.keys().any(|(topic, _)| own.contains(topic.as_str())));
        groups.bystanders.clear();
        let here = Coordinators { node: &self.node, cluster: &self.source, side: Side::Here };
        let ends = common_ends(image, &self.name, &reports.partitions);
        let copied = self.groups.copy(here, &groups, &ends, CopyMode::Follow).await?;
        let is_complete =
            !own.is_empty() && own.len() == self.node.image().topics_of_mirror(&self.name).count();
        let waiting = copied.behind.iter().chain(&copied.blocked).filter(|id| here.is_here(&owners, id));
        self.status.lock().waiting_groups = is_complete.then(|| waiting.cloned().collect());
        here.forget_kept(&self.name, &groups).await?;
        if !is_promoted {
            self.status.lock().copied.groups = copied.in_sync as i32;
        }
        if split.is_empty() {
            Ok(())
        } else {
            Err(format!("these groups run in both clusters: {}", some_of(split)))
        }
    }

    /// Errors: there is one, and it would prevent the cutover.
    async fn find_hanging_transactions(
        &mut self,
        image: &ClusterImage,
        mirror: &Mirror,
    ) -> Result<(), String> {
        let now = self.node.clock.monotonic();
        if !mirror.phase.precedes_cutover() {
            return Ok(());
        }
        if self.hanging.as_ref().is_none_or(|(at, _)| now >= *at + HANGING_EVERY) {
            let (_, targets) = self.targets(image, &self.mirrored_metadata(image).await?);
            // Other parts of the round report a source that fails.
            let found = catalog::hanging_transactions(self.coordinators(Side::Source), &targets).await;
            self.hanging = Some((now, found.ok().flatten()));
        }
        self.hanging.as_ref().and_then(|(_, found)| found.clone()).map_or(Ok(()), Err)
    }

    /// Errors: the source may have been written to unseen.
    async fn watch(&self, image: &ClusterImage, mirror: &Mirror) -> Result<(), String> {
        if mirror.alarm.is_some() {
            return Ok(());
        }
        let metadata = self.mirrored_metadata(image).await?;
        let ends = self.list_ends(image, &metadata).await;
        self.raise(mirror, proof::alarm(image, &self.name, &ends).or(self.recreated(image, &metadata).await))
            .await?;
        let is_hidden = |topic: &TopicMetadata| {
            !matches!(topic.error, ErrorCode::None | ErrorCode::UnknownTopicOrPartition)
        };
        let hidden = metadata.topics.iter().filter(|(_, topic)| is_hidden(topic));
        let mut unseen =
            Vec::from_iter(hidden.map(|(name, topic)| format!("{name} ({})", topic.error.name())));
        let (ids, targets) = self.targets(image, &metadata);
        let silent = ids.iter().zip(targets).filter(|((id, _), _)| !ends.contains_key(id));
        unseen.extend(silent.map(|(_, target)| format!("{}-{}", target.topic, target.partition)));
        if unseen.is_empty() {
            Ok(())
        } else {
            Err(format!("it does not give the ends of {}", some_of(unseen)))
        }
    }

    async fn raise(&self, mirror: &Mirror, alarm: Option<String>) -> Result<(), String> {
        let Some(alarm) = alarm.filter(|_| mirror.alarm.is_none()) else { return Ok(()) };
        self.node.change(&self.name, mirror.revision, MirrorChange::Alarm(alarm.clone())).await?;
        tracing::error!(mirror = &*self.name, "{alarm}");
        Ok(())
    }

    /// A forgotten producer creates a topic again after it was deleted in the source.
    async fn recreated(&self, image: &ClusterImage, metadata: &Metadata) -> Option<String> {
        let mut targets = Vec::new();
        for (topic, mirrored) in image.topics_of_mirror(&self.name) {
            let other = metadata
                .topics
                .get(topic.name.as_str())
                .filter(|other| ![other.id, TopicId::ZERO].contains(&mirrored.source_id));
            targets.extend(other.into_iter().flat_map(|other| other.partitions.clone()));
        }
        let ends = self.source.list_offsets(&targets, Position::HighWatermark).await;
        let (target, _) =
            targets.iter().zip(ends).find(|(_, end)| end.as_ref().is_ok_and(|end| *end > Offset::ZERO))?;
        Some(format!(
            "the source has records that were not there at the cutover: topic {} was created again",
            target.topic
        ))
    }

    /// Stops the topics that the source has deleted or replaced. The copy may be all that is left of them.
    async fn stop_missing(
        &mut self,
        image: &ClusterImage,
        mirror: &Mirror,
        listed: &Metadata,
    ) -> Result<(), String> {
        let running = image.topics_of_mirror(&self.name).filter(|(_, mirrored)| mirrored.stopped.is_none());
        let missing: Vec<_> = running
            .filter(|(topic, mirrored)| same_topic(listed, topic.name.as_str(), mirrored.source_id).is_none())
            .collect();
        let earlier = std::mem::take(&mut self.missing_since);
        if missing.is_empty() {
            return Ok(());
        }
        // A list also leaves out what the user may not see.
        let (named, now, mut since) =
            (self.mirrored_metadata(image).await?, self.node.clock.monotonic(), BTreeMap::new());
        for (topic, mirrored) in missing {
            let reason = match named.topics.get(topic.name.as_str()) {
                Some(found) if found.error == ErrorCode::UnknownTopicOrPartition => {
                    "the topic was deleted in the source"
                }
                Some(found) if ![mirrored.source_id, TopicId::ZERO].contains(&found.id) => {
                    "the topic was deleted and recreated in the source"
                }
                _ => continue,
            };
            let first = *since.entry(topic.id).or_insert(earlier.get(&topic.id).copied().unwrap_or(now));
            let partition = topic.iter().next().map(|(id, state)| (id, state.leader_epoch));
            if let Some(partition) = partition.filter(|_| now >= first + MISSING_FOR) {
                self.node.stop_topic(&self.name, mirror, partition, reason.to_owned()).await;
            }
        }
        self.missing_since = since;
        Ok(())
    }

    async fn widen_source(&self, image: &ClusterImage, metadata: &Metadata) -> Result<Vec<String>, String> {
        let (mut topics, mut problems) = (Vec::new(), Vec::new());
        for (topic, mirrored) in image.topics_of_mirror(&self.name) {
            let Some(count) = same_topic(metadata, topic.name.as_str(), mirrored.source_id)
                .map(|same| same.partitions.len())
            else {
                continue;
            };
            if count < topic.partitions.len() {
                topics.push(CreatePartitionsTopic {
                    name: topic.name.to_string().into(),
                    count: topic.partition_count(),
                    assignments: None,
                });
            } else if count > topic.partitions.len() {
                problems.push(format!(
                    "topic {} has {count} partitions in the source: add them here too",
                    topic.name
                ));
            }
        }
        if !topics.is_empty() {
            let request = CreatePartitionsRequest { topics, timeout_ms: 10_000, validate_only: false };
            let (response, _) = self
                .source
                .call(To::Controller, 0..=3, |_| request.clone())
                .await
                .map_err(|error| error.to_string())?;
            let refused = response.results.iter().filter(|result| result.error_code != ErrorCode::None);
            problems.extend(refused.map(|one| {
                format!(
                    "cannot add partitions to topic {} in the source: {}",
                    one.name,
                    one.error_code.name()
                )
            }));
        }
        Ok(problems)
    }

    async fn checkpoint(
        &mut self,
        image: &ClusterImage,
        mirror: &Mirror,
        reports: &Reports,
    ) -> Result<(), String> {
        let now = self.node.clock.monotonic();
        if now < self.checkpointed_at + CHECKPOINT_EVERY {
            return Ok(());
        }
        self.checkpointed_at = now;
        let positions = proof::checkpoint(image, &self.name, &reports.partitions);
        if !positions.is_empty() {
            self.node.change(&self.name, mirror.revision, MirrorChange::Checkpoint(positions)).await?;
        }
        Ok(())
    }

    /// Puts a lasting problem into the metadata, where every broker's health check sees it.
    async fn record_trouble(&mut self, mirror: &Mirror, trouble: Option<String>) {
        let now = self.node.clock.monotonic();
        self.failing_since = trouble.as_ref().map(|_| self.failing_since.unwrap_or(now));
        if trouble == mirror.trouble || self.failing_since.is_some_and(|since| now < since + TROUBLE_AFTER) {
            return;
        }
        if self
            .node
            .change(&self.name, mirror.revision, MirrorChange::Trouble(trouble.unwrap_or_default()))
            .await
            .is_ok()
        {
            self.failing_since = None;
        }
    }
}
