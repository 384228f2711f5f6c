//! A stream as a member of its group (KIP-848): heartbeats, committed offsets and commits.

use std::{collections::BTreeSet, time::Duration};

use parking_lot::Mutex;
use semel_env::{Entropy as _, RealEntropy};
use semel_messaging::{
    member::{CommitRoute, Membership},
    start::StartAt,
    transaction::TRANSACTION_TIMEOUT,
};
use semel_metadata::CoordinatorKind;
use semel_model::{Offset, TopicPartition};
use semel_proto::v1::{self, Error, ErrorCode, group_service_client::GroupServiceClient};
use tokio::time::Instant;

use super::subscription::Subscription;
use crate::{
    append::Effects,
    call::{Call, retry},
    error::{classify, of_member},
    orphans::remove_member,
    placement::{NewRecord, place},
    transaction::{Progress, commit_offsets, transact},
};

/// How long a stream tries a leader or a coordinator before it ends with UNAVAILABLE.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// The group member that stands for one stream.
pub(crate) struct Member {
    pub(super) call: Call,
    pub(super) subscription: Subscription,
    id: String,
    core: Mutex<Membership>,
}

/// The result of a heartbeat.
pub(super) struct HeartbeatResult {
    pub(super) assignment: Option<BTreeSet<TopicPartition>>,
    pub(super) interval: Duration,
}

impl Member {
    pub(super) fn new(call: Call, subscription: Subscription) -> Result<Self, Error> {
        let id = call.node.incarnation()?.name(format_args!("{:016x}", RealEntropy.next_u64()));
        Ok(Self { call, subscription, id, core: Mutex::default() })
    }

    /// Each heartbeat is a full one, so a lost response loses no assignment.
    pub(super) async fn heartbeat(&self, owned: v1::GroupAssignment) -> Result<HeartbeatResult, Error> {
        let (call, subscription) = (&self.call, &self.subscription);
        subscription.check(call)?;
        let member_epoch = self.core.lock().epoch();
        let request = &v1::GroupHeartbeatRequest {
            group_id: subscription.group_id.clone(),
            member_id: self.id.clone(),
            member_epoch,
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
        let response = if self.core.lock().has_joined() { response.map_err(of_member)? } else { response? };
        self.core.lock().heartbeat_succeeded(response.member_epoch);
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

    /// The group's offset, once no open transaction can change it.
    pub(super) async fn committed_offset(&self, of: TopicPartition) -> Result<Option<Offset>, Error> {
        self.fetch_offset(of, true).await
    }

    /// Where to begin in a partition without a committed offset.
    pub(super) async fn start(&self, of: TopicPartition) -> Result<StartAt, Error> {
        let other = self.subscription.start.lock().depends_on(of);
        if let Some(other) = other {
            self.fetch_offset(other, false).await?;
        }
        Ok(self.subscription.start.lock().start(of))
    }

    async fn fetch_offset(&self, of: TopicPartition, require_stable: bool) -> Result<Option<Offset>, Error> {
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
                    self.subscription.start.lock().read_metadata(
                        of.topic,
                        &committed.metadata,
                        &call.node.image(),
                    );
                    Ok(Some(Offset(committed.offset)))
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
        self.commit_alone(&self.offsets([(of, offset)])).await
    }

    /// Commits offsets; with outputs, in one transaction.
    pub(super) async fn commit(
        &self,
        offsets: Vec<(TopicPartition, Offset)>,
        outputs: Vec<NewRecord>,
    ) -> Result<(), Error> {
        let request = self.offsets(offsets);
        let route = self.core.lock().route(!outputs.is_empty());
        match route.map_err(|stray| Error::new(ErrorCode::StaleMemberEpoch, stray.to_string()))? {
            CommitRoute::ForwardOnly => {
                self.commit_alone(&v1::CommitOffsetsRequest { forward_only: true, ..request }).await
            }
            CommitRoute::Transaction => {
                let deadline = Instant::now() + REQUEST_TIMEOUT;
                let partitions = place(&self.call, outputs, deadline).await?;
                transact(
                    &self.call,
                    &partitions,
                    Some(Progress::Group(&request)),
                    |_| Ok(()),
                    deadline,
                    &Effects::default(),
                )
                .await
                .map(drop)
            }
        }
    }

    async fn commit_alone(&self, request: &v1::CommitOffsetsRequest) -> Result<(), Error> {
        let attempt = || async {
            let result = commit_offsets(&self.call, request).await;
            result.inspect_err(|error| self.core.lock().plain_commit_failed(classify(error)))
        };
        retry(Instant::now() + REQUEST_TIMEOUT, attempt).await
    }

    fn offsets(
        &self,
        offsets: impl IntoIterator<Item = (TopicPartition, Offset)>,
    ) -> v1::CommitOffsetsRequest {
        let offsets = offsets.into_iter().map(|(of, offset)| v1::GroupOffset {
            topic: self.subscription.topic_of(of),
            partition: of.partition.get(),
            offset: offset.get(),
            leader_epoch: -1,
            metadata: self.subscription.start.lock().metadata(of.topic),
            ..Default::default()
        });
        v1::CommitOffsetsRequest {
            group_id: self.subscription.group_id.clone(),
            member_id: self.id.clone(),
            member_epoch: self.core.lock().epoch(),
            offsets: offsets.collect(),
            ..Default::default()
        }
    }
}
