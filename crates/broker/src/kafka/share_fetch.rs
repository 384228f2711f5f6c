//! ShareFetch and ShareAcknowledge (KIP-932): a member says what became of its records, and gets more.
//!
//! Acknowledgements take effect at once, so that there is room for the next records, and are answered when they are stored.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use semel_kafka_gateway::{Answer, Reply, RequestContext};
use semel_kafka_wire::{
    ErrorCode, External, KString, Records,
    messages::{
        share_acknowledge as acknowledge,
        share_fetch::{
            AcknowledgementBatch, AcquiredRecords, FetchPartition, FetchTopic, LeaderIdAndEpoch,
            NodeEndpoint, PartitionData, ShareFetchRequest, ShareFetchResponse, ShareFetchableTopicResponse,
        },
    },
};
use semel_metadata::config::ShareSettings;
use semel_model::{Offset, PartitionIndex, TopicId, TopicPartition};
use semel_share::{
    Acknowledgement, Acquired, Limits, Member, SessionError, Sessions, Ticket, Verdict, Wanted,
};
use tokio::{sync::Notify, time::Instant};

use super::{
    backend::Range,
    error_fields,
    produce::{TopicRef, current_leader, leaders},
    quotas,
};
use crate::{
    failure::Failure,
    node::Node,
    ops::cluster::GroupProtocol,
    shares::{self, Shared, Shares, Taken},
};

/// `share_acquire_mode`: no more than `max_records`.
const RECORD_LIMIT: i8 = 1;
/// Partitions that one request may name.
const NAMED_MAX: usize = 100_000;

/// Acknowledgements that count when this version of their queue is stored.
type Unstored = (Arc<Shared>, u64);

/// A request that has its place in a session, and whose acknowledgements have taken effect.
struct Visit {
    node: Arc<Node>,
    member: Member,
    ticket: Ticket,
    settings: ShareSettings,
    acknowledged: Vec<(TopicPartition, Result<Unstored, Failure>)>,
    answers: BTreeMap<TopicPartition, PartitionData>,
    ranges: Vec<Range>,
}

pub(super) fn fetch(
    node: &Arc<Node>,
    context: &RequestContext,
    mut request: ShareFetchRequest,
) -> Reply<Range> {
    let deadline = context.received + Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0));
    request.max_bytes = quotas::fetch_bytes(node, &context.client, request.max_bytes);
    let (node, connection) = (node.clone(), context.connection.id);
    let mut begun = Visit::begin(&node, connection, &request, true);
    Reply::later(async move {
        // Clients that are refused ask again at once, so they wait here, and get the place of a session that ends meanwhile.
        let is_full = |begun: &Result<Visit, Failure>| {
            begun.as_ref().is_err_and(|failure| failure.code == ErrorCode::ShareSessionLimitReached)
        };
        while is_full(&begun) {
            let room = node.shares.room.notified();
            begun = Visit::begin(&node, connection, &request, true);
            if is_full(&begun) && tokio::time::timeout_at(deadline, room).await.is_err() {
                break;
            }
        }
        let mut visit = match begun {
            Ok(visit) => visit,
            Err(failure) => {
                let (error_code, error_message) = error_fields(Err(failure));
                return Reply::now(ShareFetchResponse { error_code, error_message, ..Default::default() });
            }
        };
        if request.share_session_epoch == Sessions::OPEN {
            visit.ticket.partitions.clone().into_iter().for_each(|of| _ = visit.answer(of));
        }
        // Who renews locks is busy (KIP-1222).
        if !request.is_renew_ack && request.max_records > 0 && !visit.ticket.partitions.is_empty() {
            visit.wait_for_records(&request, deadline).await;
        }
        let (response, ranges) = visit.finish().await;
        Reply::Now(Answer { response: response.into(), ranges })
    })
}

pub(super) fn acknowledge(
    node: &Arc<Node>,
    context: &RequestContext,
    request: acknowledge::ShareAcknowledgeRequest,
) -> Reply<Range> {
    // But for the names of its parts it is a fetch that asks for nothing.
    let partition = |one: acknowledge::AcknowledgePartition| FetchPartition {
        partition_index: one.partition_index,
        acknowledgement_batches: Vec::from_iter(one.acknowledgement_batches.into_iter().map(|batch| {
            AcknowledgementBatch {
                first_offset: batch.first_offset,
                last_offset: batch.last_offset,
                acknowledge_types: batch.acknowledge_types,
            }
        })),
    };
    let topics = request.topics.into_iter().map(|topic| FetchTopic {
        topic_id: topic.topic_id,
        partitions: topic.partitions.into_iter().map(partition).collect(),
    });
    let acknowledge::ShareAcknowledgeRequest {
        group_id, member_id, share_session_epoch, is_renew_ack, ..
    } = request;
    let request = ShareFetchRequest {
        group_id,
        member_id,
        share_session_epoch,
        is_renew_ack,
        topics: topics.collect(),
        ..Default::default()
    };
    let visit = Visit::begin(node, context.connection.id, &request, false);
    Reply::later(async move {
        let mut response = acknowledge::ShareAcknowledgeResponse::default();
        match visit {
            Ok(visit) => response = acknowledged(visit.finish().await.0),
            Err(failure) => (response.error_code, response.error_message) = error_fields(Err(failure)),
        }
        Reply::now(response)
    })
}

fn acknowledged(response: ShareFetchResponse) -> acknowledge::ShareAcknowledgeResponse {
    let partition = |one: PartitionData| acknowledge::PartitionData {
        partition_index: one.partition_index,
        error_code: one.acknowledge_error_code,
        error_message: one.acknowledge_error_message,
        current_leader: acknowledge::LeaderIdAndEpoch {
            leader_id: one.current_leader.leader_id,
            leader_epoch: one.current_leader.leader_epoch,
        },
    };
    let topics = response.responses.into_iter().map(|topic| acknowledge::ShareAcknowledgeTopicResponse {
        topic_id: topic.topic_id,
        partitions: topic.partitions.into_iter().map(partition).collect(),
    });
    let endpoint =
        |NodeEndpoint { node_id, host, port, rack }| acknowledge::NodeEndpoint { node_id, host, port, rack };
    acknowledge::ShareAcknowledgeResponse {
        acquisition_lock_timeout_ms: response.acquisition_lock_timeout_ms,
        responses: topics.collect(),
        node_endpoints: response.node_endpoints.into_iter().map(endpoint).collect(),
        ..Default::default()
    }
}

impl Visit {
    /// `reads`: the partitions that it names become part of its session.
    fn begin(
        node: &Arc<Node>,
        connection: u64,
        request: &ShareFetchRequest,
        reads: bool,
    ) -> Result<Self, Failure> {
        if !node.speaks(GroupProtocol::Share) {
            return Err(Failure::new(ErrorCode::UnsupportedVersion, "the cluster's share.version is 0"));
        }
        let name = |text: &Option<KString>| text.as_deref().filter(|text| !text.is_empty()).map(Arc::from);
        let (Some(group), Some(id)) = (name(&request.group_id), name(&request.member_id)) else {
            return Err(invalid("a group id and a member id are needed"));
        };
        let (member, epoch) = (Member { group, id }, request.share_session_epoch);
        let named = || {
            request.topics.iter().flat_map(|topic| {
                topic.partitions.iter().map(|one| (place(topic.topic_id, one.partition_index), one))
            })
        };
        let said = || named().filter(|(_, one)| !reads || !one.acknowledgement_batches.is_empty());
        if named().nth(NAMED_MAX).is_some() {
            return Err(invalid("the request names too many partitions"));
        }
        if epoch == Sessions::OPEN && reads && said().next().is_some() {
            return Err(invalid("the request that opens a session can't acknowledge"));
        }
        let read: Vec<_> = named().map(|(of, _)| of).collect();
        let forgotten = request.forgotten_topics_data.iter();
        let forgotten: Vec<_> = forgotten
            .flat_map(|topic| topic.partitions.iter().map(|index| place(topic.topic_id, *index)))
            .collect();
        let entered = node.shares.sessions.lock().enter(
            &member,
            connection,
            epoch,
            reads.then_some((&read, &forgotten)),
        );
        let ticket = entered.map_err(refused)?;

        let (now, settings) = (node.clock.monotonic(), shares::settings(node, &member.group));
        let acknowledged = said().map(|(of, one)| {
            let taken = Shares::queue(node, &member.group, of).and_then(|queue| {
                let said = acknowledgements(&one.acknowledgement_batches, request.is_renew_ack)?;
                if !settings.renews && said.iter().any(|one| one.verdict == Verdict::Renew) {
                    let why = "the group's share.renew.acknowledge.enable is false";
                    return Err(Failure::new(ErrorCode::InvalidRecordState, why));
                }
                let version = if said.is_empty() { 0 } else { queue.acknowledge(&member.id, now, &said)? };
                Ok((queue, version))
            });
            (of, taken)
        });
        let acknowledged = acknowledged.collect();
        if epoch == Sessions::CLOSE {
            node.shares.release(&member);
        }
        ticket
            .added
            .iter()
            .flat_map(|of| Shares::queue(node, &member.group, *of))
            .for_each(|queue| queue.doubt());
        Ok(Self {
            node: node.clone(),
            member,
            ticket,
            settings,
            acknowledged,
            answers: BTreeMap::new(),
            ranges: Vec::new(),
        })
    }

    /// Looks again each time one of the queues may have something, until it has records or an error, or the time is over.
    async fn wait_for_records(&mut self, request: &ShareFetchRequest, deadline: Instant) {
        let least = request.min_bytes.min(request.max_bytes).max(1).unsigned_abs();
        while self.node.shares.sessions.lock().lasts(&self.member, &self.ticket) {
            let changed = Arc::new(Notify::new());
            let queues = self
                .ticket
                .partitions
                .iter()
                .map(|of| (*of, Shares::queue(&self.node, &self.member.group, *of)));
            let queues: Vec<_> = queues.collect();
            queues.iter().flat_map(|(_, queue)| queue).for_each(|queue| queue.on_change(&changed));
            let ahead = || {
                queues
                    .iter()
                    .map(|(_, queue)| queue.as_ref().map_or(least.into(), |queue| queue.bytes_ahead(least)))
            };
            let is_over = Instant::now() >= deadline;
            let is_enough = least == 1 || is_over || ahead().sum::<u64>() >= least.into();
            if is_enough && self.take(request, queues) || is_over {
                return;
            }
            // After the deadline it looks once more.
            let _ = tokio::time::timeout_at(deadline, changed.notified()).await;
            // A long run of aborted records keeps it busy without a wait.
            tokio::task::yield_now().await;
        }
    }

    /// Whether there is anything to tell.
    fn take(
        &mut self,
        request: &ShareFetchRequest,
        queues: Vec<(TopicPartition, Result<Arc<Shared>, Failure>)>,
    ) -> bool {
        let mut wanted = Wanted {
            records: request.max_records.into(),
            is_exact: request.share_acquire_mode == RECORD_LIMIT,
            run: request.batch_size.into(),
            has_others: false,
        };
        let mut room = request.max_bytes.max(0).unsigned_abs().min(self.node.settings.now().fetch_bytes_max);
        let (now, mut has_news) = (self.node.clock.monotonic(), false);
        for (of, queue) in queues {
            let is_first = self.ranges.is_empty();
            match queue
                .and_then(|queue| queue.acquire(&self.member.id, now, &self.settings, wanted, room, is_first))
            {
                Ok(None) => continue,
                Ok(Some(Taken { acquired, batches })) => {
                    wanted.records -=
                        acquired.iter().map(|one| one.last.next().since(one.first)).sum::<i64>();
                    wanted.has_others = true;
                    if shares::limits(&self.settings).is_suspect(acquired[0].deliveries) {
                        wanted.records = 0;
                    }
                    room = room.saturating_sub(batches.len);
                    let records = External {
                        token: u32::try_from(self.ranges.len()).unwrap_or(u32::MAX),
                        len: batches.len,
                    };
                    self.ranges.push(Range(batches));
                    let told = |Acquired { first, last, deliveries }| AcquiredRecords {
                        first_offset: first.0,
                        last_offset: last.0,
                        delivery_count: deliveries,
                    };
                    let answer = self.answer(of);
                    answer.records = Records::External(records);
                    answer.acquired_records = acquired.into_iter().map(told).collect();
                }
                Err(failure) => {
                    let answer = self.answer(of);
                    (answer.error_code, answer.error_message) = error_fields(Err(failure));
                }
            }
            has_news = true;
            if wanted.records <= 0 {
                break;
            }
        }
        has_news
    }

    fn answer(&mut self, of: TopicPartition) -> &mut PartitionData {
        self.answers.entry(of).or_insert_with(|| PartitionData {
            partition_index: of.partition.0,
            current_leader: LeaderIdAndEpoch { leader_id: -1, leader_epoch: -1 },
            ..Default::default()
        })
    }

    async fn finish(mut self) -> (ShareFetchResponse, Vec<Range>) {
        for (of, taken) in std::mem::take(&mut self.acknowledged) {
            let (was_taken, stored) = match taken {
                Ok((queue, version)) => (true, queue.stored(version).await),
                Err(failure) => (false, Err(failure)),
            };
            let answer = self.answer(of);
            if was_taken && stored.is_err() {
                // Their queue has ended, and the next gives them to anybody.
                answer.acquired_records.clear();
            }
            (answer.acknowledge_error_code, answer.acknowledge_error_message) = error_fields(stored);
        }
        let (mut topics, mut named) = (BTreeMap::<TopicId, Vec<_>>::new(), Vec::new());
        for (of, mut answer) in self.answers {
            // KIP-951: a client whose view of the leadership is wrong is told the right one.
            let is_lost =
                |code| matches!(code, ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch);
            if (is_lost(answer.error_code) || is_lost(answer.acknowledge_error_code))
                && let Some((leader_id, leader_epoch)) =
                    current_leader(&self.node, &TopicRef::Id(of.topic), of.partition.0)
            {
                answer.current_leader = LeaderIdAndEpoch { leader_id, leader_epoch };
                named.push(leader_id);
            }
            topics.entry(of.topic).or_default().push(answer);
        }
        let responses = topics
            .into_iter()
            .map(|(topic_id, partitions)| ShareFetchableTopicResponse { topic_id, partitions });
        let response = ShareFetchResponse {
            acquisition_lock_timeout_ms: i32::try_from(self.settings.lock.0).unwrap_or(i32::MAX),
            responses: responses.collect(),
            node_endpoints: leaders(&self.node, named, |node_id, host, port, rack| NodeEndpoint {
                node_id,
                host,
                port,
                rack,
            }),
            ..Default::default()
        };
        (response, self.ranges)
    }
}

/// Errors: INVALID_REQUEST.
fn acknowledgements(
    batches: &[AcknowledgementBatch],
    may_renew: bool,
) -> Result<Vec<Acknowledgement>, Failure> {
    let verdict = |kind: &i8| match kind {
        0 | 1 | 3 => Ok(Verdict::Done),
        2 => Ok(Verdict::Release),
        4 if may_renew => Ok(Verdict::Renew),
        _ => Err(invalid("an acknowledgement is of no type that this request may have")),
    };
    // Nobody has more.
    if batches.iter().map(|batch| batch.acknowledge_types.len()).sum::<usize>() > Limits::WINDOW_MAX {
        return Err(invalid("there are more acknowledgements than records can be in work"));
    }
    let mut said = Vec::<Acknowledgement>::new();
    for batch in batches {
        let (first, last) = (Offset(batch.first_offset), Offset(batch.last_offset));
        match &batch.acknowledge_types[..] {
            [kind] => said.push(Acknowledgement { first, last, verdict: verdict(kind)? }),
            kinds if !kinds.is_empty() && usize::try_from(last.next().since(first)) == Ok(kinds.len()) => {
                let mut first = first;
                for alike in kinds.chunk_by(|a, b| a == b) {
                    let last = first.plus(alike.len() as i64 - 1);
                    said.push(Acknowledgement { first, last, verdict: verdict(&alike[0])? });
                    first = last.next();
                }
            }
            _ => return Err(invalid("acknowledgements need one type for all offsets, or one for each")),
        }
    }
    Ok(said)
}

const fn place(topic: TopicId, index: i32) -> TopicPartition {
    TopicPartition { topic, partition: PartitionIndex(index) }
}

fn invalid(why: &str) -> Failure {
    Failure::new(ErrorCode::InvalidRequest, why)
}

fn refused(error: SessionError) -> Failure {
    let code = match error {
        SessionError::ShareSessionNotFound => ErrorCode::ShareSessionNotFound,
        SessionError::InvalidShareSessionEpoch => ErrorCode::InvalidShareSessionEpoch,
        SessionError::ShareSessionLimitReached => ErrorCode::ShareSessionLimitReached,
    };
    Failure::new(code, error.to_string())
}
