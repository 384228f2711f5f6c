//! What a change of the metadata asks of this broker's logs. Pure: a list of steps.

use std::collections::BTreeSet;

use semel_metadata::{Change, ClusterImage};
use semel_model::{BrokerId, PartitionIndex, TopicId, TopicPartition};

/// One thing to do. The kinds stand in the order in which they are done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// This broker is no replica any more: let the log go. First, since a topic that was deleted and made again needs its name.
    Drop(TopicPartition),
    /// This broker is a replica and may not know it yet: open or create the log.
    Host(TopicPartition),
    /// Put the topic's settings in force in all its partitions here. Before the roles: what a leader makes of its ISR depends on
    /// `min.insync.replicas`.
    Reconfigure(TopicId),
    /// Take the role that the image says.
    TakeRole(TopicPartition),
}

/// The steps from the changes to `after`, in the order in which they are done.
///
/// `hosted_from` lists the partitions that this broker has open, in order, from the given one (inclusive) on.
pub fn steps<I: Iterator<Item = TopicPartition>>(
    me: BrokerId,
    changes: &[Change],
    after: &ClusterImage,
    hosted_from: impl Fn(TopicPartition) -> I,
) -> Vec<Step> {
    let from_topic = |topic| hosted_from(TopicPartition { topic, partition: PartitionIndex(0) });
    let is_hosted = |id| hosted_from(id).next() == Some(id);
    let reconfigure_all = || {
        let topics: BTreeSet<TopicId> = from_topic(TopicId::ZERO).map(|partition| partition.topic).collect();
        topics.into_iter().map(Step::Reconfigure)
    };
    let mut steps = Vec::new();
    for change in changes {
        match change {
            Change::TopicRemoved { id, .. } => {
                steps.extend(from_topic(*id).take_while(|one| one.topic == *id).map(Step::Drop));
            }
            Change::Partition(id) => match after.partition(*id) {
                Some(state) if state.replicas.contains(&me) => {
                    if !is_hosted(*id) {
                        steps.push(Step::Host(*id));
                    }
                    steps.push(Step::TakeRole(*id));
                }
                Some(_) | None => {
                    if is_hosted(*id) {
                        steps.push(Step::Drop(*id));
                    }
                }
            },
            Change::TopicConfigs(id) => steps.push(Step::Reconfigure(*id)),
            // These are the defaults of every topic.
            Change::BrokerConfigs(id) if *id == me => steps.extend(reconfigure_all()),
            Change::ClusterConfigs => steps.extend(reconfigure_all()),
            Change::BrokerConfigs(_)
            | Change::TopicCreated(_)
            | Change::TopicPurged { .. }
            | Change::ClusterCreated
            | Change::Broker(_)
            | Change::BrokerRemoved(_)
            | Change::GroupConfigs
            | Change::ProducerIds
            | Change::Coordinator(_)
            | Change::CoordinatorLeft(_)
            | Change::ShardLease(_) => {}
        }
    }
    steps.sort_by_key(|step| match step {
        Step::Drop(_) => 0,
        Step::Host(_) => 1,
        Step::Reconfigure(_) => 2,
        Step::TakeRole(_) => 3,
    });
    steps
}

#[cfg(test)]
mod tests {
    use semel_metadata::{
        Record, changes_between,
        testing::{in_sync, topic_created},
    };
    use semel_model::MetadataIndex;

    use super::*;

    const ME: BrokerId = BrokerId(1);

    fn steps(
        me: BrokerId,
        changes: &[Change],
        after: &ClusterImage,
        hosted: &BTreeSet<TopicPartition>,
    ) -> Vec<Step> {
        super::steps(me, changes, after, |first| hosted.range(first..).copied())
    }

    fn id(partition: i32) -> TopicPartition {
        TopicPartition { topic: TopicId::from_bytes([7; 16]), partition: PartitionIndex(partition) }
    }

    fn place(partition: i32, replicas: &[BrokerId], epoch: i32) -> Record {
        Record::PartitionState(in_sync(replicas, epoch).to_state(id(partition)))
    }

    #[test]
    fn a_broker_hosts_what_it_is_a_replica_of_and_nothing_else() {
        let old = ClusterImage::new();
        let mut new = old.clone();
        let topic = topic_created("t", id(0).topic);
        for record in [topic, place(0, &[ME], 0), place(1, &[BrokerId(2)], 0)] {
            new.apply(MetadataIndex(1), &record);
        }
        let mut hosted = BTreeSet::new();
        let first = steps(ME, &changes_between(&old, &new), &new, &hosted);
        assert_eq!(first, [Step::Host(id(0)), Step::TakeRole(id(0))]);
        hosted.insert(id(0));

        let mut moved = new.clone();
        moved.apply(MetadataIndex(2), &place(0, &[BrokerId(2)], 1));
        assert_eq!(steps(ME, &changes_between(&new, &moved), &moved, &hosted), [Step::Drop(id(0))]);

        let mut gone = new.clone();
        gone.apply(MetadataIndex(2), &Record::TopicRemoved { id: id(0).topic });
        assert_eq!(steps(ME, &changes_between(&new, &gone), &gone, &hosted), [Step::Drop(id(0))]);
    }
}
