//! Subscribe: an acknowledgement covers a record and all before it. Each commit has all that arrived while the one before it ran.

use std::sync::Arc;

use futures::FutureExt as _;
use prost::Message as _;
use semel_messaging::ledger::{self, AckError, Ledger};
use semel_model::{Offset, TopicPartition};
use semel_proto::v1::{self, Error, ErrorCode, subscribe_request::Kind};
use tokio::time::Instant;

use super::{
    End, RESPONSE_BYTES,
    member::Member,
    mode::{Commit, CommitError, Mode, Notices},
    no_subscription,
    reader::Page,
    readers::Readers,
    status,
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

pub(crate) struct Cumulative {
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
    fn deliver(&mut self, readers: &mut Readers) -> Vec<v1::ReceivedRecord> {
        let (mut records, mut bytes) = (Vec::new(), 0);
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
}

impl Mode for Cumulative {
    type Request = v1::SubscribeRequest;
    type Response = v1::SubscribeResponse;

    async fn open(call: Call, first: Self::Request) -> Result<(Self, Arc<Member>), Error> {
        let Some(Kind::Subscription(subscription)) = first.kind else { return Err(no_subscription()) };
        let subscription = Subscription::new(&call, subscription).await?;
        let member = Arc::new(Member::new(call, subscription)?);
        let mode = Self {
            member: member.clone(),
            ledger: Ledger::new(member.subscription.max_in_flight),
            waiting: Outputs::default(),
            running: ledger::Commit::new(),
            waiting_since: Instant::now(),
        };
        Ok((mode, member))
    }

    fn has_room(&self) -> bool {
        self.waiting.bytes < WAITING_BYTES_MAX
    }

    fn take_request(&mut self, request: Self::Request, memory: Memory) -> Result<(), Error> {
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

    fn fetched(&mut self, page: &Page) {
        if page.records.is_empty() {
            self.ledger.pass(page.reader.partition, page.position());
        }
    }

    fn prepare(&mut self, readers: &mut Readers) -> bool {
        readers.has_records() && self.ledger.credit() > 0
    }

    fn response(
        &mut self,
        readers: Option<&mut Readers>,
        Notices { committed, assignment }: Notices,
    ) -> Self::Response {
        if !self.ledger.awaits_acknowledgement() {
            self.waiting_since = Instant::now();
        }
        let records = readers.filter(|_| self.ledger.credit() > 0).map(|readers| self.deliver(readers));
        v1::SubscribeResponse { records: records.unwrap_or_default(), committed, assignment }
    }

    fn awaits_acknowledgement(&self) -> bool {
        self.ledger.awaits_acknowledgement()
    }

    fn tick(&mut self, _: &mut Readers) -> Result<(), Error> {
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

    fn can_commit_later(&self) -> bool {
        self.waiting.records.is_empty() && self.ledger.is_worth_batching()
    }

    fn begin_commit(&mut self) -> Option<Commit> {
        self.running = self.ledger.begin_commit()?;
        let offsets = self.running.iter().map(|(of, done)| (*of, done.next_offset, String::new())).collect();
        let (member, Outputs { records, memory, .. }) =
            (self.member.clone(), std::mem::take(&mut self.waiting));
        let commit = async move {
            let _memory = memory;
            member.commit(offsets, records).await
        };
        Some(commit.boxed())
    }

    fn committed(&mut self) -> Vec<(TopicPartition, Offset)> {
        self.ledger.committed(&self.running);
        self.running.iter().filter_map(|(of, done)| Some((*of, done.last_record?))).collect()
    }

    fn commit_failed(&mut self, failure: CommitError) -> Result<(), End> {
        Err(End::Failed(status(failure.error)))
    }

    fn release(&mut self, of: TopicPartition) -> bool {
        self.ledger.is_settled(of)
    }
}
