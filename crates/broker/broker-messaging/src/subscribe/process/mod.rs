//! Process: the shell of a [`Queue`].

mod held;
mod requests;

use std::{sync::Arc, time::Duration};

use futures::FutureExt as _;
use prost::Message as _;
use semel_client_core::{dead_letter, producer::murmur2};
use semel_env::{Clock as _, Entropy as _, RealEntropy};
use semel_messaging::{
    error::OutputFault,
    queue::{Blame, Outcome, Payload as _, Queue, Retry, cause_of},
};
use semel_model::{Offset, Timestamp, TopicPartition};
use semel_proto::{
    queue_v1::{Delivery, DeliveryAck, ProcessRequest, ProcessResponse, Rejection},
    v1::{self, Error, ErrorCode},
};
use semel_runtime::budget::Share;
use tokio::time::Instant;
use tonic::Code;

use self::held::{HeldOutputs, HeldRecord};
use super::{
    End, RESPONSE_BYTES,
    member::Member,
    mode::{Commit, CommitError, Mode, Notices},
    no_subscription,
    reader::Page,
    readers::Readers,
    status,
};
use crate::{
    admission::Memory,
    call::Call,
    error::{classify, invalid},
    node::QUEUE_BYTES,
    placement::{self, Purpose},
    shares::principal,
};

const SMALL_WINDOW_BYTES: usize = 256 << 10;
/// Rejections that wait for a caller which is not reading. Further ones are not reported.
const REJECTIONS_MAX: usize = 1000;
/// After the broker has stopped reading answers, the time to read them before their deliveries expire.
const BACKLOG_GRACE: Duration = Duration::from_secs(2);

pub(crate) struct Process {
    member: Arc<Member>,
    queue: Queue<HeldRecord, HeldOutputs>,
    memory: Share,
    /// Empty if there is none.
    dead_letter_topic: String,
    orders_by_key: bool,
    rejections: Vec<Rejection>,
    /// One moment by both clocks, so that setting the time expires nothing.
    started: (Instant, Duration),
    expires_from: Duration,
    commit_started: Instant,
}

impl Process {
    fn now(&self) -> Duration {
        self.started.1 + self.started.0.elapsed()
    }

    fn acknowledge(&mut self, DeliveryAck { id, outputs }: DeliveryAck, request: &Arc<Memory>) {
        // Waiting for memory could wait forever: the answer that would free it may be behind this one.
        let result = match HeldOutputs::new(outputs, &self.memory, self.queue.is_next(id).then_some(request))
        {
            Some(outputs) => self.queue.acknowledge(id, outputs),
            None => self.queue.defer(id).map(|()| {
                self.report(
                    id,
                    "the user's memory for uncommitted outputs is full; the record will be delivered again",
                );
            }),
        };
        result.unwrap_or_else(|stale| self.report(id, stale));
    }

    fn report(&mut self, id: u64, why: impl ToString) {
        if self.rejections.len() < REJECTIONS_MAX {
            self.rejections.push(Rejection { id, message: why.to_string() });
        }
    }

    /// Partitions that hold much leave half of the user's memory to the others, and to outputs.
    fn admits(&self, of: TopicPartition) -> bool {
        self.queue.has_room(of)
            && (self.queue.held_bytes(of) < SMALL_WINDOW_BYTES || self.memory.held() < QUEUE_BYTES / 2)
    }

    /// Moves a page's records into the queue, as far as it wants them.
    fn admit(&mut self, now: Duration, page: &mut Page) {
        let of = page.reader.partition;
        while self.queue.wants_records()
            && self.admits(of)
            && let Some(record) = page.records.front()
            && let Some(held) = HeldRecord::new(record, &self.memory)
        {
            let key =
                record.key.as_deref().filter(|_| self.orders_by_key).map(|key| murmur2(key).cast_unsigned());
            self.queue.admit(now, (of, Offset(record.offset)), key, held);
            page.records.pop_front();
            self.queue.pass(of, page.position());
        }
    }

    fn deliver(&mut self) -> Vec<Delivery> {
        let (now, mut deliveries, mut bytes) = (self.now(), Vec::new(), 0);
        while self
            .queue
            .peek()
            .is_some_and(|next| deliveries.is_empty() || bytes + next.bytes() <= RESPONSE_BYTES)
            && let Some(next) = self.queue.deliver(now)
        {
            let delivery = Delivery {
                id: next.id,
                record: Some(self.member.subscription.received(next.partition, next.record.get())),
                delivery_count: next.count.try_into().unwrap_or(i32::MAX),
            };
            bytes += delivery.encoded_len();
            deliveries.push(delivery);
        }
        deliveries
    }

    fn dead_letter(
        &self,
        of: TopicPartition,
        record: v1::Record,
        attempts: u32,
        error: &str,
    ) -> v1::PublishRecord {
        let headers = dead_letter::Headers {
            topic: self.member.subscription.topic_of(of),
            partition: Some(of.partition),
            offset: Some(Offset(record.offset)),
            timestamp: record.timestamp_ms.map(Timestamp),
            group: Some(self.member.subscription.group_id.clone()),
            error: error.to_owned(),
            cause: cause_of(error).to_owned(),
            attempts,
            is_uncertain: false,
        };
        held::dead_letter(&self.dead_letter_topic, record, headers)
    }
}

/// What a dead-letter record keeps of a nack's error. A traceback ends with its cause, so that moves to the front if it would be cut off.
fn kept_error(error: &str) -> String {
    let (cause, kept) = (dead_letter::truncated(cause_of(error)), dead_letter::truncated(error));
    match error {
        "" => "the handler rejected the record".to_owned(),
        _ if cause_of(kept) == cause => kept.to_owned(),
        _ => dead_letter::truncated(&format!("{cause}\n{kept}")).to_owned(),
    }
}

impl Mode for Process {
    type Request = ProcessRequest;
    type Response = ProcessResponse;

    const COUNTS_FAILURES: bool = true;

    async fn open(call: Call, mut first: ProcessRequest) -> Result<(Self, Arc<Member>), Error> {
        let request = first.subscription.take().ok_or_else(no_subscription)?;
        if first != ProcessRequest::default() {
            return Err(invalid("the first request must have only the subscription"));
        }
        let (dead_letter_topic, orders_by_key) = (request.dead_letter_topic.clone(), request.order_by_key);
        let (subscription, config) = requests::check_subscription(&call, request).await?;
        let member = Arc::new(Member::new(call, subscription)?);
        let Call { node, context, .. } = &member.call;
        let mode = Self {
            member: member.clone(),
            queue: Queue::new(config, RealEntropy.next_u64()),
            memory: node.queues.of(principal(context)),
            dead_letter_topic,
            orders_by_key,
            rejections: Vec::new(),
            started: (Instant::now(), Duration::from_millis(node.clock.now().get().unsigned_abs())),
            expires_from: Duration::ZERO,
            commit_started: Instant::now(),
        };
        Ok((mode, member))
    }

    fn has_room(&self) -> bool {
        !self.queue.is_backlogged()
    }

    fn take_request(&mut self, request: ProcessRequest, memory: Memory) -> Result<(), Error> {
        requests::check_answers(&request, !self.dead_letter_topic.is_empty())?;
        let (now, memory) = (self.now(), Arc::new(memory));
        let duration = |millis: i32| Duration::from_millis(millis.unsigned_abs().into());
        for extension in request.extensions {
            let timeout = match extension.timeout_ms {
                0 => self.member.subscription.ack_timeout,
                millis => duration(millis),
            };
            self.queue
                .extend(extension.id, now + timeout)
                .unwrap_or_else(|stale| self.report(extension.id, stale));
        }
        request.acks.into_iter().for_each(|ack| self.acknowledge(ack, &memory));
        for nack in request.nacks {
            let retry = nack.delay_ms.map(duration).map_or(Retry::Backoff, Retry::After);
            let retry = if nack.dead_letter { Retry::Never } else { retry };
            let error = &kept_error(&nack.error);
            self.queue.reject(now, nack.id, retry, error).unwrap_or_else(|stale| self.report(nack.id, stale));
        }
        Ok(())
    }

    fn fetched(&mut self, page: &Page) {
        self.queue.open(page.reader.partition, page.position(), &page.reader.metadata);
        if page.records.is_empty() {
            self.queue.pass(page.reader.partition, page.position());
        }
    }

    fn prepare(&mut self, readers: &mut Readers) -> bool {
        let now = self.now();
        self.queue.end_delays(now);
        if self.queue.wants_records() {
            readers.unpark(|of| self.admits(of));
            readers.take_turns(|page| {
                self.admit(now, page);
                self.queue.wants_records()
            });
        }
        self.queue.peek().is_some() || !self.rejections.is_empty()
    }

    fn next_retry(&self) -> Option<Instant> {
        Some(self.started.0 + self.queue.next_retry()?.saturating_sub(self.started.1))
    }

    fn response(
        &mut self,
        readers: Option<&mut Readers>,
        Notices { committed, assignment }: Notices,
    ) -> ProcessResponse {
        let deliveries = if readers.is_some() { self.deliver() } else { Vec::new() };
        ProcessResponse {
            deliveries,
            committed,
            assignment,
            rejections: std::mem::take(&mut self.rejections),
        }
    }

    fn awaits_acknowledgement(&self) -> bool {
        self.queue.awaits_answers()
    }

    fn tick(&mut self, readers: &mut Readers) -> Result<(), Error> {
        readers.park(|of| !self.admits(of));
        let now = self.now();
        self.queue.retry_dead_letters(now);
        if self.member.call.node.queues.used() < QUEUE_BYTES / 2 {
            self.queue.resume_deferred();
        }
        if !self.has_room() {
            self.expires_from = now + BACKLOG_GRACE;
        }
        if now < self.expires_from {
            return Ok(());
        }
        self.queue.expire(now).map_err(|error| Error::new(ErrorCode::FencedMemberEpoch, error.to_string()))
    }

    fn abandon(&mut self) {
        self.queue.abandon();
    }

    fn begin_commit(&mut self) -> Option<Commit> {
        let offsets = self
            .queue
            .begin_commit()?
            .into_iter()
            .map(|to| (to.partition, to.next_offset, to.metadata))
            .collect();
        self.commit_started = Instant::now();
        let mut records = Vec::new();
        for (of, record, outcome) in self.queue.outcomes() {
            match outcome {
                Outcome::Outputs(outputs) => records.extend(outputs.get()),
                Outcome::DeadLetter { attempts, error } => {
                    records.push(self.dead_letter(of, record.get(), *attempts, error))
                }
            }
        }
        let member = self.member.clone();
        let commit = async move {
            let records = placement::check(&member.call, records, Purpose::Output);
            member.commit(offsets, records.map_err(|error| CommitError { error, is_uncertain: false })?).await
        };
        Some(commit.boxed())
    }

    fn committed(&mut self) -> Vec<(TopicPartition, Offset)> {
        self.queue.pace(self.commit_started.elapsed());
        self.queue.committed()
    }

    fn commit_failed(&mut self, CommitError { error, is_uncertain }: CommitError) -> Result<(), End> {
        if !is_uncertain
            && error.error_code() == ErrorCode::OffsetMetadataTooLarge
            && self.queue.metadata_refused()
        {
            return Ok(());
        }
        let has_outputs = self.queue.outcomes().any(|(_, _, outcome)| outcome.bytes() > 0);
        let Some(fault) = classify(&error).output_fault().filter(|_| has_outputs && !is_uncertain) else {
            return Err(End::Failed(status(error)));
        };
        let why = format!("an output was refused: {error}");
        match self.queue.outputs_refused(self.now(), &why) {
            Blame::Unknown => Ok(()),
            Blame::Delivery(id) => {
                self.report(id, why);
                if fault == OutputFault::Setup { Err(End::Interrupted(status(error))) } else { Ok(()) }
            }
            Blame::DeadLetter(of, offset, id) => {
                let (topic, partition) = (self.member.subscription.topic_of(of), of.partition);
                let message =
                    format!("cannot dead-letter offset {offset} of {topic}-{partition}: {}", error.message);
                // Any other refusal is likely to meet all records, so the worker had better fail.
                if error.error_code() == ErrorCode::MessageTooLarge {
                    let group = &self.member.subscription.group_id;
                    tracing::warn!(
                        ?group,
                        error = message,
                        "a partition waits for a larger max.message.bytes"
                    );
                    self.report(
                        id,
                        format!(
                            "{message}; its partition waits until that topic's max.message.bytes is raised"
                        ),
                    );
                    return Ok(());
                }
                Err(End::Interrupted(Error { message, ..error }.into_status_with(Code::FailedPrecondition)))
            }
        }
    }

    fn revoke(&mut self, of: TopicPartition) {
        self.queue.revoke(self.now(), of);
    }

    fn release(&mut self, of: TopicPartition) -> bool {
        self.queue.release(of)
    }
}
