//! A log's place in the journal, and the tickets by which its appends get there.

use std::sync::{Arc, Mutex};

use semel_env::Disk;
use semel_model::{Offset, TopicPartition};

use super::{Journal, format::Extent, lock};
use crate::{buffers::Buffers, error::StorageError, partition::PartitionLog, segment_file::SegmentFile};

/// What the journal holds of one log.
#[derive(Debug)]
pub(super) struct Slot {
    pub id: TopicPartition,
    /// Of its directory.
    pub name: String,
    /// A hash of the name, which shifts its [marks](JournalTicket::passes_mark).
    phase: u32,
    pub state: Mutex<SlotState>,
}

#[derive(Debug, Default)]
pub(super) struct SlotState {
    /// Counts how often its entries were made void: a ticket from before that is stale.
    pub fence: u64,
    /// For each of the two files that has entries of it, the offset at which they end.
    pub ends: [Option<Offset>; 2],
    /// Up to where its segments are synced (exclusive).
    pub synced_end: Option<Offset>,
    /// The segments that have journaled bytes behind that.
    pub segments: Vec<Offset>,
}

impl SlotState {
    /// Whether a replay would meet entries of it.
    pub(super) fn has_entries(&self) -> bool {
        self.ends.iter().any(Option::is_some)
    }

    /// Whether a file has bytes that its segments may lack after a power cut.
    pub(super) fn needs(&self, file: usize) -> bool {
        self.ends[file] > self.synced_end
    }

    pub(super) fn needs_any(&self) -> bool {
        self.needs(0) || self.needs(1)
    }
}

/// A log's link to its directory's journal.
#[derive(Clone, Debug)]
pub(crate) struct Link<D: Disk> {
    pub(super) journal: Arc<Journal<D>>,
    pub(super) slot: Arc<Slot>,
}

impl<D: Disk> Link<D> {
    pub(crate) fn id(&self) -> TopicPartition {
        self.slot.id
    }

    pub(crate) fn buffers(&self) -> &Buffers<D> {
        &self.journal.buffers
    }

    /// The log's segments are synced up to `end`.
    pub(crate) fn synced(&self, end: Offset) {
        let mut state = lock(&self.slot.state);
        state.synced_end = state.synced_end.max(Some(end));
        if !state.needs_any() {
            state.segments.clear();
        }
    }

    pub(crate) fn notes_syncs(&self) -> bool {
        self.journal.ends.is_open()
    }

    /// As a recovery point that is written, for bytes that the journal has no copy of.
    pub(crate) fn note_synced(&self, end: Offset) {
        self.journal.ends.log_synced(self.slot.id, end);
    }

    /// A sync of the log's segments has failed: the journal has the only safe copy, and must stay as it is.
    pub(crate) fn sync_failed(&self) {
        self.journal.fail();
    }

    /// Voids the log's entries.
    pub(crate) fn leave(&self) -> Result<(), StorageError> {
        self.journal.forget_slot(&self.slot, true)
    }
}

/// The end of what is durable in a log, by a sync or by the journal.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DurableEnd {
    pub offset: Offset,
    /// The segment and the position in it; `None` after the segments were changed, until the next sync.
    pub place: Option<(Offset, u32)>,
}

/// The bytes of a log that are not durable yet. Taken under the log's lock, [committed](Journal::commit) without it.
#[derive(Debug)]
#[must_use = "nothing is durable before the commit"]
pub struct JournalTicket<D: Disk> {
    pub(super) slot: Arc<Slot>,
    pub(super) fence: u64,
    /// Of the segment that was closed since, if one was, and of the active one.
    pub(super) parts: [Option<Part<D>>; 2],
    pub(super) end: DurableEnd,
    needs_one_sync: bool,
}

#[derive(Debug)]
pub(super) struct Part<D: Disk> {
    pub file: Arc<SegmentFile<D>>,
    pub extent: Extent,
    pub len: u32,
}

impl<D: Disk> JournalTicket<D> {
    /// Bytes of batches in it.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.parts.iter().flatten().map(|part| u64::from(part.len)).sum()
    }

    /// True once for every `interval` bytes of a log. Logs that grow at the same rate reach their marks at different times.
    #[must_use]
    pub fn passes_mark(&self, interval: u64) -> bool {
        self.parts.iter().flatten().any(|part| {
            (u64::from(self.slot.phase) + u64::from(part.extent.position)) % interval + u64::from(part.len)
                >= interval
        })
    }

    /// Whether a sync of the log would write only its segment. A new file or leader epoch takes several more syncs.
    #[must_use]
    pub const fn needs_one_sync(&self) -> bool {
        self.needs_one_sync
    }
}

impl<D: Disk> PartitionLog<D> {
    /// Everything below outlasts a power cut (exclusive end), in its segments or in the journal. At least
    /// [`flushed_end`](Self::flushed_end).
    #[must_use]
    pub fn durable_end(&self) -> Offset {
        self.durability.end.offset.max(self.durability.flushed_end)
    }

    /// Lets the log use its directory's journal. It must be synced, and the journal must have [forgotten](Journal::forget) its name.
    pub fn attach(&mut self, journal: &Arc<Journal<D>>, id: TopicPartition) {
        let name = self.files.dir.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let slot = Arc::new(Slot {
            id,
            name: name.clone(),
            phase: crc32c::crc32c(name.as_bytes()),
            state: Mutex::default(),
        });
        lock(&journal.slots).insert(name, slot.clone());
        self.durability.journal = Some(Link { journal: journal.clone(), slot });
    }

    /// What to journal for all that was appended so far to be durable. `None` if the log has to be [synced](Self::flush_ticket)
    /// instead: `journal` is not its own or not in use, or the bytes lie in more than two segments.
    pub fn journal_ticket(&self, journal: &Arc<Journal<D>>) -> Option<JournalTicket<D>> {
        let Link { slot, .. } =
            self.durability.journal.as_ref().filter(|link| Arc::ptr_eq(&link.journal, journal))?;
        let (segment, position) = self.durability.end.place?;
        let (active, end_offset) = (&self.segments.active, self.log_end_offset());
        let part = |file: &Arc<SegmentFile<D>>, segment, position, size: u32, end_offset| {
            let extent = Extent { topic_id: slot.id.topic, segment, position, end_offset };
            (size > position).then(|| Part { file: file.clone(), extent, len: size - position })
        };
        let parts = if segment == active.base_offset {
            [None, part(&active.file, segment, position, active.size, end_offset)]
        } else {
            let (_, closed) = self.segments.closed.last_key_value().filter(|(base, _)| **base == segment)?;
            let rest = if closed.size > position {
                let unsynced =
                    self.durability.unsynced.last().filter(|last| last.end_offset == active.base_offset)?;
                part(&unsynced.file, segment, position, closed.size, unsynced.end_offset)
            } else {
                None
            };
            [rest, part(&active.file, active.base_offset, 0, active.size, end_offset)]
        };
        let ticket = JournalTicket {
            slot: slot.clone(),
            fence: lock(&slot.state).fence,
            parts,
            end: self.segments.active.end(),
            needs_one_sync: self.files.changes() == self.durability.dir_synced && !self.epochs.is_behind(),
        };
        (journal.is_enabled() && ticket.bytes() > 0).then_some(ticket)
    }

    /// Takes note of a ticket that was committed. False if it says nothing, as the log was truncated or compacted meanwhile.
    pub fn journaled(&mut self, ticket: &JournalTicket<D>) -> bool {
        let is_own =
            self.durability.journal.as_ref().is_some_and(|link| Arc::ptr_eq(&link.slot, &ticket.slot));
        let holds = is_own && lock(&ticket.slot.state).fence == ticket.fence;
        if holds {
            self.durability.advance(ticket.end);
        }
        holds
    }
}
