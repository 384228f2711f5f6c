//! The in-sync replicas of the partitions led here: which change is due is [`semel_partition`]'s to say, whether it is made
//! the controller's. This asks for it, for many partitions at a time.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};

use parking_lot::Mutex;
use semel_env::Clock;
use semel_kafka_wire::ErrorCode;
use semel_model::{MetadataIndex, Millis, TopicPartition};
use semel_node::controller_client::Repeat;
use semel_partition::{
    IsrChange,
    alter_partition::{AlterPartitionTracker, RETRY_BACKOFF, check_interval, is_retried, may_join},
};
use semel_proto::{
    internal::v1::{AlterPartitionRequest, AlterPartitionResponse, alter_partition_request},
    metadata::topic_id_bytes,
};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::{Failure, Partition, Partitions, membership::Membership};

/// How long the controllers are asked before it is logged that they don't answer.
const ATTEMPT: Duration = Duration::from_secs(5);
/// Partitions in one request. A broker that dies is in the in-sync replicas of thousands, and the controllers' leader must find
/// time to speak between such changes, or it loses its office.
const CHANGES_AT_ONCE: usize = 500;

/// Who wants to be looked at before the next round.
pub(crate) struct AlterPartitionManager {
    /// `replica.lag.time.max.ms`.
    lag_max: Millis,
    waiting: Mutex<BTreeMap<TopicPartition, Weak<Partition>>>,
    filled: Notify,
}

impl AlterPartitionManager {
    pub(crate) fn new(lag_max: Millis) -> Self {
        Self { lag_max, waiting: Mutex::default(), filled: Notify::new() }
    }

    pub(crate) fn lag_max(&self) -> Millis {
        self.lag_max
    }

    /// A follower of this partition has caught up, or something else calls for a change.
    pub(crate) fn consider(&self, partition: &Arc<Partition>) {
        if self.waiting.lock().insert(partition.id, Arc::downgrade(partition)).is_none() {
            self.filled.notify_one();
        }
    }

    /// Asks for changes until `stop`.
    pub(crate) async fn run(
        &self,
        membership: &Membership,
        hosted: &Partitions,
        clock: &dyn Clock,
        stop: CancellationToken,
    ) {
        let mut rounds = tokio::time::interval(check_interval(self.lag_max));
        rounds.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut applied = membership.metadata.follow();
        let mut tracker = AlterPartitionTracker::<Change>::default();
        loop {
            let partitions: Vec<Arc<Partition>> = tokio::select! {
                () = self.filled.notified() => {
                    std::mem::take(&mut *self.waiting.lock()).into_values().filter_map(|one| one.upgrade()).collect()
                }
                _ = rounds.tick() => hosted.all(),
                changed = applied.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    let effects = tracker.metadata_applied(&membership.metadata.image());
                    let mut settled = Vec::new();
                    for (change, partition) in effects.settled {
                        partition.isr_change_was_refused(&change);
                        settled.push(partition);
                    }
                    if effects.check_all { hosted.all() } else { settled }
                }
                () = stop.cancelled() => return,
            };
            let (now, image) = (clock.now(), membership.metadata.image());
            let mut changes: Vec<_> = partitions
                .into_iter()
                .filter_map(|partition| {
                    let may_join = |broker, life| may_join(&image, partition.id, broker, life);
                    Some((partition.take_isr_change(now, self.lag_max, &may_join)?, partition))
                })
                .collect();
            while !changes.is_empty() {
                let some = changes.split_off(changes.len().saturating_sub(CHANGES_AT_ONCE));
                tokio::select! {
                    // The metadata may have been faster than the response.
                    () = change(membership, some, &mut tracker) => applied.mark_changed(),
                    () = stop.cancelled() => return,
                }
            }
        }
    }
}

type Change = (IsrChange, Arc<Partition>);

/// Asks the controller for changes until it has answered.
async fn change(membership: &Membership, changes: Vec<Change>, tracker: &mut AlterPartitionTracker<Change>) {
    let request = AlterPartitionRequest {
        broker_id: membership.id.get(),
        broker_epoch: membership.registration.epoch().get(),
        partitions: changes.iter().map(|(change, partition)| as_asked(change, partition.id)).collect(),
    };
    let answer: AlterPartitionResponse = loop {
        // Compare-and-set: a second request changes nothing. Whether the first one did is only known by an answer.
        let asked = membership.controller.call(ATTEMPT, Repeat::Safe, |mut client| {
            let request = request.clone();
            async move { client.alter_partition(request).await }
        });
        match asked.await {
            Ok(answer) => break answer,
            Err(error) if !is_retried(Failure::from(error.clone()).code) => return,
            Err(error) => {
                tracing::warn!(%error, partitions = changes.len(), "cannot change the ISR yet");
                tokio::time::sleep(RETRY_BACKOFF).await;
            }
        }
    };
    let results = changes.into_iter().zip(answer.results).map(|(change, result)| {
        let Some(error) = result.error else { return (change, ErrorCode::None) };
        tracing::debug!(%error, partition = change.1.name(), "in-sync replicas stay as they are");
        (change, Failure::from(error).code)
    });
    let rejected = tracker.responded(MetadataIndex(answer.metadata_index), results);
    if !rejected.is_empty() {
        tokio::time::sleep(RETRY_BACKOFF).await;
    }
    for (change, partition) in rejected {
        partition.isr_change_was_refused(&change);
    }
}

fn as_asked(change: &IsrChange, id: TopicPartition) -> alter_partition_request::Partition {
    alter_partition_request::Partition {
        topic_id: topic_id_bytes(id.topic),
        partition: id.partition.get(),
        leader_epoch: change.leader_epoch.get(),
        partition_epoch: change.partition_epoch.get(),
        new_isr: change.isr.keys().map(|broker| broker.get()).collect(),
        broker_epochs: change.isr.values().map(|epoch| epoch.get()).collect(),
    }
}
