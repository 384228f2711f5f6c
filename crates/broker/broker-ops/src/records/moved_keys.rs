//! Placing records with idempotency keys after partitions were added: a repeat goes to the partition that has its key.

use std::{collections::BTreeMap, time::Duration};

use futures::future::try_join_all;
use semel_broker_replicas::{Failure, KeyFence};
use semel_kafka_wire::ErrorCode;
use semel_metadata::{
    ClusterImage, Topic,
    acl::{Operation, Resource},
    config::{resolve_topic, topic::SEMEL_IDEMPOTENCY_WINDOW_MS},
    keys::KeyCheck,
};
use semel_model::{Millis, PartitionIndex, Timestamp, TopicPartition};
use semel_proto::{
    internal::v1::FindKeysRequest,
    keys_v1::{HashedKey, PlaceKeysResponse},
    metadata::topic_id_bytes,
};
use semel_record::idempotency::key_digest;
use semel_runtime::budget::Principal;

use super::Records;
use crate::context::RequestContext;

pub(super) const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);
/// The keys of one lookup, which holds the partition's lock.
pub(super) const LOOKUP_KEYS_MAX: usize = 4096;

impl Records {
    /// The numbers of partitions by which keys that still count may have been placed, each with the time until which the topic had it.
    #[must_use]
    pub fn former_partition_counts(&self, image: &ClusterImage, topic: &Topic) -> Vec<(i32, Timestamp)> {
        let mut counts: Vec<_> = image.former_partition_counts(topic.id).collect();
        if !counts.is_empty() {
            let (window, now) = (self.key_window(image, topic), self.clock.now());
            counts.retain(|(_, until)| {
                window.is_some_and(|window| now.since(until.plus(KeyFence::STRAGGLING)) < window)
            });
        }
        counts
    }

    /// `None`: the topic does not check keys.
    pub(super) fn key_window(&self, image: &ClusterImage, topic: &Topic) -> Option<Millis> {
        let settings =
            resolve_topic(image, self.membership.id, self.membership.settings.statics(), &topic.configs);
        KeyCheck::of(image, topic, &settings)
            .keeps_keys()
            .then(|| Millis(settings.value(SEMEL_IDEMPOTENCY_WINDOW_MS)))
    }

    /// See `KeyService`. Errors: LEADER_NOT_AVAILABLE if a partition that may have one of the keys cannot be asked.
    pub async fn place_keys(
        &self,
        context: &RequestContext,
        name: &str,
        keys: &[HashedKey],
    ) -> Result<PlaceKeysResponse, Failure> {
        self.access.of(context).require(Operation::Write, Resource::topic(name))?;
        let image = self.membership.metadata.image();
        let topic = image.topic_by_name(name).ok_or_else(|| Failure::unknown_topic(name))?;
        let (partition_count, former) =
            (topic.partition_count(), self.former_partition_counts(&image, topic));
        let among = |count: i32, key: &HashedKey| (key.hash & i32::MAX) % count.max(1);
        let mut partitions: Vec<_> = keys.iter().map(|key| among(partition_count, key)).collect();
        let mut asked = BTreeMap::<i32, Vec<usize>>::new();
        for (index, key) in keys.iter().enumerate() {
            for before in former
                .iter()
                .map(|(count, _)| among(*count, key))
                .filter(|before| *before != partitions[index])
            {
                asked.entry(before).or_default().push(index);
            }
        }
        let fence = former.iter().any(|(_, until)| self.clock.now() < until.plus(KeyFence::STRAGGLING));
        let mut lookups = Vec::new();
        for (&partition, indexes) in &asked {
            let leader = topic
                .partition(PartitionIndex(partition))
                .and_then(|state| state.leader)
                .ok_or_else(|| {
                    Failure::new(
                        ErrorCode::LeaderNotAvailable,
                        format!("{name}-{partition} may have the idempotency key, and has no leader"),
                    )
                })?;
            for indexes in indexes.chunks(LOOKUP_KEYS_MAX) {
                let keys = indexes
                    .iter()
                    .flat_map(|index| key_digest(&keys[*index].idempotency_key).to_be_bytes())
                    .collect();
                let request = FindKeysRequest {
                    topic_id: topic_id_bytes(topic.id),
                    partition,
                    keys,
                    fence,
                    partition_count,
                };
                let found = self
                    .peers
                    .ask(leader, LOOKUP_TIMEOUT, |mut peer| async move { peer.find_keys(request).await });
                lookups.push(async move { Ok::<_, Failure>((partition, indexes, found.await?.found)) });
            }
        }
        for (partition, indexes, found) in try_join_all(lookups).await? {
            for (index, _) in indexes.iter().zip(found).filter(|(_, is_found)| *is_found) {
                partitions[*index] = partition;
            }
        }
        Ok(PlaceKeysResponse { partitions, partition_count, keys_have_moved: !former.is_empty() })
    }

    /// For brokers: see `OnceService`.
    pub async fn find_keys(
        &self,
        id: TopicPartition,
        digests: Vec<u128>,
        fence: Option<usize>,
    ) -> Result<Vec<bool>, Failure> {
        // A leader that was replaced lacks the latest keys.
        if fence.is_some() && !self.membership.reach_read_index().await {
            return Err(Failure::new(ErrorCode::NotLeaderOrFollower, "another broker may be the leader now"));
        }
        let partition = self.partitions.by_id(id)?;
        // The call names no user, and tenants share no topic.
        let permit = self.key_lookups.of(Principal::User(partition.topic.as_str().into())).acquire(1).await;
        let image = self.membership.metadata.image();
        let found = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            KeyFence(&partition).has_keys_of(&digests, fence.map(|partitions| (&*image, partitions)))
        })
        .await;
        found.map_err(|error| Failure::new(ErrorCode::UnknownServerError, error.to_string()))?
    }
}
