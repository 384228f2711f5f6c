//! A stream as a member of its group (KIP-848): heartbeats, committed offsets and commits.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicBool, AtomicI32, Ordering},
    time::Duration,
};

use semel_env::{Entropy as _, RealEntropy};
use semel_metadata::CoordinatorKind;
use semel_model::{Offset, PartitionIndex, TopicPartition};
use semel_proto::v1::{self, Error, ErrorCode, group_service_client::GroupServiceClient};
use tokio::time::Instant;

use super::{mode::CommitError, subscription::Subscription};
use crate::{
    append::Effects,
    call::{Call, retry},
    error::{had_no_effect, of_member},
    orphans::remove_member,
    placement::{NewRecord, place},
    transaction::{TRANSACTION_TIMEOUT, commit_offsets, transact},
};

/// How long a stream tries a leader or a coordinator before it ends with UNAVAILABLE.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// The group member that stands for one stream. It never joins a second time: when it is fenced, the stream ends.
pub(crate) struct Member {
    pub(super) call: Call,
    pub(super) subscription: Subscription,
    id: String,
    /// The last one that the coordinator has told; 0 joins.
    epoch: AtomicI32,
    /// Whether a commit without a transaction got no response, so that it may still arrive.
    has_stray_commit: AtomicBool,
}

/// The result of a heartbeat.
pub(super) struct HeartbeatResult {
    pub(super) assignment: Option<BTreeSet<TopicPartition>>,
    pub(super) interval: Duration,
}

impl Member {
    pub(super) fn new(call: Call, subscription: Subscription) -> Result<Self, Error> {
        let id = call.node.incarnation()?.name(format_args!("{:016x}", RealEntropy.next_u64()));
        Ok(Self {
            call,
            subscription,
            id,
            epoch: AtomicI32::new(0),
            has_stray_commit: AtomicBool::new(false),
        })
    }

    /// Each heartbeat is a full one, so a lost response loses no assignment.
    pub(super) async fn heartbeat(&self, owned: v1::GroupAssignment) -> Result<HeartbeatResult, Error> {
        let (call, subscription) = (&self.call, &self.subscription);
        subscription.check(call)?;
        let request = &v1::GroupHeartbeatRequest {
            group_id: subscription.group_id.clone(),
            member_id: self.id.clone(),
            member_epoch: self.epoch.load(Ordering::Relaxed),
            rebalance_timeout_ms: subscription.rebalance_timeout.as_millis() as i32,
            topics: subscription.topics(),
            owned: Some(owned),
            ..Default::default()
        };
        let send = |channel| async {
            GroupServiceClient::new(channel).group_heartbeat(call.request(request.clone())).await
        };
        let attempt = || call.at_coordinator(CoordinatorKind::Group, &request.group_id, send);
        let response = retry(Instant::now() + REQUEST_TIMEOUT, attempt).await;
        let response = if request.member_epoch > 0 { response.map_err(of_member)? } else { response? };
        self.epoch.store(response.member_epoch, Ordering::Relaxed);
        let assignment = response.assignment.map(|assignment| {
            let named = assignment
                .partitions
                .iter()
                .flat_map(|of| of.partitions.iter().map(|index| (&of.topic, *index)));
            named.filter_map(|(topic, index)| subscription.partition(topic, index)).collect()
        });
        let interval = Duration::from_millis(response.heartbeat_interval_ms.unsigned_abs().into());
        Ok(HeartbeatResult { assignment, interval })
    }

    pub(super) async fn leave(&self, deadline: Instant) -> Result<(), Error> {
        retry(deadline, || remove_member(&self.call, &self.subscription.group_id, &self.id)).await
    }

    /// The group's offset and its metadata, once no open transaction can change it.
    pub(super) async fn committed_offset(
        &self,
        of: TopicPartition,
    ) -> Result<Option<(Offset, String)>, Error> {
        self.fetch_offset(of, true).await
    }

    /// Whether a partition was added after the group had begun to read its topic.
    pub(super) async fn is_added(&self, of: TopicPartition) -> Result<bool, Error> {
        // The offset of a partition that was always there tells how many there were.
        self.fetch_offset(TopicPartition { partition: PartitionIndex(0), ..of }, false).await?;
        Ok(self.subscription.is_added(of))
    }

    async fn fetch_offset(
        &self,
        of: TopicPartition,
        require_stable: bool,
    ) -> Result<Option<(Offset, String)>, Error> {
        let (call, group_id) = (&self.call, &self.subscription.group_id);
        let request = &v1::FetchOffsetsRequest {
            group_id: group_id.clone(),
            partitions: self.subscription.assignment(std::iter::once(of)).partitions,
            require_stable,
        };
        let fetch = |channel| async {
            GroupServiceClient::new(channel).fetch_offsets(call.request(request.clone())).await
        };
        let attempt = || async {
            match call.at_coordinator(CoordinatorKind::Group, group_id, fetch).await?.offsets.pop() {
                Some(v1::GroupOffset { error: Some(error), .. }) => Err(error),
                Some(committed) if committed.offset < 0 => Ok(None),
                Some(committed) => {
                    self.subscription.read_metadata(of.topic, &committed.metadata, &call.node.image());
                    Ok(Some((Offset(committed.offset), committed.metadata)))
                }
                None => Err(Error::new(
                    ErrorCode::UnknownServerError,
                    "a partition is missing from the coordinator's response",
                )),
            }
        };
        retry(Instant::now() + TRANSACTION_TIMEOUT + REQUEST_TIMEOUT, attempt).await
    }

    /// Commits where the group begins in a partition, so that the next stream does not begin somewhere else.
    pub(super) async fn commit_start(&self, of: TopicPartition, offset: Offset) -> Result<(), Error> {
        self.commit_alone(&self.offsets([(of, offset, String::new())])).await
    }

    /// Commits offsets and their metadata; with outputs, in one transaction.
    pub(super) async fn commit(
        &self,
        offsets: Vec<(TopicPartition, Offset, String)>,
        outputs: Vec<NewRecord>,
    ) -> Result<(), CommitError> {
        let effects = Effects::default();
        let result = self.send_commit(self.offsets(offsets), outputs, &effects).await;
        result.map_err(|error| CommitError { error, is_uncertain: effects.are_possible() })
    }

    async fn send_commit(
        &self,
        request: v1::CommitOffsetsRequest,
        outputs: Vec<NewRecord>,
        effects: &Effects,
    ) -> Result<(), Error> {
        if outputs.is_empty() {
            return self.commit_alone(&v1::CommitOffsetsRequest { forward_only: true, ..request }).await;
        }
        // Arriving between this transaction's offsets and its marker, it would win over them. It cannot once the member has left.
        if self.has_stray_commit.load(Ordering::Relaxed) {
            let why = "an earlier commit of this stream may still be in flight";
            return Err(Error::new(ErrorCode::StaleMemberEpoch, why));
        }
        let deadline = Instant::now() + REQUEST_TIMEOUT;
        let partitions = place(&self.call, outputs, deadline).await?;
        transact(&self.call, &partitions, Some(&request), deadline, effects).await.map(drop)
    }

    async fn commit_alone(&self, request: &v1::CommitOffsetsRequest) -> Result<(), Error> {
        let attempt = || async {
            let result = commit_offsets(&self.call, request).await;
            if result.as_ref().is_err_and(|error| !had_no_effect(error)) {
                self.has_stray_commit.store(true, Ordering::Relaxed);
            }
            result
        };
        retry(Instant::now() + REQUEST_TIMEOUT, attempt).await
    }

    /// The epoch may rise while this is on its way; the offsets of partitions that stay the member's are taken (KIP-1251).
    fn offsets(
        &self,
        offsets: impl IntoIterator<Item = (TopicPartition, Offset, String)>,
    ) -> v1::CommitOffsetsRequest {
        let offsets = offsets.into_iter().map(|(of, offset, metadata)| v1::GroupOffset {
            topic: self.subscription.topic_of(of),
            partition: of.partition.get(),
            offset: offset.get(),
            leader_epoch: -1,
            metadata: self.subscription.metadata(of.topic, metadata),
            ..Default::default()
        });
        v1::CommitOffsetsRequest {
            group_id: self.subscription.group_id.clone(),
            member_id: self.id.clone(),
            member_epoch: self.epoch.load(Ordering::Relaxed),
            offsets: offsets.collect(),
            ..Default::default()
        }
    }
}
