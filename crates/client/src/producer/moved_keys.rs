//! The partition of a record with an idempotency key. After partitions were added, only a broker can tell which one has the key.

use std::{collections::BTreeMap, time::Duration};

use semel_client_core::producer::{murmur2, partition_for_key};
use semel_model::PartitionIndex;
use semel_proto::{
    keys_v1::{HashedKey, PlaceKeysRequest, key_service_client::KeyServiceClient},
    v1::ErrorCode,
};

use super::inner::Inner;
use crate::{Error, ProducerRecord, error::Safety, idempotency::key_of};

/// For how long a broker's word holds that no keys have moved, and how long the next one is waited for.
const UNMOVED_FOR: Duration = Duration::from_secs(1);

/// The hash alone places keys among so many partitions.
#[derive(Clone, Copy)]
pub(super) struct Unmoved {
    partitions: usize,
    until: Duration,
}

/// How a topic's keys were placed.
#[derive(Default)]
pub(super) struct Hashed {
    /// By the number of partitions.
    among: BTreeMap<usize, Placed>,
    has_pinned: bool,
}

#[derive(Default)]
struct Placed {
    /// The records that are in no batch yet.
    placing: usize,
    /// The others are in batches before this one.
    before_ticket: u64,
}

/// A record that has its partition, until it is in a batch.
pub(super) struct Placing<'a> {
    inner: &'a Inner,
    topic: &'a str,
    partitions: usize,
}

impl Drop for Placing<'_> {
    fn drop(&mut self) {
        let state = &mut *self.inner.state();
        if let Some(one) =
            state.hashed.get_mut(self.topic).and_then(|hashed| hashed.among.get_mut(&self.partitions))
        {
            (one.placing, one.before_ticket) = (one.placing - 1, state.core.next_ticket());
        }
    }
}

impl Inner {
    /// Gives the record its partition, unless it has one or a custom rule chooses.
    pub(super) async fn place_by_key<'a, 'r: 'a>(
        &'a self,
        record: &mut ProducerRecord<'r>,
    ) -> Result<Option<Placing<'a>>, Error> {
        let (None, Some(idempotency_key)) = (record.partition, key_of(&record.headers)) else {
            self.with_hashed(record.topic, |hashed| hashed.has_pinned = true);
            return Ok(None);
        };
        let view = match self.view(record.topic) {
            Some(view) => view,
            None => Box::pin(self.cluster.topic(record.topic)).await?,
        };
        if let crate::Partitioning::Custom(rule) = &self.config.partitioning
            && rule.partition(record, &view).is_some()
        {
            self.with_hashed(record.topic, |hashed| hashed.has_pinned = true);
            return Ok(None);
        }
        let (key, mut partitions) = (record.key.as_deref().unwrap_or(idempotency_key), view.partitions.len());
        let unmoved =
            self.state().unmoved.get(record.topic).copied().filter(|known| known.partitions == partitions);
        let mut partition = partition_for_key(key, partitions);
        if unmoved.is_none_or(|known| known.until <= self.now()) {
            let key = HashedKey { idempotency_key: idempotency_key.to_vec().into(), hash: murmur2(key) };
            self.learn(&view);
            let told = Box::pin(self.ask_for_partition(record.topic, key, partitions, unmoved.is_some()));
            (partition, partitions) = told.await?.unwrap_or((partition, partitions));
        }
        record.partition = Some(partition);
        self.with_hashed(record.topic, |hashed| hashed.among.entry(partitions).or_default().placing += 1);
        Ok(Some(Placing { inner: self, topic: record.topic, partitions }))
    }

    fn with_hashed(&self, topic: &str, change: impl FnOnce(&mut Hashed)) {
        let all = &mut self.state().hashed;
        match all.get_mut(topic) {
            Some(known) => change(known),
            None => change(all.entry(topic.into()).or_default()),
        }
    }

    /// The fewest partitions among which a key was placed that may still be sent, unless the application has placed one.
    pub(super) fn hashed_among(&self, topic: &str) -> Option<usize> {
        let state = self.state();
        let hashed = state.hashed.get(topic).filter(|hashed| !hashed.has_pinned)?;
        let oldest = state.core.oldest_undecided();
        let in_use = hashed.among.iter().find(|(_, one)| one.placing > 0 || one.before_ticket > oldest);
        in_use.or_else(|| hashed.among.first_key_value()).map(|(partitions, _)| *partitions)
    }

    /// The partition, and among how many. `None`: the hash decides. If it did so far, an outage holds no record up: a leader refuses a key that has left it meanwhile.
    async fn ask_for_partition(
        &self,
        topic: &str,
        key: HashedKey,
        mut partitions: usize,
        was_unmoved: bool,
    ) -> Result<Option<(PartitionIndex, usize)>, Error> {
        let (cluster, request) =
            (&self.cluster, &PlaceKeysRequest { topic: topic.to_owned(), keys: vec![key] });
        let wait = if was_unmoved { UNMOVED_FOR } else { cluster.config().request_timeout };
        let attempt = || async move {
            let address = cluster.any();
            let mut client = KeyServiceClient::new(cluster.channel(&address)?);
            match cluster.settle_within(wait, &address, client.place_keys(request.clone())).await {
                Ok(placed) => Ok(Some(placed)),
                Err(failed) => match failed.code() {
                    ErrorCode::LeaderNotAvailable => Err(failed),
                    // The record's receipt will tell of a missing right.
                    ErrorCode::TopicAuthorizationFailed => Ok(None),
                    _ if was_unmoved => Ok(None),
                    _ => Err(failed),
                },
            }
        };
        let doing = format!("find the partition of an idempotency key in {topic}");
        let placed = cluster.retry(&doing, Safety::Read, attempt).await?;
        if let Some(placed) = placed.as_ref().filter(|placed| placed.partition_count as usize != partitions) {
            partitions = placed.partition_count as usize;
            let last = PartitionIndex(placed.partition_count - 1);
            let refresh = || async move {
                cluster.forget_topic(topic);
                cluster.route(topic, last, 0).await
            };
            cluster.retry(&doing, Safety::Read, refresh).await?;
            self.learn(&cluster.topic(topic).await?);
        }
        if placed.as_ref().is_some_and(|placed| placed.keys_have_moved) {
            self.state().unmoved.remove(topic);
        } else {
            self.state()
                .unmoved
                .insert(topic.into(), Unmoved { partitions, until: self.now() + UNMOVED_FOR });
        }
        Ok(placed.and_then(|placed| Some((PartitionIndex(*placed.partitions.first()?), partitions))))
    }
}
