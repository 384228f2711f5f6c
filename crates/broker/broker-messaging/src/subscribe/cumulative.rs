//! Subscribe: an acknowledgement covers a record and all before it. Each commit has all that arrived while the one before it ran.

use std::sync::Arc;

use futures::{FutureExt as _, future::BoxFuture};
use prost::Message as _;
use semel_messaging::ledger::{self, AckError, Ledger};
use semel_model::{Offset, TopicPartition};
use semel_proto::v1::{self, Error, ErrorCode, subscribe_request::Kind};
use tokio::time::Instant;

use super::{
    RESPONSE_BYTES, member::Member, no_subscription, reader::Page, readers::Readers,
    subscription::Subscription,
};
use crate::{
    admission::Memory,
    call::Call,
    error::invalid,
    placement::{self, NewRecord, Purpose},
};

/// Bytes of outputs that may wait for the next commit; beyond them no acknowledgement is read.
const WAITING_BYTES_MAX: usize = 4 << 20;

pub(super) type Commit = BoxFuture<'static, Result<(), Error>>;

pub(super) struct Cumulative {
    member: Arc<Member>,
    ledger: Ledger,
    waiting: Outputs,
    running: ledger::Commit,
    /// Since when the caller owes an acknowledgement.
    waiting_since: Instant,
}

#[derive(Default)]
struct Outputs {
    records: Vec<NewRecord>,
    bytes: usize,
    /// The broker's memory that their requests were admitted with.
    memory: Vec<Memory>,
}

impl Cumulative {
    /// The records of one response, as far as there is credit.
    pub(super) fn deliver(&mut self, readers: &mut Readers) -> Vec<v1::ReceivedRecord> {
        if !self.ledger.awaits_acknowledgement() {
            self.waiting_since = Instant::now();
        }
        let (mut records, mut bytes) = (Vec::new(), 0);
        if self.ledger.credit() == 0 {
            return records;
        }
        readers.take_turns(|page| {
            let partition = page.reader.partition;
            while self.ledger.credit() > 0
                && let Some(record) = page
                    .records
                    .pop_front_if(|next| records.is_empty() || bytes + next.encoded_len() <= RESPONSE_BYTES)
            {
                self.ledger.deliver(partition, Offset(record.offset), page.position());
                let record = self.member.subscription.received(partition, record);
                bytes += record.encoded_len();
                records.push(record);
            }
            page.records.is_empty() && self.ledger.credit() > 0
        });
        records
    }

    /// Checks a stream's first request.
    pub(super) async fn open(call: Call, first: v1::SubscribeRequest) -> Result<(Self, Arc<Member>), Error> {
        let Some(Kind::Subscription(subscription)) = first.kind else { return Err(no_subscription()) };
        let subscription = Subscription::new(&call, subscription).await?;
        let member = Arc::new(Member::new(call, subscription)?);
        let acks = Self {
            member: member.clone(),
            ledger: Ledger::new(member.subscription.max_in_flight),
            waiting: Outputs::default(),
            running: ledger::Commit::new(),
            waiting_since: Instant::now(),
        };
        Ok((acks, member))
    }

    /// Whether another request should be read.
    pub(super) fn has_room(&self) -> bool {
        self.waiting.bytes < WAITING_BYTES_MAX
    }

    pub(super) fn take_request(
        &mut self,
        request: v1::SubscribeRequest,
        memory: Memory,
    ) -> Result<(), Error> {
        let Some(Kind::Ack(v1::Ack { positions, outputs })) = request.kind else {
            return Err(invalid("every request after the first must be an acknowledgement"));
        };
        let outputs = placement::check(&self.member.call, outputs, Purpose::Output)?;
        let resolve = |(index, position): (usize, &v1::RecordPosition)| {
            let partition = self.member.subscription.partition(&position.topic, position.partition);
            Ok((partition.ok_or(AckError::NotDelivered(index))?, Offset(position.offset)))
        };
        let positions: Result<Vec<_>, _> = positions.iter().enumerate().map(resolve).collect();
        let is_progress = positions
            .and_then(|positions| self.ledger.acknowledge(&positions, !outputs.is_empty()))
            .map_err(|error| invalid(error.to_string()))?;
        if is_progress {
            self.waiting_since = Instant::now();
        }
        if !outputs.is_empty() {
            self.waiting.bytes +=
                outputs.iter().map(|record| size_of::<NewRecord>() + record.size()).sum::<usize>();
            self.waiting.records.extend(outputs);
            self.waiting.memory.push(memory);
        }
        Ok(())
    }

    /// Sees each page before its records are delivered.
    pub(super) fn fetched(&mut self, page: &Page) {
        if page.records.is_empty() {
            self.ledger.pass(page.reader.partition, page.position());
        }
    }

    pub(super) fn can_deliver(&self, readers: &Readers) -> bool {
        readers.has_records() && self.ledger.credit() > 0
    }

    pub(super) fn awaits_acknowledgement(&self) -> bool {
        self.ledger.awaits_acknowledgement()
    }

    /// Errors: the caller has timed out.
    pub(super) fn tick(&mut self) -> Result<(), Error> {
        let (now, ack_timeout) = (Instant::now(), self.member.subscription.ack_timeout);
        if !self.has_room() {
            // Its acknowledgements are not being read.
            self.waiting_since = now;
        }
        if self.ledger.awaits_acknowledgement() && now >= self.waiting_since + ack_timeout {
            let why =
                format!("no record was acknowledged for {ack_timeout:?}, so the member has left its group");
            return Err(Error::new(ErrorCode::FencedMemberEpoch, why));
        }
        Ok(())
    }

    /// Whether the next commit may wait briefly, to cover more acknowledgements.
    pub(super) fn can_commit_later(&self) -> bool {
        self.waiting.records.is_empty() && self.ledger.is_worth_batching()
    }

    /// Called only while no commit runs.
    pub(super) fn begin_commit(&mut self) -> Option<Commit> {
        self.running = self.ledger.begin_commit()?;
        let offsets = self.running.iter().map(|(of, done)| (*of, done.next_offset)).collect();
        let (member, Outputs { records, memory, .. }) =
            (self.member.clone(), std::mem::take(&mut self.waiting));
        let commit = async move {
            let _memory = memory;
            member.commit(offsets, records).await
        };
        Some(commit.boxed())
    }

    /// Returns the last committed record of each partition.
    pub(super) fn committed(&mut self) -> Vec<(TopicPartition, Offset)> {
        self.ledger.committed(&self.running);
        self.running.iter().filter_map(|(of, done)| Some((*of, done.last_record?))).collect()
    }

    /// Whether a revoked partition can go to another member now.
    pub(super) fn release(&mut self, of: TopicPartition) -> bool {
        self.ledger.is_settled(of)
    }
}
