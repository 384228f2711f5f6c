//! What can be asked of a consumer from anywhere while it reads.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use semel_client_core::consumer::{
    CommitError, Error as ConsumerError, Partitions, Position, Seek, Subscription, TopicPartition,
};
use semel_model::{Offset, PartitionIndex};
use tokio::sync::oneshot;

use super::{ConsumerConfig, calls::by_topic, engine::Shared};
use crate::{Cluster, Error, GroupMetadata};

/// What can be asked of a [`Consumer`](crate::Consumer) while it reads: it derefs to this, and other tasks may have clones.
///
/// ```no_run
/// # async fn example(mut consumer: semel_client::Consumer) -> Result<(), semel_client::ConsumerError> {
/// let handle = consumer.handle();
/// tokio::spawn(async move {
///     println!("{} records behind", handle.lags().values().sum::<u64>());
/// });
/// consumer.next().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct ConsumerHandle {
    cluster: Cluster,
    shared: Arc<Shared>,
    config: Arc<ConsumerConfig>,
}

impl ConsumerHandle {
    pub(super) fn new(cluster: Cluster, shared: Arc<Shared>, config: ConsumerConfig) -> Self {
        Self { cluster, shared, config: Arc::new(config) }
    }

    pub(super) const fn shared(&self) -> &Arc<Shared> {
        &self.shared
    }

    /// Another one for the same consumer.
    ///
    /// ```no_run
    /// # fn example(consumer: semel_client::Consumer) {
    /// let handle: semel_client::ConsumerHandle = consumer.handle();
    /// # }
    /// ```
    #[must_use]
    pub fn handle(&self) -> Self {
        self.clone()
    }

    /// Becomes a member of the group, which shares all partitions of these topics among its members. Replaces what was
    /// subscribed or assigned before.
    ///
    /// Errors: [`ConsumerError::NoGroup`].
    ///
    /// ```no_run
    /// # fn example(consumer: semel_client::Consumer) -> Result<(), semel_client::ConsumerError> {
    /// consumer.subscribe(["orders", "returns"])
    /// # }
    /// ```
    pub fn subscribe<T: Into<Arc<str>>>(
        &self,
        topics: impl IntoIterator<Item = T>,
    ) -> Result<(), ConsumerError> {
        self.change(Subscription::topics(topics))
    }

    /// The same for every topic whose whole name matches an expression (RE2), also those that are created later.
    ///
    /// Errors: [`ConsumerError::Pattern`], [`ConsumerError::NoGroup`].
    ///
    /// ```no_run
    /// # fn example(consumer: semel_client::Consumer) -> Result<(), semel_client::ConsumerError> {
    /// consumer.subscribe_pattern("orders\\..*")
    /// # }
    /// ```
    pub fn subscribe_pattern(&self, pattern: &str) -> Result<(), ConsumerError> {
        self.change(Subscription::Pattern(pattern.into()))
    }

    /// Reads these partitions, whoever else does. Positions are committed if there is a group, which must have no members then.
    ///
    /// Errors: [`ConsumerError::Closed`].
    ///
    /// ```no_run
    /// # fn example(consumer: semel_client::Consumer) -> Result<(), semel_client::ConsumerError> {
    /// consumer.assign([semel_client::TopicPartition::new("orders", 0)])
    /// # }
    /// ```
    pub fn assign(&self, partitions: impl IntoIterator<Item = TopicPartition>) -> Result<(), ConsumerError> {
        self.change(Subscription::Partitions(partitions.into_iter().collect()))
    }

    /// Reads nothing any more, and leaves the group once the consumer polls.
    ///
    /// ```no_run
    /// # fn example(consumer: semel_client::Consumer) -> Result<(), semel_client::ConsumerError> {
    /// consumer.unsubscribe()
    /// # }
    /// ```
    pub fn unsubscribe(&self) -> Result<(), ConsumerError> {
        self.change(Subscription::None)
    }

    fn change(&self, subscription: Subscription) -> Result<(), ConsumerError> {
        self.shared.with(|core, now| core.subscribe(now, subscription))
    }

    /// The partitions it has, also those that it is giving up.
    ///
    /// ```no_run
    /// # fn example(consumer: semel_client::Consumer) {
    /// println!("{:?}", consumer.assignment());
    /// # }
    /// ```
    #[must_use]
    pub fn assignment(&self) -> Partitions {
        self.shared.with(|core, _| core.assignment().clone())
    }

    /// The next offset that it hands out; `None`: the partition is not assigned, or it is not known yet where to begin.
    ///
    /// ```no_run
    /// # fn example(consumer: semel_client::Consumer) {
    /// println!("{:?}", consumer.position(&semel_client::TopicPartition::new("orders", 0)));
    /// # }
    /// ```
    #[must_use]
    pub fn position(&self, partition: &TopicPartition) -> Option<Offset> {
        self.shared.with(|core, _| core.position(partition))
    }

    /// The id of the log that the position is in, which changes when the topic is restored or created again. `None`: the partition is not
    /// assigned, or nothing was read since the last seek.
    ///
    /// ```no_run
    /// # fn example(consumer: semel_client::Consumer) {
    /// println!("{:?}", consumer.log_id(&semel_client::TopicPartition::new("orders", 0)));
    /// # }
    /// ```
    #[must_use]
    pub fn log_id(&self, partition: &TopicPartition) -> Option<String> {
        self.shared.with(|core, _| core.log_id(partition)).map(|id| id.to_string())
    }

    /// Offsets between the position and the partition's end as last heard of.
    ///
    /// ```no_run
    /// # fn example(consumer: semel_client::Consumer) {
    /// println!("{:?}", consumer.lag(&semel_client::TopicPartition::new("orders", 0)));
    /// # }
    /// ```
    #[must_use]
    pub fn lag(&self, partition: &TopicPartition) -> Option<u64> {
        self.shared.with(|core, _| core.lag(partition))
    }

    /// The same for each assigned partition where it is known.
    ///
    /// ```no_run
    /// # fn example(consumer: semel_client::Consumer) {
    /// println!("{} records behind", consumer.lags().values().sum::<u64>());
    /// # }
    /// ```
    #[must_use]
    pub fn lags(&self) -> BTreeMap<TopicPartition, u64> {
        self.shared.with(|core, _| {
            let all = core.assignment().iter();
            all.filter_map(|partition| Some((partition.clone(), core.lag(partition)?))).collect()
        })
    }

    /// Goes on somewhere else: an offset, the beginning, the end, or a time. The next commit says so, even if it is behind the
    /// last.
    ///
    /// Errors: [`ConsumerError::NotAssigned`].
    ///
    /// ```no_run
    /// # fn example(consumer: semel_client::Consumer) -> Result<(), semel_client::ConsumerError> {
    /// use semel_client::{Offset, Seek, SeekAt, Timestamp, TopicPartition};
    ///
    /// let partition = TopicPartition::new("orders", 0);
    /// consumer.seek(&partition, Seek::Offset(Offset(42)))?;
    /// consumer.seek(&partition, Seek::To(SeekAt::Time(Timestamp(1_766_000_000_000))))?;
    /// consumer.seek(&partition, Seek::To(SeekAt::Beginning))
    /// # }
    /// ```
    pub fn seek(&self, partition: &TopicPartition, to: Seek) -> Result<(), ConsumerError> {
        self.shared.with(|core, _| core.seek(partition, to))
    }

    /// Hands out nothing of these partitions for a while; the consumer stays their reader as long as it polls.
    ///
    /// Errors: [`ConsumerError::NotAssigned`].
    ///
    /// ```no_run
    /// # fn example(consumer: semel_client::Consumer) -> Result<(), semel_client::ConsumerError> {
    /// consumer.pause([semel_client::TopicPartition::new("orders", 0)])
    /// # }
    /// ```
    pub fn pause(&self, partitions: impl IntoIterator<Item = TopicPartition>) -> Result<(), ConsumerError> {
        let partitions = partitions.into_iter().collect();
        self.shared.with(|core, _| core.pause(&partitions))
    }

    /// Undoes [`pause`](Self::pause).
    ///
    /// ```no_run
    /// # fn example(consumer: semel_client::Consumer) -> Result<(), semel_client::ConsumerError> {
    /// consumer.resume(consumer.paused())
    /// # }
    /// ```
    pub fn resume(&self, partitions: impl IntoIterator<Item = TopicPartition>) -> Result<(), ConsumerError> {
        let partitions: BTreeSet<_> = partitions.into_iter().collect();
        let result = self.shared.with(|core, _| core.resume(&partitions));
        // There may be something read ahead.
        self.shared.news.notify_one();
        result
    }

    /// Those that are paused.
    ///
    /// ```no_run
    /// # fn example(consumer: semel_client::Consumer) {
    /// assert!(consumer.paused().is_empty());
    /// # }
    /// ```
    #[must_use]
    pub fn paused(&self) -> Partitions {
        self.shared.with(|core, _| core.paused())
    }

    /// Commits everything that was handed out, and waits until the group has it. Begin with the call: what is handed out while
    /// it waits is not meant.
    ///
    /// Errors: [`CommitError`], which says whether somebody else does the same records again.
    ///
    /// ```no_run
    /// # async fn example(mut consumer: semel_client::Consumer) -> Result<(), Box<dyn std::error::Error>> {
    /// let records = consumer.poll().await?;
    /// // … handle them …
    /// consumer.commit().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn commit(&self) -> Commit {
        Commit(self.shared.commit(|core, now| core.commit(now, None)))
    }

    /// The same for given positions: of each partition the next offset to read, which is the last handled one plus one.
    ///
    /// ```no_run
    /// # async fn example(mut consumer: semel_client::Consumer) -> Result<(), Box<dyn std::error::Error>> {
    /// while let Some(record) = consumer.next().await? {
    ///     // Goes on without waiting. A later commit never arrives before this one.
    ///     drop(consumer.commit_positions([(record.partition, record.offset.next())]));
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn commit_positions<P: Into<Position>>(
        &self,
        positions: impl IntoIterator<Item = (TopicPartition, P)>,
    ) -> Commit {
        let positions =
            positions.into_iter().map(|(partition, position)| (partition, position.into())).collect();
        Commit(self.shared.commit(|core, now| core.commit(now, Some(positions))))
    }

    /// What the group has committed, in these partitions. Waits for transactions that may still change it.
    ///
    /// Errors: as every call's.
    ///
    /// ```no_run
    /// # async fn example(consumer: semel_client::Consumer) -> Result<(), semel_client::Error> {
    /// println!("{:?}", consumer.committed(&consumer.assignment()).await?);
    /// # Ok(())
    /// # }
    /// ```
    pub async fn committed(
        &self,
        partitions: &Partitions,
    ) -> Result<BTreeMap<TopicPartition, Position>, Error> {
        let Some(group_id) = self.config.group_id.as_deref().filter(|_| !partitions.is_empty()) else {
            return Ok(BTreeMap::new());
        };
        let positions = self.cluster.group(group_id).positions(by_topic(partitions)).await?;
        let each = positions.into_iter().map(|one| {
            let position = Position { offset: one.offset, metadata: one.metadata.into() };
            let PartitionIndex(partition) = one.partition;
            (TopicPartition::new(one.topic, partition), position)
        });
        Ok(each.collect())
    }

    /// Who this consumer was in its group when it gave out the last records: for a transaction that commits their positions,
    /// which is refused if they are somebody else's by now (KIP-447). `None`: it has no group.
    ///
    /// ```no_run
    /// # fn example(consumer: semel_client::Consumer) {
    /// println!("{:?}", consumer.group_metadata());
    /// # }
    /// ```
    #[must_use]
    pub fn group_metadata(&self) -> Option<GroupMetadata> {
        let group_id = self.config.group_id.clone()?;
        let member = self.shared.with(|core, _| core.member().cloned());
        Some(match member {
            Some(member) => GroupMetadata {
                group_id,
                member_id: member.id.to_string(),
                member_epoch: member.epoch,
                instance_id: member.instance_id.map(|id| id.to_string()),
            },
            None => GroupMetadata::from(&*group_id),
        })
    }
}

impl fmt::Debug for ConsumerHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConsumerHandle").field("config", &self.config).finish_non_exhaustive()
    }
}

/// A commit on its way. It goes on whether it is awaited or not.
///
/// ```no_run
/// # async fn example(consumer: semel_client::Consumer) -> Result<(), semel_client::CommitError> {
/// let commit = consumer.commit();
/// // … something else meanwhile …
/// commit.await
/// # }
/// ```
#[derive(Debug)]
#[must_use = "await it, or drop it to go on without waiting"]
pub struct Commit(oneshot::Receiver<Result<(), CommitError>>);

impl Future for Commit {
    type Output = Result<(), CommitError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        // The task ended first: with its runtime, or because the consumer was dropped.
        let unanswered = |_| Err(CommitError::Unanswered { last: None });
        Pin::new(&mut self.0).poll(context).map(|result| result.unwrap_or_else(unanswered))
    }
}
