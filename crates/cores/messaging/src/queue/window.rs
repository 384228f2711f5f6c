//! The state of each partition and record in a queue.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use semel_model::Offset;

use super::{Outcome, failures::Failures};

/// The uncommitted records of one partition.
pub(super) struct Window<R, O> {
    pub(super) entries: VecDeque<Entry<R, O>>,
    /// So many entries at the front are done.
    pub(super) done: usize,
    pub(super) bytes: usize,
    pub(super) in_flight: usize,
    /// The next offset after the entries that may have a record.
    pub(super) position: Offset,
    /// The key hashes of the entries that are not done.
    pub(super) keys: BTreeSet<(u32, Offset)>,
    /// Also for records that an earlier stream has failed on, and this one has not read yet.
    pub(super) failures: BTreeMap<Offset, Failures>,
    /// Whether it is listed for the next commit.
    pub(super) is_due: bool,
    /// Whether outputs of its first record were refused. That record is then committed alone.
    pub(super) has_refusal: bool,
    /// If the dead-letter copy of its first record was refused: when that commit is tried again. Until then `done` stays 0.
    pub(super) held_until: Option<Duration>,
    /// If it is revoked: when its last delivery expires.
    pub(super) revoked_until: Option<Duration>,
}

pub(super) struct Entry<R, O> {
    pub(super) offset: Offset,
    pub(super) arrival: u64,
    pub(super) key: Option<u32>,
    pub(super) record: R,
    pub(super) state: State<O>,
    /// Deliveries that timed out. Their handlers may still succeed.
    pub(super) expired: Vec<u64>,
}

pub(super) enum State<O> {
    /// Behind an earlier record with its key.
    Waiting,
    /// Its outputs found no memory, so it waits until all earlier records are done.
    Deferred,
    Delayed(Duration),
    Ready,
    Delivered {
        id: u64,
        deadline: Duration,
    },
    Done {
        id: u64,
        outcome: Outcome<O>,
    },
}

impl<R, O> Window<R, O> {
    pub(super) fn index_of(&self, offset: Offset) -> usize {
        self.entries.binary_search_by_key(&offset, |entry| entry.offset).expect("an admitted record")
    }

    pub(super) fn entry(&mut self, offset: Offset) -> &mut Entry<R, O> {
        let index = self.index_of(offset);
        &mut self.entries[index]
    }

    /// The oldest record with this key that is not done.
    pub(super) fn first_with(&self, key: u32) -> Option<Offset> {
        self.keys.range((key, Offset(0))..=(key, Offset(i64::MAX))).next().map(|(_, offset)| *offset)
    }
}
