//! The partition of a record with an idempotency key. After partitions were added, only a broker can tell which one has the key.

use std::time::Duration;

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

impl Inner {
    /// Gives the record its partition, unless it has one or a custom rule chooses.
    pub(super) async fn place_by_key(&self, record: &mut ProducerRecord<'_>) -> Result<(), Error> {
        let (None, Some(idempotency_key)) = (record.partition, key_of(&record.headers)) else {
            self.note_placement(record.topic, None);
            return Ok(());
        };
        let view = match self.view(record.topic) {
            Some(view) => view,
            None => Box::pin(self.cluster.topic(record.topic)).await?,
        };
        if let crate::Partitioning::Custom(rule) = &self.config.partitioning
            && rule.partition(record, &view).is_some()
        {
            self.note_placement(record.topic, None);
            return Ok(());
        }
        let (key, mut partitions) = (record.key.as_deref().unwrap_or(idempotency_key), view.partitions.len());
        let unmoved =
            self.state().unmoved.get(record.topic).copied().filter(|known| known.partitions == partitions);
        let mut partition = partition_for_key(key, partitions);
        if unmoved.is_none_or(|known| known.until <= self.now()) {
            let key = HashedKey { idempotency_key: idempotency_key.to_vec().into(), hash: murmur2(key) };
            self.learn(&view);
            let told = Box::pin(self.ask_for_partition(record.topic, key, partitions, unmoved.is_some()));
            partition = told.await?.unwrap_or(partition);
            partitions = self.view(record.topic).map_or(partitions, |view| view.partitions.len());
        }
        self.note_placement(record.topic, Some(partitions));
        record.partition = Some(partition);
        Ok(())
    }

    fn note_placement(&self, topic: &str, among: Option<usize>) {
        let all = &mut self.state().hashed_among;
        match all.get_mut(topic) {
            Some(known) => *known = known.and(among),
            None => drop(all.insert(topic.into(), among)),
        }
    }

    /// `None`: the hash decides. If it did so far, an outage holds no record up: a leader refuses a key that has left it meanwhile.
    async fn ask_for_partition(
        &self,
        topic: &str,
        key: HashedKey,
        mut partitions: usize,
        was_unmoved: bool,
    ) -> Result<Option<PartitionIndex>, Error> {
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
                    // An earlier release knows of no added partitions, and the record's receipt will tell of a missing right.
                    ErrorCode::UnsupportedVersion | ErrorCode::TopicAuthorizationFailed => Ok(None),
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
        Ok(placed.and_then(|placed| placed.partitions.first().copied().map(PartitionIndex)))
    }
}
