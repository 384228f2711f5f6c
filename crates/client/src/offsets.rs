//! Looking offsets up, and moving a log's start.

use std::ops::Range;

use futures::future::BoxFuture;
use semel_model::{LeaderEpoch, Offset, PartitionIndex, Timestamp};
use semel_proto::v1::{self, list_offsets_request as proto};

use crate::{
    Cluster, Error, Isolation,
    error::{Failed, Safety, only},
};

/// What to look for in a partition.
///
/// ```no_run
/// # fn example(cluster: semel_client::Cluster) {
/// # use semel_client::{At, Timestamp};
/// let an_hour_ago = At::Time(Timestamp(cluster.now().get() - 3_600_000));
/// # }
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum At {
    /// The log's start.
    Earliest,
    /// The first offset that can't be read yet: the high watermark, or the last stable offset.
    Latest,
    /// The first record of this time or later.
    Time(Timestamp),
    /// The record of the greatest time (KIP-734).
    MaxTimestamp,
}

/// One look-up.
///
/// ```
/// # use semel_client::{At, OffsetQuery, PartitionIndex};
/// let newest = OffsetQuery { topic: "orders".into(), partition: PartitionIndex(0), at: At::MaxTimestamp };
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetQuery {
    /// The topic's name.
    pub topic: String,
    /// Its partition.
    pub partition: PartitionIndex,
    /// What to look for.
    pub at: At,
}

/// What a look-up found.
///
/// ```
/// # use semel_client::{FoundOffset, Offset};
/// fn begin_at(found: FoundOffset, end: Offset) -> Offset {
///     found.offset.unwrap_or(end)
/// }
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FoundOffset {
    /// `None`: no record is that late.
    pub offset: Option<Offset>,
    /// The found record's time, where one was looked for.
    pub timestamp: Option<Timestamp>,
    /// Under which the leader answered.
    pub leader_epoch: LeaderEpoch,
}

impl Cluster {
    /// What a partition's log knows of its producers, and who holds its last stable offset back.
    ///
    /// ```no_run
    /// # async fn example(cluster: semel_client::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    /// # use semel_client::PartitionIndex;
    /// let known = cluster.describe_producers("orders", PartitionIndex(0)).await?;
    /// let open = known.producers.iter().filter(|one| one.open_from_offset.is_some());
    /// # Ok(()) }
    /// ```
    pub async fn describe_producers(
        &self,
        topic: &str,
        partition: PartitionIndex,
    ) -> Result<v1::DescribeProducersResponse, Error> {
        self.describe_producers_boxed(topic, partition).await
    }

    fn describe_producers_boxed<'a>(
        &'a self,
        topic: &'a str,
        partition: PartitionIndex,
    ) -> BoxFuture<'a, Result<v1::DescribeProducersResponse, Error>> {
        Box::pin(async move {
            let request =
                &v1::DescribeProducersRequest { topic: topic.to_owned(), partition: partition.get() };
            let doing = format!("describe the producers of {topic}-{partition}");
            self.at_leader(&doing, Safety::Read, topic, partition, |address| async move {
                let mut client = self.admin_client(&address)?;
                self.settle(&address, client.describe_producers(request.clone())).await
            })
            .await
        })
    }

    /// Ends a transaction in one partition that no coordinator knows of. `open_from` is where it began: if another one is
    /// open by now, nothing happens. Errors: `INVALID_TXN_STATE` then.
    ///
    /// ```no_run
    /// # async fn example(cluster: semel_client::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    /// # use semel_client::{Offset, PartitionIndex};
    /// let producer_id = 4001;
    /// cluster.abort_hanging("orders", PartitionIndex(0), producer_id, Offset(42)).await?;
    /// # Ok(()) }
    /// ```
    pub async fn abort_hanging(
        &self,
        topic: &str,
        partition: PartitionIndex,
        producer_id: i64,
        open_from: Offset,
    ) -> Result<(), Error> {
        let request = &v1::AbortHangingRequest {
            topic: topic.to_owned(),
            partition: partition.get(),
            producer_id,
            open_from_offset: open_from.get(),
        };
        let doing = format!("abort a transaction in {topic}-{partition}");
        self.at_leader(&doing, Safety::Repeatable, topic, partition, |address| async move {
            let mut client = self.admin_client(&address)?;
            self.settle(&address, client.abort_hanging(request.clone())).await
        })
        .await
        .map(|_| ())
    }

    /// Looks one offset up at the partition's leader.
    ///
    /// ```no_run
    /// # async fn example(cluster: semel_client::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    /// # use semel_client::{At, Isolation, OffsetQuery, PartitionIndex, Timestamp};
    /// let query = OffsetQuery { topic: "orders".into(), partition: PartitionIndex(0), at: At::Time(Timestamp(1_766_000_000_000)) };
    /// let first = cluster.find_offset(&query, Isolation::ReadCommitted).await?.offset;
    /// # Ok(()) }
    /// ```
    pub async fn find_offset(&self, query: &OffsetQuery, isolation: Isolation) -> Result<FoundOffset, Error> {
        self.find_offset_boxed(query, isolation).await
    }

    fn find_offset_boxed<'a>(
        &'a self,
        query: &'a OffsetQuery,
        isolation: Isolation,
    ) -> BoxFuture<'a, Result<FoundOffset, Error>> {
        Box::pin(async move {
            let (topic, partition) = (query.topic.as_str(), query.partition);
            let doing = format!("look up an offset of {topic}-{partition}");
            let call = |address| self.offset_at(address, query, isolation);
            self.at_leader(&doing, Safety::Read, topic, partition, call).await
        })
    }

    /// Asks one broker for an offset, once.
    pub(crate) async fn offset_at(
        &self,
        address: String,
        query: &OffsetQuery,
        isolation: Isolation,
    ) -> Result<FoundOffset, Failed> {
        let at = Some(query.at.to_proto());
        let queries = vec![proto::Query { topic: query.topic.clone(), partition: query.partition.get(), at }];
        let request = v1::ListOffsetsRequest { queries, isolation: isolation.to_proto().into() };
        let response = self.settle(&address, self.log_client(&address)?.list_offsets(request)).await?;
        let answer = only(&address, response.answers)?;
        Failed::check(&address, answer.error.as_ref())?;
        Ok(FoundOffset {
            offset: (answer.offset >= 0).then_some(Offset(answer.offset)),
            timestamp: (answer.timestamp_ms >= 0).then_some(Timestamp(answer.timestamp_ms)),
            leader_epoch: LeaderEpoch(answer.leader_epoch),
        })
    }

    /// What can be read of a partition: from the log's start to the high watermark, or the last stable offset.
    ///
    /// ```no_run
    /// # async fn example(cluster: semel_client::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    /// # use semel_client::{Isolation, Offset, PartitionIndex};
    /// let is_there = cluster.offsets("orders", PartitionIndex(0), Isolation::ReadCommitted).await?.contains(&Offset(42));
    /// # Ok(()) }
    /// ```
    pub async fn offsets(
        &self,
        topic: &str,
        partition: PartitionIndex,
        isolation: Isolation,
    ) -> Result<Range<Offset>, Error> {
        let query = |at| OffsetQuery { topic: topic.to_owned(), partition, at };
        let start = self.find_offset(&query(At::Earliest), isolation).await?.offset.unwrap_or(Offset::ZERO);
        let end = self.find_offset(&query(At::Latest), isolation).await?.offset.unwrap_or(start);
        Ok(start..end)
    }

    /// Drops the records below `before` (exclusive; `None`: all that can be read) and returns the new log start.
    ///
    /// ```no_run
    /// # async fn example(cluster: semel_client::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    /// # use semel_client::{Offset, PartitionIndex};
    /// let start = cluster.delete_records("orders", PartitionIndex(0), Some(Offset(1_000))).await?;
    /// # Ok(()) }
    /// ```
    pub async fn delete_records(
        &self,
        topic: &str,
        partition: PartitionIndex,
        before: Option<Offset>,
    ) -> Result<Offset, Error> {
        let doing = format!("delete records of {topic}-{partition}");
        let request = v1::DeleteRecordsRequest {
            topic: topic.to_owned(),
            partition: partition.get(),
            before_offset: before.map_or(-1, Offset::get),
        };
        let request = &request;
        self.at_leader(&doing, Safety::Repeatable, topic, partition, |address| async move {
            let mut client = self.log_client(&address)?;
            let response = self.settle(&address, client.delete_records(request.clone())).await?;
            Ok(Offset(response.log_start_offset))
        })
        .await
    }

    /// Runs a repeatable call at the partition's leader, looking the leader up again after each failure.
    pub(crate) async fn at_leader<T, F, Fut>(
        &self,
        doing: &str,
        safety: Safety,
        topic: &str,
        partition: PartitionIndex,
        call: F,
    ) -> Result<T, Error>
    where
        F: Fn(String) -> Fut,
        Fut: Future<Output = Result<T, Failed>>,
    {
        let (stale, call) = (&std::sync::atomic::AtomicU64::new(0), &call);
        let ordering = std::sync::atomic::Ordering::Relaxed;
        self.retry(doing, safety, || async move {
            let route = self.route(topic, partition, stale.load(ordering)).await;
            let route = route.map_err(Failed::before_asking)?;
            let result = call(route.address).await;
            if result.is_err() {
                stale.store(route.version, ordering);
            }
            result
        })
        .await
    }
}

impl At {
    fn to_proto(self) -> proto::query::At {
        match self {
            Self::Earliest => proto::query::At::Position(proto::Position::Earliest.into()),
            Self::Latest => proto::query::At::Position(proto::Position::Latest.into()),
            Self::MaxTimestamp => proto::query::At::Position(proto::Position::MaxTimestamp.into()),
            Self::Time(time) => proto::query::At::TimestampMs(time.get()),
        }
    }
}
