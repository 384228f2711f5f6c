//! Consumer groups: their committed offsets, and what an operator asks of them.

use futures::future::BoxFuture;
use semel_model::{LeaderEpoch, Offset, PartitionIndex};
use semel_proto::v1::{self, CoordinatorType};

use crate::{
    Cluster, Error,
    coordinator::{Coordinator, groups},
    error::{Failed, Safety},
};

/// One consumer group, by name. Cheap to clone.
///
/// Offsets are committed here as by a consumer that assigns its partitions itself: the group must have no members.
///
/// ```no_run
/// # async fn example(cluster: semel_client::Cluster) -> Result<(), Box<dyn std::error::Error>> {
/// let billing = cluster.group("billing");
/// billing.commit(&cluster.group("old-billing").positions(Vec::new()).await?).await?;
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct Group {
    coordinator: Coordinator,
}

/// How far a group has come in a partition.
///
/// ```
/// # use semel_client::{GroupPosition, Offset, PartitionIndex};
/// let noted = GroupPosition { metadata: "end of 2026".into(), ..GroupPosition::new("orders", PartitionIndex(0), Offset(42)) };
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupPosition {
    /// The topic's name.
    pub topic: String,
    /// Its partition.
    pub partition: PartitionIndex,
    /// The next offset to read.
    pub offset: Offset,
    /// Whatever the consumer wants to find again with it.
    pub metadata: String,
}

impl GroupPosition {
    /// A position without metadata.
    ///
    /// ```
    /// # use semel_client::{GroupPosition, Offset, PartitionIndex};
    /// assert!(GroupPosition::new("orders", PartitionIndex(0), Offset(42)).metadata.is_empty());
    /// ```
    #[must_use]
    pub fn new(topic: &str, partition: PartitionIndex, offset: Offset) -> Self {
        Self { topic: topic.to_owned(), partition, offset, metadata: String::new() }
    }

    pub(crate) fn to_proto(&self) -> v1::GroupOffset {
        v1::GroupOffset {
            topic: self.topic.clone(),
            partition: self.partition.get(),
            offset: self.offset.get(),
            leader_epoch: LeaderEpoch::NONE.get(),
            metadata: self.metadata.clone(),
            error: None,
        }
    }
}

impl Cluster {
    /// A group by name; it needs not exist.
    ///
    /// ```no_run
    /// # async fn example(cluster: semel_client::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    /// let description = cluster.group("billing").describe().await?;
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn group(&self, group_id: &str) -> Group {
        Group { coordinator: Coordinator::new(self, CoordinatorType::Group, group_id) }
    }

    /// Every group of the cluster, by name.
    ///
    /// ```no_run
    /// # async fn example(cluster: semel_client::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    /// let names: Vec<String> = cluster.list_groups().await?.into_iter().map(|one| one.group_id).collect();
    /// # Ok(()) }
    /// ```
    pub async fn list_groups(&self) -> Result<Vec<v1::list_groups_response::Group>, Error> {
        self.list_groups_boxed().await
    }

    fn list_groups_boxed(&self) -> BoxFuture<'_, Result<Vec<v1::list_groups_response::Group>, Error>> {
        Box::pin(async move {
            let answers = self
                .every_coordinator("list groups", CoordinatorType::Group, |channel| async move {
                    groups(channel).list_groups(v1::ListGroupsRequest::default()).await
                })
                .await?;
            let mut all: Vec<_> = answers.into_iter().flat_map(|answer| answer.groups).collect();
            all.sort_by(|a, b| a.group_id.cmp(&b.group_id));
            Ok(all)
        })
    }
}

impl Group {
    /// Its name.
    ///
    /// ```no_run
    /// # fn example(cluster: semel_client::Cluster) {
    /// assert_eq!(cluster.group("billing").id(), "billing");
    /// # }
    /// ```
    #[must_use]
    pub fn id(&self) -> &str {
        self.coordinator.key()
    }

    /// Commits positions outside of any transaction. Errors: `UNKNOWN_MEMBER_ID` while the group has members.
    ///
    /// ```no_run
    /// # async fn example(group: semel_client::Group) -> Result<(), Box<dyn std::error::Error>> {
    /// # use semel_client::{GroupPosition, Offset, PartitionIndex};
    /// group.commit(&[GroupPosition::new("orders", PartitionIndex(0), Offset(42))]).await?;
    /// # Ok(()) }
    /// ```
    pub async fn commit(&self, positions: &[GroupPosition]) -> Result<(), Error> {
        self.commit_boxed(positions).await
    }

    fn commit_boxed<'a>(&'a self, positions: &'a [GroupPosition]) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let request = v1::CommitOffsetsRequest {
                forward_only: false,
                group_id: self.id().to_owned(),
                member_id: String::new(),
                member_epoch: -1,
                instance_id: None,
                offsets: positions.iter().map(GroupPosition::to_proto).collect(),
                transaction: None,
            };
            let (request, doing) = (&request, format!("commit offsets of group {}", self.id()));
            let answer = self
                .coordinator
                .call(&doing, Safety::Repeatable, |channel| async move {
                    groups(channel).commit_offsets(request.clone()).await
                })
                .await?;
            first_failure(&doing, answer.failed)
        })
    }

    /// The committed positions of some partitions, or of all. Waits for transactions that may still change them.
    ///
    /// ```no_run
    /// # async fn example(group: semel_client::Group) -> Result<(), Box<dyn std::error::Error>> {
    /// let all = group.positions(Vec::new()).await?;
    /// # Ok(()) }
    /// ```
    pub async fn positions(&self, of: Vec<v1::GroupPartitions>) -> Result<Vec<GroupPosition>, Error> {
        self.positions_boxed(of).await
    }

    fn positions_boxed(
        &self,
        of: Vec<v1::GroupPartitions>,
    ) -> BoxFuture<'_, Result<Vec<GroupPosition>, Error>> {
        Box::pin(async move {
            let request = v1::FetchOffsetsRequest {
                group_id: self.id().to_owned(),
                partitions: of,
                require_stable: true,
            };
            let (request, doing) = (&request, format!("read the offsets of group {}", self.id()));
            let answer = self
                .coordinator
                .call(&doing, Safety::Read, |channel| async move {
                    let answer = groups(channel).fetch_offsets(request.clone()).await?;
                    // One that a transaction may still change makes the whole answer too early.
                    match answer.get_ref().offsets.iter().find_map(|offset| offset.error.clone()) {
                        Some(error) => Err(error.into_status()),
                        None => Ok(answer),
                    }
                })
                .await?;
            let committed = answer.offsets.into_iter().filter(|offset| offset.offset >= 0);
            Ok(committed
                .map(|offset| GroupPosition {
                    topic: offset.topic,
                    partition: PartitionIndex(offset.partition),
                    offset: Offset(offset.offset),
                    metadata: offset.metadata,
                })
                .collect())
        })
    }

    /// The committed position in one partition, if there is one.
    ///
    /// ```no_run
    /// # async fn example(group: semel_client::Group) -> Result<(), Box<dyn std::error::Error>> {
    /// # use semel_client::{Offset, PartitionIndex};
    /// let next = group.position("orders", PartitionIndex(0)).await?.unwrap_or(Offset::ZERO);
    /// # Ok(()) }
    /// ```
    pub async fn position(&self, topic: &str, partition: PartitionIndex) -> Result<Option<Offset>, Error> {
        let wanted = v1::GroupPartitions { topic: topic.to_owned(), partitions: vec![partition.get()] };
        Ok(self.positions(vec![wanted]).await?.first().map(|position| position.offset))
    }

    /// Its state, members, and why it last rebalanced. Errors: `GROUP_ID_NOT_FOUND`.
    ///
    /// ```no_run
    /// # async fn example(group: semel_client::Group) -> Result<(), Box<dyn std::error::Error>> {
    /// println!("{} members", group.describe().await?.members.len());
    /// # Ok(()) }
    /// ```
    pub async fn describe(&self) -> Result<v1::DescribeGroupResponse, Error> {
        let request = &v1::DescribeGroupRequest { group_id: self.id().to_owned() };
        self.coordinator
            .call(&format!("describe group {}", self.id()), Safety::Read, |channel| async move {
                groups(channel).describe_group(request.clone()).await
            })
            .await
    }

    /// Deletes it with its offsets. Errors: `NON_EMPTY_GROUP`, `GROUP_ID_NOT_FOUND`.
    ///
    /// ```no_run
    /// # async fn example(cluster: semel_client::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    /// cluster.group("old-billing").delete().await?;
    /// # Ok(()) }
    /// ```
    pub async fn delete(&self) -> Result<(), Error> {
        let request = &v1::DeleteGroupRequest { group_id: self.id().to_owned() };
        self.coordinator
            .call(&format!("delete group {}", self.id()), Safety::Once, |channel| async move {
                groups(channel).delete_group(request.clone()).await
            })
            .await
            .map(|_| ())
    }

    /// Forgets its positions in some partitions. Errors: `GROUP_SUBSCRIBED_TO_TOPIC`.
    ///
    /// ```no_run
    /// # async fn example(group: semel_client::Group) -> Result<(), Box<dyn std::error::Error>> {
    /// # use semel_client::v1;
    /// group.delete_positions(vec![v1::GroupPartitions { topic: "returns".into(), partitions: vec![0, 1] }]).await?;
    /// # Ok(()) }
    /// ```
    pub async fn delete_positions(&self, partitions: Vec<v1::GroupPartitions>) -> Result<(), Error> {
        let request = &v1::DeleteOffsetsRequest { group_id: self.id().to_owned(), partitions };
        let doing = format!("delete offsets of group {}", self.id());
        let answer = self
            .coordinator
            .call(&doing, Safety::Repeatable, |channel| async move {
                groups(channel).delete_offsets(request.clone()).await
            })
            .await?;
        first_failure(&doing, answer.failed)
    }
}

fn first_failure(doing: &str, failed: Vec<v1::GroupOffset>) -> Result<(), Error> {
    let failed = failed.into_iter().find_map(|one| one.error.map(|error| (one.topic, one.partition, error)));
    match failed {
        None => Ok(()),
        Some((topic, partition, error)) => {
            let doing = format!("{doing} in {topic}-{partition}");
            let failed = Failed::answered("its coordinator", error);
            let is_uncertain = failed.uncertain();
            Err(failed.into_error(&doing, 1, is_uncertain))
        }
    }
}
