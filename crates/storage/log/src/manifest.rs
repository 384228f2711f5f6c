//! A log directory's manifest: what its logs held, with a checksum, in two copies.
//!
//! Kafka's checkpoints, `meta.properties` and `partition.metadata` are text without a checksum, and none of them says that a log
//! should exist. Where there is a manifest they are rebuilt from it. Both copies are written each time, so one that is damaged,
//! missing or older is outvoted by the other. Numbers are big-endian.
//!
//! ```text
//! file   "SEMELCKP"  version u32  sequence u64  closed u8  the journal's generation u64, bytes u64 and salt u64
//!        text of meta.properties  logs  CRC-32C u32 of all before it
//! log    text of its name  topic id [16], 0 if unknown  start i64  recovery point i64, -1 if unknown  high watermark i64  cleaned i64
//!        tip  completeness u8: 0 complete, 1 unverified, 2 unsynced, 3 incomplete and then  high watermark i64  tip
//! tip    leader epoch i32  end offset i64, -1 if unknown
//! text   length u16  UTF-8
//! ```

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
};

use bytes::{Buf as _, BufMut as _};
use semel_env::{Disk, Open};
use semel_model::{Completeness, EpochEnd, LeaderEpoch, Offset, TopicId, causes::one_line};

use crate::{
    checkpoint::Offsets,
    error::{Doing, StorageError},
    files::remove_if_present,
    journal::{self, JournalPosition, MovedLogs, Replayed},
    log_dir::{MetaProperties, read_topic_id},
    names::PartitionName,
};

pub(crate) const FILES: [&str; 2] = ["semel-checkpoint-0", "semel-checkpoint-1"];
const MAGIC: &[u8; 8] = b"SEMELCKP";
const VERSION: u32 = 1;
/// More than a hundred thousand logs with the longest names take.
const BYTES_MAX: u64 = 128 << 20;

/// What a manifest says of one log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListedLog {
    /// `None` for a log that is about to move here.
    pub topic_id: Option<TopicId>,
    /// Inclusive.
    pub log_start_offset: Offset,
    /// Everything below is on stable storage in its segments.
    pub recovery_point: Option<Offset>,
    /// Exclusive.
    pub high_watermark: Offset,
    /// Everything below was compacted.
    pub cleaned_to: Offset,
    /// The end of what it had acknowledged. It may have grown since, unless the directory was closed.
    pub tip: Option<EpochEnd>,
    /// Whether it was known to be complete.
    pub completeness: Completeness,
}

/// The logs of a manifest.
pub type ListedLogs = BTreeMap<PartitionName, ListedLog>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Manifest {
    /// Counts the writes.
    pub sequence: u64,
    /// Whether it was written at a clean shutdown.
    pub is_closed: bool,
    /// How far the journal reaches at least.
    pub journal: JournalPosition,
    pub meta: MetaProperties,
    pub logs: ListedLogs,
}

impl Manifest {
    /// The newer of the copies that can be read, with what was [synced](crate::synced) since; `None` if there is none.
    ///
    /// Errors: one is of a later version.
    pub(crate) fn read<D: Disk>(disk: &D, dir: &Path) -> Result<Option<Self>, StorageError> {
        let mut copies = Vec::new();
        for path in FILES.map(|name| dir.join(name)) {
            let bytes = match disk.read(&path, BYTES_MAX) {
                Ok(bytes) => bytes,
                Err(cause) if cause.kind() == io::ErrorKind::NotFound => continue,
                Err(cause) => {
                    let error = StorageError::new("read", &path, cause);
                    if error.lacks_descriptors() {
                        return Err(error);
                    }
                    tracing::warn!(
                        error = one_line(&error),
                        "a copy of the checkpoint is unreadable, rewriting it"
                    );
                    continue;
                }
            };
            match checked(&bytes) {
                Some((VERSION, body)) => copies.extend(Self::decode(body)),
                Some((version, _)) => {
                    let why = format!("it is of version {version}, and this build reads version {VERSION}");
                    return Err(StorageError::invalid("read", &path, why));
                }
                None => {
                    tracing::warn!(path = %path.display(), "a copy of the checkpoint is damaged, rewriting it")
                }
            }
        }
        let mut newest = copies.into_iter().max_by_key(|copy| copy.sequence);
        newest.iter_mut().for_each(|manifest| crate::synced::complete(disk, dir, manifest));
        Ok(newest)
    }

    /// Writes both copies, each in one step.
    pub(crate) fn write<D: Disk>(&mut self, disk: &D, dir: &Path) -> Result<(), StorageError> {
        self.sequence = self.sequence.saturating_add(1);
        let bytes = self.encode();
        FILES
            .map(|name| dir.join(name))
            .iter()
            .try_for_each(|path| disk.write_atomic(path, &bytes).doing("write", path))
    }

    /// Whether both copies are as they were written.
    pub(crate) fn is_intact<D: Disk>(&self, disk: &D, dir: &Path) -> bool {
        let bytes = self.encode();
        FILES.iter().all(|name| disk.read(&dir.join(name), BYTES_MAX).is_ok_and(|found| found == bytes))
    }

    /// Stores that there is no journal, before the journal is removed. On a full disk the manifest goes instead, unless it is the only
    /// evidence of a loss: Kafka's checkpoints stand in until the next one.
    pub(crate) fn release_journal<D: Disk>(&mut self, disk: &D, dir: &Path) -> Result<(), StorageError> {
        self.journal = JournalPosition::default();
        match self.write(disk, dir) {
            Err(error)
                if error.is_disk_full()
                    && !self.logs.values().any(|log| log.completeness.is_incomplete()) =>
            {
                for path in FILES.map(|name| dir.join(name)) {
                    remove_if_present(disk, &path)?;
                }
                // Without any of Semel's files, the directory would pass for a copy that has left its journal behind.
                let _ = disk.open(&dir.join(FILES[0]), Open::Create);
                disk.sync_dir(dir).doing("sync", dir)
            }
            written => written,
        }
    }

    /// Those of its logs that are gone from `dir`, and lie in one of `others` that has never opened them.
    pub(crate) fn moved_logs<D: Disk>(&self, disk: &D, dir: &Path, others: &[PathBuf]) -> MovedLogs {
        let mut moved = MovedLogs::new();
        for other in others.iter().filter(|other| *other != dir) {
            // A directory that cannot be read fails when it is opened.
            let Ok(entries) = disk.read_dir(other) else { continue };
            let mut names: Vec<_> =
                entries.iter().filter_map(|entry| PartitionName::parse(&entry.name)).collect();
            names.retain(|name| {
                let listed = self.logs.get(name).and_then(|log| log.topic_id);
                listed.is_some()
                    && disk
                        .read_dir(&dir.join(name.to_string()))
                        .is_err_and(|cause| cause.kind() == io::ErrorKind::NotFound)
                    && read_topic_id(disk, &other.join(name.to_string())).is_ok_and(|found| found == listed)
            });
            if !names.is_empty()
                && let Ok(theirs) = Self::read(disk, other)
            {
                names.retain(|name| theirs.as_ref().is_none_or(|theirs| !theirs.logs.contains_key(name)));
                moved.extend(names.into_iter().map(|name| (name.clone(), other.join(name.to_string()))));
            }
        }
        moved
    }

    /// Replays the directory's journal. If it is damaged, any log may have lost records, which is stored before that evidence goes.
    pub(crate) fn replay_journal<D: Disk>(
        &mut self,
        disk: &D,
        dir: &Path,
        moved: &MovedLogs,
    ) -> Result<Replayed, StorageError> {
        let (recovery_points, expected) = (self.offsets(|log| log.recovery_point), self.journal);
        journal::replay(disk, dir, &recovery_points, moved, expected, &mut |replayed| {
            if replayed.is_damaged && !self.is_closed {
                self.logs.values_mut().for_each(|log| log.mark_incomplete(false));
            } else if expected == JournalPosition::default() {
                return Ok(());
            }
            self.release_journal(disk, dir)
        })
    }

    /// One column, as one of Kafka's checkpoints has it.
    pub(crate) fn offsets(&self, of: impl Fn(&ListedLog) -> Option<Offset>) -> Offsets {
        self.logs.iter().filter_map(|(name, log)| Some((name.clone(), of(log)?))).collect()
    }

    fn encode(&self) -> Vec<u8> {
        let mut bytes = MAGIC.to_vec();
        bytes.put_u32(VERSION);
        bytes.put_u64(self.sequence);
        bytes.put_u8(self.is_closed.into());
        bytes.put_u64(self.journal.generation);
        bytes.put_u64(self.journal.bytes);
        bytes.put_u64(self.journal.salt);
        put_text(&mut bytes, &self.meta.render());
        for (name, log) in &self.logs {
            put_text(&mut bytes, &name.to_string());
            bytes.put_slice(&log.topic_id.unwrap_or(TopicId::ZERO).to_bytes());
            for offset in [
                log.log_start_offset,
                log.recovery_point.unwrap_or(Offset(-1)),
                log.high_watermark,
                log.cleaned_to,
            ] {
                bytes.put_i64(offset.get());
            }
            put_tip(&mut bytes, log.tip);
            match log.completeness {
                Completeness::Complete => bytes.put_u8(0),
                Completeness::Unverified => bytes.put_u8(1),
                Completeness::Unsynced => bytes.put_u8(2),
                Completeness::Incomplete { high_watermark, tip } => {
                    bytes.put_u8(3);
                    bytes.put_i64(high_watermark.get());
                    put_tip(&mut bytes, tip);
                }
            }
        }
        bytes.put_u32(crc32c::crc32c(&bytes));
        bytes
    }

    fn decode(mut rest: &[u8]) -> Option<Self> {
        let rest = &mut rest;
        let offset = |rest: &mut &[u8]| rest.try_get_i64().ok().map(Offset);
        let mut manifest = Self {
            sequence: rest.try_get_u64().ok()?,
            is_closed: rest.try_get_u8().ok()? != 0,
            journal: JournalPosition {
                generation: rest.try_get_u64().ok()?,
                bytes: rest.try_get_u64().ok()?,
                salt: rest.try_get_u64().ok()?,
            },
            meta: MetaProperties::parse(text(rest)?).ok()?,
            logs: ListedLogs::new(),
        };
        while !rest.is_empty() {
            let name = PartitionName::parse(text(rest)?)?;
            let log = ListedLog {
                topic_id: Some(TopicId::from_bytes(rest.try_get_u128().ok()?.to_be_bytes()))
                    .filter(|id| *id != TopicId::ZERO),
                log_start_offset: offset(rest)?,
                recovery_point: Some(offset(rest)?).filter(|point| *point >= Offset::ZERO),
                high_watermark: offset(rest)?,
                cleaned_to: offset(rest)?,
                tip: tip(rest)?,
                completeness: match rest.try_get_u8().ok()? {
                    0 => Completeness::Complete,
                    1 => Completeness::Unverified,
                    2 => Completeness::Unsynced,
                    3 => Completeness::Incomplete { high_watermark: offset(rest)?, tip: tip(rest)? },
                    _ => return None,
                },
            };
            manifest.logs.insert(name, log);
        }
        Some(manifest)
    }
}

impl ListedLog {
    /// A log that is about to move into the directory, of which only the start is known.
    #[must_use]
    pub const fn arriving(log_start_offset: Offset) -> Self {
        Self {
            topic_id: None,
            log_start_offset,
            recovery_point: None,
            high_watermark: Offset::ZERO,
            cleaned_to: Offset::ZERO,
            tip: None,
            completeness: Completeness::Unverified,
        }
    }

    /// Notes evidence of a loss. Only after a clean shutdown is it known where the log ended.
    pub(crate) fn mark_incomplete(&mut self, was_closed: bool) {
        if !self.completeness.is_incomplete() {
            let tip = self.tip.filter(|_| was_closed && self.completeness != Completeness::Unsynced);
            self.completeness = Completeness::Incomplete { high_watermark: self.high_watermark, tip };
        }
    }
}

/// The version of a file whose checksum is right, and what follows that.
fn checked(bytes: &[u8]) -> Option<(u32, &[u8])> {
    let (content, crc) = bytes.split_last_chunk::<4>()?;
    let mut rest = content.strip_prefix(MAGIC).filter(|_| *crc == crc32c::crc32c(content).to_be_bytes())?;
    Some((rest.try_get_u32().ok()?, rest))
}

fn put_text(bytes: &mut Vec<u8>, text: &str) {
    // Names and ids are short.
    bytes.put_u16(text.len() as u16);
    bytes.put_slice(text.as_bytes());
}

fn text<'a>(rest: &mut &'a [u8]) -> Option<&'a str> {
    let len = rest.try_get_u16().ok()?;
    str::from_utf8(rest.split_off(..len.into())?).ok()
}

fn put_tip(bytes: &mut Vec<u8>, tip: Option<EpochEnd>) {
    bytes.put_i32(tip.map_or(-1, |tip| tip.leader_epoch.get()));
    bytes.put_i64(tip.map_or(-1, |tip| tip.end_offset.get()));
}

fn tip(rest: &mut &[u8]) -> Option<Option<EpochEnd>> {
    let (leader_epoch, end_offset) =
        (LeaderEpoch(rest.try_get_i32().ok()?), Offset(rest.try_get_i64().ok()?));
    Some((end_offset >= Offset::ZERO).then_some(EpochEnd { leader_epoch, end_offset }))
}
