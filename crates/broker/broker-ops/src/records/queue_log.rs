//! The state topics of work queues: only a queue's owner writes one, and no client that ACLs limit reads one.

use std::sync::Arc;

use bytes::Bytes;
use semel_broker_replicas::{Acks, Claim, Failure, Partition, Protocol, Watermarks};
use semel_kafka_wire::ErrorCode;
use semel_metadata::{ClusterImage, acl::Operation, queue};
use semel_model::{LeaderEpoch, TopicPartition};
use semel_node::access::Rights;

use super::{Records, TopicRef, produce::PendingAppend};
use crate::context::RequestContext;

/// One leadership of a queue's state partition.
pub struct QueueLog {
    records: Arc<Records>,
    partition: Arc<Partition>,
    leader_epoch: LeaderEpoch,
}

impl QueueLog {
    /// Errors: NOT_LEADER_OR_FOLLOWER, and those of a partition that is not here.
    pub fn open(records: &Arc<Records>, id: TopicPartition) -> Result<Self, Failure> {
        let partition = records.partitions.by_id(id)?;
        Ok(Self { records: records.clone(), leader_epoch: partition.leadership()?, partition })
    }

    /// The log's offsets.
    #[must_use]
    pub fn watermarks(&self) -> Watermarks {
        self.partition.watermarks()
    }

    /// Whether the leadership has lasted until now.
    #[must_use]
    pub fn is_current(&self) -> bool {
        self.partition.leadership() == Ok(self.leader_epoch)
    }

    /// Whether the log is from before a metadata recovery.
    #[must_use]
    pub fn predates_recovery(&self) -> bool {
        let image = self.records.membership.metadata.image();
        image.history().restore().is_some_and(|restore| self.leader_epoch.get() >= restore.first_epoch)
    }

    /// Appends with acks=all, in this leadership only. A transaction's batch may wait for its coordinator, so the caller must ask
    /// [`is_current`](Self::is_current) before it commits.
    pub fn append(&self, batch: Bytes, transactional_id: Option<&str>) -> Result<PendingAppend, Failure> {
        let claim =
            transactional_id.map(|id| Claim { transactional_id: id.to_owned(), protocol: Protocol::Add });
        let TopicPartition { topic, partition } = self.partition.id;
        let mut produce = self.records.produce(RequestContext::broker(), Acks::All, claim);
        produce.owner_epoch = Some(self.leader_epoch);
        produce.append(TopicRef::Id(topic), partition.get(), |_| Ok(batch))
    }
}

impl Records {
    /// Errors: POLICY_VIOLATION if this broker keeps a stray state of a queue with this name. Reads the disk only if it has stray logs.
    pub fn check_no_stray_state(&self, queue: &str) -> Result<(), Failure> {
        let start = format!("{}{queue}-0.", queue::PREFIX);
        let dirs = self.partitions.directories().iter().filter(|one| one.dir.stray_count() > 0);
        let entries = dirs.filter_map(|one| std::fs::read_dir(one.dir.path()).ok()).flatten().flatten();
        let mut names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
        names.find(|name| name.starts_with(&start) && name.ends_with("-stray")).map_or(Ok(()), |name| {
            let why = format!(
                "the metadata was restored, and the stray log {name} of broker {} may have later results: restore newer metadata, or delete that log \
                 to run those jobs again",
                self.membership.id
            );
            Err(Failure::new(ErrorCode::PolicyViolation, why))
        })
    }
}

/// Refuses what a client must not do to a state topic. It has copies of records, which the client's ACLs may deny it.
pub(crate) fn check_access(
    image: impl FnOnce() -> Arc<ClusterImage>,
    rights: &Rights,
    operation: Operation,
    topic: &str,
) -> Result<(), Failure> {
    let Some(name) = topic.strip_prefix(queue::PREFIX).filter(|name| queue::find(&image(), name).is_some())
    else {
        return Ok(());
    };
    let code = match operation {
        Operation::Write | Operation::Delete => ErrorCode::InvalidTopicException,
        Operation::Read if rights.is_limited() => ErrorCode::TopicAuthorizationFailed,
        _ => return Ok(()),
    };
    Err(Failure::new(code, format!("{topic} holds the state of the queue {name}: use semel queue")))
}
