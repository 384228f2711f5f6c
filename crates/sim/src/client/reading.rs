//! How a read_committed consumer reads: one fetch at a time, and only what counts.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;
use semel_model::{LeaderEpoch, Offset, ProducerId, TopicPartition};
use semel_partition::{Error, Isolation};
use semel_record::{Batch, Batches, ControlRecord, DecodeLimits};

use super::leader;
use crate::{
    broker::FETCH_BYTES,
    message::{Fetch, Fetched, Message},
    world::{NodeId, StreamId, World},
};

pub(super) struct Reading {
    me: NodeId,
    streams: BTreeMap<NodeId, StreamId>,
    leader_epochs: BTreeMap<TopicPartition, LeaderEpoch>,
    out: Option<Out>,
}

struct Out {
    call: u64,
    id: TopicPartition,
    position: Offset,
    stream: StreamId,
    deadline: Duration,
}

/// What was read.
pub(super) struct Read {
    pub(super) id: TopicPartition,
    pub(super) from: Offset,
    /// Exclusive.
    pub(super) to: Offset,
    /// Whether any record counts.
    pub(super) is_any: bool,
}

impl Reading {
    pub(super) fn new(me: NodeId) -> Self {
        Self { me, streams: BTreeMap::new(), leader_epochs: BTreeMap::new(), out: None }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.out.is_none()
    }

    pub(super) fn give_up(&mut self) {
        self.out = None;
    }

    /// False if nobody is known to lead.
    pub(super) fn fetch(&mut self, id: TopicPartition, position: Offset, world: &mut World) -> bool {
        let known = self.leader_epochs.get(&id).copied().unwrap_or(LeaderEpoch::NONE);
        let Some((to, leader_epoch)) = leader(id, known, world) else { return false };
        self.leader_epochs.insert(id, leader_epoch);
        let stream = *self.streams.entry(to).or_insert_with(|| world.open(self.me, to));
        let call = world.number();
        let deadline = world.now + world.settings.request_timeout;
        self.out = Some(Out { call, id, position, stream, deadline });
        let leader_epoch = Some(leader_epoch);
        let isolation = Isolation::ReadCommitted;
        let (max_bytes, wait) = (FETCH_BYTES, Duration::ZERO);
        let fetch = Fetch { call, partition: id, offset: position, leader_epoch, isolation, max_bytes, wait };
        world.send(self.me, stream, Message::Fetch(fetch));
        true
    }

    pub(super) fn tend(&mut self, world: &mut World) {
        if let Some(out) = &self.out
            && out.deadline <= world.now
        {
            let stream = out.stream;
            world.close(self.me, stream);
            self.broken(stream);
        }
    }

    /// What the answer brings; `None` if that is nothing.
    pub(super) fn fetched(
        &mut self,
        call: u64,
        answer: Result<Fetched, Error>,
        world: &mut World,
    ) -> Option<Read> {
        let Out { id, position, .. } = self.out.take_if(|out| out.call == call)?;
        let fetched = match answer {
            Ok(fetched) => fetched,
            Err(error) => {
                if matches!(error, Error::OffsetOutOfRange { .. }) {
                    let seen = format!("a reader at {position} was told: {error}");
                    world.truth.fail("3: the log only moves forward for a consumer", Some(id), seen);
                }
                return None;
            }
        };
        if fetched.batches.is_empty() {
            return None;
        }
        let batches = committed_batches(fetched.batches, fetched.aborted);
        let seen: BTreeSet<_> = batches.iter().map(|batch| batch.header.base_offset).collect();
        world.truth.read_committed(id, position, fetched.next_offset, &seen);
        Some(Read { id, from: position, to: fetched.next_offset, is_any: !seen.is_empty() })
    }

    pub(super) fn broken(&mut self, stream: StreamId) {
        self.streams.retain(|_, one| *one != stream);
        self.out.take_if(|out| out.stream == stream);
    }
}

/// The batches of a fetch, without markers and aborted transactions.
pub(super) fn committed_batches(batches: Bytes, mut aborted: Vec<(ProducerId, Offset)>) -> Vec<Batch> {
    aborted.sort_unstable_by_key(|(_, first_offset)| *first_offset);
    let mut aborted = aborted.into_iter().peekable();
    let mut hidden: BTreeSet<ProducerId> = BTreeSet::new();
    let mut committed = Vec::new();
    for batch in Batches::new(batches).flatten() {
        let header = &batch.header;
        while let Some((producer, _)) = aborted.next_if(|(_, first)| *first <= header.last_offset()) {
            hidden.insert(producer);
        }
        if header.attributes.is_control() {
            if let Ok(Some(ControlRecord::EndTransaction(_))) =
                ControlRecord::of(&batch, &DecodeLimits::default())
            {
                hidden.remove(&header.producer_id);
            }
        } else if !header.attributes.is_transactional() || !hidden.contains(&header.producer_id) {
            committed.push(batch);
        }
    }
    committed
}
