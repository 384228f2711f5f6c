//! Partitions that may have lost records, and what an unclean election would do to them.

use semel_model::{BrokerId, LeaderEpoch, Offset, PartitionIndex};
use semel_proto::recovery_v1::{self as pb, recovery_service_client::RecoveryServiceClient};

use crate::{Admin, Error, coordinator::ANSWER_BYTES_MAX, error::Safety};

/// A partition that has no leader, or whose followers refuse to truncate, and the outcome of an unclean election at this moment.
///
/// ```no_run
/// # fn example(partition: semel_client::PartitionRecovery) {
/// let loses_nothing = partition.lost_offsets == 0 && partition.uncertainty.is_none();
/// # }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PartitionRecovery {
    /// Its topic's name.
    pub topic: String,
    /// Its index.
    pub partition: PartitionIndex,
    /// `waiting`, `needs_operator`, `offline` or `contested`; later releases may add states.
    pub state: String,
    /// The broker that would lead, if one can.
    pub candidate: Option<BrokerId>,
    /// How many offsets are known to be committed and would be lost.
    pub lost_offsets: i64,
    /// Why the loss may be larger than that.
    pub uncertainty: Option<String>,
    /// In the order of the assignment.
    pub replicas: Vec<ReplicaRecovery>,
}

/// What the metadata knows of one replica of a [`PartitionRecovery`].
///
/// ```no_run
/// # fn example(replica: semel_client::ReplicaRecovery) {
/// let has_reported = replica.log_end_offset.is_some();
/// # }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReplicaRecovery {
    /// Its broker.
    pub broker: BrokerId,
    /// `complete`, `unverified`, `unsynced`, `incomplete` or `unreported`; in a contested partition `leader`, `follower` or `objecting`.
    pub state: String,
    /// Whether its broker runs, and it is not marked offline.
    pub is_online: bool,
    /// Whether it is in the ISR or the ELR, and so has acknowledged every committed record.
    pub is_in_sync: bool,
    /// Whether its log has damaged batches.
    pub is_damaged: bool,
    /// Exclusive; `None` if it has not reported.
    pub log_end_offset: Option<Offset>,
    /// Exclusive: the highest offset that it knows to have been committed.
    pub high_watermark: Option<Offset>,
    /// That of its last batch.
    pub last_leader_epoch: Option<LeaderEpoch>,
}

impl Admin {
    /// The partitions of these topics, of all if none is named, that an unclean [election](Self::elect_leaders) is for.
    ///
    /// Errors: `TOPIC_AUTHORIZATION_FAILED`, `UNKNOWN_TOPIC_OR_PARTITION`.
    ///
    /// ```no_run
    /// # async fn example(admin: semel_client::Admin) -> Result<(), Box<dyn std::error::Error>> {
    /// let lost: i64 = admin.describe_recoveries(vec!["orders".into()]).await?.iter().map(|one| one.lost_offsets).sum();
    /// # Ok(()) }
    /// ```
    pub async fn describe_recoveries(&self, topics: Vec<String>) -> Result<Vec<PartitionRecovery>, Error> {
        let request = &pb::DescribeRecoveriesRequest { topics };
        let response = self.call_any(
            "describe the partitions that need an election",
            Safety::Read,
            |channel| async move {
                let mut client =
                    RecoveryServiceClient::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX);
                client.describe_recoveries(request.clone()).await
            },
        );
        Ok(response.await?.partitions.into_iter().map(partition).collect())
    }

    /// The paths of the directories in which a broker keeps records that were cut off its logs.
    ///
    /// Errors: as [`describe_log_dirs`](Self::describe_log_dirs).
    ///
    /// ```no_run
    /// # async fn example(admin: semel_client::Admin) -> Result<(), Box<dyn std::error::Error>> {
    /// let paths = admin.list_truncated_logs(semel_client::BrokerId(1)).await?;
    /// # Ok(()) }
    /// ```
    pub async fn list_truncated_logs(&self, broker: BrokerId) -> Result<Vec<String>, Error> {
        let (cluster, doing) = (&self.cluster, format!("list the truncated logs of broker {broker}"));
        let address = &self.address_of(broker, &doing)?;
        let listed = cluster.retry(&doing, Safety::Read, || async move {
            let mut client = RecoveryServiceClient::new(cluster.channel(address)?)
                .max_decoding_message_size(ANSWER_BYTES_MAX);
            cluster.settle(address, client.list_truncated_logs(pb::ListTruncatedLogsRequest {})).await
        });
        Ok(listed.await?.paths)
    }

    /// The names of the deleted topics that could no longer be restored whole without these brokers.
    #[doc(hidden)]
    pub async fn list_last_copies(&self, brokers: Vec<i32>) -> Result<Vec<String>, Error> {
        let request = &pb::ListLastCopiesRequest { brokers };
        let response =
            self.call_any("list the last copies of deleted topics", Safety::Read, |channel| async move {
                RecoveryServiceClient::new(channel).list_last_copies(request.clone()).await
            });
        Ok(response.await?.topics)
    }
}

fn partition(given: pb::PartitionRecovery) -> PartitionRecovery {
    let replica = |given: pb::ReplicaRecovery| ReplicaRecovery {
        broker: BrokerId(given.broker),
        state: given.state,
        is_online: given.online,
        is_in_sync: given.in_sync,
        is_damaged: given.damaged,
        log_end_offset: given.log_end_offset.map(Offset),
        high_watermark: given.high_watermark.map(Offset),
        last_leader_epoch: given.last_leader_epoch.map(LeaderEpoch),
    };
    PartitionRecovery {
        topic: given.topic,
        partition: PartitionIndex(given.partition),
        state: given.state,
        candidate: given.candidate.map(BrokerId),
        lost_offsets: given.lost_offsets,
        uncertainty: Some(given.uncertainty).filter(|why| !why.is_empty()),
        replicas: given.replicas.into_iter().map(replica).collect(),
    }
}
