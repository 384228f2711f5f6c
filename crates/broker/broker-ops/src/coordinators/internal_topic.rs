//! The coordinators' topics: created when the first group or transactional id is used, as Kafka does.

use std::{collections::BTreeMap, time::Duration};

use semel_broker_replicas::Failure;
use semel_kafka_wire::ErrorCode;
use semel_metadata::{
    CoordinatorKind,
    config::{Effective, broker::*, resolve_broker},
    replication::DEFAULT_FACTOR,
};
use semel_model::MetadataIndex;
use semel_node::controller_client::Repeat;
use semel_proto::{internal::v1 as internal, v1};

use super::{Coordinators, unavailable};
use crate::context::RequestContext;

/// How long a client waits at the most for a topic that is being created.
const WITHIN: Duration = Duration::from_secs(5);

impl Coordinators {
    /// How many shards there are. The first caller creates the topic.
    ///
    /// Errors: COORDINATOR_NOT_AVAILABLE if it can't be created now.
    pub async fn partitions_of(&self, kind: CoordinatorKind) -> Result<i32, Failure> {
        if let Some(count) = self.existing(kind) {
            return Ok(count);
        }
        tokio::time::timeout(WITHIN, Box::pin(self.create(kind)))
            .await
            .unwrap_or_else(|_| Err(unavailable(kind, "it could not be created in time")))
    }

    /// The same for a request that is to be carried. Kafka's clients ask for their coordinator first, which creates the topic.
    ///
    /// Errors: NOT_COORDINATOR for one that has not, as in Kafka.
    pub async fn partitions_for(
        &self,
        kind: CoordinatorKind,
        context: &RequestContext,
    ) -> Result<i32, Failure> {
        if kind == CoordinatorKind::Group && context.connection().is_some() {
            let why =
                || Failure::new(ErrorCode::NotCoordinator, format!("there is no topic {} yet", kind.topic()));
            return self.existing(kind).ok_or_else(why);
        }
        self.partitions_of(kind).await
    }

    fn existing(&self, kind: CoordinatorKind) -> Option<i32> {
        self.membership
            .metadata
            .image()
            .topic_by_name(kind.topic())
            .map(semel_metadata::Topic::partition_count)
    }

    async fn create(&self, kind: CoordinatorKind) -> Result<i32, Failure> {
        let _creating = self.creating.lock().await;
        if let Some(count) = self.existing(kind) {
            return Ok(count);
        }
        let image = self.membership.metadata.image();
        let settings = resolve_broker(&image, self.membership.id, self.membership.settings.statics());
        let topic = topic(kind, &settings, image.brokers().count());
        let request = internal::CreateTopicsRequest { topics: vec![topic], validate_only: false };
        let response = self
            .membership
            .controller
            .call(WITHIN, Repeat::Safe, |mut client| {
                let request = request.clone();
                async move { client.create_topics(request).await }
            })
            .await
            .map_err(|error| unavailable(kind, &error.to_string()))?;
        for error in response.results.into_iter().filter_map(|result| result.error) {
            // Another broker was first.
            if error.error_code() != v1::ErrorCode::TopicAlreadyExists {
                tracing::warn!(topic = kind.topic(), %error, "cannot create internal topic");
                self.membership.note_refused_topic(kind, error.to_string());
                return Err(unavailable(kind, &error.to_string()));
            }
        }
        self.membership.metadata.wait_for(MetadataIndex(response.metadata_index), WITHIN).await;
        self.existing(kind)
            .ok_or_else(|| unavailable(kind, "it was created, but is not in this broker's metadata yet"))
    }
}

/// Kafka's `transaction.state.log.min.isr`.
const MIN_IN_SYNC: i64 = 2;
/// The least `segment.bytes` of any topic.
const SEGMENT_BYTES_MIN: i32 = 1 << 20;

/// As Kafka's brokers create them; but with fewer than three brokers, where Kafka refuses, they get their replicas as brokers come.
fn topic(kind: CoordinatorKind, settings: &Effective, brokers: usize) -> v1::NewTopic {
    let (partitions, replicas, segment_bytes, min_in_sync) = match kind {
        CoordinatorKind::Transaction => (
            TRANSACTION_STATE_LOG_NUM_PARTITIONS,
            TRANSACTION_STATE_LOG_REPLICATION_FACTOR,
            TRANSACTION_STATE_LOG_SEGMENT_BYTES,
            settings.value(TRANSACTION_STATE_LOG_MIN_ISR),
        ),
        CoordinatorKind::Group => (
            OFFSETS_TOPIC_NUM_PARTITIONS,
            OFFSETS_TOPIC_REPLICATION_FACTOR,
            OFFSETS_TOPIC_SEGMENT_BYTES,
            None,
        ),
    };
    let asked = settings.is_given(replicas);
    let replicas = if asked { settings.size(replicas) } else { brokers.clamp(1, DEFAULT_FACTOR) };
    let mut configs = BTreeMap::from([
        ("cleanup.policy".to_owned(), "compact".to_owned()),
        ("compression.type".to_owned(), "producer".to_owned()),
        ("segment.bytes".to_owned(), settings.value(segment_bytes).max(SEGMENT_BYTES_MIN).to_string()),
    ]);
    // Set for the topic, so that a cluster's `min.insync.replicas` does not apply.
    if asked || min_in_sync.is_some() || replicas >= DEFAULT_FACTOR {
        let minimum = min_in_sync.unwrap_or(if replicas >= DEFAULT_FACTOR { MIN_IN_SYNC } else { 1 });
        configs.insert("min.insync.replicas".to_owned(), minimum.to_string());
    }
    v1::NewTopic {
        name: kind.topic().to_owned(),
        partitions: settings.value(partitions),
        replication_factor: if asked { i32::try_from(replicas).unwrap_or(i32::MAX) } else { 0 },
        configs,
        assignments: Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use semel_metadata::{ClusterImage, config::StaticConfigs};
    use semel_model::BrokerId;

    use super::*;

    #[test]
    fn the_controller_chooses_the_replication_factor_unless_it_is_set() {
        let made = |asked: &[(&str, &str)], brokers| {
            let statics: StaticConfigs =
                asked.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
            let settings = resolve_broker(&ClusterImage::new(), BrokerId(1), &Arc::new(statics));
            let topic = topic(CoordinatorKind::Group, &settings, brokers);
            (topic.replication_factor, topic.configs.get("min.insync.replicas").cloned())
        };
        let two = || Some("2".to_owned());
        for (asked, brokers, expected) in [
            (None, 0, (0, None)),
            (None, 2, (0, None)),
            (None, 3, (0, two())),
            (None, 9, (0, two())),
            (Some("1"), 9, (1, Some("1".to_owned()))),
            (Some("5"), 9, (5, two())),
        ] {
            let asked: Vec<_> =
                asked.map(|value| ("offsets.topic.replication.factor", value)).into_iter().collect();
            assert_eq!(made(&asked, brokers), expected, "{asked:?} with {brokers} brokers");
        }
    }
}
