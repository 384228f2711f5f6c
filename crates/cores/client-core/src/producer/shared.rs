//! What all lanes of a producer share: the buffer's account, the order of batches, and what the shell is to do.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use semel_model::{Backoff, PartitionIndex, SplitMix64};

use super::{
    Acknowledged, Config, Failure, Mode, Output, Reason, Settled, Trouble,
    batch::{Packed, Pending},
};

/// Whose records a lane has.
#[derive(Clone, Debug)]
pub(super) struct Place {
    pub(super) topic: Arc<str>,
    pub(super) partition: PartitionIndex,
}

#[derive(Debug)]
pub(super) struct Shared<T> {
    pub(super) config: Config,
    pub(super) jitter: SplitMix64,
    pub(super) outputs: VecDeque<Output<T>>,
    /// Bytes of records that are not decided.
    pub(super) buffered: usize,
    next_ticket: u64,
    /// Batches that are not decided, by ticket, with how many parts each was split into.
    undecided: BTreeMap<u64, usize>,
    /// Batches that failed while they were being packed: they are told of when their bytes are back.
    away: BTreeMap<u64, (Pending<T>, Failure)>,
    /// In a transaction: why nothing of it can count any more.
    pub(super) doom: Option<Failure>,
    /// Whether the lanes have yet to hear of it.
    pub(super) doom_is_new: bool,
}

impl<T: Clone> Shared<T> {
    pub(super) fn new(config: Config, seed: u64) -> Self {
        let batch_bytes = config.batch_bytes.min(config.request_bytes_max);
        Self {
            config: Config { batch_bytes, ..config },
            jitter: SplitMix64::new(seed),
            outputs: VecDeque::new(),
            buffered: 0,
            next_ticket: 1,
            undecided: BTreeMap::new(),
            away: BTreeMap::new(),
            doom: None,
            doom_is_new: false,
        }
    }

    pub(super) fn backoff(&mut self, failures: u32) -> Duration {
        let backoff = Backoff { first: self.config.backoff_first, max: self.config.backoff_max };
        backoff.jittered(failures, self.jitter.next_u64())
    }

    /// Of a new batch.
    pub(super) fn ticket(&mut self) -> u64 {
        let ticket = self.next_ticket;
        self.next_ticket += 1;
        self.undecided.insert(ticket, 1);
        ticket
    }

    pub(super) fn next_ticket(&self) -> u64 {
        self.next_ticket
    }

    pub(super) fn oldest_undecided(&self) -> u64 {
        self.undecided.first_key_value().map_or(self.next_ticket, |(ticket, _)| *ticket)
    }

    /// A batch, or a part of one, was cut so many times.
    pub(super) fn split(&mut self, ticket: u64, cuts: usize) {
        if let Some(parts) = self.undecided.get_mut(&ticket) {
            *parts += cuts;
        }
    }

    pub(super) fn fail(
        &mut self,
        place: &Place,
        batch: Pending<T>,
        reason: Reason,
        trouble: Option<Trouble>,
    ) {
        let Place { topic, partition } = place.clone();
        let failure =
            Failure { topic, partition, reason, attempts: batch.attempts, uncertain: batch.doubt, trouble };
        if self.config.mode == Mode::Transactional && self.doom.is_none() {
            self.doom = Some(failure.clone());
            self.doom_is_new = true;
        }
        if batch.batch.is_none() {
            self.away.insert(batch.ticket, (batch, failure));
        } else {
            self.settle(batch, Err(failure));
        }
    }

    /// A batch that failed in the meantime has come back from packing.
    pub(super) fn late(&mut self, packed: Packed) {
        if let Some((mut batch, failure)) = self.away.remove(&packed.ticket) {
            batch.batch = packed.result.ok();
            self.settle(batch, Err(failure));
        }
    }

    pub(super) fn settle(&mut self, batch: Pending<T>, outcome: Result<Acknowledged, Failure>) {
        self.buffered = self.buffered.saturating_sub(batch.size);
        if let Some(parts) = self.undecided.get_mut(&batch.ticket) {
            *parts -= 1;
            if *parts == 0 {
                self.undecided.remove(&batch.ticket);
            }
        }
        let records = if outcome.is_err() { batch.batch } else { None };
        let (first, count, size) = (batch.first, batch.count, batch.size);
        let settled = Settled { token: batch.token, first, count, size, outcome, records };
        self.outputs.push_back(Output::Settled(settled));
    }
}
