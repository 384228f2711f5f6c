//! Logs that this broker no longer serves. One is deleted only if the metadata says that its topic was deleted for good, or that its
//! partition is on other brokers. One that the metadata merely lacks is set aside: controllers can lose metadata too.
//! So is one that restored metadata has on other brokers, or as deleted: it may have moved here since, or been restored.

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{Arc, atomic::Ordering},
};

use semel_env::RealDisk;
use semel_log::{Known, LogDir, NotedEnd, PartitionName, StorageError, TrashedLog};
use semel_metadata::{
    ClusterImage, CoordinatorKind, Partition, Topic, history::Restore, planner::auto::Policy,
};
use semel_model::{LeaderEpoch, Millis, Offset, PartitionIndex, TopicId, TopicPartition, causes::one_line};
use semel_partition::holds::is_crowding;
use semel_store::ClosedLog;

use super::{FoundLog, Partitions};
use crate::directory::Directory;

/// What is known of a log that is discarded.
#[derive(Clone, Copy, Default)]
pub(super) struct Remains {
    /// Both are needed again if it comes back.
    pub(super) known: Option<Known>,
    pub(super) end: Option<NotedEnd>,
    /// Whether it has records, and none since the metadata was last restored.
    pub(super) precedes_restore: bool,
    /// See [`semel_store::Store::is_uncompared`].
    pub(super) is_uncompared: bool,
    /// The leader epoch of its last batch, or an earlier one.
    pub(super) last_epoch: Option<LeaderEpoch>,
}

impl Remains {
    pub(super) fn of(log: &ClosedLog, image: &ClusterImage) -> Self {
        let precedes = |restore: &Restore| match log.history.tip {
            Some(tip) => tip.end_offset > Offset::ZERO && tip.leader_epoch.get() < restore.first_epoch,
            None => true,
        };
        let precedes_restore = image.history().restore().is_some_and(precedes);
        let (end, last_epoch) = (Some(log.end_to_note()), log.history.tip.map(|tip| tip.leader_epoch));
        Self { known: Some(log.known), end, precedes_restore, is_uncompared: false, last_epoch }
    }
}

impl Partitions {
    /// Frees a partition's name in a directory. `topic` is the id in its `partition.metadata`.
    pub(super) fn discard(
        &self,
        directory: &Arc<Directory>,
        name: &PartitionName,
        topic: Option<TopicId>,
        Remains { known, end, precedes_restore, is_uncompared, last_epoch }: Remains,
        image: &ClusterImage,
    ) -> Result<(), anyhow::Error> {
        let (dir, reserve) = (&directory.dir, directory.reserve());
        let id = TopicPartition { topic: topic.unwrap_or(TopicId::ZERO), partition: name.partition };
        let is_elsewhere =
            image.partition(id).is_some() && !precedes_restore && self.is_placement_certain(id, image);
        // A controller that ran on a backup may have purged a topic that was restored and written to since.
        let is_deleted = image.was_deleted(id.topic) && self.is_placement_certain(id, image);
        if is_elsewhere && is_uncompared && may_have_given_up(id, last_epoch, image) {
            tell_of_given_up(name, &reserve.cover(|| dir.keep_partition(name, id.topic, self.clock.now()))?);
            return Ok(());
        }
        if topic.is_some() && (is_deleted || is_elsewhere) {
            let path = reserve.cover(|| dir.doom_partition(name, self.entropy.uuid().as_u128()))?;
            self.remove_later(directory.clone(), path);
            return Ok(());
        }
        if let Some(end) = end.filter(|end| topic.is_some() && *end != NotedEnd::At(Offset::ZERO)) {
            dir.note_end(id, end);
            directory.checkpoint_soon();
        }
        // A full disk is a reason to delete a topic.
        if let Err(error) = reserve.cover(|| dir.note_known(name, known)) {
            tracing::warn!(partition = %name, error = one_line(&error), "cannot save the log's state; deleted records may reappear if this log is restored");
        }
        if let Some(topic) = topic.filter(|topic| image.trashed(*topic).is_some()) {
            return Ok(reserve.cover(|| dir.trash_partition(name, topic))?);
        }
        tell_of_stray(id, &reserve.cover(|| dir.set_partition_aside(name, id.topic))?, image);
        Ok(())
    }

    /// Whether the partition's fate was decided with knowledge of this broker's logs, and not only read from a backup.
    fn is_placement_certain(&self, id: TopicPartition, image: &ClusterImage) -> bool {
        !self.is_crossing_recovery.load(Ordering::Relaxed)
            && !image.history().awaits_inventory(self.me)
            && !image.recovery(id).is_some_and(|recovery| recovery.restored)
    }

    /// Whether the partition is [certain](Self::is_placement_certain) to be on other brokers only.
    fn has_left(&self, id: TopicPartition, image: &ClusterImage) -> bool {
        image.partition(id).is_some_and(|state| !state.replicas.contains(&self.me))
            && self.is_placement_certain(id, image)
    }

    /// The logs here that `image` does not assign to this broker: those of its topics, and with their kind those of a coordinators'
    /// topic that it lacks. Reads the directories.
    ///
    /// Errors: one that has not failed cannot be read.
    pub fn unassigned_logs(
        &self,
        image: &ClusterImage,
    ) -> Result<Vec<(TopicPartition, Option<CoordinatorKind>)>, StorageError> {
        let mut logs = BTreeMap::new();
        for directory in self.directories.iter().filter(|directory| !directory.dir.has_failed()) {
            logs.extend(directory.dir.logs_aside().inspect_err(|error| directory.trouble(error))?);
        }
        let mut lacking = BTreeMap::new();
        for kind in
            CoordinatorKind::ALL.into_iter().filter(|kind| image.topic_by_name(kind.topic()).is_none())
        {
            let (retentions, named) =
                (self.retentions.lock(), logs.iter().filter(|(_, name)| *name == kind.topic()));
            // An earlier one may have been set aside before.
            let noted = |topic| (retentions.since(topic), self.listed.contains(&topic));
            lacking.extend(
                named.map(|(id, _)| id.topic).max_by_key(|topic| noted(*topic)).map(|topic| (topic, kind)),
            );
        }
        let is_unassigned = |id: &TopicPartition| match image.topic_or_trashed(id.topic) {
            Some(topic) => topic.partition(id.partition).is_none_or(|one| !one.replicas.contains(&self.me)),
            None => lacking.contains_key(&id.topic),
        };
        Ok(logs.into_keys().filter(is_unassigned).map(|id| (id, lacking.get(&id.topic).copied())).collect())
    }

    /// Gives a log that was set aside or deleted its name again, unless there is one of that name. Returns whether it did.
    pub(super) fn take_back(&self, name: &PartitionName, topic: TopicId) -> Result<bool, anyhow::Error> {
        for directory in self.directories.iter().filter(|directory| !directory.dir.has_failed()) {
            if directory.dir.can_take_partition_back(name, topic)? {
                // First: they may speak of another topic's log that had the name meanwhile.
                self.forget_name(directory, name)?;
                tracing::info!(partition = %name, "a log that was set aside or deleted is in the metadata again");
                return Ok(directory.reserve().cover(|| directory.dir.take_partition_back(name, topic))?);
            }
        }
        Ok(false)
    }

    /// The deleted topic that takes the most space in a directory which needs that space. Blocks if a directory is nearly full.
    pub fn trash_in_the_way(&self, image: &ClusterImage) -> Option<TopicId> {
        /// A deletion that is noticed at once can be undone on any disk.
        const TRASH_TIME_MIN: Millis = Millis(60_000);
        let now = self.metadata.expiry_time(self.clock.now())?;
        self.directories().iter().find_map(|directory| {
            let space =
                directory.known_space().filter(|space| is_crowding(u64::MAX, space.free, space.total))?;
            let mut sizes = BTreeMap::<TopicId, u64>::new();
            for log in directory.dir.trashed_logs().ok()?.iter().filter(|log| {
                image
                    .trashed(log.partition.topic)
                    .is_some_and(|one| now.since(one.deleted_at) >= TRASH_TIME_MIN)
            }) {
                *sizes.entry(log.partition.topic).or_default() +=
                    directory.dir.trashed_bytes(log).unwrap_or(0);
            }
            let is_in_the_way = is_crowding(sizes.values().sum(), space.free, space.total);
            sizes
                .into_iter()
                .max_by_key(|(_, bytes)| *bytes)
                .map(|(topic, _)| topic)
                .filter(|_| is_in_the_way)
        })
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
            let sweep = |logs| directory.reserve().cover(|| self.sweep_in(directory, logs, image));
            if let Err(error) = find(&directory.dir).and_then(sweep) {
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
            let is_elsewhere = state.is_some_and(|state| !state.replicas.contains(&self.me));
            let has_left = self.has_left(id, image);
            // It has left while this broker was down, like a log that was not in the trash.
            if let Some(topic) = image.topic(id.topic).filter(|_| has_left) {
                let name = PartitionName { topic: topic.name.clone(), partition: id.partition };
                if directory.dir.take_partition_back(&name, id.topic)? {
                    self.retire_unused(directory, &name, Some(id.topic), None, image);
                    continue;
                }
            }
            if image.was_deleted(id.topic) || has_left {
                // Its readers have had their time.
                let path = directory.dir.doom_trashed(&log)?;
                // Restored metadata may have the topic again, and this was no loss.
                directory.dir.forget_ends(|noted| noted == id);
                directory.checkpoint_soon();
                self.doomed.lock().push((self.clock.monotonic_stamp(), directory.clone(), path));
            } else if is_elsewhere || (state.is_none() && image.trashed(id.topic).is_none()) {
                tell_of_stray(id, &directory.dir.set_trashed_aside(&log)?, image);
            }
        }
        Ok(())
    }

    /// Makes an empty log in place of a missing one that restored metadata has yet to hear of, so that its loss shows. Returns whether it did.
    pub(super) fn stand_in(
        &self,
        name: &PartitionName,
        FoundLog { directory, log }: &mut FoundLog,
        image: &ClusterImage,
    ) -> bool {
        let Some(topic) = log.topic_id.filter(|topic| image.topic(*topic).is_some()) else { return false };
        let is_made = image.history().awaits_inventory(self.me)
            && log.high_watermark > Offset::ZERO
            && directory.dir.can_take_partition_back(name, topic).is_ok_and(|is_aside| !is_aside)
            && directory.dir.create_partition(name, topic).is_ok();
        if is_made {
            // Its high watermark is then noted, and its opening finds how much is lost.
            log.history = ClosedLog::NEW.history;
        }
        is_made
    }

    /// Deals with the logs that were found at the start and that the metadata has not given to this broker.
    pub(super) fn drop_strays(&self, image: &ClusterImage) {
        let found = std::mem::take(&mut *self.found.lock());
        for (name, FoundLog { directory, log }) in found {
            let topic = match log.topic_id {
                Some(id) => image.topic(id),
                None => image.topic_by_name(name.topic.as_str()),
            };
            let remains = Remains::of(&log, image);
            // Restored metadata must learn of it, and finds it among those that are set aside. It may also have been in a directory that
            // was absent when the partition was looked for.
            let is_wanted = log.topic_id.is_some()
                && (image.history().awaits_inventory(self.me) || remains.precedes_restore);
            let is_assigned = |state: &Partition| state.replicas.contains(&self.me);
            if topic
                .and_then(|topic| topic.partition(name.partition))
                .is_some_and(|state| !is_wanted || is_assigned(state))
            {
                self.retire_unused(&directory, &name, log.topic_id, remains.last_epoch, image);
            } else if let Err(error) = self.discard(&directory, &name, log.topic_id, remains, image) {
                tracing::warn!(partition = %name, error = format!("{error:#}"), "cannot remove log");
            }
        }
    }

    /// Removes the log of a partition that has left this broker while it was down. Nobody has compared it with the others, so it is kept
    /// for a while if an election may have given up its records. It does not stay under its name: restored metadata would take it for
    /// a replica.
    fn retire_unused(
        &self,
        directory: &Arc<Directory>,
        name: &PartitionName,
        topic: Option<TopicId>,
        last_epoch: Option<LeaderEpoch>,
        image: &ClusterImage,
    ) {
        let (dir, id) =
            (&directory.dir, topic.map(|topic| TopicPartition { topic, partition: name.partition }));
        let Some(id) = id.filter(|id| self.has_left(*id, image)) else {
            let path = dir.path().join(name.to_string());
            return tracing::warn!(partition = %name, path = %path.display(), "log is not in use, leaving it unchanged");
        };
        let retired = directory.reserve().cover(|| {
            if may_have_given_up(id, last_epoch, image) {
                let path = dir.keep_partition(name, id.topic, self.clock.now())?;
                tell_of_given_up(name, &path);
            } else {
                self.remove_later(
                    directory.clone(),
                    dir.doom_partition(name, self.entropy.uuid().as_u128())?,
                );
                tracing::info!(partition = %name, "partition was removed from this broker, deleting its log");
            }
            // If the partition returns, its empty log has lost nothing.
            dir.forget_ends(|noted| noted == id);
            Ok::<_, StorageError>(())
        });
        match retired {
            Ok(()) => directory.checkpoint_soon(),
            Err(error) => tracing::warn!(partition = %name, error = one_line(&error), "cannot remove log"),
        }
    }

    /// Of a partition's directory that was renamed to be removed.
    pub(crate) fn remove_later(&self, directory: Arc<Directory>, path: PathBuf) {
        const DELAY: Millis = Millis(60_000);
        self.doomed.lock().push((self.clock.monotonic_stamp().plus(DELAY), directory, path));
    }

    /// Removes directories of dropped partitions whose time has come, or whose disk is full.
    pub(crate) fn remove_doomed(&self) {
        let now = self.clock.monotonic_stamp();
        let due: Vec<_> = self
            .doomed
            .lock()
            .extract_if(.., |(at, directory, _)| *at <= now || directory.is_full())
            .collect();
        for (_, directory, path) in due {
            if let Err(error) = directory.reserve().cover(|| directory.dir.remove_doomed(&path)) {
                tracing::warn!(
                    error = one_line(&error),
                    "cannot remove a deleted partition, will retry at the next start"
                );
            }
        }
    }
}

/// Whether a log that has left its partition may have records that an election or a metadata recovery gave up, or that the partition
/// lacks now. Controllers of earlier releases mark no such election, and automatic reassignment is on only without those.
fn may_have_given_up(id: TopicPartition, last_epoch: Option<LeaderEpoch>, image: &ClusterImage) -> bool {
    let recovery = image.recovery(id);
    let is_sound = image.partition(id).is_some_and(|state| state.leader.is_some())
        && recovery.is_none_or(|recovery| recovery.damaged.is_empty() && recovery.objections.is_empty());
    let elected_in =
        recovery.and_then(|one| one.forced_epoch.max(one.unclean_epoch).max(one.unverified_epoch));
    let restored_in = image.history().restore().map(|restore| LeaderEpoch(restore.first_epoch));
    let given_up_in = image.given_up_in(id).max(elected_in).max(restored_in);
    !Policy::of(image).is_enabled
        || !is_sound
        || given_up_in.is_some_and(|epoch| last_epoch.is_none_or(|last| last < epoch))
}

fn tell_of_given_up(name: &PartitionName, path: &std::path::Path) {
    tracing::warn!(
        partition = %name, path = %path.display(),
        "partition was removed from this broker; its log is set aside in case it has records that were lost in an election"
    );
}

fn tell_of_stray(id: TopicPartition, path: &std::path::Path, image: &ClusterImage) {
    if image.topic(id.topic).is_some() {
        return tracing::warn!(
            partition = %id, path = %path.display(),
            "restored metadata does not have this log on this broker, so it is set aside and kept; the partition may still be \
             recovered from this log; if it has a leader already, read this log with `semel log read`, and then delete it by \
             hand"
        );
    }
    let why = match image.was_deleted(id.topic) {
        true => "the restored metadata lists this log's topic as deleted, which may be wrong",
        false => "the metadata has no record of this log or of its deletion",
    };
    tracing::error!(
        topic_id = %id.topic, path = %path.display(),
        "{why}, so it is set aside and kept; it is used again if the \
         controllers get its topic back, and may be deleted by hand otherwise"
    );
}
