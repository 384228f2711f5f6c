//! A stream's commits: one at a time, each with all that was acknowledged while the one before it ran.

use std::{collections::BTreeMap, sync::Arc};

use futures::{FutureExt as _, future::BoxFuture};
use semel_model::{Offset, TopicPartition};
use semel_proto::v1::{self, Error};

use super::{
    ledger::{Commit, Ledger},
    member::Member,
};
use crate::{admission::Memory, placement::NewRecord};

/// Bytes of outputs that may wait for the next commit; beyond them no acknowledgement is read.
const WAITING_BYTES_MAX: usize = 4 << 20;

pub(super) struct Commits {
    member: Arc<Member>,
    waiting: Outputs,
    running: Option<BoxFuture<'static, Result<Commit, Error>>>,
    /// The last committed record of each partition, until the caller is told.
    unconfirmed: BTreeMap<TopicPartition, Offset>,
}

#[derive(Default)]
struct Outputs {
    records: Vec<NewRecord>,
    bytes: usize,
    /// The broker's memory that their requests were admitted with.
    memory: Vec<Memory>,
}

impl Commits {
    pub(super) fn new(member: Arc<Member>) -> Self {
        Self { member, waiting: Outputs::default(), running: None, unconfirmed: BTreeMap::new() }
    }

    pub(super) const fn has_room(&self) -> bool {
        self.waiting.bytes < WAITING_BYTES_MAX
    }

    /// Adds the outputs of an acknowledgement that the ledger has taken.
    pub(super) fn add_outputs(&mut self, records: Vec<NewRecord>, memory: Memory) {
        if !records.is_empty() {
            self.waiting.bytes +=
                records.iter().map(|record| size_of::<NewRecord>() + record.size()).sum::<usize>();
            self.waiting.records.extend(records);
            self.waiting.memory.push(memory);
        }
    }

    /// Begins a commit if one is due and none runs; whether one runs now.
    pub(super) fn begin(&mut self, ledger: &mut Ledger) -> bool {
        if self.running.is_none()
            && let Some(commit) = ledger.begin_commit()
        {
            let (member, Outputs { records, memory, .. }) =
                (self.member.clone(), std::mem::take(&mut self.waiting));
            let running = async move {
                let offsets =
                    commit.iter().map(|(of, acknowledged)| (*of, acknowledged.next_offset)).collect();
                member.commit(offsets, records).await?;
                drop(memory);
                Ok(commit)
            };
            self.running = Some(running.boxed());
        }
        self.running.is_some()
    }

    /// Waits for the commit that runs. Safe to cancel. After an error nothing more may be committed: it would pass over these records.
    pub(super) async fn finish(&mut self) -> Result<Commit, Error> {
        let Some(running) = &mut self.running else { return std::future::pending().await };
        let result = running.await;
        self.running = None;
        let commit = result?;
        self.unconfirmed
            .extend(commit.iter().filter_map(|(of, acknowledged)| Some((*of, acknowledged.last_record?))));
        Ok(commit)
    }

    /// Commits all that is acknowledged.
    pub(super) async fn flush(&mut self, ledger: &mut Ledger) -> Result<(), Error> {
        while self.begin(ledger) {
            self.finish().await?;
        }
        Ok(())
    }

    pub(super) fn has_confirmations(&self) -> bool {
        !self.unconfirmed.is_empty()
    }

    pub(super) fn take_confirmations(&mut self) -> Vec<v1::RecordPosition> {
        let confirmed = std::mem::take(&mut self.unconfirmed).into_iter();
        confirmed.map(|(of, offset)| self.member.subscription.position(of, offset)).collect()
    }
}
