//! Partitions move to other brokers (KIP-455).
//!
//! While one moves it has the replicas it shall have, and after them those that go. New replicas catch up and join the ISR
//! like any follower; the change of the ISR that brings in the last of them ends the move (`election::settled`).

use semel_metadata::{ClusterImage, Partition, replication::DEFAULT_FACTOR};
use semel_model::{BrokerId, TopicPartition};
use semel_rsm::{Ctx, Outcome};

use crate::{
    election::{Draft, settle_one},
    error::Error,
    machine::{Changes, Control, Reply},
    ops::{
        all_repeated, alter_partition::AlteredPartitions, auto_moves::note_chosen_factor, find_partition,
        repeated,
    },
};

/// Partitions to move: each succeeds or fails on its own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlterPartitionReassignments {
    /// Which, and where to.
    pub partitions: Vec<Reassignment>,
    /// Whether a partition may get another number of replicas.
    pub allow_replication_factor_change: bool,
}

/// Who shall hold a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reassignment {
    /// Which.
    pub partition: TopicPartition,
    /// The preferred leader first. Empty: the move that is under way is cancelled.
    pub replicas: Vec<BrokerId>,
}

impl Control {
    pub(crate) fn alter_reassignments(
        &self,
        ctx: &Ctx,
        request: &AlterPartitionReassignments,
    ) -> Outcome<Self> {
        let mut changes = Changes::on(self, ctx);
        let mut results = Vec::with_capacity(request.partitions.len());
        let twice = all_repeated(request.partitions.iter().map(|asked| asked.partition));
        for asked in &request.partitions {
            let result = if twice.contains(&asked.partition) {
                Err(Error::InvalidRequest(format!("{} is in the request twice", asked.partition)))
            } else {
                reassign(&mut changes, asked, request.allow_replication_factor_change)
            };
            results.push((asked.partition, result));
        }
        let index = changes.index();
        changes.finish(false, Reply::AlteredPartitions(AlteredPartitions { results, index }))
    }
}

fn reassign(changes: &mut Changes<'_>, asked: &Reassignment, any_factor: bool) -> Result<(), Error> {
    let id = asked.partition;
    let (_, current) = find_partition(changes.image(), id)?;
    let factor = current.replicas.iter().filter(|broker| !current.removing_replicas.contains(broker)).count();
    // Raising a factor to the default leaves a queue's state free to follow its topics.
    let is_choice =
        (1..DEFAULT_FACTOR.max(factor)).contains(&asked.replicas.len()) && asked.replicas.len() != factor;
    let state = if asked.replicas.is_empty() {
        cancelled(id, current)?
    } else {
        check(changes.image(), asked)?;
        if !any_factor && asked.replicas.len() != factor {
            return Err(Error::InvalidReplicationFactor(format!(
                "{id} has {factor} replicas, and the request does not allow changing the replication factor to {}",
                asked.replicas.len()
            )));
        }
        let moving = moving_to(current, &asked.replicas);
        if let Some(needed) = changes.image().irreplaceable(id, &asked.replicas, &moving.removing_replicas) {
            let objects = changes
                .image()
                .recovery(id)
                .is_some_and(|recovery| recovery.objections.contains_key(&needed));
            return Err(Error::InvalidReplicaAssignment(if objects {
                format!(
                    "only broker {needed} has some committed records of {id}: keep that replica, or first run an unclean \
                     election, which loses those records"
                )
            } else {
                format!(
                    "{id} would keep only damaged logs: keep the intact one on broker {needed}, or add another broker"
                )
            }));
        }
        moving
    };
    settle_one(changes, id, Draft::of(state));
    if is_choice {
        note_chosen_factor(changes, id.topic);
    }
    Ok(())
}

fn check(image: &ClusterImage, asked: &Reassignment) -> Result<(), Error> {
    let (id, replicas) = (asked.partition, &asked.replicas);
    if let Some(broker) = repeated(replicas.iter()) {
        return Err(Error::InvalidReplicaAssignment(format!("{id} would have broker {broker} twice")));
    }
    match replicas.iter().find(|broker| image.broker(**broker).is_none()) {
        Some(broker) => Err(Error::InvalidReplicaAssignment(format!(
            "{id} would go to broker {broker}, which is not registered"
        ))),
        None => Ok(()),
    }
}

/// A partition on its way to `target`. Whoever has it and shall not goes at the end. One that an earlier move was still
/// adding goes at once, unless it has every committed record and too few others are in sync, or only one stays.
pub(crate) fn moving_to(current: &Partition, target: &[BrokerId]) -> Partition {
    let is_adding = |broker: &BrokerId| current.adding_replicas.contains(broker);
    let is_forsaken = |broker: &BrokerId| is_adding(broker) && !target.contains(broker);
    let others_in_sync = current.isr.iter().filter(|broker| !is_forsaken(broker)).count();
    let is_short = others_in_sync < target.len() || target.len() == 1 || current.leader.is_none();
    let is_complete = |broker: &BrokerId| current.isr.contains(broker) || current.elr.contains(broker);
    let is_needed = |broker: &BrokerId| others_in_sync == 0 || (is_short && is_complete(broker));
    let remains = |broker: &BrokerId| !is_forsaken(broker) || is_needed(broker);
    let removing: Vec<BrokerId> = current
        .replicas
        .iter()
        .copied()
        .filter(|broker| !target.contains(broker) && remains(broker))
        .collect();
    let is_new = |broker: &BrokerId| !current.replicas.contains(broker) || is_adding(broker);
    Partition {
        replicas: target.iter().chain(&removing).copied().collect(),
        isr: current.isr.iter().copied().filter(remains).collect(),
        adding_replicas: target.iter().copied().filter(is_new).collect(),
        removing_replicas: removing.into(),
        ..current.clone()
    }
}

/// A partition on its way back to the replicas that it had.
///
/// Errors: [`Error::NoReassignmentInProgress`]; [`Error::InvalidReplicaAssignment`] if only replicas that would go are in
/// sync.
fn cancelled(id: TopicPartition, current: &Partition) -> Result<Partition, Error> {
    if !current.is_reassigning() {
        return Err(Error::NoReassignmentInProgress(format!("{id} is not being moved")));
    }
    let stays = |broker: &BrokerId| !current.adding_replicas.contains(broker);
    if !current.isr.iter().any(stays) {
        return Err(Error::InvalidReplicaAssignment(format!(
            "only the new replicas of {id} are in sync: without them records would be lost"
        )));
    }
    let original: Vec<BrokerId> = current.replicas.iter().copied().filter(stays).collect();
    Ok(moving_to(current, &original))
}
