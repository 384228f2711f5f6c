//! A share group's member says what became of its records, and gets more.
//!
//! Acknowledgements take effect at once, so that there is room for the next records, and are answered when they are stored.

use std::{collections::BTreeMap, sync::Arc};

use semel_broker_replicas::Failure;
use semel_kafka_wire::ErrorCode;
use semel_metadata::{
    acl::{Operation, Resource},
    config::ShareSettings,
};
use semel_model::{Millis, TopicPartition};
use semel_node::access::{Denied, Rights};
use semel_partition::share::{Acknowledgement, Member, SessionError, Sessions, Ticket, Verdict, Wanted};
use semel_runtime::budget::Principal;
use tokio::{sync::Notify, time::Instant};

use super::{Shared, Shares, Taken, limits};
use crate::{activity::Refused, context::RequestContext, coordinators::GroupProtocol};

/// Partitions that one request may name.
pub const SHARE_PARTITIONS_MAX: usize = 100_000;

/// A member's request in its share session.
pub struct ShareRequest {
    /// Who asks.
    pub member: Member,
    /// Counts the session's requests; 0 opens one, -1 closes it.
    pub session_epoch: i32,
    /// The partitions that become part of the session, and those that leave it; `None` for a request that only acknowledges.
    pub reads: Option<(Vec<TopicPartition>, Vec<TopicPartition>)>,
    /// What it says of its records in each partition, or why that can't be read.
    pub acknowledged: Vec<(TopicPartition, Result<Vec<Acknowledgement>, Failure>)>,
}

/// The bounds of a share fetch.
#[derive(Clone, Copy)]
pub struct ShareBounds {
    /// How many records.
    pub wanted: Wanted,
    /// Of all partitions together.
    pub max_bytes: u32,
    /// The wait ends with so many bytes.
    pub min_bytes: u32,
    /// Or then.
    pub deadline: Instant,
}

/// The result for one partition.
#[derive(Default)]
pub struct ShareResult {
    /// The records that the member has been given.
    pub taken: Option<Taken>,
    /// Why there are none.
    pub error: Option<Failure>,
    /// Why its acknowledgements don't count.
    pub acknowledge_error: Option<Failure>,
}

/// Acknowledgements that count when this version of their queue is stored.
type Unstored = (Arc<Shared>, u64);

/// A request that has its place in a session, and whose acknowledgements have taken effect.
pub struct ShareFetch {
    shares: Arc<Shares>,
    member: Member,
    ticket: Ticket,
    opens_session: bool,
    settings: ShareSettings,
    acknowledged: Vec<(TopicPartition, Result<Unstored, Failure>)>,
    results: BTreeMap<TopicPartition, ShareResult>,
}

impl Shares {
    /// Enters a request into its session, and applies its acknowledgements.
    ///
    /// Errors: UNSUPPORTED_VERSION, INVALID_REQUEST, and those of sessions.
    pub fn begin(
        self: &Arc<Self>,
        context: &RequestContext,
        request: &ShareRequest,
    ) -> Result<ShareFetch, Failure> {
        let ShareRequest { member, session_epoch, reads, acknowledged } = request;
        if !self.coordinators.speaks(GroupProtocol::Share) {
            return Err(Failure::new(ErrorCode::UnsupportedVersion, "the cluster's share.version is 0"));
        }
        let (rights, principal) = (self.access.of(context), Principal::from(context));
        rights.require(Operation::Read, Resource::group(&member.group))?;
        request.validate().map_err(|why| Failure::new(ErrorCode::InvalidRequest, why))?;
        let connection = context.connection().map_or(0, |(connection, _)| connection);
        let reads = reads.as_ref().map(|(added, forgotten)| (&added[..], &forgotten[..]));
        let ticket = self
            .sessions
            .lock()
            .enter(&principal, member, connection, *session_epoch, reads)
            .map_err(refused)?;
        let (now, settings) = (self.clock.monotonic(), self.settings(&member.group));
        let acknowledge = |of, said: &Result<Vec<Acknowledgement>, Failure>| {
            let queue = self.readable(&principal, &rights, &member.group, of)?;
            let said = said.as_ref().map_err(Failure::clone)?;
            if !settings.renews && said.iter().any(|one| one.verdict == Verdict::Renew) {
                let why = "the group's share.renew.acknowledge.enable is false";
                return Err(Failure::new(ErrorCode::InvalidRecordState, why));
            }
            let version =
                if said.is_empty() { 0 } else { queue.acknowledge(&member.id, now, &settings, said)? };
            Ok((queue, version))
        };
        let acknowledged = acknowledged.iter().filter_map(|(of, said)| match acknowledge(*of, said) {
            // As in Kafka, the response omits a partition that has no acknowledgements.
            Ok(_) if said.as_ref().is_ok_and(Vec::is_empty) => None,
            applied => Some((*of, applied)),
        });
        let acknowledged = acknowledged.collect();
        if *session_epoch == Sessions::CLOSE {
            self.release(member);
        }
        ticket
            .added
            .iter()
            .flat_map(|of| self.readable(&principal, &rights, &member.group, *of))
            .for_each(|queue| queue.doubt());
        Ok(ShareFetch {
            shares: self.clone(),
            member: member.clone(),
            ticket,
            settings,
            acknowledged,
            opens_session: *session_epoch == Sessions::OPEN,
            results: BTreeMap::new(),
        })
    }

    /// The queue of a partition, if the client may read its topic.
    fn readable(
        self: &Arc<Self>,
        principal: &Principal,
        rights: &Rights,
        group: &Arc<str>,
        of: TopicPartition,
    ) -> Result<Arc<Shared>, Failure> {
        if rights.is_limited() {
            let image = self.membership.metadata.image();
            let unknown =
                || Failure::new(ErrorCode::UnknownTopicId, format!("no topic with id {}", of.topic));
            let topic = Resource::topic(image.topic(of.topic).ok_or_else(unknown)?.name.as_str());
            crate::records::queue_log::check_access(|| image.clone(), rights, Operation::Read, topic.name)?;
            rights.require(Operation::Read, topic).map_err(Denied::unnamed)?;
        }
        self.queue(principal, group, of)
    }

    /// After SHARE_SESSION_LIMIT_REACHED: takes the place of a session that ends before `deadline`. Clients that are refused ask again
    /// at once, so they wait here.
    pub async fn begin_when_free(
        self: &Arc<Self>,
        context: &RequestContext,
        request: &ShareRequest,
        deadline: Instant,
    ) -> Result<ShareFetch, Failure> {
        loop {
            let room = self.room.notified();
            let begun = self.begin(context, request);
            let is_full =
                begun.as_ref().is_err_and(|failure| failure.code == ErrorCode::ShareSessionLimitReached);
            if !is_full || tokio::time::timeout_at(deadline, room).await.is_err() {
                return begun;
            }
        }
    }
}

impl ShareRequest {
    fn validate(&self) -> Result<(), &'static str> {
        if self.member.group.is_empty() || self.member.id.is_empty() {
            Err("a group id and a member id are needed")
        } else if self.reads.as_ref().map_or(self.acknowledged.len(), |(added, _)| added.len())
            > SHARE_PARTITIONS_MAX
        {
            Err("the request contains too many partitions")
        } else if self.session_epoch == Sessions::OPEN
            && self.reads.is_some()
            && !self.acknowledged.is_empty()
        {
            Err("the request that opens a session can't acknowledge")
        } else {
            Ok(())
        }
    }
}

impl ShareFetch {
    /// How long the member has its records.
    #[must_use]
    pub const fn lock_duration(&self) -> Millis {
        self.settings.lock
    }

    /// Waits for records until the deadline. An error ends the wait if it is new, or if no partition can be read.
    pub async fn acquire(&mut self, context: &RequestContext, bounds: ShareBounds) {
        if bounds.wanted.records <= 0 || bounds.max_bytes == 0 {
            return self.check_partitions(context);
        }
        self.wait_for_records(context, bounds).await;
        let listed = if self.opens_session {
            self.ticket.partitions.iter().copied().collect()
        } else {
            let failed =
                self.results.iter().filter(|(_, result)| result.error.is_some()).map(|(of, _)| *of).collect();
            self.shares.sessions.lock().report(&self.member, &self.ticket, failed)
        };
        for of in listed {
            self.results.entry(of).or_default();
        }
    }

    /// A fetch that asks for nothing still reports unknown and forbidden partitions.
    fn check_partitions(&mut self, context: &RequestContext) {
        let (rights, principal) = (self.shares.access.of(context), Principal::from(context));
        for of in self.ticket.partitions.clone() {
            if let Err(failure) = self.shares.readable(&principal, &rights, &self.member.group, of)
                && matches!(
                    failure.code,
                    ErrorCode::UnknownTopicId
                        | ErrorCode::UnknownTopicOrPartition
                        | ErrorCode::TopicAuthorizationFailed
                )
            {
                self.fail(context, of, failure);
            }
        }
    }

    async fn wait_for_records(&mut self, context: &RequestContext, mut bounds: ShareBounds) {
        let mut has_waited = false;
        self.shares.activity.request(context, Instant::now());
        bounds.max_bytes = self.shares.quotas.fetch_bytes(context, bounds.max_bytes);
        let least = bounds.min_bytes.min(bounds.max_bytes).max(1);
        while !self.ticket.partitions.is_empty()
            && self.shares.sessions.lock().lasts(&self.member, &self.ticket)
        {
            let (rights, principal) = (self.shares.access.of(context), Principal::from(context));
            // Its next request is told.
            if !rights.permits(Operation::Read, Resource::group(&self.member.group)) {
                return;
            }
            let changed = Arc::new(Notify::new());
            let (mut queues, mut has_new_error) = (Vec::new(), false);
            for of in self.ticket.partitions.clone() {
                match self.shares.readable(&principal, &rights, &self.member.group, of) {
                    // It has failed earlier in this request, and a client ignores records that come with an error.
                    _ if self.results.contains_key(&of) => {}
                    Ok(queue) => queues.push((of, queue)),
                    Err(failure) => {
                        self.fail(context, of, failure);
                        has_new_error = has_waited;
                    }
                }
            }
            queues.iter().for_each(|(_, queue)| queue.on_change(&changed));
            let ahead = || queues.iter().map(|(_, queue)| queue.bytes_ahead(least));
            let is_over = has_new_error || queues.is_empty() || Instant::now() >= bounds.deadline;
            let is_enough = least == 1 || is_over || ahead().sum::<u64>() >= least.into();
            if is_enough && self.take(context, bounds, queues) || is_over {
                return;
            }
            has_waited = true;
            // After the deadline it looks once more.
            let _ = tokio::time::timeout_at(bounds.deadline, changed.notified()).await;
            // A long run of aborted records keeps it busy without a wait.
            tokio::task::yield_now().await;
        }
    }

    /// Whether there is anything to tell.
    fn take(
        &mut self,
        context: &RequestContext,
        bounds: ShareBounds,
        queues: Vec<(TopicPartition, Arc<Shared>)>,
    ) -> bool {
        let mut wanted = bounds.wanted;
        let mut room = bounds.max_bytes.min(self.shares.membership.settings.now().fetch_bytes_max);
        let (now, mut has_result) = (self.shares.clock.monotonic(), false);
        for (of, queue) in queues {
            let is_first = !wanted.has_others;
            match queue.acquire(&self.member.id, now, &self.settings, wanted, room, is_first) {
                Ok(None) => continue,
                Ok(Some(taken)) => {
                    queue.partition.count_sent(taken.batches.len);
                    self.shares.quotas.note_use(context, &queue.partition.topic, None);
                    wanted.records -=
                        taken.acquired.iter().map(|one| one.last.next().since(one.first)).sum::<i64>();
                    wanted.has_others = true;
                    if limits(&self.settings).is_suspect(taken.acquired[0].deliveries) {
                        wanted.records = 0;
                    }
                    room = room.saturating_sub(taken.batches.len);
                    self.results.entry(of).or_default().taken = Some(taken);
                }
                Err(failure) => self.fail(context, of, failure),
            }
            has_result = true;
            if wanted.records <= 0 {
                break;
            }
        }
        has_result
    }

    fn fail(&mut self, context: &RequestContext, of: TopicPartition, failure: Failure) {
        self.shares.activity.refused(
            context,
            Refused::Read,
            (of.topic, of.partition.get()),
            failure.to_grpc(),
        );
        self.results.entry(of).or_default().error = Some(failure);
    }

    /// The results, once the acknowledgements are stored.
    pub async fn finish(mut self) -> BTreeMap<TopicPartition, ShareResult> {
        for (of, applied) in self.acknowledged {
            let result = self.results.entry(of).or_default();
            result.acknowledge_error = match applied {
                Ok((queue, version)) => {
                    let error = queue.stored(version).await.err();
                    if let (Some(_), Some(taken)) = (&error, &mut result.taken) {
                        // Their queue has ended, and the next gives them to anybody.
                        taken.acquired.clear();
                    }
                    error
                }
                Err(failure) => Some(failure),
            };
        }
        self.results
    }
}

fn refused(error: SessionError) -> Failure {
    let code = match error {
        SessionError::ShareSessionNotFound => ErrorCode::ShareSessionNotFound,
        SessionError::InvalidShareSessionEpoch => ErrorCode::InvalidShareSessionEpoch,
        SessionError::ShareSessionLimitReached => ErrorCode::ShareSessionLimitReached,
    };
    Failure::new(code, error.to_string())
}
