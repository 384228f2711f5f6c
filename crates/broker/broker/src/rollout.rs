//! What a broker's start and end mean to the others' replicas, so that a rolling restart never leaves a partition with too
//! few in sync: a start is done when its replicas have caught up, and an end waits for those that are about to.
//!
//! Reads the metadata and decides nothing: who is in sync is the controllers' word.

use std::time::Duration;

use semel_broker_replicas::{Partitions, membership::Membership};
use semel_metadata::{ClusterImage, Partition};
use semel_model::{BrokerId, TopicPartition};
use semel_runtime::health::Component;

/// A broker is ready once its replicas are in sync, so that whoever restarts brokers one after the other, as each becomes
/// ready, leaves no partition with too few; and from then on while it is neither fenced nor isolated.
///
/// `controllers_answer`: its heartbeats. When they no longer do, all brokers notice at once. They serve all the same, and
/// must stay where clients and those who mend the cluster look for them. Only one that starts is not ready then: nobody
/// says whether it has caught up.
pub(crate) fn readiness(
    image: &ClusterImage,
    me: BrokerId,
    controllers_answer: bool,
    has_caught_up: bool,
) -> Component {
    let behind = if has_caught_up { 0 } else { behind(image, me) };
    let silent = "no controller answers heartbeats".to_owned();
    if !image.is_alive(me) {
        Component::NotReady("fenced by the controller".to_owned())
    } else if image.is_isolated(me) {
        Component::NotReady("isolated by the controller, because of a broken link to another node".to_owned())
    } else if !controllers_answer && !has_caught_up {
        Component::NotReady(silent)
    } else if behind > 0 {
        Component::NotReady(format!("catching up: {behind} of its replicas are not in sync yet"))
    } else if !controllers_answer {
        Component::Impaired(silent)
    } else {
        Component::Ready
    }
}

/// How many replicas this broker has still to bring in sync. Not counted are those that can't be, since nobody leads or
/// their log was given up, and those that a reassignment adds: it may take hours, and leaves who was in sync as they were.
fn behind(image: &ClusterImage, me: BrokerId) -> usize {
    let is_behind = |(id, partition): &(TopicPartition, &Partition)| {
        partition.leader.is_some()
            && !partition.isr.contains(&me)
            && !partition.adding_replicas.contains(&me)
            && !image.is_offline(*id, me)
    };
    image.replicas_of(me).filter(is_behind).count()
}

/// Whether a partition would have fewer in sync than `min_insync_replicas` without this broker, and soon no longer: another
/// replica's broker lives and is catching up.
fn needs(
    image: &ClusterImage,
    me: BrokerId,
    id: TopicPartition,
    partition: &Partition,
    min_insync_replicas: usize,
) -> bool {
    let is_coming = |other: &&BrokerId| {
        let other = **other;
        other != me
            && !partition.isr.contains(&other)
            && !partition.removing_replicas.contains(&other)
            && image.broker(other).is_some_and(|broker| broker.is_alive() && !broker.shutting_down)
            && !image.is_offline(id, other)
    };
    partition.isr.contains(&me)
        && partition.isr.len() <= min_insync_replicas
        && partition.replicas.iter().any(|other| is_coming(&other))
}

/// Waits until no partition needs this broker, at most `patience`.
pub(crate) async fn until_spared(membership: &Membership, replicas: &Partitions, patience: Duration) {
    let mut applied = membership.metadata.follow();
    let spared = async {
        let mut has_told = false;
        loop {
            let image = membership.metadata.image();
            let hosted = replicas.all();
            let needed = hosted.iter().filter(|one| {
                let state = image.partition(one.id);
                state.is_some_and(|state| {
                    needs(
                        &image,
                        membership.id,
                        one.id,
                        state,
                        one.min_insync_replicas().at(state.replication_factor()),
                    )
                })
            });
            let partitions = needed.count();
            if partitions == 0 {
                return;
            }
            if !std::mem::replace(&mut has_told, true) {
                tracing::info!(
                    partitions,
                    "delaying shutdown until replicas on other brokers have caught up"
                );
            }
            if applied.changed().await.is_err() {
                return;
            }
        }
    };
    if tokio::time::timeout(patience, spared).await.is_err() && !patience.is_zero() {
        tracing::warn!(
            "some partitions will refuse acks=all: replicas on other brokers have not caught up in time"
        );
    }
}

#[cfg(test)]
mod tests {
    use semel_metadata::{PartitionState, Record, testing};
    use semel_model::{MetadataIndex, PartitionIndex, TopicId};

    use super::*;

    const ME: BrokerId = BrokerId(1);
    const OTHERS: [BrokerId; 2] = [BrokerId(2), BrokerId(3)];

    fn id() -> TopicPartition {
        TopicPartition { topic: TopicId::from_bytes([7; 16]), partition: PartitionIndex(0) }
    }

    /// Three replicas; brokers 1 and 2 live, 3 is not registered.
    fn image(isr: &[i32], change: impl FnOnce(&mut PartitionState)) -> ClusterImage {
        let mut state = PartitionState {
            isr: isr.iter().copied().map(BrokerId).collect(),
            leader: isr.first().copied().map(BrokerId),
            ..testing::in_sync(&[ME, OTHERS[0], OTHERS[1]], 0).to_state(id())
        };
        change(&mut state);
        let mut image = ClusterImage::new();
        let topic = testing::topic_created("t", id().topic);
        image.apply(MetadataIndex(1), &topic);
        image.apply(MetadataIndex(2), &Record::PartitionState(state));
        for (index, broker) in [(3, ME), (4, OTHERS[0])] {
            let registered = testing::registration(broker, "localhost", 9092, "localhost:9190");
            image.apply(MetadataIndex(index), &Record::RegisterBroker(registered));
            let epoch = image.broker(broker).unwrap().epoch;
            let unfenced = Record::BrokerFence { broker, epoch, fenced: false, shutting_down: false };
            image.apply(MetadataIndex(index), &unfenced);
        }
        image
    }

    #[test]
    fn a_start_is_done_when_its_replicas_are_in_sync() {
        assert_eq!(behind(&image(&[1, 2], |_| ()), ME), 0);
        assert_eq!(behind(&image(&[2], |_| ()), ME), 1);
        // Nothing that this broker could do brings these in sync soon.
        assert_eq!(behind(&image(&[3], |state| state.leader = None), ME), 0);
        assert_eq!(behind(&image(&[2], |state| state.adding_replicas = [ME].into()), ME), 0);
    }

    #[test]
    fn a_broker_that_has_caught_up_stays_ready_when_the_controllers_are_gone() {
        let say = |isr: &[i32], controllers_answer, has_caught_up| {
            readiness(&image(isr, |_| ()), ME, controllers_answer, has_caught_up).to_string()
        };
        assert_eq!(say(&[1, 2], true, false), "ready");
        assert_eq!(say(&[2], true, false), "not ready: catching up: 1 of its replicas are not in sync yet");
        // Later it may fall behind: a restart is over by then.
        assert_eq!(say(&[2], true, true), "ready");
        assert_eq!(say(&[1, 2], false, true), "ready, but no controller answers heartbeats");
        assert_eq!(say(&[1, 2], false, false), "not ready: no controller answers heartbeats");
        let unknown = readiness(&image(&[1], |_| ()), OTHERS[1], true, true);
        assert_eq!(unknown, Component::NotReady("fenced by the controller".to_owned()));
    }

    #[test]
    fn a_stop_waits_for_who_is_catching_up_and_for_nobody_else() {
        let needed = |isr: &[i32], min| {
            let image = image(isr, |_| ());
            needs(&image, ME, id(), image.partition(id()).unwrap(), min)
        };
        assert!(needed(&[1], 1) && needed(&[1, 3], 2));
        // Enough are left without it; it isn't in sync itself; who is missing does not live.
        assert!(!needed(&[1, 2, 3], 2) && !needed(&[1, 3], 1) && !needed(&[3], 1) && !needed(&[1, 2], 2));
    }
}
