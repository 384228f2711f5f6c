//! Looking offsets up, and moving a log's start.

use std::{sync::Arc, time::Duration};

use semel_broker_replicas::{
    Failure, Found, Isolation, LogStart, Partition, Position, membership::Membership,
};
use semel_kafka_wire::ErrorCode;
use semel_metadata::{
    acl::{Operation, Resource},
    config::broker::REMOTE_LIST_OFFSETS_REQUEST_TIMEOUT_MS,
    tier::TierChange,
};
use semel_model::{Backoff, EpochEnd, LeaderEpoch, Offset};
use semel_runtime::budget::Principal;
use tokio::time::Instant;

use super::{Records, TopicRef};
use crate::{
    Searches,
    activity::Refused,
    context::{Origin, RequestContext},
};

/// Between lookups that wait for the object store.
const BACKOFF: Backoff = Backoff { first: Duration::from_millis(5), max: Duration::from_millis(200) };

/// A log start offset that has moved, and may not be on stable storage yet.
pub struct Deletion {
    partition: Arc<Partition>,
    log_start_offset: Offset,
    /// Of a tiered partition, whose start the controller moves.
    tiered: Option<(Arc<Membership>, LeaderEpoch)>,
}

impl Records {
    /// The offset at a position; `None`: there is no such record. Blocks if the position [needs records](Position::needs_records).
    pub fn list_offset(
        &self,
        context: &RequestContext,
        (topic, index): (&str, i32),
        position: Position,
        isolation: Isolation,
        leader_epoch: Option<LeaderEpoch>,
    ) -> Result<Option<Found>, Failure> {
        let partition = self.partition(context, Operation::Describe, TopicRef::Name(topic), index)?;
        let found =
            match (partition.find_offset(position, isolation, leader_epoch), position, &context.origin) {
                // In the Kafka protocol, "no timestamp" can be the maximum. gRPC reports no record.
                (Ok(None), Position::MaxTimestamp, Origin::Kafka { .. }) => {
                    partition.first_if_no_timestamps(isolation, leader_epoch)
                }
                (found, ..) => found,
            };
        found.inspect_err(|failure| {
            if !failure.is_loading() {
                self.note_refused(context, Refused::Read, (TopicRef::Name(topic), index), failure.to_grpc());
            }
        })
    }

    /// As [`search`](Self::search), and again for as long as a [lookup](Searches::find) waits for the object store. No thread is held
    /// meanwhile.
    pub async fn search_tiers<T: Send + 'static>(
        &self,
        principal: Principal,
        timeout: Option<Duration>,
        search: impl Fn(&mut Searches) -> T + Send + Sync + 'static,
    ) -> Result<T, tokio::task::JoinError> {
        let most = self.membership.settings.duration(REMOTE_LIST_OFFSETS_REQUEST_TIMEOUT_MS);
        let (search, began, mut answers) = (Arc::new(search), Instant::now(), Vec::new());
        loop {
            let search = search.clone();
            let attempt = self.search(principal.clone(), move |mut searches| {
                searches.answers = answers;
                (search(&mut searches), searches.answers)
            });
            let response;
            (response, answers) = attempt.await?;
            if answers.iter().all(Option::is_some) || began.elapsed() >= timeout.unwrap_or(most).min(most) {
                return Ok(response);
            }
            tokio::time::sleep(BACKOFF.proportional(began.elapsed())).await;
        }
    }

    /// Where the epoch `wanted` ended in the leader's log (KIP-101).
    pub fn end_of_epoch(
        &self,
        context: &RequestContext,
        (topic, index): (&str, i32),
        wanted: LeaderEpoch,
        leader_epoch: Option<LeaderEpoch>,
    ) -> Result<Option<EpochEnd>, Failure> {
        self.access.of(context).require_unless(
            Operation::ClusterAction,
            Operation::Describe,
            Resource::topic(topic),
        )?;
        self.hosted(TopicRef::Name(topic), index)?.end_of_epoch(wanted, leader_epoch)
    }

    /// Deletes the records below `before`; -1 is the high watermark. Errors: POLICY_VIOLATION, OFFSET_OUT_OF_RANGE.
    pub fn delete_records(
        &self,
        context: &RequestContext,
        (topic, index): (&str, i32),
        before: Offset,
    ) -> Result<Deletion, Failure> {
        let partition = self.partition(context, Operation::Delete, TopicRef::Name(topic), index)?;
        let (log_start_offset, tiered) = LogStart(&partition).delete_records(before)?;
        context
            .audit("delete_records", format_args!("{} before offset {log_start_offset}", partition.name()));
        Ok(Deletion {
            log_start_offset,
            partition,
            tiered: tiered.map(|epoch| (self.membership.clone(), epoch)),
        })
    }
}

impl Deletion {
    /// The new log start offset, once every in-sync replica has it on stable storage. Errors: REQUEST_TIMED_OUT at `deadline`.
    pub async fn durable(self, deadline: Instant) -> Result<Offset, Failure> {
        if let Some((membership, leader_epoch)) = self.tiered {
            let change = (self.partition.id, leader_epoch, TierChange::DeleteBefore(self.log_start_offset));
            if Box::pin(membership.change_tiers(vec![change], deadline - Instant::now())).await? != [true] {
                return Err(Failure::new(
                    ErrorCode::NotLeaderOrFollower,
                    "the partition's leader has changed",
                ));
            }
        } else {
            LogStart(&self.partition).until_durable(self.log_start_offset, deadline).await?;
        }
        Ok(self.log_start_offset)
    }
}
