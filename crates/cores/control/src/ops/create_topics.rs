//! New topics: names, counts, places and configurations, each with Kafka's rules and errors.

use std::sync::Arc;

use semel_metadata::{
    ClusterImage, ConfigResource, CoordinatorKind, PartitionState, Record, Topic,
    config::{broker, validate::canonical_topic, validate_topic_together, validation_turned_off},
    marks::Mark,
    replication::{DEFAULT_FACTOR, FactorOrigin, is_own},
};
use semel_model::{
    BrokerId, LeaderEpoch, MetadataIndex, PartitionEpoch, PartitionIndex, TopicId, TopicName, TopicPartition,
};
use semel_rsm::{Ctx, Outcome};

use crate::{
    election::{Draft, is_eligible, settle_one},
    error::Error,
    machine::{Changes, Control, Reply},
    ops::{
        alter_configs::CONFIG_VALUE_LENGTH_MAX, budget::Budget, coordinators::settle_all,
        file_settings::setting, repeated,
    },
    placement::place,
    random::Random,
};

/// Topics to create: each succeeds or fails on its own, and those that succeed are created together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreateTopics {
    /// No name twice.
    pub topics: Vec<NewTopic>,
    /// Only check.
    pub validate_only: bool,
}

/// A topic as it is asked for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewTopic {
    /// Not yet checked.
    pub name: String,
    /// `None`: the cluster's default, or as many as there are assignments.
    pub partitions: Option<i32>,
    /// `None`: the cluster's default, or as the assignments have it. At most as many as there are brokers.
    pub replication_factor: Option<i32>,
    /// By Kafka's names.
    pub configs: Vec<(String, String)>,
    /// Empty: the controller places the partitions.
    pub assignments: Vec<Assignment>,
}

/// Who is to hold a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assignment {
    /// Which partition.
    pub partition: i32,
    /// The preferred leader first.
    pub brokers: Vec<BrokerId>,
}

/// What became of each topic, in the order asked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreatedTopics {
    /// By the name asked for.
    pub results: Vec<(String, Result<CreatedTopic, Error>)>,
    /// A node that has applied this has the topics.
    pub index: MetadataIndex,
}

/// A topic as it was created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CreatedTopic {
    /// [`TopicId::ZERO`] if it was only checked.
    pub id: TopicId,
    /// How many.
    pub partitions: i32,
    /// Of the first partition.
    pub replication_factor: i32,
}

impl Control {
    pub(crate) fn create_topics(&self, ctx: &Ctx, request: &CreateTopics) -> Result<Outcome<Self>, Error> {
        let mut random = Random::new(ctx.entropy);
        let mut changes = Changes::on(self, ctx);
        let mut budget = self.partition_budget();
        let mut results = Vec::with_capacity(request.topics.len());
        let twice = super::all_repeated(request.topics.iter().map(|topic| &topic.name));
        for topic in &request.topics {
            let result = if twice.contains(&topic.name) {
                Err(Error::InvalidRequest(format!("topic '{}' is in the request twice", topic.name)))
            } else {
                self.create_topic(&mut changes, &mut random, &mut budget, topic)
            };
            let result = result.map(|mut created| {
                super::tiers::enable_by_default(&mut changes, created.id);
                if request.validate_only {
                    created.id = TopicId::ZERO;
                }
                created
            });
            results.push((topic.name.clone(), result));
        }
        // The coordinators' topics come with their leases.
        if request.topics.iter().any(|topic| CoordinatorKind::of_topic(&topic.name).is_some()) {
            settle_all(&mut changes);
        }
        let index = if request.validate_only { self.image.index() } else { changes.index() };
        Ok(changes.finish(request.validate_only, Reply::CreatedTopics(CreatedTopics { results, index })))
    }

    pub(crate) fn create_topic(
        &self,
        changes: &mut Changes<'_>,
        random: &mut Random,
        budget: &mut Budget,
        topic: &NewTopic,
    ) -> Result<CreatedTopic, Error> {
        let name = TopicName::new(&topic.name)?;
        check_name_is_free(changes, &name)?;
        super::inventory::check_not_awaited(&self.image, &name)?;
        let configs = canonical_configs(&topic.configs)?;
        for (name, value) in &configs {
            super::alter_configs::check_supported(&self.image, name, value)?;
        }
        let given =
            configs.iter().map(|(key, value)| (Arc::<str>::from(*key), Arc::<str>::from(value.as_str())));
        super::tiers::check_settings(&self.image, &name, &given.collect())?;
        let of_cluster = setting(&self.image, broker::DEFAULT_REPLICATION_FACTOR)
            .or(self.config.default_replication_factor);
        let chosen = topic.replication_factor.or(of_cluster.filter(|_| !is_own(name.as_str())));
        let placed = if topic.assignments.is_empty() {
            let count = topic
                .partitions
                .or_else(|| setting(&self.image, broker::NUM_PARTITIONS))
                .unwrap_or(self.config.num_partitions);
            if count < 1 {
                return Err(Error::InvalidPartitions(format!("{count} partitions: must be at least 1")));
            }
            let hosts = self.image.brokers().filter(|one| !self.image.is_drained(one.id)).count();
            let factor = chosen.unwrap_or(hosts.clamp(1, DEFAULT_FACTOR) as i32);
            if !(1..=i32::from(i16::MAX)).contains(&factor) {
                return Err(Error::InvalidReplicationFactor(format!(
                    "replication factor {factor}: must be from 1 to {}",
                    i16::MAX
                )));
            }
            let (count, factor) = (as_size(count), as_size(factor));
            spend(&mut budget.partitions, count)?;
            place(changes.image(), 0, count, factor, random)?
        } else {
            if topic.partitions.is_some() || topic.replication_factor.is_some() {
                return Err(Error::InvalidRequest(format!(
                    "topic '{name}' has assignments as well as a number of partitions or replicas"
                )));
            }
            spend(&mut budget.partitions, topic.assignments.len())?;
            assigned(changes, 0, &topic.assignments)?
        };
        budget.place(changes.image(), name.as_str(), &placed)?;
        let id = new_id(changes, random);
        changes.push(Record::TopicCreated { name: name.clone(), id });
        let created = CreatedTopic {
            id,
            partitions: i32::try_from(placed.len()).unwrap_or(i32::MAX),
            replication_factor: placed.first().map_or(0, |r| i32::try_from(r.len()).unwrap_or(i32::MAX)),
        };
        if let epoch @ LeaderEpoch(1..) = first_epoch(changes.image(), id) {
            changes.push(Record::Mark(Mark::FirstEpoch(id, epoch)));
        }
        push_partitions(changes, id, 0, placed);
        if as_size(created.replication_factor) < DEFAULT_FACTOR {
            let is_chosen = chosen.is_some() || !topic.assignments.is_empty();
            let origin = if is_chosen { FactorOrigin::Chosen } else { FactorOrigin::Default };
            changes.push(Record::Mark(Mark::Factor(id, origin)));
        }
        for (key, value) in configs {
            changes.push(Record::ConfigChange {
                resource: ConfigResource::Topic(name.clone()),
                key: key.into(),
                value: Some(value.as_str().into()),
            });
        }
        Ok(created)
    }
}

/// Takes `count` partitions off the budget.
///
/// Errors: [`Error::PolicyViolation`] if it does not have them.
pub(crate) fn spend(budget: &mut usize, count: usize) -> Result<(), Error> {
    *budget = budget.checked_sub(count).ok_or_else(|| {
        Error::PolicyViolation(format!("{count} partitions are more than the {budget} that may be added by one request, or to the cluster"))
    })?;
    Ok(())
}

/// Above those of a deleted topic of the same name: a running librdkafka client ignores metadata with a lower epoch than it knows.
fn first_epoch(image: &ClusterImage, topic: TopicId) -> LeaderEpoch {
    let name = image.topic(topic).map(|topic| &topic.name);
    let namesakes = image.trash().filter(|gone| Some(&gone.topic.name) == name);
    let last = namesakes.flat_map(|gone| gone.topic.iter()).map(|(_, state)| state.leader_epoch.0).max();
    // The epochs from a restore's first one on tell that a log was written after it.
    let bound = image.history().restore().map_or(i32::MAX, |restore| restore.first_epoch);
    last.map(|last| last.saturating_add(1))
        .filter(|next| *next < bound)
        .map_or(LeaderEpoch::FIRST, LeaderEpoch)
}

/// Adds partitions `first..` whose replicas have been chosen and checked.
pub(crate) fn push_partitions(
    changes: &mut Changes<'_>,
    topic: TopicId,
    first: usize,
    placed: Vec<Vec<BrokerId>>,
) {
    // Before the metadata was restored, an older topic may have had these partitions, with epochs from the first on.
    let restored =
        changes.image().history().restore().filter(|_| first > 0).map(|restore| restore.first_epoch);
    let leader_epoch = restored.map_or(changes.image().first_epoch(topic), LeaderEpoch);
    for (at, replicas) in placed.into_iter().enumerate() {
        let partition = PartitionIndex(i32::try_from(first + at).unwrap_or(i32::MAX));
        let replicas: Arc<[BrokerId]> = replicas.into();
        // A fenced broker joins the ISR like any other follower: when it has caught up.
        let isr: Arc<[BrokerId]> =
            replicas.iter().copied().filter(|id| is_eligible(changes.image(), *id)).collect();
        let isr = if isr.is_empty() { Arc::clone(&replicas) } else { isr };
        let id = TopicPartition { topic, partition };
        let has_isolated = isr.iter().any(|broker| changes.image().is_isolated(*broker));
        changes.push(Record::PartitionState(PartitionState {
            partition: id,
            leader: isr.iter().copied().find(|id| is_eligible(changes.image(), *id)),
            isr,
            replicas,
            leader_epoch,
            partition_epoch: restored.map_or(PartitionEpoch::FIRST, PartitionEpoch),
            adding_replicas: [].into(),
            removing_replicas: [].into(),
            elr: [].into(),
        }));
        if has_isolated && let Some(state) = changes.image().partition(id).cloned() {
            settle_one(changes, id, Draft::of(state));
        }
    }
}

/// The lists of brokers for partitions `first..`, checked.
///
/// Errors: [`Error::InvalidReplicaAssignment`].
pub(crate) fn assigned(
    changes: &Changes<'_>,
    first: usize,
    assignments: &[Assignment],
) -> Result<Vec<Vec<BrokerId>>, Error> {
    let refuse = |text: String| Err(Error::InvalidReplicaAssignment(text));
    let mut sorted: Vec<&Assignment> = assignments.iter().collect();
    sorted.sort_by_key(|assignment| assignment.partition);
    let factor = sorted.first().map_or(0, |assignment| assignment.brokers.len());
    for (at, assignment) in sorted.iter().enumerate() {
        let partition = assignment.partition;
        if usize::try_from(partition).ok() != Some(first + at) {
            return refuse(format!("partitions must be consecutive from {first}, not {partition}"));
        }
        if assignment.brokers.is_empty() {
            return refuse(format!("partition {partition} has no replica"));
        }
        if assignment.brokers.len() != factor {
            return refuse(format!(
                "partition {partition} has {} replicas, others {factor}",
                assignment.brokers.len()
            ));
        }
        if let Some(broker) = repeated(assignment.brokers.iter()) {
            return refuse(format!("partition {partition} lists broker {broker} twice"));
        }
        if let Some(broker) = assignment.brokers.iter().find(|id| changes.image().broker(**id).is_none()) {
            return refuse(format!("partition {partition} lists broker {broker}, which is not registered"));
        }
        if !assignment.brokers.iter().any(|id| is_eligible(changes.image(), *id)) {
            return refuse(format!("every broker assigned to partition {partition} is fenced or stopping"));
        }
    }
    Ok(sorted.into_iter().map(|assignment| assignment.brokers.clone()).collect())
}

fn canonical_configs(configs: &[(String, String)]) -> Result<Vec<(&str, String)>, Error> {
    if let Some(name) = repeated(configs.iter().map(|(name, _)| name)) {
        return Err(Error::InvalidConfig(format!("configuration {name} is given twice")));
    }
    let mut canonical = Vec::with_capacity(configs.len());
    for (name, value) in configs {
        if value.len() > CONFIG_VALUE_LENGTH_MAX {
            return Err(Error::InvalidConfig(format!("the value of configuration {name} is too long")));
        }
        match validation_turned_off(name, value) {
            Some((own, _)) if configs.iter().any(|(given, _)| given == own) => {}
            Some((own, off)) => canonical.push((own, off.to_owned())),
            None => canonical.push((name.as_str(), canonical_topic(name, value)?)),
        }
    }
    validate_topic_together(|name| {
        canonical.iter().find(|(given, _)| *given == name).map(|(_, value)| value.as_str())
    })?;
    Ok(canonical)
}

/// Errors: [`Error::TopicAlreadyExists`], [`Error::InvalidTopicException`].
pub(crate) fn check_name_is_free(changes: &Changes<'_>, name: &TopicName) -> Result<(), Error> {
    if changes.image().topic_by_name(name.as_str()).is_some() {
        return Err(Error::TopicAlreadyExists(name.to_string()));
    }
    match colliding(changes, name) {
        Some(other) => {
            Err(Error::InvalidTopicException(format!("topic '{name}' collides with topic '{other}'")))
        }
        None => Ok(()),
    }
}

/// A topic whose name differs only in dots and underscores: their metrics would be the same (Kafka's rule).
fn colliding(changes: &Changes<'_>, name: &TopicName) -> Option<TopicName> {
    let folded = |name: &str| name.replace('.', "_");
    if !name.as_str().contains(['.', '_']) {
        return None;
    }
    let ours = folded(name.as_str());
    // Names that fold alike are alike up to the first dot or underscore: only those are visited.
    let stem: &str = name.as_str().split(['.', '_']).next().unwrap_or_default();
    let of_stem = |topic: &&Topic| topic.name.as_str().starts_with(stem);
    changes
        .image()
        .topics_from(stem)
        .take_while(of_stem)
        .map(|topic| &topic.name)
        .find(|other| other.as_str().len() == ours.len() && folded(other.as_str()) == ours)
        .cloned()
}

fn new_id(changes: &Changes<'_>, random: &mut Random) -> TopicId {
    loop {
        let id = random.id();
        if changes.image().topic(id).is_none() {
            return id;
        }
    }
}

fn as_size(positive: i32) -> usize {
    usize::try_from(positive).unwrap_or(0)
}
