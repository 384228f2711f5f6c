//! Invariants 5 to 8: what becomes of transactions, as the partitions' logs and the transactions' own log tell it.
//!
//! Each transaction that a client runs is an attempt with a number of its own, which stands in every record that it writes and
//! beside every offset that it commits. So a record that got into another transaction shows.

use std::collections::{BTreeMap, BTreeSet};

use semel_group::{Group, Record as GroupRecord};
use semel_model::{Offset, ProducerEpoch, ProducerId, TopicPartition};
use semel_record::{Batch, ControlRecord, DecodeLimits, Outcome};
use semel_rsm::{Entry, Stored as _};
use semel_txn::{Record, State, Transactions as Machine};

use super::Truth;

/// One transaction of one client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct AttemptId(pub(crate) u64);

/// What a client has written when it asks for a commit.
#[derive(Clone, Debug, Default)]
pub(crate) struct Wrote {
    /// How many records in each partition, committed offsets included.
    pub(crate) records: BTreeMap<TopicPartition, i64>,
    /// What it has consumed for it: from and to (exclusive).
    pub(crate) consumed: BTreeMap<TopicPartition, (Offset, Offset)>,
}

#[derive(Debug, Default)]
pub(super) struct Transactions {
    attempts: BTreeMap<AttemptId, Attempt>,
    /// Without a marker yet.
    open: BTreeMap<(TopicPartition, ProducerId), Open>,
    /// Base offsets of transactional batches whose fate is known, and whether they count.
    fates: BTreeMap<TopicPartition, BTreeMap<Offset, bool>>,
    /// What the transactions' log says of each producer id.
    decided: BTreeMap<ProducerId, State>,
    /// Epochs that are over, with where partitions ended then.
    fenced: BTreeMap<ProducerId, (ProducerEpoch, BTreeMap<TopicPartition, Offset>)>,
    /// How far the source was consumed by committed transactions.
    pub(super) consumed: BTreeMap<TopicPartition, Offset>,
    pub(super) committed: u64,
}

impl Transactions {
    /// Whether the batch that begins there counts.
    pub(super) fn is_committed(&self, id: TopicPartition, base_offset: Offset) -> bool {
        let fate = self.fates.get(&id).and_then(|fates| fates.get(&base_offset));
        // A replica that starts from a snapshot goes by markers that are not replicated yet. They tell a durable decision.
        fate.copied().unwrap_or_else(|| {
            self.open.iter().any(|((partition, producer), open)| {
                *partition == id
                    && open.batches.contains(&base_offset)
                    && self.decided.get(producer) == Some(&State::PrepareCommit)
            })
        })
    }
}

#[derive(Debug, Default)]
struct Attempt {
    /// Set when its client asked for a commit.
    wrote: Option<Wrote>,
    /// Its client was told that it is committed.
    is_promised: bool,
    /// Where it has ended, and how.
    ended: BTreeMap<TopicPartition, bool>,
}

#[derive(Debug, Default)]
struct Open {
    records: BTreeMap<AttemptId, i64>,
    batches: Vec<Offset>,
}

impl Truth {
    /// A client is about to ask for the commit of all this.
    pub(crate) fn wants(&mut self, attempt: AttemptId, wrote: Wrote) {
        self.transactions.attempts.entry(attempt).or_default().wrote = Some(wrote);
    }

    /// Invariant 6: a client was told that its transaction is committed.
    pub(crate) fn promised(&mut self, attempt: AttemptId) {
        let known = self.transactions.attempts.entry(attempt).or_default();
        known.is_promised = true;
        if let Some((id, _)) = known.ended.iter().find(|(_, committed)| !**committed) {
            let id = *id;
            let seen = format!("{attempt:?} was acknowledged as committed, and is aborted");
            self.fail("6: a decided transaction finishes in the decided direction", Some(id), seen);
        }
    }

    /// How many transactions were committed everywhere, and what is still undecided.
    pub(crate) fn transactions(&self) -> (u64, Option<String>) {
        let open = self.transactions.open.iter().next();
        let promised = self.transactions.attempts.iter().find(|(_, attempt)| {
            attempt.is_promised
                && attempt.wrote.as_ref().is_some_and(|wrote| wrote.records.len() != attempt.ended.len())
        });
        let undecided = open.map(|((id, producer), open)| {
            format!("producer {producer} has {open:?} open in partition {}", id.partition)
        });
        let unfinished =
            promised.map(|(id, attempt)| format!("{id:?} is not committed everywhere: {attempt:?}"));
        (self.transactions.committed, undecided.or(unfinished))
    }

    /// Whether a coordinator has markers left to write, as ListTransactions would show.
    pub(crate) fn has_unfinished_transactions(&self) -> bool {
        self.transactions
            .decided
            .values()
            .any(|state| matches!(state, State::Ongoing | State::PrepareCommit | State::PrepareAbort))
    }

    /// How far committed transactions have consumed a partition.
    pub(crate) fn consumed(&self, id: TopicPartition) -> Offset {
        self.transactions.consumed.get(&id).copied().unwrap_or(Offset::ZERO)
    }

    /// Looks at a batch of a transaction, a marker, or the transactions' own log.
    pub(super) fn look(&mut self, id: TopicPartition, batch: &Batch) {
        if batch.header.attributes.is_control() {
            if let Ok(Some(ControlRecord::EndTransaction(marker))) =
                ControlRecord::of(batch, &DecodeLimits::default())
            {
                self.marked(id, batch, marker.outcome == Outcome::Commit);
            }
        } else if id.topic == self.topics.transactions {
            self.look_at_decisions(batch);
        } else {
            self.written(id, batch);
        }
    }

    fn written(&mut self, id: TopicPartition, batch: &Batch) {
        let (producer, epoch) = (batch.header.producer_id, batch.header.producer_epoch);
        let base_offset = batch.header.base_offset;
        if let Some((fenced, ends)) = self.transactions.fenced.get(&producer)
            && epoch < *fenced
            && ends.get(&id).is_none_or(|end| base_offset >= *end)
        {
            let seen =
                format!("producer {producer} wrote at {base_offset} in epoch {epoch}, {fenced} had begun");
            return self.fail("7: no record of a fenced epoch enters a partition", Some(id), seen);
        }
        let is_offset = id.topic == self.topics.groups;
        let mut attempts = Vec::new();
        let payload = batch.payload(&DecodeLimits::default());
        for view in payload.iter().flat_map(|payload| payload.views()).flatten() {
            attempts.push(if is_offset {
                attempt_of_offset(producer, epoch, view.key, view.value)
            } else {
                attempt_of_record(view.value)
            });
        }
        let open = self.transactions.open.entry((id, producer)).or_default();
        open.batches.push(base_offset);
        for attempt in attempts {
            let Some(attempt) = attempt else {
                return self.fail("what is sent arrives", Some(id), format!("at {base_offset}: {batch:?}"));
            };
            let records = open.records.entry(attempt).or_default();
            // Offsets are sent again when nobody knows whether they came.
            *records = if is_offset { 1 } else { *records + 1 };
        }
        if open.records.len() > 1 {
            let seen = format!("producer {producer} has {open:?} open");
            self.fail("7: no late request of an ended transaction joins the next one", Some(id), seen);
        }
    }

    /// Invariants 5, 6 and 8: a marker ends in its partition what one client wrote, all of it, as everywhere else.
    fn marked(&mut self, id: TopicPartition, batch: &Batch, commit: bool) {
        let producer = batch.header.producer_id;
        let Some(open) = self.transactions.open.remove(&(id, producer)) else { return };
        let fates = self.transactions.fates.entry(id).or_default();
        fates.extend(open.batches.iter().map(|offset| (*offset, commit)));
        let decision = self.transactions.decided.get(&producer).copied();
        let decided = if commit { State::PrepareCommit } else { State::PrepareAbort };
        if decision != Some(decided) {
            let seen = format!(
                "producer {producer} has a marker at {} that says commit: {commit}, and the decision is {decision:?}",
                batch.header.base_offset
            );
            return self.fail("6: a decided transaction finishes in the decided direction", Some(id), seen);
        }
        for (number, records) in open.records {
            let attempt = self.transactions.attempts.entry(number).or_default();
            attempt.ended.insert(id, commit);
            let elsewhere = attempt.ended.values().any(|other| *other != commit);
            let wrote = attempt.wrote.clone();
            if elsewhere || attempt.is_promised && !commit {
                let seen = format!("{number:?} ended with commit: {commit}, elsewhere {attempt:?}");
                return self.fail("5: all of a transaction counts or none of it", Some(id), seen);
            }
            if !commit {
                continue;
            }
            let expected = wrote.as_ref().and_then(|wrote| wrote.records.get(&id));
            if expected != Some(&records) {
                let seen =
                    format!("{number:?} is committed with {records} records, its client wrote {wrote:?}");
                return self.fail("5: all of a transaction counts or none of it", Some(id), seen);
            }
            if id.topic == self.topics.groups {
                self.transactions.committed += 1;
                for (source, (from, to)) in wrote.into_iter().flat_map(|wrote| wrote.consumed) {
                    self.consume(source, number, from, to);
                }
            }
        }
    }

    /// Invariants 8 and 11: each record of the source is consumed once. Whoever consumes a partition begins where the last
    /// committed transaction ended.
    fn consume(&mut self, source: TopicPartition, attempt: AttemptId, from: Offset, to: Offset) {
        let known = self.transactions.consumed.insert(source, to).unwrap_or(Offset::ZERO);
        if known != from {
            let seen = format!("{attempt:?} has consumed {from}..{to}, the last one ended at {known}");
            self.fail("8: offsets count exactly when their transaction's records do", Some(source), seen);
        }
    }

    /// Invariant 6, from the transactions' own log: what is complete has no records without a marker.
    fn look_at_decisions(&mut self, batch: &Batch) {
        let payload = batch.payload(&DecodeLimits::default());
        for view in payload.iter().flat_map(|payload| payload.views()).flatten() {
            let Some(key) = view.key.map(<[u8]>::to_vec) else { continue };
            let entry = Entry::Plain { key, value: view.value.map(<[u8]>::to_vec) };
            let Ok(Some(Record::Put { id, transaction })) = Machine::decode(entry) else { continue };
            let (producer, state) = (transaction.producer, transaction.state);
            let before = self.transactions.decided.insert(producer.id, state);
            let turned = matches!(
                (before, state),
                (Some(State::PrepareCommit), State::PrepareAbort | State::CompleteAbort)
                    | (Some(State::PrepareAbort), State::PrepareCommit | State::CompleteCommit)
            );
            if turned {
                let seen = format!("{id} was in {before:?} and is in {state}");
                return self.fail("6: a decided transaction finishes in the decided direction", None, seen);
            }
            if matches!(state, State::PrepareCommit | State::PrepareAbort | State::Ongoing) {
                continue;
            }
            let left = self.transactions.open.keys().find(|(_, owner)| *owner == producer.id).copied();
            if let Some((partition, _)) = left {
                let seen =
                    format!("{id} is in {state}, producer {} has records without a marker", producer.id);
                return self.fail(
                    "6: a transaction is over when it is marked everywhere",
                    Some(partition),
                    seen,
                );
            }
            let ends = self.partitions.keys().map(|id| (*id, self.end(*id))).collect();
            let fenced = self.transactions.fenced.get(&producer.id);
            if fenced.is_none_or(|(known, _)| *known < producer.epoch) {
                self.transactions.fenced.insert(producer.id, (producer.epoch, ends));
            }
        }
    }

    /// Invariant 5: a read_committed reader at `position` sees all that is committed up to `next`, and nothing else.
    pub(crate) fn read_committed(
        &mut self,
        id: TopicPartition,
        position: Offset,
        next: Offset,
        seen: &BTreeSet<Offset>,
    ) {
        let Some(known) = self.partitions.get(&id) else { return };
        let from = known.batches.partition_point(|batch| batch.base_offset < position);
        let nothing = BTreeMap::new();
        let fates = self.transactions.fates.get(&id).unwrap_or(&nothing);
        let mut expected = BTreeSet::new();
        for batch in known.batches[from..].iter().take_while(|batch| batch.base_offset < next) {
            if !batch.is_data {
                continue;
            }
            match fates.get(&batch.base_offset) {
                _ if !batch.is_transactional => drop(expected.insert(batch.base_offset)),
                Some(true) => drop(expected.insert(batch.base_offset)),
                Some(false) => {}
                None => {
                    let seen = format!("a reader got to {next}, {batch:?} is undecided");
                    return self.fail("5: no reader gets past an undecided transaction", Some(id), seen);
                }
            }
        }
        if expected != *seen {
            let seen = format!("a reader at {position} got {seen:?} up to {next}, committed is {expected:?}");
            self.fail("5: readers see what is committed and nothing else", Some(id), seen);
        }
    }
}

/// As the client writes it.
fn attempt_of_record(value: Option<&[u8]>) -> Option<AttemptId> {
    let bytes = value?.get(..8)?.try_into().ok()?;
    Some(AttemptId(u64::from_be_bytes(bytes)))
}

fn attempt_of_offset(
    producer_id: ProducerId,
    producer_epoch: ProducerEpoch,
    key: Option<&[u8]>,
    value: Option<&[u8]>,
) -> Option<AttemptId> {
    let (key, value) = (key?.to_vec(), value.map(<[u8]>::to_vec));
    let entry = Entry::InTransaction { producer_id, producer_epoch, key, value };
    match Group::decode(entry) {
        Ok(Some(GroupRecord::TxnOffset { offset, .. })) => offset.metadata.parse().ok().map(AttemptId),
        _ => None,
    }
}
