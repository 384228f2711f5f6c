//! What the log knows of an outbox: a record for each batch, in the batch's transaction. Its key is the outbox's id, its value the
//! batch's name.
//!
//! They are in a compacted topic and not among a group's offsets, which expire: a relay may be away for any time.

use semel_client::{
    Cluster, Error, Isolation, PartitionIndex, ProducerRecord, ReadOptions, Resource,
    v1::{self, ErrorCode},
};

const PARTITION: PartitionIndex = PartitionIndex(0);

/// The topic of one outbox.
#[derive(Debug)]
pub(super) struct Receipts {
    pub(super) topic: String,
}

pub(super) struct Receipt {
    pub(super) outbox_id: String,
    pub(super) batch: String,
}

impl Receipts {
    pub(super) fn of(name: &str) -> Self {
        Self { topic: format!("{name}.receipts") }
    }

    /// Creates the topic; its id, or `None` if it exists.
    pub(super) async fn create(&self, cluster: &Cluster) -> Result<Option<String>, Error> {
        let configs =
            [("cleanup.policy", "compact"), ("segment.bytes", "16777216"), ("semel.durability", "fsync")];
        let configs = configs.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        let new = v1::NewTopic { name: self.topic.clone(), partitions: 1, configs, ..Default::default() };
        match cluster.admin().create_topic(new, false).await {
            Err(error) if error.code() == Some(ErrorCode::TopicAlreadyExists) => Ok(None),
            created => Ok(Some(created?.topic_id)),
        }
    }

    /// Whether the topic is not compacted, and so was not created by a relay. `false` if its settings may not be read.
    pub(super) async fn is_foreign(&self, cluster: &Cluster) -> Result<bool, Error> {
        match cluster.admin().describe_configs(&Resource::Topic(self.topic.clone())).await {
            Err(error) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => Ok(false),
            described => Ok(described?
                .iter()
                .any(|one| one.name == "cleanup.policy" && !one.value.contains("compact"))),
        }
    }

    /// Whether the topic was deleted, emptied or replaced, so that it cannot show that the `sealed` batch is unsent.
    pub(super) async fn are_lost(&self, cluster: &Cluster, sealed: &str) -> Result<bool, Error> {
        let topic = match cluster.admin().describe_topic(&self.topic).await {
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => return Ok(true),
            described => described?,
        };
        // Earlier releases named a batch without the topic's id.
        let is_replaced = sealed.split_once('@').is_some_and(|(_, id)| id != topic.topic_id);
        if let Some(last) = self.last(cluster, Isolation::ReadCommitted).await? {
            return Ok(is_replaced && last.batch != sealed);
        }
        let offsets = cluster.offsets(&self.topic, PARTITION, Isolation::ReadCommitted).await?;
        Ok(is_replaced || offsets.start.get() > 0)
    }

    pub(super) fn record<'a>(&'a self, outbox_id: &'a str, batch: &'a str) -> ProducerRecord<'a> {
        ProducerRecord::to(&self.topic).partition(PARTITION).key(outbox_id).value(batch)
    }

    /// The last one that counts, of those that `upto` sees. With `ReadUncommitted` it waits until all are decided.
    pub(super) async fn last(&self, cluster: &Cluster, upto: Isolation) -> Result<Option<Receipt>, Error> {
        let mut unread = cluster.offsets(&self.topic, PARTITION, upto).await?;
        // Backwards in growing steps: behind it are only markers and aborted attempts.
        let mut step: i64 = 4;
        while !unread.is_empty() {
            let from = unread.end.plus(-step).max(unread.start);
            let mut reader = cluster.read(ReadOptions {
                until: Some(unread.end),
                isolation: Isolation::ReadCommitted,
                ..ReadOptions::new(&self.topic, PARTITION, from)
            });
            let mut last = None;
            while let Some(answer) = reader.next().await {
                last = answer?.records.unwrap_or_default().records.pop().or(last);
            }
            if let Some(v1::Record { key, value, .. }) = last {
                let [outbox_id, batch] = [key, value]
                    .map(|bytes| String::from_utf8_lossy(&bytes.unwrap_or_default()).into_owned());
                return Ok(Some(Receipt { outbox_id, batch }));
            }
            (unread.end, step) = (from, step.saturating_mul(4));
        }
        Ok(None)
    }
}
