//! A log directory's checkpoints: the [manifest](crate::manifest), and the text files that follow from it.

use std::{
    io,
    path::{Path, PathBuf},
    sync::{MutexGuard, PoisonError},
};

use semel_env::Disk;
use semel_model::{Offset, causes::one_line};

use super::{
    CLEANED, HIGH_WATERMARKS, LOG_STARTS, LogDir, META, Opened, RECOVERY_POINTS, read_topic_id,
    write_topic_id,
};
use crate::{
    checkpoint::{self, Offsets},
    error::{Doing, StorageError},
    journal::{self, JournalPosition, MovedLogs},
    manifest::{ListedLog, ListedLogs, Manifest},
    names::{LOG, PARTITION_METADATA, parse_segment_file},
};

/// A directory's manifest as it is to be.
#[derive(Debug)]
pub(super) struct ManifestState {
    pub(super) manifest: Manifest,
    pub(super) ends: super::Ends,
    /// The sequence of the one that the directory had when it was opened.
    found_sequence: Option<u64>,
    /// Whether it is written: not before the broker has been admitted to its cluster.
    pub(super) is_enabled: bool,
    /// Whether both copies are known to say the same as `manifest`.
    pub(super) is_stored: bool,
    /// The sequence of the last one that this process has written.
    stored_sequence: Option<u64>,
    /// Whether what is [synced](crate::synced) between two of them is noted.
    notes_syncs: bool,
}

impl ManifestState {
    pub(super) fn new(
        found: Option<Manifest>,
        found_sequence: Option<u64>,
        ends: super::Ends,
        meta: &super::MetaProperties,
    ) -> Self {
        let is_enabled = found.is_some();
        let manifest = found.unwrap_or_else(|| Manifest {
            sequence: 0,
            is_closed: false,
            journal: JournalPosition::default(),
            meta: meta.clone(),
            logs: ListedLogs::new(),
        });
        Self {
            manifest,
            ends,
            found_sequence,
            is_enabled,
            is_stored: false,
            stored_sequence: None,
            notes_syncs: false,
        }
    }
}

impl<D: Disk> LogDir<D> {
    /// From now on the directory keeps a manifest.
    pub fn enable_manifest(&self) {
        self.manifest().is_enabled = true;
    }

    /// Once it has a manifest, the directory also notes each sync between two of them. The caller has to
    /// [make the notes durable](Self::sync_notes).
    pub fn note_syncs(&self) {
        self.manifest().notes_syncs = true;
    }

    /// Makes the [notes of syncs](Self::note_syncs) outlast a power cut.
    pub fn sync_notes(&self) {
        self.journal.ends.sync();
    }

    /// The number of the manifest that it had when it was opened. An older copy of the directory has a lower one.
    pub fn found_sequence(&self) -> u64 {
        self.manifest().found_sequence.unwrap_or(0)
    }

    /// That of the last one that this process has stored in both copies. Waits while one is written.
    pub fn stored_sequence(&self) -> Option<u64> {
        self.manifest().stored_sequence
    }

    /// Whether it had a manifest when it was opened, so that a log which is neither there nor listed has never been here.
    pub fn had_manifest(&self) -> bool {
        self.manifest().found_sequence.is_some()
    }

    /// The logs in its manifest.
    pub fn listed_logs(&self) -> ListedLogs {
        self.manifest().manifest.logs.clone()
    }

    /// Changes the logs in its manifest, and stores that if it is new. `change` returns whether it changed any.
    pub fn update_manifest(&self, change: impl FnOnce(&mut ListedLogs) -> bool) -> Result<(), StorageError> {
        let state = &mut *self.manifest();
        state.is_stored &= !change(&mut state.manifest.logs);
        if !state.is_enabled {
            return Ok(());
        }
        state.ends.store(&self.disk, &self.path)?;
        if state.is_stored && !state.manifest.is_closed {
            return Ok(());
        }
        (state.manifest.is_closed, state.is_stored) = (false, false);
        state.manifest.meta.clone_from(&self.meta);
        self.journal.ends.hand_to(&mut state.manifest);
        state.manifest.journal = self.journal.position()?;
        state.manifest.write(&self.disk, &self.path)?;
        (state.is_stored, state.stored_sequence) = (true, Some(state.manifest.sequence));
        if state.notes_syncs {
            self.journal.ends.open(&self.disk);
        }
        Ok(())
    }

    /// Stores that each of its logs may have lost an unknown number of records.
    pub fn mark_logs_incomplete(&self) -> Result<(), StorageError> {
        self.update_manifest(|logs| {
            logs.values_mut().for_each(|log| log.mark_incomplete(false));
            true
        })
    }

    /// Reads the manifest, so that the next checkpoint writes it again if a copy has been damaged.
    pub fn scrub_manifest(&self) {
        let mut state = self.manifest();
        if state.is_stored && !state.manifest.is_intact(&self.disk, &self.path) {
            tracing::warn!(directory = %self.path.display(), "a copy of the checkpoint is damaged, rewriting it");
            state.is_stored = false;
        }
    }

    pub(super) fn manifest(&self) -> MutexGuard<'_, ManifestState> {
        self.manifest.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Writes `meta.properties` again if it differs from the manifest.
pub(super) fn repair_meta<D: Disk>(disk: &D, dir: &Path, manifest: &Manifest) -> Result<(), StorageError> {
    let path = dir.join(META);
    let found = checkpoint::read_text(disk, &path).ok().flatten();
    if found.and_then(|text| super::MetaProperties::parse(&text).ok()).as_ref() != Some(&manifest.meta) {
        tracing::warn!(path = %path.display(), "the file differs from the checkpoint, rewriting it");
        disk.write_atomic(&path, manifest.meta.render().as_bytes()).doing("write", &path)?;
    }
    Ok(())
}

/// Fills `opened` from the manifest, after it has been held against the directory, and replays the journal.
pub(super) fn open_by_manifest<D: Disk>(
    disk: &D,
    dir: &Path,
    siblings: &[PathBuf],
    manifest: &mut Manifest,
    opened: &mut Opened,
) -> Result<(), StorageError> {
    let (mut has_new_loss, moved) = (false, manifest.moved_logs(disk, dir, siblings));
    // Before the replay, which passes over a log whose topic it cannot tell.
    for (name, log) in &mut manifest.logs {
        let (Some(topic_id), path) = (log.topic_id, dir.join(name.to_string())) else { continue };
        match read_topic_id(disk, &path) {
            Ok(Some(found)) if found == topic_id => {}
            _ if let Some(to) = moved.get(name) => {
                tracing::info!(partition = %name, to = %to.display(), "the log was moved to another log directory");
            }
            Ok(Some(found)) if crate::aside::is_foreign(found, topic_id) => {
                let to = crate::aside::set_foreign_aside(disk, dir, name, found)?;
                tracing::error!(
                    partition = %name, %found, expected = %topic_id, to = %to.display(),
                    "partition.metadata refers to another topic, so the directory is set aside"
                );
                has_new_loss |= !log.completeness.is_incomplete();
                log.mark_incomplete(opened.clean);
            }
            Err(error) if error.lacks_descriptors() => return Err(error),
            // Without its topic id the replay passes over it, and whatever is left is set aside when the log is opened.
            _ if is_gone(disk, &path, log)? => {
                has_new_loss |= !log.completeness.is_incomplete();
                log.mark_incomplete(opened.clean);
            }
            _ => {
                tracing::warn!(partition = %name, "partition.metadata differs from the checkpoint, rewriting it");
                write_topic_id(disk, &path, topic_id)?;
            }
        }
    }
    opened.replayed = manifest.replay_journal(disk, dir, &moved)?;
    // An empty log in its place must not pass for it after a crash.
    if has_new_loss {
        manifest.write(disk, dir)?;
    }
    let column = |file: &'static str, of: fn(&ListedLog) -> Option<Offset>| {
        let (path, offsets) = (dir.join(file), manifest.offsets(of));
        if checkpoint::read_offsets(disk, &path).ok().as_ref() != Some(&offsets)
            && let Err(error) = checkpoint::write_offsets(disk, &path, &offsets)
        {
            tracing::warn!(error = one_line(&error), "cannot rebuild a checkpoint");
        }
        offsets
    };
    opened.recovery_points = column(RECOVERY_POINTS, |log| log.recovery_point);
    opened.log_starts = column(LOG_STARTS, |log| Some(log.log_start_offset));
    opened.high_watermarks = column(HIGH_WATERMARKS, |log| Some(log.high_watermark));
    opened.cleaned = column(CLEANED, |log| Some(log.cleaned_to));
    Ok(())
}

/// Whether a log's directory is missing, or was emptied: it has neither its topic id nor its first segment. Later segments, from the
/// journal or from appends since, would pass for a log that starts there.
fn is_gone<D: Disk>(disk: &D, path: &Path, log: &ListedLog) -> Result<bool, StorageError> {
    let entries = match disk.read_dir(path) {
        Err(cause) if cause.kind() == io::ErrorKind::NotFound => return Ok(true),
        listed => listed.doing("list", path)?,
    };
    let holds_start =
        |name: &str| parse_segment_file(name, LOG).is_some_and(|base| base <= log.log_start_offset);
    Ok(!entries.iter().any(|entry| entry.name == PARTITION_METADATA || holds_start(&entry.name)))
}

/// Fills `opened` from Kafka's checkpoints, and replays the journal.
pub(super) fn open_by_text<D: Disk>(disk: &D, dir: &Path, opened: &mut Opened) -> Result<(), StorageError> {
    crate::synced::remove(disk, dir)?;
    let mut damaged = Vec::new();
    let mut read = |name: &'static str| match checkpoint::read_offsets(disk, &dir.join(name)) {
        Err(error) if error.cause.kind() == io::ErrorKind::InvalidData => {
            damaged.push(name);
            Ok(Offsets::new())
        }
        other => other,
    };
    opened.recovery_points = read(RECOVERY_POINTS)?;
    opened.log_starts = read(LOG_STARTS)?;
    opened.high_watermarks = read(HIGH_WATERMARKS)?;
    opened.cleaned = read(CLEANED)?;
    opened.damaged_checkpoints = damaged;
    opened.replayed = journal::replay(
        disk,
        dir,
        &opened.recovery_points,
        &MovedLogs::new(),
        JournalPosition::default(),
        &mut |_| Ok(()),
    )?;
    Ok(())
}
