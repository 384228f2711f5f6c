//! How far a directory's logs and its journal were synced since its [manifest](crate::manifest) was written.
//!
//! A file that has lost its last synced bytes looks like one whose last write never finished. This file tells them apart. An entry is
//! written after each sync and before its acknowledgement, to the page cache, so it outlasts the process at once, and a power cut
//! after the next [`SyncedEnds::sync`]. Entries only add evidence: one that is damaged, old or missing is passed over.
//!
//! ```text
//! entry    sequence u64  subject [28]  zeros [24]  CRC-32C u32 of all before it       big-endian; none crosses a sector
//! subject  -1 i32  generation u64  bytes u64  salt u64        the journal
//!          partition i32  topic id [16]  end offset i64       a log
//! ```
//!
//! A manifest includes the entries whose sequence is lower than its own.

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use bytes::{Buf as _, BufMut as _};
use semel_env::{Disk, DiskFile as _, Open};
use semel_model::{Offset, PartitionIndex, TopicId, TopicPartition};

use crate::{
    error::{Doing, StorageError},
    journal::JournalPosition,
    manifest::Manifest,
};

const FILE: &str = "semel-synced";
const ENTRY: usize = 64;
const JOURNAL: i32 = -1;
/// A million logs.
const BYTES_MAX: u64 = 64 << 20;

/// The writer of a directory's file. Shared between threads.
#[derive(Debug)]
pub(crate) struct SyncedEnds<D: Disk> {
    path: PathBuf,
    table: Mutex<Table<D>>,
}

#[derive(Debug)]
struct Table<D: Disk> {
    file: Option<Arc<D::File>>,
    /// Of the manifest that was last written, or is being written.
    sequence: u64,
    /// Each with the number of its entry. The journal's is 0.
    logs: BTreeMap<TopicPartition, (usize, Offset)>,
    free: Vec<usize>,
    is_dirty: bool,
    has_warned: bool,
}

impl<D: Disk> SyncedEnds<D> {
    pub(crate) fn new(dir: &Path) -> Self {
        let (logs, free) = Default::default();
        let table = Table { file: None, sequence: 0, logs, free, is_dirty: false, has_warned: false };
        Self { path: dir.join(FILE), table: Mutex::new(table) }
    }

    pub(crate) fn is_open(&self) -> bool {
        self.table().file.is_some()
    }

    /// Begins the file anew, unless it is open. A manifest must have been written since it was read.
    pub(crate) fn open(&self, disk: &D) {
        if self.is_open() {
            return;
        }
        let dir = self.path.parent().unwrap_or(&self.path);
        match disk.open(&self.path, Open::Truncate).and_then(|file| disk.sync_dir(dir).map(|()| file)) {
            Ok(file) => self.table().file = Some(Arc::new(file)),
            Err(cause) => self.warn(&mut self.table(), &cause),
        }
    }

    /// Notes that a log's segments are synced up to `end`.
    pub(crate) fn log_synced(&self, id: TopicPartition, end: Offset) {
        let table = &mut *self.table();
        if table.file.is_none() {
            return;
        }
        let (unused, free) = (table.logs.len() + 1, &mut table.free);
        let (number, noted) = table.logs.entry(id).or_insert_with(|| (free.pop().unwrap_or(unused), end));
        *noted = end;
        let number = *number;
        self.write(table, number, |mut subject| {
            subject.put_i32(id.partition.get());
            subject.put_slice(&id.topic.to_bytes());
            subject.put_i64(end.get());
        });
    }

    /// Notes that the journal is synced up to `position`.
    pub(crate) fn journal_synced(&self, position: JournalPosition) {
        self.write(&mut self.table(), 0, |mut subject| {
            subject.put_i32(JOURNAL);
            for number in [position.generation, position.bytes, position.salt] {
                subject.put_u64(number);
            }
        });
    }

    /// Before a log is cut or closed. Its entry stays in the file, where it counts as a recovery point that was written.
    pub(crate) fn forget(&self, id: TopicPartition) {
        let table = &mut *self.table();
        table.free.extend(table.logs.remove(&id).map(|(number, _)| number));
    }

    /// Puts the logs' ends into a manifest that is about to be written.
    pub(crate) fn hand_to(&self, manifest: &mut Manifest) {
        let mut table = self.table();
        table.sequence = manifest.sequence.saturating_add(1);
        raise_recovery_points(manifest, |id| table.logs.get(&id).map(|(_, end)| *end));
    }

    /// Brings the entries to stable storage, if there are new ones.
    pub(crate) fn sync(&self) {
        let mut table = self.table();
        let file = table.file.clone().filter(|_| std::mem::take(&mut table.is_dirty));
        drop(table);
        if let Some(Err(cause)) = file.map(|file| file.sync_data()) {
            self.warn(&mut self.table(), &cause);
        }
    }

    /// Removes the file, whose entries a manifest includes.
    pub(crate) fn close(&self, disk: &D) {
        if self.table().file.take().is_some() {
            // One that stays is passed over.
            let _ = disk.remove_file(&self.path);
        }
    }

    fn write(&self, table: &mut Table<D>, number: usize, subject: impl FnOnce(&mut [u8])) {
        let Some(file) = &table.file else { return };
        let mut entry = [0; ENTRY];
        entry[..8].copy_from_slice(&table.sequence.to_be_bytes());
        subject(&mut entry[8..]);
        let (content, crc) = entry.split_at_mut(ENTRY - 4);
        crc.copy_from_slice(&crc32c::crc32c(content).to_be_bytes());
        match file.write_all_at(&entry, (number * ENTRY) as u64) {
            Ok(()) => table.is_dirty = true,
            Err(cause) => self.warn(table, &cause),
        }
    }

    fn warn(&self, table: &mut Table<D>, cause: &io::Error) {
        if !std::mem::replace(&mut table.has_warned, true) {
            tracing::warn!(path = %self.path.display(), %cause, "cannot record the synced offsets; after a crash, lost records can be detected only up to the last checkpoint");
        }
    }

    fn table(&self) -> MutexGuard<'_, Table<D>> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Adds to a manifest that was read what was synced after it.
pub(crate) fn complete<D: Disk>(disk: &D, dir: &Path, manifest: &mut Manifest) {
    let (bytes, written) = (disk.read(&dir.join(FILE), BYTES_MAX).unwrap_or_default(), manifest.sequence);
    let mut ends = BTreeMap::new();
    for entry in bytes.as_chunks::<ENTRY>().0 {
        let (mut content, crc) = entry.split_at(ENTRY - 4);
        if crc != crc32c::crc32c(content).to_be_bytes() {
            continue;
        }
        let (sequence, partition) = (content.get_u64(), content.get_i32());
        if sequence < written {
            continue;
        }
        // So that the next manifest includes it.
        manifest.sequence = manifest.sequence.max(sequence);
        if partition == JOURNAL {
            let (generation, bytes, salt) = (content.get_u64(), content.get_u64(), content.get_u64());
            if (generation, bytes) > (manifest.journal.generation, manifest.journal.bytes) {
                manifest.journal = JournalPosition { generation, bytes, salt };
            }
        } else {
            let topic = TopicId::from_bytes(content.get_u128().to_be_bytes());
            let end = ends.entry(TopicPartition { topic, partition: PartitionIndex(partition) }).or_default();
            *end = Some(Offset(content.get_i64())).max(*end);
        }
    }
    raise_recovery_points(manifest, |id| *ends.get(&id)?);
}

/// Removes the file of a directory that has no manifest: the sequence of the next one begins anew.
pub(crate) fn remove<D: Disk>(disk: &D, dir: &Path) -> Result<(), StorageError> {
    let path = dir.join(FILE);
    if disk.file_len(&path).is_err() {
        return Ok(());
    }
    disk.remove_file(&path).and_then(|()| disk.sync_dir(dir)).doing("remove", &path)
}

fn raise_recovery_points(manifest: &mut Manifest, synced: impl Fn(TopicPartition) -> Option<Offset>) {
    for (name, log) in &mut manifest.logs {
        let end = log.topic_id.and_then(|topic| synced(TopicPartition { topic, partition: name.partition }));
        log.recovery_point = log.recovery_point.max(end);
    }
}
