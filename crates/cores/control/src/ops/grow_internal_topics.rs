//! The coordinators' topics have three replicas, and need two in sync, as soon as there are three brokers.
//!
//! They are created when the first group or transaction appears, which may be while the cluster is still small. A topic
//! whose `min.insync.replicas` was set is somebody's decision and left alone; so is one that has got there, because that
//! is the last step.

use std::collections::BTreeMap;

use semel_metadata::{
    ClusterImage, ConfigResource, CoordinatorKind, Partition, Record, Topic, config::broker,
};
use semel_model::{BrokerId, TopicPartition};
use semel_rsm::{Ctx, Outcome};

use crate::{
    election::{Draft, is_eligible, reelect_topic, settle_one},
    machine::{Changes, Control, Reply},
    ops::{alter_reassignments::moving_to, file_settings::setting},
    placement::another,
};

/// Asked by the leader of itself, now and then.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GrowInternalTopics;

/// Kafka's `offsets.topic.replication.factor` and `transaction.state.log.replication.factor`.
const REPLICAS: usize = 3;
/// The default of Kafka's `transaction.state.log.min.isr`.
const MIN_INSYNC_REPLICAS: i64 = 2;

impl Control {
    pub(crate) fn grow_internal_topics(&self, ctx: &Ctx) -> Outcome<Self> {
        let mut changes = Changes::on(self, ctx);
        let image = &self.image;
        if image.brokers().filter(|broker| is_eligible(image, broker.id)).count() >= REPLICAS {
            let topics =
                CoordinatorKind::ALL.into_iter().filter_map(|kind| image.topic_by_name(kind.topic()));
            for topic in topics.filter(|topic| !topic.configs.contains_key("min.insync.replicas")) {
                grow(&mut changes, image, topic);
            }
        }
        changes.finish(false, Reply::Done)
    }
}

fn grow(changes: &mut Changes<'_>, image: &ClusterImage, topic: &Topic) {
    let is_done = |partition: &Partition| !partition.is_reassigning() && partition.replicas.len() >= REPLICAS;
    if topic.iter().all(|(_, partition)| is_done(partition)) {
        let given = setting(image, broker::TRANSACTION_STATE_LOG_MIN_ISR).flatten();
        let given = given.filter(|_| topic.name.as_str() == CoordinatorKind::Transaction.topic());
        changes.push(Record::ConfigChange {
            resource: ConfigResource::Topic(topic.name.clone()),
            key: "min.insync.replicas".into(),
            value: Some(given.unwrap_or(MIN_INSYNC_REPLICAS).to_string().into()),
        });
        reelect_topic(changes, topic.name.as_str());
        return;
    }
    let mut load: BTreeMap<BrokerId, usize> = BTreeMap::new();
    for broker in topic.iter().flat_map(|(_, partition)| partition.replicas.iter()) {
        *load.entry(*broker).or_default() += 1;
    }
    let small: Vec<(TopicPartition, &Partition)> =
        topic.iter().filter(|(_, partition)| !partition.is_reassigning() && !is_done(partition)).collect();
    for (id, partition) in small {
        let mut target = partition.replicas.to_vec();
        while target.len() < REPLICAS
            && let Some(broker) = another(image, &target, &load)
        {
            *load.entry(broker).or_default() += 1;
            target.push(broker);
        }
        settle_one(changes, id, Draft::of(moving_to(partition, &target)));
    }
}
