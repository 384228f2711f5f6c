//! The in-sync replicas of the partitions led here: which change is due is [`semel_partition`]'s to say, whether it is made
//! the controller's. This asks for it, for many partitions at a time.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};

use parking_lot::Mutex;
use semel_broker_membership::Membership;
use semel_broker_replicas::{Partition, Partitions};
use semel_env::Clock;
use semel_metadata::ClusterImage;
use semel_model::{BrokerEpoch, BrokerId, MetadataIndex, Millis, TopicPartition};
use semel_partition::IsrChange;
use semel_proto::{
    internal::v1::{AlterPartitionRequest, AlterPartitionResponse, alter_partition_request},
    metadata::topic_id_bytes,
    v1::ErrorCode,
};
use semel_service::controllers::Repeat;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// How long the controllers are asked before it is logged that they don't answer.
const ATTEMPT: Duration = Duration::from_secs(5);
/// Before a change that was refused is looked at again: whatever refused it needs time to show here.
const REFUSED_PAUSE: Duration = Duration::from_millis(100);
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
        // Nobody tells of a follower that is silent: all are looked at twice within the time they have.
        let round = Duration::from_millis(u64::try_from(self.lag_max.get() / 2).unwrap_or(1).max(1));
        let mut rounds = tokio::time::interval(round);
        rounds.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut applied = membership.metadata.follow();
        let mut eligible = Vec::new();
        let mut answered: Vec<Answered> = Vec::new();
        loop {
            let partitions: Vec<Arc<Partition>> = tokio::select! {
                () = self.filled.notified() => {
                    std::mem::take(&mut *self.waiting.lock()).into_values().filter_map(|one| one.upgrade()).collect()
                }
                _ = rounds.tick() => hosted.all(),
                // A follower that caught up while another change was under way, or before it might join, is idle by now and
                // says nothing more.
                changed = applied.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    let index = *applied.borrow_and_update();
                    let seen = answered.extract_if(.., |one| one.index <= index).map(Answered::end).collect();
                    let before = std::mem::replace(&mut eligible, eligible_brokers(&membership.metadata.image()));
                    if eligible == before { seen } else { hosted.all() }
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
                    more = change(membership, some) => {
                        answered.extend(more);
                        // The metadata may have been faster than the answer.
                        applied.mark_changed();
                    }
                    () = stop.cancelled() => return,
                }
            }
        }
    }
}

/// A change that was made, or came too late.
struct Answered {
    /// The metadata in which it shows.
    index: MetadataIndex,
    change: IsrChange,
    partition: Arc<Partition>,
}

impl Answered {
    /// The metadata is applied here. If it has changed nothing after all, the change never becomes true.
    fn end(self) -> Arc<Partition> {
        self.partition.isr_change_was_refused(&self.change);
        self.partition
    }
}

/// Whether the controller would let a broker join the in-sync replicas of `id`, in the life in which it was last heard of
/// (KIP-841, KIP-903). As far as this broker knows: the controller has the last word.
pub(crate) fn may_join(
    image: &ClusterImage,
    id: TopicPartition,
    broker: BrokerId,
    life: BrokerEpoch,
) -> bool {
    !image.is_offline(id, broker) && eligible_life(image, broker) == Some(life)
}

/// The life of a broker that may be in sync.
fn eligible_life(image: &ClusterImage, broker: BrokerId) -> Option<BrokerEpoch> {
    let known = image.broker(broker).filter(|known| known.is_alive() && !known.shutting_down)?;
    Some(known.epoch)
}

fn eligible_brokers(image: &ClusterImage) -> Vec<(BrokerId, BrokerEpoch)> {
    image.brokers().filter_map(|broker| Some((broker.id, eligible_life(image, broker.id)?))).collect()
}

/// Asks the controller for changes until it has answered. Gives those that show in the metadata, sooner or later.
async fn change(membership: &Membership, changes: Vec<(IsrChange, Arc<Partition>)>) -> Vec<Answered> {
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
            // Another life of this broker is registered: these leaderships are over, and the next image says so.
            Err(error) if error.error_code() == ErrorCode::StaleBrokerEpoch => return Vec::new(),
            Err(error) => {
                tracing::warn!(%error, partitions = changes.len(), "cannot change the ISR yet");
                tokio::time::sleep(REFUSED_PAUSE).await;
            }
        }
    };
    let index = MetadataIndex(answer.metadata_index);
    let (mut answered, mut refused) = (Vec::new(), Vec::new());
    for ((change, partition), result) in changes.into_iter().zip(answer.results) {
        let Some(error) = result.error else {
            answered.push(Answered { index, change, partition });
            continue;
        };
        tracing::debug!(%error, partition = partition.name(), "in-sync replicas stay as they are");
        match error.error_code() {
            // The partition has changed since, perhaps by an earlier attempt of this very request: whoever is in sync by
            // either is waited for until the metadata tells.
            ErrorCode::InvalidUpdateVersion | ErrorCode::FencedLeaderEpoch => {
                answered.push(Answered { index, change, partition });
            }
            _ => refused.push((change, partition)),
        }
    }
    if !refused.is_empty() {
        // Whatever was in the way needs time to go.
        tokio::time::sleep(REFUSED_PAUSE).await;
    }
    for (change, partition) in refused {
        partition.isr_change_was_refused(&change);
    }
    answered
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

#[cfg(test)]
mod tests {
    use semel_metadata::{IncarnationId, PartitionState, Record, RegisterBroker};
    use semel_model::{LeaderEpoch, PartitionEpoch, PartitionIndex, TopicId, TopicName};

    use super::*;

    #[test]
    fn only_a_broker_that_lives_joins_and_only_in_this_life() {
        let (broker, epoch) = (BrokerId(2), BrokerEpoch(5));
        let id = TopicPartition { topic: TopicId::from_bytes([7; 16]), partition: PartitionIndex(0) };
        let mut image = ClusterImage::new();
        let may = |image: &ClusterImage, life| may_join(image, id, broker, BrokerEpoch(life));
        assert!(!may(&image, 5), "unknown");
        let registered = RegisterBroker {
            broker,
            incarnation: IncarnationId([1; 16]),
            kafka_host: "localhost".into(),
            kafka_port: 9092,
            grpc_address: "localhost:9190".into(),
            rack: None,
            directories: [].into(),
        };
        image.apply(MetadataIndex(5), &Record::RegisterBroker(registered));
        assert!(!may(&image, 5), "fenced until it has caught up");
        let mut fence = |fenced, shutting_down| {
            image.apply(MetadataIndex(6), &Record::BrokerFence { broker, epoch, fenced, shutting_down });
            (may(&image, 4), may(&image, 5))
        };
        assert_eq!(fence(false, false), (false, true));
        assert_eq!(fence(false, true), (false, false));
        assert_eq!(fence(false, false), (false, true));
        let topic = Record::TopicCreated { name: TopicName::new("t").unwrap(), id: id.topic };
        let state = Record::PartitionState(PartitionState {
            partition: id,
            replicas: [broker].into(),
            isr: [broker].into(),
            leader: None,
            leader_epoch: LeaderEpoch(0),
            partition_epoch: PartitionEpoch(0),
            adding_replicas: [].into(),
            removing_replicas: [].into(),
            elr: [].into(),
        });
        [topic, state].iter().for_each(|record| image.apply(MetadataIndex(6), record));
        image.apply(MetadataIndex(7), &Record::ReplicaOffline { partition: id, broker, offline: true });
        assert!(!may(&image, 5), "it can't serve this one");
    }
}
