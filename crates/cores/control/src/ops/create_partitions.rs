//! More partitions for topics.

use semel_metadata::{CoordinatorKind, Record};
use semel_model::{MetadataIndex, PartitionIndex, TopicPartition};
use semel_rsm::{Ctx, Outcome};

use crate::{
    error::Error,
    machine::{Changes, Control, Reply},
    ops::{
        budget::Budget,
        coordinators::settle_all,
        create_topics::{Assignment, assigned, push_partitions, spend},
        inventory,
    },
    placement::place,
    random::Random,
};

/// Topics to widen: each succeeds or fails on its own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreatePartitions {
    /// No name twice.
    pub topics: Vec<WiderTopic>,
    /// Only check.
    pub validate_only: bool,
}

/// A topic and its new width.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WiderTopic {
    /// Which.
    pub name: String,
    /// The new total.
    pub count: i32,
    /// For the new partitions only; empty: the controller places them.
    pub assignments: Vec<Assignment>,
}

/// What became of each topic, in the order asked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreatedPartitions {
    /// By name.
    pub results: Vec<(String, Result<(), Error>)>,
    /// A node that has applied this has the partitions.
    pub index: MetadataIndex,
}

impl Control {
    pub(crate) fn create_partitions(
        &self,
        ctx: &Ctx,
        request: &CreatePartitions,
    ) -> Result<Outcome<Self>, Error> {
        let mut random = Random::new(ctx.entropy);
        let mut changes = Changes::on(self, ctx);
        let mut budget = self.partition_budget();
        let mut results = Vec::with_capacity(request.topics.len());
        let twice = super::all_repeated(request.topics.iter().map(|topic| &topic.name));
        for topic in &request.topics {
            let result = if twice.contains(&topic.name) {
                Err(Error::InvalidRequest(format!("topic '{}' is in the request twice", topic.name)))
            } else {
                super::mirrors::check_is_writable(&self.image, &topic.name, "partitions")
                    .and_then(|()| widen(&mut changes, &mut random, &mut budget, topic))
            };
            results.push((topic.name.clone(), result));
        }
        // The coordinators' topics come with their leases.
        if request.topics.iter().any(|topic| CoordinatorKind::of_topic(&topic.name).is_some()) {
            settle_all(&mut changes);
        }
        let index = if request.validate_only { self.image.index() } else { changes.index() };
        let reply = Reply::CreatedPartitions(CreatedPartitions { results, index });
        Ok(changes.finish(request.validate_only, reply))
    }
}

pub(crate) fn widen(
    changes: &mut Changes<'_>,
    random: &mut Random,
    budget: &mut Budget,
    request: &WiderTopic,
) -> Result<(), Error> {
    let name = &request.name;
    let topic = changes
        .image()
        .topic_by_name(name)
        .ok_or_else(|| Error::UnknownTopicOrPartition(format!("there is no topic '{name}'")))?;
    let (id, now) = (topic.id, topic.partitions.len());
    // A partition that is being moved has its old and its new replicas: only the target counts.
    let factor =
        topic.partitions.front().map_or(1, |first| first.replicas.len() - first.removing_replicas.len());
    let wanted = usize::try_from(request.count).unwrap_or(0);
    if wanted <= now {
        return Err(Error::InvalidPartitions(if wanted == now {
            format!("topic '{name}' already has {now} partitions")
        } else {
            format!("topic '{name}' has {now} partitions, more than the {} requested", request.count)
        }));
    }
    inventory::check_partitions_are_known(changes.image(), name, factor)?;
    let more = wanted - now;
    spend(&mut budget.partitions, more)?;
    let placed = if request.assignments.is_empty() {
        place(changes.image(), now, more, factor, random)?
    } else {
        if request.assignments.len() != more {
            return Err(Error::InvalidReplicaAssignment(format!(
                "{more} new partitions with {} assignments",
                request.assignments.len()
            )));
        }
        let placed = assigned(changes, now, &request.assignments)?;
        if let Some(other) = placed.iter().map(Vec::len).find(|length| *length != factor) {
            return Err(Error::InvalidReplicaAssignment(format!(
                "topic '{name}' has {factor} replicas of each partition, not {other}"
            )));
        }
        placed
    };
    budget.place(changes.image(), name, &placed)?;
    push_partitions(changes, id, now, placed);
    note_added(changes, TopicPartition { topic: id, partition: PartitionIndex(now as i32) });
    Ok(())
}

/// Idempotency keys that were stored before `partition` came are where their hashes put them among fewer partitions.
pub(crate) fn note_added(changes: &mut Changes<'_>, partition: TopicPartition) {
    let mut recovery = changes.image().recovery(partition).cloned().unwrap_or_default();
    recovery.added_at = Some(changes.now());
    changes.push(Record::PartitionRecovery { partition, recovery });
}
