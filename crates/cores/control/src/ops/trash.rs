//! Deleted topics that can be restored: into the trash, back out of it, or gone for good.
//!
//! Brokers remove a topic's logs only when they see its removal in the metadata, so no clock decides whether a restore finds them.

use std::cmp::Reverse;

use semel_metadata::{Partition, Record, Topic, marks::Mark, queue};
use semel_model::{BrokerId, MetadataIndex, Millis, PartitionIndex, Timestamp, TopicId, TopicPartition};
use semel_rsm::{Ctx, Outcome};

use crate::{
    election::reelect_topic,
    error::Error,
    machine::{Changes, Control, Reply},
    ops::create_topics::{check_name_is_free, spend},
};

/// The most topics in the trash; beyond it, or beyond the cluster's limit of partitions, the oldest are removed early.
const TOPICS_MAX: usize = 10_000;
/// The most names of deleted queues that are remembered; beyond it, the oldest are forgotten.
const QUEUE_NAMES_MAX: usize = 10_000;

/// A deleted topic to bring back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestoreTopic {
    /// Which.
    pub id: TopicId,
    /// A topic that has its name now is deleted, and can be restored for so long. `None`: that is an error.
    pub replace: Option<Millis>,
}

/// A deleted topic to remove before its time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PurgeTopic {
    /// Which.
    pub id: TopicId,
}

/// Asked by the leader of itself, now and then: removes the topics whose time is over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EmptyTrash;

/// A topic has left the trash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeftTrash {
    /// A node that has applied this knows it.
    pub index: MetadataIndex,
}

/// Deletes a topic; it can be restored for `window`.
pub(crate) fn delete(changes: &mut Changes<'_>, id: TopicId, now: Timestamp, window: Millis) {
    let image = changes.image().clone();
    if let Some(name) = image.topic(id).and_then(queue::name_of) {
        remember_queue(changes, name, now);
    }
    if window.0 <= 0 {
        return changes.push(Record::TopicRemoved { id });
    }
    changes.push(Record::TopicTrashed {
        id,
        deleted_at: now,
        until: Timestamp(now.0.saturating_add(window.0)),
    });
    // The trash does not keep which replicas are offline, and one that was held back with an empty disk must not lead later.
    for (of, state) in image.topic(id).into_iter().flat_map(Topic::iter) {
        if let ([last], 2..) = (&state.isr[..], state.replicas.len())
            && image.is_offline(of, *last)
        {
            let state = Partition { isr: [].into(), leader: Some(*last), ..state.clone() };
            changes.push(Record::PartitionState(state.to_state(of)));
        }
    }
}

/// A new queue of this name could run the finished jobs again, for as long as their records last.
fn remember_queue(changes: &mut Changes<'_>, name: &str, now: Timestamp) {
    let names = || changes.image().deleted_queues();
    let oldest = (names().len() >= QUEUE_NAMES_MAX).then(|| names().min_by_key(|(_, at)| *at)).flatten();
    if let Some(oldest) = oldest.map(|(oldest, _)| oldest.clone()) {
        changes.push(Record::Mark(Mark::DeletedQueue(oldest, None)));
    }
    changes.push(Record::Mark(Mark::DeletedQueue(name.into(), Some(now))));
}

/// A broker may lack records of the topics for which `is_lost` holds. It stays the last in sync unless its disk `is_new`.
pub(crate) fn forget_replicas(
    changes: &mut Changes<'_>,
    broker: BrokerId,
    is_new: bool,
    is_lost: impl Fn(&Topic) -> bool,
) {
    let image = changes.image().clone();
    for topic in image.trash().map(|trashed| &trashed.topic).filter(|topic| is_lost(topic)) {
        for (id, current) in topic.iter() {
            let without =
                |among: &[BrokerId]| among.iter().copied().filter(|other| *other != broker).collect();
            let mut next =
                Partition { isr: without(&current.isr), elr: without(&current.elr), ..current.clone() };
            if next.isr.is_empty() && next.elr.is_empty() {
                if !is_new || current.replicas.len() == 1 {
                    continue;
                }
                // Tells a restore whom to hold back.
                next.leader = if next == *current { current.leader } else { Some(broker) };
            }
            if next != *current {
                changes.push(Record::PartitionState(next.to_state(id)));
            }
        }
    }
}

impl Control {
    /// Errors: [`Error::UnknownTopicId`], [`Error::TopicAlreadyExists`], [`Error::InvalidTopicException`],
    /// [`Error::PolicyViolation`].
    pub(crate) fn restore_topic(&self, ctx: &Ctx, request: RestoreTopic) -> Result<Outcome<Self>, Error> {
        let mut topic = self.in_trash(request.id)?.clone();
        let mut changes = Changes::on(self, ctx);
        if let (Some(window), Some(other)) = (request.replace, self.image.topic_by_name(topic.name.as_str()))
        {
            delete(&mut changes, other.id, ctx.now, window);
        }
        check_name_is_free(&changes, &topic.name)?;
        let mut free = self.config.partitions_max.saturating_sub(changes.image().partition_count());
        spend(&mut free, topic.partitions.len())?;
        let mut held_back = Vec::new();
        for (index, partition) in (0..).zip(topic.partitions.iter_mut()) {
            if let (true, Some(first)) =
                (partition.isr.is_empty(), partition.elr.first().copied().or(partition.leader))
            {
                // As in a live topic: it leads if it says that it has a log, else somebody must choose an unclean leader.
                if partition.elr.is_empty() {
                    let of = TopicPartition { topic: request.id, partition: PartitionIndex(index) };
                    held_back.push(Record::ReplicaOffline { partition: of, broker: first, offline: true });
                }
                partition.isr = [first].into();
                partition.elr = partition.elr.iter().copied().filter(|id| *id != first).collect();
            }
            let of = TopicPartition { topic: request.id, partition: PartitionIndex(index) };
            let mut recovery = self.image.recovery(of).cloned().unwrap_or_default();
            recovery.deleted_in = Some(partition.leader_epoch);
            held_back.push(Record::PartitionRecovery { partition: of, recovery });
            // Whatever was under way in the earlier leadership must not count in the next.
            partition.leader = None;
            partition.leader_epoch = partition.leader_epoch.next();
            partition.partition_epoch = partition.partition_epoch.next();
        }
        topic.records().chain(held_back).for_each(|record| changes.push(record));
        reelect_topic(&mut changes, topic.name.as_str());
        self.bound_trash(&mut changes);
        let index = changes.index();
        Ok(changes.finish(false, Reply::LeftTrash(LeftTrash { index })))
    }

    /// Errors: [`Error::UnknownTopicId`].
    pub(crate) fn purge_topic(&self, ctx: &Ctx, request: PurgeTopic) -> Result<Outcome<Self>, Error> {
        self.in_trash(request.id)?;
        let mut changes = Changes::on(self, ctx);
        changes.push(Record::TopicRemoved { id: request.id });
        let index = changes.index();
        Ok(changes.finish(false, Reply::LeftTrash(LeftTrash { index })))
    }

    pub(crate) fn empty_trash(&self, ctx: &Ctx) -> Outcome<Self> {
        let mut changes = Changes::on(self, ctx);
        for trashed in self.image.trash().filter(|trashed| trashed.until <= ctx.now) {
            changes.push(Record::TopicRemoved { id: trashed.topic.id });
        }
        changes.finish(false, Reply::Done)
    }

    pub(crate) fn bound_trash(&self, changes: &mut Changes<'_>) {
        let size = |trashed: &semel_metadata::TrashedTopic| {
            (Reverse(trashed.deleted_at), trashed.topic.id, trashed.topic.partitions.len())
        };
        let mut newest_first: Vec<_> = changes.image().trash().map(size).collect();
        newest_first.sort_unstable();
        let mut partitions = 0;
        for (count, (_, id, more)) in newest_first.into_iter().enumerate() {
            partitions += more;
            if count >= TOPICS_MAX || partitions > self.config.partitions_max {
                changes.push(Record::TopicRemoved { id });
            }
        }
    }

    fn in_trash(&self, id: TopicId) -> Result<&Topic, Error> {
        let trashed = self.image.trashed(id).map(|trashed| &trashed.topic);
        trashed.ok_or_else(|| Error::UnknownTopicId(format!("no deleted topic with id {id} can be restored")))
    }
}
