//! What the logs had that are [set aside](crate::aside), which the manifest does not list. It is kept outside their directories, so
//! that one is noticed which comes back shorter, or not at all.
//!
//! [`FILE`] is checksummed text. Each line has a topic id, a partition, and a high watermark, after `lost:` if the log lacks records.

use std::{collections::BTreeMap, fmt::Write as _, path::Path};

use semel_env::Disk;
use semel_model::{Offset, PartitionIndex, TopicId, TopicPartition};

use super::LogDir;
use crate::{checkpoint, error::StorageError};

const FILE: &str = "semel-ends";

/// What a log had when it was set aside.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotedEnd {
    /// Its high watermark.
    At(Offset),
    /// Less than it had acknowledged, and what it knew as committed.
    Lost(Offset),
}

#[derive(Debug)]
pub(super) struct Ends {
    by_partition: BTreeMap<TopicPartition, NotedEnd>,
    is_stored: bool,
}

impl Ends {
    /// A file that is damaged claims nothing.
    pub(super) fn read<D: Disk>(disk: &D, dir: &Path) -> Self {
        let parse = |line: &str| {
            let [topic, partition, end] = line.split(' ').collect::<Vec<_>>()[..] else { return None };
            let (topic, partition) = (TopicId::parse(topic)?, PartitionIndex(partition.parse().ok()?));
            let known = end.strip_prefix("lost:").and_then(|end| end.parse().ok()).unwrap_or(0);
            let end = end.parse().map_or(NotedEnd::Lost(Offset(known)), |end| NotedEnd::At(Offset(end)));
            Some((TopicPartition { topic, partition }, end))
        };
        let text = checkpoint::read_checked(disk, &dir.join(FILE)).unwrap_or_default();
        Self { by_partition: text.lines().filter_map(parse).collect(), is_stored: true }
    }

    /// Writes the file if it has changed.
    pub(super) fn store<D: Disk>(&mut self, disk: &D, dir: &Path) -> Result<(), StorageError> {
        if self.is_stored {
            return Ok(());
        }
        let mut text = String::new();
        for (TopicPartition { topic, partition }, end) in &self.by_partition {
            let _ = match end {
                NotedEnd::At(end) => writeln!(text, "{topic} {partition} {end}"),
                NotedEnd::Lost(end) => writeln!(text, "{topic} {partition} lost:{end}"),
            };
        }
        checkpoint::write_checked(disk, &dir.join(FILE), &text).inspect(|()| self.is_stored = true)
    }
}

impl<D: Disk> LogDir<D> {
    /// Notes what a log has that is set aside now. It is stored before the manifest drops the log.
    pub fn note_end(&self, id: TopicPartition, end: NotedEnd) {
        let ends = &mut self.manifest().ends;
        ends.is_stored &= ends.by_partition.insert(id, end) == Some(end);
    }

    /// What [`note_end`](Self::note_end) was told.
    pub fn noted_end(&self, id: TopicPartition) -> Option<NotedEnd> {
        self.manifest().ends.by_partition.get(&id).copied()
    }

    /// Forgets the ends of logs that were deleted for good, or that the manifest lists again.
    pub fn forget_ends(&self, is_over: impl Fn(TopicPartition) -> bool) {
        let ends = &mut self.manifest().ends;
        let before = ends.by_partition.len();
        ends.by_partition.retain(|id, _| !is_over(*id));
        ends.is_stored &= ends.by_partition.len() == before;
    }
}
