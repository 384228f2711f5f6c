//! The content of a log directory's checkpoint files.

use semel_env::Disk;
use semel_log::{ListedLog, ListedLogs, LogDir, Offsets, Opened, PartitionName, StorageError};
use semel_model::{MetadataIndex, Offset, TopicId};

use crate::{ClosedLog, Store};

/// A directory's checkpoint files.
#[derive(Debug, Default)]
pub struct Checkpoints {
    /// Whether a write failed, so that the files may say something older.
    unsure: bool,
    recovery_points: Offsets,
    log_starts: Offsets,
    high_watermarks: Offsets,
    cleaned: Offsets,
    /// What is to go into the manifest; once written, only the logs that were noted since.
    listed: ListedLogs,
    /// The newest metadata that the broker has seen; 0 if it is not known.
    metadata_index: u64,
}

impl Checkpoints {
    /// As they were found at the start.
    #[must_use]
    pub fn found(opened: &Opened) -> Self {
        Self {
            unsure: false,
            recovery_points: opened.recovery_points.clone(),
            log_starts: opened.log_starts.clone(),
            high_watermarks: opened.high_watermarks.clone(),
            cleaned: opened.cleaned.clone(),
            listed: ListedLogs::new(),
            metadata_index: 0,
        }
    }

    /// Without any log yet, of a broker that has seen the metadata up to `metadata_index`.
    #[must_use]
    pub fn new(metadata_index: MetadataIndex) -> Self {
        Self { metadata_index: metadata_index.get(), ..Self::default() }
    }

    /// Adds a log that is not open: what was known of it stays known.
    pub fn add_closed(&mut self, name: &PartitionName, log: &ClosedLog) {
        if let Some(point) = log.known.recovery_point {
            self.recovery_points.insert(name.clone(), point);
        }
        self.log_starts.insert(name.clone(), log.known.log_start_offset);
        self.high_watermarks.insert(name.clone(), log.high_watermark);
        self.cleaned.insert(name.clone(), log.cleaned_to);
        self.listed.insert(name.clone(), log.listed());
    }

    /// Adds a log that is open, with the id by which a start notices that the log is missing.
    pub fn add_replica<D: Disk>(&mut self, name: &PartitionName, topic_id: TopicId, store: &Store<D>) {
        self.add_closed(name, &ClosedLog { topic_id: Some(topic_id), ..store.after_failure() });
    }

    /// Puts logs that were just opened into the manifest, before they take a role: the loss of one that has acknowledged a record
    /// must be noticed.
    pub fn write_opened<D: Disk>(self, dir: &LogDir<D>, written: &mut Self) -> Result<(), StorageError> {
        written.listed.extend(self.listed.clone());
        dir.update_manifest(|logs| {
            logs.extend(self.listed);
            true
        })
    }

    /// Whether the files may speak of this partition. While they do, no other of its name may be made: a start after a
    /// crash would take the earlier one's offsets for promises of the new one.
    #[must_use]
    pub fn may_name(&self, name: &PartitionName) -> bool {
        self.unsure
            || self.recovery_points.contains_key(name)
            || self.log_starts.contains_key(name)
            || self.listed.contains_key(name)
    }

    /// Writes the start of a log that is about to move into the directory, and nothing else.
    pub fn write_log_start<D: Disk>(
        &mut self,
        dir: &LogDir<D>,
        name: &PartitionName,
        log_start_offset: Offset,
    ) -> Result<(), StorageError> {
        self.log_starts.insert(name.clone(), log_start_offset);
        dir.update_manifest(|logs| {
            logs.insert(name.clone(), ListedLog::arriving(log_start_offset));
            true
        })?;
        dir.write_log_starts(&self.log_starts)
    }

    /// Writes the files whose content differs from `written`, the last that was.
    #[inline(never)]
    pub fn write<D: Disk>(mut self, dir: &LogDir<D>, written: &mut Self) -> Result<(), StorageError> {
        let unsure = std::mem::replace(&mut written.unsure, true);
        let listed = std::mem::take(&mut self.listed);
        dir.update_manifest(|logs| {
            let has_changed = *logs != listed;
            *logs = listed;
            has_changed
        })?;
        // The log's start goes first: a start that is behind only keeps what could go, a recovery point that is
        // ahead of nothing costs nothing.
        if unsure || self.log_starts != written.log_starts {
            dir.write_log_starts(&self.log_starts)?;
        }
        if unsure || self.recovery_points != written.recovery_points {
            dir.write_recovery_points(&self.recovery_points)?;
        }
        if unsure || self.high_watermarks != written.high_watermarks {
            dir.write_high_watermarks(&self.high_watermarks)?;
        }
        if unsure || self.cleaned != written.cleaned {
            dir.write_cleaned(&self.cleaned)?;
        }
        if self.metadata_index > 0 && (unsure || self.metadata_index != written.metadata_index) {
            dir.write_metadata_index(MetadataIndex(self.metadata_index))?;
        }
        *written = self;
        Ok(())
    }
}
