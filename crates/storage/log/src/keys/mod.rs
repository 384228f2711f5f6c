//! The index of a partition's idempotency keys: which record brought a key, for as long as its window lasts.
//!
//! It follows from the log on every replica, so a new leader has nothing to load. The latest keys are in a hash table, the tail.
//! [Sealing](KeyIndex::seal) writes them to a run: an immutable file, sorted by key, with a Bloom filter. [Merging](KeyIndex::merge)
//! keeps the runs few. A manifest lists them and says up to which offset they are complete; a start replays the log from there.
//!
//! Invariants:
//! - No record leaves the log before its key is sealed.
//! - A key is found until its window has passed, unless its record was truncated or its transaction aborted.
//! - A lookup that meets damage fails: it never says that a key is new.
//! - Memory stays within the node's [`KeyBudget`], but for one batch per partition: at the bound an append seals first.
//!
//! The [`PartitionLog`](crate::PartitionLog) keeps its index in step, see [`keep_keys`](crate::PartitionLog::keep_keys). Sealing,
//! merging and copying need no lock of the log. An index has two of its own: `folder` is held while files change, and `state`, which is
//! taken second, never while anything is written.

mod ahead;
mod budget;
mod chunks;
mod folder;
mod format;
mod held;
mod lifecycle;
mod log;
mod manifest;
mod merge;
mod positions;
mod replay;
mod run;
mod scrub;
mod seal;
mod tail;
mod transactions;
mod transfer;
mod writer;

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

use semel_env::{Disk, blocking};
use semel_model::{LeaderEpoch, Millis, Offset, ProducerId, Regression, Timestamp};
use semel_record::{BatchHeader, idempotency::KeyedRecord};

pub use self::held::{HeldKeys, HeldRun, first_remembered_offset};
pub use self::{
    budget::{KeyBudget, KeyLimits, KeysFull},
    log::KeyStart,
    transfer::{KeyExport, KeyImport},
};
use self::{
    folder::Folder,
    format::{Block, Entry},
    manifest::{OpenManifest, Run},
    tail::Tail,
    transactions::Transactions,
};
pub(crate) use self::{folder::is_key_file, log::Keys};
use crate::StorageError;

/// The idempotency keys of one replica.
#[derive(Debug)]
pub struct KeyIndex<D: Disk> {
    budget: Arc<KeyBudget>,
    has_reserve: AtomicBool,
    folder: Mutex<Folder<D>>,
    state: Mutex<State<D>>,
}

#[derive(Debug)]
struct State<D: Disk> {
    // Persisted. Changed only by the holder of the folder.
    sealed: OpenManifest<D>,
    // Replayed from the log.
    /// The tail that is being sealed; there is none unless somebody holds the folder.
    frozen: Option<Arc<Tail>>,
    tail: Tail,
    transactions: Transactions,
    /// Where the next batch is expected; beyond the log's end after an import.
    end: Offset,
    // In memory.
    /// The topic's setting.
    window: Millis,
    log_start_offset: Offset,
    /// The batches that a start would replay: since when, and their size.
    unsealed: Option<(Timestamp, u64)>,
    /// The manifest on disk would mislead a start if the log grew: it has to be written first.
    is_unrecorded: bool,
    /// The last seal has failed, and records wait for it to be deleted.
    holds_records_back: bool,
    /// The runs for whose damage the manifest was written last.
    recorded_damage: Vec<u64>,
    /// Counts the changes after which a merge or an export that began before is void.
    generation: u64,
    /// The leadership whose keys were imported last.
    imported_in: LeaderEpoch,
}

/// The record that a key was stored with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Original {
    /// The position of the key among those that were looked up.
    pub index: usize,
    /// Of the record, which may have left the log since.
    pub offset: Offset,
    /// See [`KeyedRecord::content`].
    pub content: u64,
    /// Its producer, if it is part of a transaction that has no marker yet.
    pub open_transaction: Option<ProducerId>,
}

/// The size of an index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyStats {
    /// Entries, with those of expired and aborted keys that were not removed yet.
    pub keys: u64,
    /// Files of sealed keys.
    pub runs: usize,
    /// The memory of the keys that are not sealed.
    pub tail_bytes: u64,
    /// The size of its filters, in memory or not.
    pub filter_bytes: u64,
}

impl<D: Disk> KeyIndex<D> {
    /// The originals of those `records` whose keys are known, in their order. Reads the disk for sealed keys that may be there.
    ///
    /// Errors: the disk's, or a run that could hold a key is damaged.
    pub fn find(&self, records: &[KeyedRecord], now: Timestamp) -> Result<Vec<Original>, StorageError> {
        let state = self.state();
        let mut found = BTreeMap::new();
        let original = |index: usize, entry: Entry, end: Offset, window: Millis| {
            if entry.offset < end && !entry.is_expired(window, now) && !state.transactions.is_aborted(&entry)
            {
                let open_transaction = state.transactions.is_open(&entry).then_some(entry.producer_id);
                let Entry { offset, content, .. } = entry;
                return Some((index, Original { index, offset, content, open_transaction }));
            }
            None
        };
        let window = state.window.max(state.sealed.window);
        for tail in std::iter::once(&state.tail).chain(state.frozen.as_deref()) {
            for (index, entry) in tail.find(records) {
                if !found.contains_key(&index) {
                    found.extend(original(index, entry, state.end, window));
                }
            }
        }
        let bits: Vec<_> = records.iter().map(|record| Block::of(record.key)).collect();
        for Run { file, span } in state.sealed.runs.iter().rev() {
            let (window, filter) = (span.window.max(state.window), file.filter());
            if now >= span.newest.plus(window) {
                continue;
            }
            for index in file.candidates(records, &bits, filter.as_deref()) {
                if !found.contains_key(&index)
                    && let Some(entry) = file.get(records[index].key, filter.as_deref())?
                {
                    found.extend(original(index, entry, span.end_offset, window));
                }
            }
        }
        Ok(found.into_values().collect())
    }

    /// Whether a leader may store new keys. Followers take what their leaders admitted.
    pub fn admit(&self) -> Result<(), KeysFull> {
        if self.has_reserve.load(Ordering::Relaxed) { Ok(()) } else { self.budget.check_disk() }
    }

    /// Whether the next writer has disk space of its own, so that its keys are admitted beyond the budget. Set under the log's lock.
    pub fn set_has_reserve(&self, has_reserve: bool) {
        self.has_reserve.store(has_reserve, Ordering::Relaxed);
    }

    /// The disk space that so many keys take beyond the budget: none while that has room.
    #[must_use]
    pub fn excess_bytes(&self, keys: u64) -> u64 {
        if self.budget.check_disk().is_ok() { 0 } else { keys * format::DISK_BYTES_PER_KEY }
    }

    /// The offset below which it has the keys of all records: the log's end, or beyond it after an import.
    #[must_use]
    pub fn end(&self) -> Offset {
        self.state().end
    }

    /// The offset below which keys are on stable storage in the index's own files.
    #[must_use]
    pub fn sealed_end(&self) -> Offset {
        self.state().sealed.sealed_end
    }

    /// The offset below which the log's records do not tell all keys. A replica that copies from there needs an
    /// [export](Self::export).
    #[must_use]
    pub fn removed_below(&self) -> Offset {
        let state = self.state();
        state.log_start_offset.max(state.sealed.incomplete_below)
    }

    /// The leadership of the last [import](crate::PartitionLog::install_keys). Keys beyond the log's end hold only within it.
    #[must_use]
    pub fn imported_in(&self) -> LeaderEpoch {
        self.state().imported_in
    }

    /// Whether a leader may have keys of its log that it lacks: the log was started over, or keys were turned on at a follower.
    #[must_use]
    pub fn is_missing_keys(&self) -> bool {
        self.state().sealed.is_missing
    }

    /// Whether a run is known to be damaged.
    #[must_use]
    pub fn is_damaged(&self) -> bool {
        self.state().sealed.runs.iter().any(|run| run.file.is_damaged())
    }

    /// Its size at this moment.
    #[must_use]
    pub fn stats(&self) -> KeyStats {
        // This is called without the log's lock, while a lookup may be waiting for the disk.
        let state = lock_patiently(&self.state);
        let files = || state.sealed.runs.iter().map(|run| &run.file);
        let unsealed = state.tail.len() + state.frozen.as_ref().map_or(0, |tail| tail.len());
        KeyStats {
            keys: unsealed as u64 + files().map(|file| file.layout.entries).sum::<u64>(),
            runs: state.sealed.runs.len(),
            tail_bytes: state.tail.memory_bytes(),
            filter_bytes: files().map(|file| file.layout.filter_bytes()).sum(),
        }
    }

    /// Takes note of a batch that now stands in the log. `aborts` is set if it is the marker of a transaction.
    fn follow(&self, header: &BatchHeader, records: &[KeyedRecord], aborts: Option<bool>, now: Timestamp) {
        let state = &mut *self.state();
        if header.next_offset() <= state.end {
            return;
        }
        // A repair may begin inside a batch.
        let known_end = std::mem::replace(&mut state.end, header.next_offset());
        state.unsealed.get_or_insert((now, 0)).1 += header.size_in_bytes() as u64;
        let mut producer_id = ProducerId::NONE;
        if let Some(is_aborted) = aborts {
            let is_aborted = is_aborted && !Regression::AbortedKeysKept.is_planted();
            state.transactions.end(header.producer_id, header.base_offset, is_aborted);
        } else if header.attributes.is_transactional() && !header.attributes.is_control() {
            producer_id = header.producer_id;
            state.transactions.begin(producer_id, header.base_offset);
        }
        let entries = records.iter().map(|record| Entry {
            key: record.key,
            content: record.content,
            offset: header.base_offset.plus(record.offset_delta.into()),
            producer_id,
            since: now,
        });
        state.tail.extend(entries.filter(|entry| entry.offset >= known_end));
    }

    fn state(&self) -> MutexGuard<'_, State<D>> {
        lock(&self.state)
    }

    fn folder(&self) -> MutexGuard<'_, Folder<D>> {
        lock_patiently(&self.folder)
    }
}

/// For a lock whose holder may be waiting for the disk.
fn lock_patiently<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.try_lock().unwrap_or_else(|_| blocking(|| lock(mutex)))
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
