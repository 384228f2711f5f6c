//! Logs that this broker no longer serves. One is deleted only if the metadata says that its topic was deleted for good, or that its
//! partition is on other brokers. One that the metadata merely lacks is set aside: controllers can lose metadata too.

use std::{path::PathBuf, sync::Arc};

use semel_env::RealDisk;
use semel_log::{Known, LogDir, PartitionName, StorageError, TrashedLog};
use semel_metadata::{ClusterImage, Topic};
use semel_model::{Millis, PartitionIndex, TopicId, TopicPartition, causes::one_line};

use super::{FoundLog, Partitions};
use crate::directory::Directory;

impl Partitions {
    /// Frees a partition's name in a directory. `topic` is the id in its `partition.metadata`; `known` is needed again if the log
    /// comes back.
    pub(super) fn discard(
        &self,
        directory: &Arc<Directory>,
        name: &PartitionName,
        topic: Option<TopicId>,
        known: Option<Known>,
        image: &ClusterImage,
    ) -> Result<(), anyhow::Error> {
        let is_elsewhere =
            |topic| image.partition(TopicPartition { topic, partition: name.partition }).is_some();
        if topic.is_some_and(|topic| image.was_deleted(topic) || is_elsewhere(topic)) {
            let path = directory.dir.doom_partition(name, self.entropy.uuid().as_u128())?;
            self.remove_later(directory.clone(), path);
            return Ok(());
        }
        // A full disk is a reason to delete a topic.
        if let Err(error) = directory.dir.note_known(name, known) {
            tracing::warn!(partition = %name, error = one_line(&error), "if this log comes back, deleted records may come with it");
        }
        if let Some(topic) = topic.filter(|topic| image.trashed(*topic).is_some()) {
            return Ok(directory.dir.trash_partition(name, topic)?);
        }
        let topic_id = topic.unwrap_or(TopicId::ZERO);
        let path = directory.dir.set_partition_aside(name, topic_id)?;
        tell_of_stray(TopicPartition { topic: topic_id, partition: name.partition }, &path);
        Ok(())
    }

    /// Gives a log that was set aside or deleted its name again, unless there is one of that name. Returns whether it did.
    pub(super) fn take_back(&self, name: &PartitionName, topic: TopicId) -> Result<bool, anyhow::Error> {
        for directory in self.directories.iter().filter(|directory| !directory.dir.has_failed()) {
            if directory.dir.can_take_partition_back(name, topic)? {
                // First: they may speak of another topic's log that had the name meanwhile.
                self.forget_name(directory, name)?;
                tracing::info!(partition = %name, "the metadata has a log again that was set aside or deleted");
                return Ok(directory.dir.take_partition_back(name, topic)?);
            }
        }
        Ok(false)
    }

    /// Deals with the logs of topics that have left the trash without coming back here. Reads the directories.
    pub(super) fn sweep_trash(&self, image: &ClusterImage) {
        self.sweep(image, LogDir::trashed_logs);
    }

    /// The same for one topic.
    pub(super) fn sweep_trash_of(&self, topic: &Topic, image: &ClusterImage) {
        self.sweep(image, |dir| {
            let names = (0..topic.partition_count())
                .map(|index| PartitionName { topic: topic.name.clone(), partition: PartitionIndex(index) });
            names.filter_map(|name| dir.trashed_log(&name, topic.id).transpose()).collect()
        });
    }

    fn sweep(
        &self,
        image: &ClusterImage,
        find: impl Fn(&LogDir<RealDisk>) -> Result<Vec<TrashedLog>, StorageError>,
    ) {
        for directory in self.directories.iter().filter(|directory| !directory.dir.has_failed()) {
            if let Err(error) = find(&directory.dir).and_then(|logs| self.sweep_in(directory, logs, image)) {
                directory.trouble(&error);
            }
        }
    }

    fn sweep_in(
        &self,
        directory: &Arc<Directory>,
        logs: Vec<TrashedLog>,
        image: &ClusterImage,
    ) -> Result<(), StorageError> {
        for log in logs {
            let (id, state) = (log.partition, image.partition(log.partition));
            if image.was_deleted(id.topic) || state.is_some_and(|state| !state.replicas.contains(&self.me)) {
                // Its readers have had their time.
                let path = directory.dir.doom_trashed(&log)?;
                self.doomed.lock().push((self.clock.monotonic_stamp(), directory.clone(), path));
            } else if state.is_none() && image.trashed(id.topic).is_none() {
                tell_of_stray(id, &directory.dir.set_trashed_aside(&log)?);
            }
        }
        Ok(())
    }

    /// Deals with the logs that were found at the start and that the metadata has not given to this broker.
    pub(super) fn drop_strays(&self, image: &ClusterImage) {
        let found = std::mem::take(&mut *self.found.lock());
        for (name, FoundLog { directory, log }) in found {
            let topic = match log.topic_id {
                Some(id) => image.topic(id),
                None => image.topic_by_name(name.topic.as_str()),
            };
            if topic.is_some_and(|topic| topic.partition(name.partition).is_some()) {
                let path = directory.dir.path().join(name.to_string());
                tracing::warn!(partition = %name, path = %path.display(), "log is not in use, left alone");
            } else if let Err(error) = self.discard(&directory, &name, log.topic_id, Some(log.known), image) {
                tracing::warn!(partition = %name, error = format!("{error:#}"), "cannot remove log");
            }
        }
    }

    /// Of a partition's directory that was renamed to be removed.
    pub(crate) fn remove_later(&self, directory: Arc<Directory>, path: PathBuf) {
        const DELAY: Millis = Millis(60_000);
        self.doomed.lock().push((self.clock.monotonic_stamp().plus(DELAY), directory, path));
    }

    /// Removes directories of dropped partitions whose time has come.
    pub(crate) fn remove_doomed(&self) {
        let now = self.clock.monotonic_stamp();
        let due: Vec<_> = self.doomed.lock().extract_if(.., |(at, _, _)| *at <= now).collect();
        for (_, directory, path) in due {
            if let Err(error) = directory.dir.remove_doomed(&path) {
                tracing::warn!(
                    error = one_line(&error),
                    "cannot remove a deleted partition, the next start will"
                );
            }
        }
    }
}

fn tell_of_stray(id: TopicPartition, path: &std::path::Path) {
    tracing::error!(
        topic_id = %id.topic, path = %path.display(),
        "the metadata has neither this log nor its deletion, so it is set aside and kept; it is used again if the \
         controllers get its topic back, and may be deleted by hand otherwise"
    );
}
