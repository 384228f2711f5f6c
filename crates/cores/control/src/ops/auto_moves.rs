//! Automatic reassignments begin, are cancelled or paused, and brokers are marked as drained.
//!
//! A broker plans the moves (`semel_metadata::planner::auto`), as that visits every partition and needs the disks' sizes. Each applies only to the
//! state that it was planned for, and is an ordinary reassignment from then on.

use semel_metadata::{
    ClusterImage, ConfigResource, Record,
    config::topic::MIN_INSYNC_REPLICAS,
    marks::{AutoMove, Goal, Mark},
    min_isr,
    replication::{FactorOrigin, is_schema_topic, wanted_factor},
};
use semel_model::{BrokerId, PartitionEpoch, TopicId, TopicPartition};
use semel_rsm::{Ctx, Outcome};

use crate::{
    election::{Draft, is_eligible, settle_one},
    error::Error,
    machine::{Changes, Control, Reply},
    ops::alter_reassignments::moving_to,
};

/// One atomic change. A move that no longer fits is left out: its planner sees that in the metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChangeAutoMoves {
    /// Pauses or resumes. Moves in progress go on.
    pub paused: Option<bool>,
    /// Brokers that are to stay empty, or no longer.
    pub drained: Vec<(BrokerId, bool)>,
    /// Whether to cancel every automatic move.
    pub cancel_all: bool,
    /// Automatic moves to cancel.
    pub cancel: Vec<TopicPartition>,
    /// Moves to begin, each with the partition epoch that it was planned for.
    pub begin: Vec<(TopicPartition, PartitionEpoch, AutoMove)>,
    /// The names of topics whose replication factor is intended.
    pub keep_factor: Vec<String>,
}

impl Control {
    /// Errors: [`Error::BrokerIdNotRegistered`], [`Error::UnknownTopicOrPartition`].
    pub fn change_auto_moves(&self, ctx: &Ctx, request: &ChangeAutoMoves) -> Result<Outcome<Self>, Error> {
        let mut changes = Changes::on(self, ctx);
        if let Some(paused) = request.paused.filter(|paused| *paused != self.image.are_auto_moves_paused()) {
            changes.push(Record::Mark(Mark::Paused(paused)));
        }
        for &(broker, is_drained) in &request.drained {
            if is_drained && self.image.broker(broker).is_none() {
                return Err(Error::BrokerIdNotRegistered(format!("there is no broker {broker}")));
            }
            if changes.image().is_drained(broker) != is_drained {
                changes.push(Record::Mark(Mark::Drained(broker, is_drained)));
            }
        }
        let mut kept = Vec::new();
        for name in &request.keep_factor {
            let topic = self.image.topic_by_name(name);
            let id = topic
                .ok_or_else(|| Error::UnknownTopicOrPartition(format!("there is no topic '{name}'")))?
                .id;
            note_chosen_factor(&mut changes, id);
            kept.push(id);
        }
        for (partition, moved) in self.image.auto_moves() {
            let is_unwanted = moved.goal == Goal::Grow && kept.contains(&partition.topic);
            if is_unwanted || request.cancel_all || request.cancel.contains(&partition) {
                cancel(&mut changes, partition, moved);
            }
        }
        for &(partition, epoch, moved) in &request.begin {
            begin(&mut changes, partition, epoch, moved);
        }
        Ok(changes.finish(false, Reply::Done))
    }
}

/// Stops a topic from growing.
pub(crate) fn note_chosen_factor(changes: &mut Changes<'_>, topic: TopicId) {
    if changes.image().factor_origin(topic) != Some(FactorOrigin::Chosen) {
        changes.push(Record::Mark(Mark::Factor(topic, FactorOrigin::Chosen)));
    }
}

/// Earlier releases gave a schema topic with few replicas `min.insync.replicas=1`, which nobody chose.
fn adopt_schema_topic(changes: &mut Changes<'_>, id: TopicId) {
    let is_unmarked = changes.image().factor_origin(id).is_none();
    let Some(topic) = changes.image().topic(id).filter(|topic| is_schema_topic(topic.name.as_str())) else {
        return;
    };
    if is_unmarked && min_isr::of_topic(topic) == Some(1) {
        let resource = ConfigResource::Topic(topic.name.clone());
        changes.push(Record::ConfigChange { resource, key: MIN_INSYNC_REPLICAS.name().into(), value: None });
        changes.push(Record::Mark(Mark::Factor(id, FactorOrigin::Default)));
    }
}

fn begin(changes: &mut Changes<'_>, partition: TopicPartition, epoch: PartitionEpoch, moved: AutoMove) {
    let (image, AutoMove { from, to, .. }) = (changes.image(), moved);
    let Some(state) = image.partition(partition).filter(|state| state.partition_epoch == epoch) else {
        return;
    };
    let grows = moved.goal == Goal::Grow;
    let is_short = |topic| !state.is_reassigning() && state.replicas.len() < wanted_factor(image, topic);
    let fits = match grows {
        true => image.topic(partition.topic).is_some_and(is_short),
        false => image.may_replace(partition, state, from),
    };
    if !fits
        || state.replicas.contains(&to)
        || image.are_auto_moves_paused()
        || !is_eligible(image, to)
        || image.is_drained(to)
    {
        return;
    }
    let staying = state.replicas.iter().filter(|id| !state.removing_replicas.contains(id));
    let target: Vec<BrokerId> =
        staying.map(|id| if *id == from { to } else { *id }).chain(grows.then_some(to)).collect();
    if grows || image.irreplaceable(partition, &target, &[from]).is_none() {
        let (moving, is_operators) = (moving_to(state, &target), state.is_reassigning());
        tracing::info!(partition = name(image, partition), goal = moved.goal.name(), %from, %to, "automatic reassignment begins");
        settle_one(changes, partition, Draft::of(moving));
        if !is_operators {
            changes.push(Record::Mark(Mark::Move(partition, Some(moved))));
        }
        if grows {
            adopt_schema_topic(changes, partition.topic);
        }
    }
}

/// Puts the old replica back in its place, so that the preferred leader is the same as before.
fn cancel(changes: &mut Changes<'_>, partition: TopicPartition, AutoMove { from, to, .. }: AutoMove) {
    // A move goes on if only its new replica is in sync.
    let Some(state) = changes.image().partition(partition).filter(|state| state.isr[..] != [to]) else {
        return;
    };
    let staying = state.replicas.iter().filter(|id| **id != from);
    let original = staying.map(|id| if *id == to { from } else { *id });
    let original: Vec<BrokerId> = original.filter(|id| *id != BrokerId::NONE).collect();
    let restored = moving_to(state, &original);
    tracing::info!(partition = name(changes.image(), partition), %from, %to, "automatic reassignment cancelled");
    settle_one(changes, partition, Draft::of(restored));
}

fn name(image: &ClusterImage, id: TopicPartition) -> String {
    image.topic(id.topic).map_or_else(|| id.to_string(), |topic| format!("{}-{}", topic.name, id.partition))
}
