//! The new cluster's metadata. It is computed without I/O, a clock or entropy, so every node arrives at the same.

pub(crate) mod layout;
pub(crate) mod settings;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use anyhow::{Result, bail, ensure};
use bytes::Bytes;
use semel_bucket::backup::CutName;
use semel_metadata::{
    ClusterImage, ConfigResource, PartitionState, Record, Topic,
    config::topic::REMOTE_STORAGE_ENABLE,
    marks::Mark,
    mirror::{Mirror, MirroredTopic, Phase},
    recovery::PartitionRecovery,
    tier::{self, TierPointer},
};
use semel_model::{
    BrokerEpoch, BrokerId, ControllerEpoch, MetadataIndex, Millis, Offset, PartitionEpoch, ProducerId,
    Timestamp, TopicId, TopicName, TopicPartition, lineage::Kept,
};
use sha2::{Digest as _, Sha256};

use self::{layout::Layout, settings::AgeLimits};
use crate::restore::{
    RestoreArgs,
    arguments::GAP_MAX,
    schemas::DeletedSchemas,
    source::{LoadedCut, SavedPartition},
};

/// 10 Mbit/s.
const SLOW_BYTES_PER_MS: u64 = 1250;

/// What distinguishes two restores with the same options.
pub(crate) struct Attempt {
    pub(crate) name: String,
    pub(crate) time: Timestamp,
}

pub(crate) struct Plan {
    pub(crate) attempt: Attempt,
    pub(crate) layout: Layout,
    /// Of the cluster that was backed up.
    pub(crate) source_id: String,
    pub(crate) cut: CutName,
    pub(crate) users_cut: CutName,
    pub(crate) offset_gap: i64,
    /// The options that nodes must agree on.
    pub(crate) summary: String,
    pub(crate) cluster_id: String,
    /// Its epochs, index and producer ids leap ahead when a controller stores it.
    pub(crate) image: ClusterImage,
    /// With the ids that they had in the source.
    pub(crate) partitions: Vec<SavedPartition>,
    /// The limits of retention and compaction that are lifted, by topic and setting.
    pub(crate) suspended: BTreeMap<TopicName, BTreeMap<&'static str, i64>>,
    pub(crate) notes: Vec<String>,
    /// What would remove records of a topic for their age.
    age_limits: Vec<AgeLimits>,
    schema_topic: String,
    /// The records that register deleted schemas again.
    schemas: Vec<(Bytes, Bytes)>,
}

impl Plan {
    /// `users` is the cut that gives users, ACLs and schemas.
    pub(crate) fn new(
        arguments: &RestoreArgs,
        layout: Layout,
        attempt: Attempt,
        data: &LoadedCut,
        users: &LoadedCut,
    ) -> Result<Self> {
        let age = attempt.time.since(data.cut.name.time);
        let mut plan = Self {
            summary: summary(arguments, &layout, data, users),
            attempt,
            layout,
            source_id: data.cut.cluster_id.clone(),
            cut: data.cut.name,
            users_cut: users.cut.name,
            offset_gap: arguments.offset_gap.unwrap_or_else(|| default_gap(age)),
            cluster_id: String::new(),
            image: ClusterImage::new(),
            partitions: Vec::new(),
            suspended: BTreeMap::new(),
            notes: Vec::new(),
            age_limits: Vec::new(),
            schema_topic: arguments.schema_topic.clone(),
            schemas: Vec::new(),
        };
        plan.add_settings(&data.image);
        for (_, record) in users.image.records() {
            if matches!(
                record,
                Record::AclChange { .. } | Record::ConfigChange { resource: ConfigResource::User(_), .. }
            ) {
                plan.push(&record);
            }
        }
        let is_schemas = |topic: &Topic| {
            matches!(topic.name.as_str().strip_prefix(&arguments.schema_topic), Some("" | "-ids"))
        };
        let [then, now] =
            [data, users].map(|cut| cut.image.topic_by_name(&arguments.schema_topic).map(|topic| topic.id));
        let replacement = now.filter(|_| then.is_some() && then != now);
        if replacement.is_some() {
            plan.notes.push(format!(
                "{} was deleted after this cut, so the schemas are those of this cut",
                arguments.schema_topic
            ));
        }
        let newest = users
            .topics()
            .filter(|topic| is_schemas(topic) && Some(topic.id) != replacement)
            .map(|topic| (users, topic));
        for (from, topic) in newest.chain(data.topics().map(|topic| (data, topic))) {
            if plan.image.topic_by_name(topic.name.as_str()).is_none() {
                // With a new id the registry skips the schema ids that may have been given out after the cut, and no coordinator trusts
                // an old checkpoint.
                let is_renewed = is_schemas(topic) || topic.name.is_internal();
                let id = if is_renewed {
                    digest(&format!("{} {}", plan.attempt.name, topic.id))
                } else {
                    topic.id
                };
                plan.add_topic(arguments, from, topic, id)?;
            }
        }
        arguments.drop_tiered.iter().try_for_each(|position| plan.drop_tiered(position))?;
        plan.add_mirrors(&data.image);
        // The nodes of such a restore cannot tell when it ends.
        let bytes: u64 =
            arguments.node.map_or(0, |_| plan.partitions.iter().map(SavedPartition::bytes).sum());
        plan.suspend_for_age(
            arguments,
            plan.attempt.time.plus(Millis((bytes / SLOW_BYTES_PER_MS).cast_signed())),
        );
        plan.add_notes(&data.image, &users.image);
        plan.seal(arguments, &data.image);
        plan.add_lineages(arguments, &data.image);
        Ok(plan)
    }

    pub(crate) fn add_schemas(&mut self, DeletedSchemas { records, revived, replaced }: DeletedSchemas) {
        self.schemas = records;
        let mut note = |text: &str, names: BTreeSet<String>| {
            let names =
                (!names.is_empty()).then(|| semel_model::input::escaped(&joined(names, ", ")).into_owned());
            self.notes.extend(names.map(|names| format!("{text}: {names}")));
        };
        note("these subjects get back versions that were deleted permanently after the cut", revived);
        let advice = format!(
            "these subjects lack versions that were replaced after the cut, so some records may need --users-cut {}",
            self.cut.number
        );
        note(&advice, replaced);
    }

    /// The next offsets of a mirror's copy belong to its source, which also ends the transactions.
    pub(crate) fn is_writable(&self, topic: TopicId) -> bool {
        self.image.mirrored(topic).is_none_or(|mirrored| !mirrored.cut_offsets.is_empty())
    }

    /// The keys and values that follow a partition's saved records.
    pub(crate) fn revived_schemas(&self, saved: &SavedPartition) -> &[(Bytes, Bytes)] {
        let is_schemas = saved.name.topic.as_str() == self.schema_topic && saved.id.partition.0 == 0;
        if is_schemas && self.image.mirrored(saved.id.topic).is_none() { &self.schemas } else { &[] }
    }

    /// A partition's topic and replicas in the new cluster.
    pub(crate) fn placed(&self, saved: &SavedPartition) -> (&Topic, &[BrokerId]) {
        let topic =
            self.image.topic_by_name(saved.name.topic.as_str()).expect("the plan has added its topic");
        (topic, topic.partition(saved.id.partition).map_or(&[], |state| &state.replicas))
    }

    fn drop_tiered(&mut self, (topic, index, offset): &(String, i32, i64)) -> Result<()> {
        let saved = self
            .partitions
            .iter_mut()
            .find(|saved| saved.name.topic.as_str() == topic && saved.id.partition.0 == *index);
        let Some(SavedPartition { id, tier: Some(pointer), .. }) = saved else {
            bail!("--drop-tiered: {topic}-{index} has no tiered records in this cut");
        };
        let (start, end) = (pointer.start.0, pointer.end.0);
        ensure!(
            start < *offset && *offset <= end,
            "--drop-tiered: the offset for {topic}-{index} must be above {start} and at most {end}"
        );
        pointer.start.0 = *offset;
        let record = Record::Tier(*id, Some(pointer.clone()));
        self.push(&record);
        self.notes.push(format!("offsets {start} to {} of {topic}-{index} are given up", offset - 1));
        Ok(())
    }

    fn push(&mut self, record: &Record) {
        self.image.apply(MetadataIndex::ZERO, record);
    }

    fn add_topic(
        &mut self,
        arguments: &RestoreArgs,
        from: &LoadedCut,
        topic: &Topic,
        id: TopicId,
    ) -> Result<()> {
        self.push(&Record::TopicCreated { name: topic.name.clone(), id });
        let marks = [
            from.image.has_given_keys(topic.id).then_some(Mark::GivenKeys(id)),
            from.image.key_placement(topic.id).map(|placement| Mark::KeyPlacement(id, placement)),
            from.image.factor_origin(topic.id).map(|origin| Mark::Factor(id, origin)),
        ];
        marks.into_iter().flatten().for_each(|mark| self.push(&Record::Mark(mark)));
        let had = replication_factor(topic);
        let factor = arguments.replication_factor.map_or(had, usize::from).min(self.layout.brokers.len());
        for saved in from.partitions_of(topic) {
            let saved = saved?;
            let partition = TopicPartition { topic: id, ..saved.id };
            let replicas: Arc<[BrokerId]> = self.layout.place(factor).into();
            self.push(&Record::PartitionState(PartitionState {
                partition,
                isr: Arc::clone(&replicas),
                replicas,
                leader: None,
                leader_epoch: saved.copy.leader_epoch,
                partition_epoch: PartitionEpoch::FIRST,
                adding_replicas: [].into(),
                removing_replicas: [].into(),
                elr: [].into(),
            }));
            // It tells in which partition an older idempotency key is.
            if let added_at @ Some(_) = from.image.recovery(saved.id).and_then(|recovery| recovery.added_at) {
                self.push(&Record::PartitionRecovery {
                    partition,
                    recovery: PartitionRecovery { added_at, ..PartitionRecovery::default() },
                });
            }
            // An empty one tells the new leader that no earlier objects are missing.
            let empty = tier::is_on(&topic.configs, REMOTE_STORAGE_ENABLE)
                .then(|| TierPointer::empty(saved.copy.start, MetadataIndex::ZERO));
            self.push(&Record::Tier(
                partition,
                saved.tier.clone().filter(|pointer| !pointer.is_empty()).or(empty),
            ));
            self.partitions.push(saved);
        }
        self.add_topic_settings(arguments, &from.image, topic, factor);
        Ok(())
    }

    /// A restore may be a rehearsal, so no mirror may touch its other cluster unasked.
    fn add_mirrors(&mut self, source: &ClusterImage) {
        for (name, mirror) in source.mirrors() {
            let phase = match mirror.phase {
                Phase::Copying | Phase::Promoting | Phase::Forcing => Phase::Copying,
                Phase::RolledBack => Phase::RolledBack,
                Phase::Promoted | Phase::CopyingBack | Phase::RollingBack => {
                    self.notes.push(format!(
                        "mirror {name} is removed, because its cutover cannot be rolled back after a restore"
                    ));
                    continue;
                }
            };
            let mut mirror =
                Mirror { phase, trouble: None, is_forced: false, fence: Vec::new(), ..Mirror::clone(mirror) };
            mirror.spec.paused = true;
            mirror.spec.replication_factor =
                mirror.spec.replication_factor.min(self.layout.brokers.len().try_into().unwrap_or(i32::MAX));
            self.push(&Record::Mirror(Arc::clone(name), Some(Arc::new(mirror))));
            self.notes.push(format!("mirror {name} is paused, and its topics are read-only"));
        }
        for (id, topic) in source.topics().filter_map(|topic| Some((topic.id, source.mirrored(topic.id)?))) {
            let mirror = topic.mirror.clone().filter(|name| self.image.mirror(name).is_some());
            self.push(&Record::MirroredTopic(id, Arc::new(MirroredTopic { mirror, ..topic.clone() })));
        }
    }

    /// Gives each topic a new log id, so that a reader who has seen records from after the cut gets an error. Whoever sets a gap has
    /// chosen that such readers continue.
    fn add_lineages(&mut self, arguments: &RestoreArgs, source: &ClusterImage) {
        let mut kept = BTreeMap::<_, Vec<_>>::new();
        for SavedPartition { id, copy, .. } in &self.partitions {
            kept.entry(id.topic).or_default().push(match arguments.offset_gap {
                // A mirror copies the same records again. Its cutover sets the limit.
                _ if !self.is_writable(id.topic) => Kept::up_to(Offset(i64::MAX)),
                Some(gap @ 1..) => Kept::up_to(copy.end.plus(gap)),
                _ => Kept { stable: copy.last_stable_offset, end: copy.end },
            });
        }
        // Nobody has a position in a topic with a new id.
        kept.retain(|topic, _| self.image.topic(*topic).is_some());
        for (topic, kept) in kept {
            let log_id = digest(&format!("{} {topic}", self.cluster_id));
            self.push(&Record::Mark(Mark::Restored(topic, source.lineage(topic).restored(log_id, kept))));
        }
    }

    /// Derives the cluster id. It covers what the users' cut contains and not its number, which grows while the source is running.
    fn seal(&mut self, arguments: &RestoreArgs, source: &ClusterImage) {
        let ends: Vec<_> = self.partitions.iter().map(|saved| saved.copy.end).collect();
        let shared_time = arguments.node.map(|_| self.attempt.time);
        let options = (
            &self.attempt.name,
            shared_time,
            &self.layout.brokers,
            &self.layout.controllers,
            self.offset_gap,
        );
        let id = digest(&format!(
            "{:?}",
            (
                env!("CARGO_PKG_VERSION"),
                source.cluster_id(),
                self.cut.key(),
                options,
                ends,
                self.image.records()
            )
        ));
        self.cluster_id = id.to_string();
        self.push(&Record::ClusterCreated { cluster_id: self.cluster_id.as_str().into() });

        // Producers of another restore of this cut may still run too, so each gets a range of its own: at random, and beyond the ids that
        // a recovery of the source takes from the clock.
        let random = (u128::from_be_bytes(id.to_bytes()) % (1 << 46)) as i64;
        let used = source.next_producer_id().0.max(self.attempt.time.0.saturating_mul(1 << 10));
        let next_producer_id = ProducerId(used.saturating_add(random));
        self.push(&Record::ProducerIdBlock {
            broker: BrokerId::NONE,
            epoch: BrokerEpoch::NONE,
            next_producer_id,
        });
        self.image.advance(source.index(), ControllerEpoch(source.epoch_max()));
    }
}

/// It grows with the cut's age, so that it also covers what the source, or an earlier restore of it, has written since.
fn default_gap(age: Millis) -> i64 {
    const LEAST: i64 = 1_000_000_000;
    const PER_MS: i64 = 10;
    age.0.saturating_mul(PER_MS).clamp(0, GAP_MAX - LEAST) + LEAST
}

fn digest(text: &str) -> TopicId {
    let hash = Sha256::digest(text);
    // Its text starts with a letter, so that no command takes it for a flag.
    TopicId::from_bytes(std::array::from_fn(|at| if at == 0 { hash[at] & 0x7f } else { hash[at] }))
}

fn summary(arguments: &RestoreArgs, layout: &Layout, data: &LoadedCut, users: &LoadedCut) -> String {
    let cut = data.cut.name.number;
    let mut words = vec![
        format!("semel {}: --cluster-id {}", env!("CARGO_PKG_VERSION"), data.cut.cluster_id),
        if arguments.which.is_given() { format!("--cut {cut}") } else { format!("(cut {cut}, the newest)") },
        format!("--users-cut {}", users.cut.name.number),
        format!(
            "--brokers {} --controllers {}",
            joined(&layout.brokers, ","),
            joined(&layout.controllers, ",")
        ),
        format!("--schema-topic {}", arguments.schema_topic),
    ];
    words.extend(arguments.offset_gap.map(|gap| format!("--offset-gap {gap}")));
    words.extend(arguments.replication_factor.map(|factor| format!("--replication-factor {factor}")));
    words.extend(arguments.keep_retention.then(|| "--keep-retention".to_owned()));
    words.extend(
        arguments
            .drop_tiered
            .iter()
            .map(|(topic, index, offset)| format!("--drop-tiered {topic}:{index}:{offset}")),
    );
    words.join(" ")
}

/// The highest of its partitions, without the replicas that are being removed.
pub(crate) fn replication_factor(topic: &Topic) -> usize {
    let factors =
        topic.iter().map(|(_, state)| state.replicas.len().saturating_sub(state.removing_replicas.len()));
    factors.fold(1, usize::max)
}

pub(crate) fn joined<T: ToString>(items: impl IntoIterator<Item = T>, separator: &str) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(separator)
}
