//! Acknowledgements with outputs. A job's row is freed in the transaction of its outputs, and is frozen until that is decided.
//!
//! A writer's acknowledgements share one transaction at a time. One that fails is split, and its parts run beside the later ones, so
//! a refused output or an offline partition holds up only its own job.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use semel_model::Timestamp;

use super::{
    Item, Outcome, Queue, Receipt, Reply,
    format::{Cause, Key, Phase, Slot},
};

/// Of the outputs of one transaction, unless it has one acknowledgement.
const TRANSACTION_BYTES: usize = 4 << 20;
const TRANSACTION_ACKS: usize = 10_000;
/// The parts of a failed transaction.
const PARTS: usize = 8;
/// The parts that a writer runs at a time.
const PARTS_AT_ONCE: usize = 16;

/// A transaction to run.
#[derive(Debug)]
pub struct Transaction<O> {
    /// For its result.
    pub id: u64,
    /// Appended to the state topic with empty values, by the leader that loaded the queue, and before EndTxn.
    pub freed: Vec<Key>,
    /// Of each acknowledgement.
    pub outputs: Vec<O>,
}

/// Why a transaction is certainly not committed. After an unknown outcome the queue must be loaded again.
#[derive(Clone, Copy, Debug)]
pub enum Abort<'a> {
    /// An output was refused, with this error.
    Refused(&'a str),
    /// The same outputs may succeed later. The job shows this error meanwhile.
    Unavailable(&'a str),
}

pub(super) struct Transactions<O> {
    writers: BTreeMap<Arc<str>, Writer<O>>,
    running: BTreeMap<u64, Running<O>>,
    /// Jobs whose outputs could not be stored. They share no further transaction.
    pub(super) stalled: BTreeSet<Slot>,
    last_id: u64,
}

struct Ack<O> {
    item: Item,
    receipt: Receipt,
    outputs: O,
    bytes: usize,
}

struct Writer<O> {
    waiting: Vec<Ack<O>>,
    parts: VecDeque<Vec<Ack<O>>>,
    is_running: bool,
    parts_running: usize,
}

struct Running<O> {
    writer: Arc<str>,
    is_part: bool,
    acks: Vec<Ack<O>>,
}

impl<O> Default for Transactions<O> {
    fn default() -> Self {
        Self { writers: BTreeMap::new(), running: BTreeMap::new(), stalled: BTreeSet::new(), last_id: 0 }
    }
}

impl<O> Queue<O> {
    pub(super) fn freeze(
        &mut self,
        item: Item,
        receipt: Receipt,
        outputs: O,
        bytes: usize,
        writer: Arc<str>,
    ) {
        self.table.update(receipt.slot, |row| row.is_frozen = true);
        let new =
            || Writer { waiting: Vec::new(), parts: VecDeque::new(), is_running: false, parts_running: 0 };
        let writer = self.transactions.writers.entry(writer).or_insert_with(new);
        let ack = Ack { item, receipt, outputs, bytes };
        if self.transactions.stalled.contains(&receipt.slot) {
            writer.parts.push_back(vec![ack]);
        } else {
            writer.waiting.push(ack);
        }
    }

    /// The next transaction that can begin.
    pub fn begin_transaction(&mut self) -> Option<Transaction<O>>
    where
        O: Clone,
    {
        let mut writers = std::mem::take(&mut self.transactions.writers);
        let next =
            writers.iter_mut().find_map(|(name, writer)| Some((name.clone(), self.next_acks(writer)?)));
        self.transactions.writers = writers;
        let (writer, (is_part, acks)) = next?;
        self.transactions.last_id += 1;
        let transaction = Transaction {
            id: self.transactions.last_id,
            freed: acks.iter().flat_map(|ack| self.keys_of(ack.receipt.slot)).collect(),
            outputs: acks.iter().map(|ack| ack.outputs.clone()).collect(),
        };
        self.transactions.running.insert(transaction.id, Running { writer, is_part, acks });
        Some(transaction)
    }

    /// Takes the result of a transaction. Returns the settlement that has failed by it, if one has.
    pub fn transaction_ended(
        &mut self,
        now: Timestamp,
        id: u64,
        result: Result<(), Abort<'_>>,
    ) -> Option<Item> {
        let Running { writer: name, is_part, mut acks } =
            self.transactions.running.remove(&id).expect("it has begun");
        let writer =
            self.transactions.writers.get_mut(&name).expect("a writer stays while it runs a transaction");
        if is_part {
            writer.parts_running -= 1;
        } else {
            writer.is_running = false;
        }
        if result.is_err() && acks.len() > 1 {
            let size = acks.len().div_ceil(PARTS);
            while !acks.is_empty() {
                writer.parts.push_back(acks.split_off(acks.len().saturating_sub(size)));
            }
        }
        if writer.waiting.is_empty()
            && writer.parts.is_empty()
            && !writer.is_running
            && writer.parts_running == 0
        {
            self.transactions.writers.remove(&name);
        }
        if let Err(abort) = result {
            return acks.pop().map(|ack| self.thaw(now.get(), &ack, abort));
        }
        for Ack { item, receipt, .. } in acks {
            self.forget(receipt.slot);
            self.attempts.finished += 1;
            self.replies.push(Reply::Settled(item, Outcome::Applied));
        }
        None
    }

    /// A plain write may be appended again, behind the transaction, and would then bring its job back. So a slot waits for that.
    fn next_acks(&self, writer: &mut Writer<O>) -> Option<(bool, Vec<Ack<O>>)> {
        let is_free = |ack: &Ack<O>| !self.is_writing(ack.receipt.slot);
        if writer.parts_running < PARTS_AT_ONCE
            && let Some(at) = writer.parts.iter().position(|part| part.iter().all(is_free))
        {
            writer.parts_running += 1;
            return Some((true, writer.parts.remove(at)?));
        }
        if writer.is_running {
            return None;
        }
        let (mut bytes, mut count) = (0, 0);
        let fits = |ack: &mut Ack<O>| {
            let fits = (count == 0 || bytes + ack.bytes <= TRANSACTION_BYTES && count < TRANSACTION_ACKS)
                && is_free(ack);
            if fits {
                (bytes, count) = (bytes + ack.bytes, count + 1);
            }
            fits
        };
        let acks: Vec<_> = writer.waiting.extract_if(.., fits).collect();
        writer.is_running = !acks.is_empty();
        writer.is_running.then_some((false, acks))
    }

    fn thaw(&mut self, now: i64, &Ack { item, receipt, .. }: &Ack<O>, abort: Abort<'_>) -> Item {
        let (slot, until) = (receipt.slot, now + self.table.policy.lease_ms);
        let is_leased = self.table.get(slot).is_some_and(|row| row.is_leased_by(receipt));
        self.table.update(slot, |row| row.is_frozen = false);
        let outcome = match abort {
            Abort::Refused(error) => {
                if is_leased {
                    self.fail(now, slot, (Cause::Other, error), None, false);
                }
                Outcome::OutputRefused
            }
            Abort::Unavailable(error) => {
                if self.transactions.stalled.insert(slot) {
                    self.note_error(slot, receipt.id, error);
                }
                if self.table.get(slot).is_some_and(|row| row.phase == Phase::Leased) {
                    self.change(slot, |row| (row.at, row.is_excused) = (row.at.max(until), is_leased));
                }
                Outcome::Retry
            }
        };
        self.staged.replies.push(Reply::Settled(item, outcome));
        item
    }
}
