//! Opening and recovering logs, and choosing the directory of a new one.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
};

use semel_env::Disk as _;
use semel_log::{LogDirError, PartitionName, ReadError};
use semel_metadata::{ClusterImage, Topic, config::broker};
use semel_model::{Completeness, Millis, TopicId, TopicName, TopicPartition};
use semel_store::{ClosedLog, OpenError, Opening};

use super::{FoundLog, Partitions, hosted::Hosted, removal::Remains};
use crate::{
    directory::Directory,
    partition::Partition,
    topic_settings::{Durability, TopicSettings},
};

/// Threads that open logs at a start (Kafka's `num.recovery.threads.per.data.dir`).
const RECOVERY_THREADS: usize = 4;

impl Partitions {
    pub(super) fn settings(&self, image: &ClusterImage, topic: &Topic) -> Arc<TopicSettings> {
        let mut settings = TopicSettings::new(image, topic, &self.resolve(image, topic));
        // A copy deletes what its source has deleted, and no more.
        if image.read_only_phase(topic.id).is_some_and(|phase| phase.precedes_cutover()) {
            (settings.log.retention_ms, settings.log.retention_bytes) = (None, None);
        }
        if settings.expires_by_age() {
            settings.readers.queues =
                self.queued.lock().get(topic.name.as_str()).cloned().unwrap_or_default();
        } else {
            settings.readers.has_groups = false;
        }
        self.batch_bytes_max.fetch_max(settings.log.max_message_bytes as usize, Ordering::Relaxed);
        self.syncs_by_time.fetch_or(settings.durability == Durability::Interval, Ordering::Relaxed);
        Arc::new(settings)
    }

    /// Leaves the remaining logs on disk to the next start, so that a stop does not wait for their recovery.
    pub fn stop_opening(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }

    /// Only a log that was found can wait. The last checkpoint must list one that is missing, or its loss would be forgotten.
    fn is_left_closed(&self, id: TopicPartition, topic: &TopicName) -> bool {
        self.is_stopping.load(Ordering::Relaxed) && {
            let name = PartitionName { topic: topic.clone(), partition: id.partition };
            self.found.lock().get(&name).is_some_and(|found| found.log.topic_id == Some(id.topic))
        }
    }

    pub(super) fn host_all(&self, ids: &[TopicPartition], image: &ClusterImage) {
        let mut settings: BTreeMap<TopicId, Arc<TopicSettings>> = BTreeMap::new();
        let wanted: Vec<_> = ids
            .iter()
            .filter_map(|id| {
                let topic = image.topic(id.topic)?;
                let settings =
                    settings.entry(id.topic).or_insert_with(|| self.settings(image, topic)).clone();
                Some((*id, topic.name.clone(), settings))
            })
            .collect();
        let host = |(id, topic, settings): &(TopicPartition, TopicName, Arc<TopicSettings>)| {
            if self.is_left_closed(*id, topic) {
                return None;
            }
            let opened = self.open(*id, topic, settings.clone(), image);
            if let Err(error) = &opened {
                tracing::error!(
                    partition = %format_args!("{topic}-{}", id.partition), error = format!("{error:#}"),
                    "cannot open log, will retry"
                );
            }
            opened.ok()
        };
        let opened: Vec<Partition> = if wanted.len() <= RECOVERY_THREADS {
            wanted.iter().filter_map(host).collect()
        } else {
            // Recovery waits for the disk: a few at a time, each thread with its own share.
            std::thread::scope(|scope| {
                let share = wanted.len().div_ceil(RECOVERY_THREADS);
                let threads: Vec<_> = wanted
                    .chunks(share)
                    .map(|share| scope.spawn(move || share.iter().filter_map(host).collect::<Vec<_>>()))
                    .collect();
                let joined = threads.into_iter().map(|thread| {
                    thread.join().unwrap_or_else(|_| {
                        tracing::error!("a recovery thread panicked, retrying its logs");
                        Vec::new()
                    })
                });
                joined.flatten().collect()
            })
        };
        if let replicas @ 1.. = self.refilled.swap(0, Ordering::Relaxed) {
            tracing::warn!(
                replicas,
                "replicas are missing on this broker's disks, copying them from their leaders"
            );
        }
        let mut hosted = Hosted::clone(&self.hosted.load());
        let mut unopened = self.unopened.lock();
        unopened.extend(wanted.iter().map(|(id, _, _)| *id));
        let opened: Vec<Arc<Partition>> = opened.into_iter().map(Arc::new).collect();
        let mut names = Vec::with_capacity(opened.len());
        for partition in &opened {
            unopened.remove(&partition.id);
            names.push(PartitionName { topic: partition.topic.clone(), partition: partition.id.partition });
            hosted.insert(partition.clone());
        }
        if !unopened.is_empty() {
            self.given_up.look();
        }
        drop(unopened);
        self.hosted.store(Arc::new(hosted));
        // Only now: a checkpoint looks at the closed logs first, and must find each in one place at least.
        let mut found = self.found.lock();
        names.iter().for_each(|name| drop(found.remove(name)));
        drop(found);
        self.checkpoint_opened(&opened);
    }

    /// Opens or creates the log of a partition, and builds its replica from what is in it.
    fn open(
        &self,
        id: TopicPartition,
        topic: &TopicName,
        settings: Arc<TopicSettings>,
        image: &ClusterImage,
    ) -> Result<Partition, anyhow::Error> {
        let name = PartitionName { topic: topic.clone(), partition: id.partition };
        let now = self.clock.now();
        // It stays listed until the log is open: what is known of it must not be lost with a failure.
        let found = self.found.lock().get(&name).cloned();
        let found = match found {
            // It was not lost but deleted, or lies in the trash.
            Some(FoundLog { directory, log })
                if log.history.is_missing
                    && (log.topic_id != Some(id.topic)
                        || directory.dir.trashed_log(&name, id.topic)?.is_some()) =>
            {
                self.found.lock().remove(&name);
                self.forget_name(&directory, &name)?;
                None
            }
            // Deleted and created again while this broker was away.
            Some(FoundLog { directory, log }) if log.topic_id.is_some_and(|found| found != id.topic) => {
                self.discard(&directory, &name, log.topic_id, Remains::of(&log, image), image)?;
                self.found.lock().remove(&name);
                self.forget_name(&directory, &name)?;
                None
            }
            other => other,
        };
        let mut is_back = self.restored.lock().contains(&id);
        let FoundLog { directory, mut log } = match found {
            // Not somewhere else: there it would begin empty.
            Some(found) if found.directory.dir.has_failed() => anyhow::bail!("its log directory has failed"),
            Some(found) => found,
            None => {
                is_back |= self.take_back(&name, id.topic)?;
                let directory = self.place(&name)?;
                let unlisted = ClosedLog::unlisted(&directory.dir, &name, is_back);
                if unlisted.is_none() {
                    anyhow::ensure!(
                        !self.may_be_missing(id),
                        "it may be in a log directory that could not be opened"
                    );
                    self.forget_name(&directory, &name)?;
                }
                let noted = self.directories.iter().find_map(|directory| directory.dir.noted_end(id));
                let is_lost = is_back || noted.is_some() || self.may_have_lost(id, image);
                let new = if is_lost { ClosedLog::LOST } else { ClosedLog::NEW };
                let log = ClosedLog { topic_id: Some(id.topic), ..unlisted.unwrap_or(new).with_noted(noted) };
                if log.history.completeness.is_incomplete() {
                    // A failure from here on must not make the empty log pass for the lost one.
                    self.found.lock().insert(name.clone(), FoundLog { directory: directory.clone(), log });
                }
                FoundLog { directory, log }
            }
        };
        log.history.is_doubted |=
            !self.is_up_to_date.load(Ordering::Relaxed) && image.is_offline(id, self.me);
        if !self.was_shut_down && (log.history.is_doubted || !self.unusable.is_empty()) {
            log.doubt_origin();
        }
        log.history.mirror = image.mirror_role(id);
        let opening = Opening {
            broker: self.me,
            name: &name,
            id,
            log: settings.log_of(id),
            replica: self.partition_config(&settings),
            monotonic: self.clock.monotonic_stamp(),
        };
        let opened = directory.reserve().cover_with_half(|| log.open(&directory.dir, opening, now));
        let (mut store, recovery) = match opened {
            Ok(opened) => opened,
            Err(OpenError::Directory(LogDirError::InconsistentTopicId { found, .. })) => {
                self.discard(&directory, &name, Some(found), Remains::default(), image)?;
                self.forget_name(&directory, &name)?;
                // From the top: this topic's own log may be waiting for the name.
                return self.open(id, topic, settings, image);
            }
            Err(error) => {
                error.storage().into_iter().for_each(|cause| directory.trouble(cause));
                return Err(error.into());
            }
        };
        if recovery.truncated_bytes > 0 {
            tracing::warn!(
                partition = %name, bytes = recovery.truncated_bytes, log_end_offset = %store.log.log_end_offset(),
                "truncated an incomplete write at the end of the log"
            );
        }
        for damaged in &recovery.corrupt {
            tracing::error!(
                partition = %name, from = %damaged.start, to = %damaged.end,
                "stored batches are damaged and are not served"
            );
        }
        if let Some(lost) = recovery.lost {
            tracing::error!(partition = %name, from = %lost.start, to = %lost.end, "offsets that were on stable storage are missing");
        }
        if recovery.rebuilt_indexes > 0 {
            tracing::info!(partition = %name, segments = recovery.rebuilt_indexes, "rebuilt indexes");
        }
        self.set_key_window(id, &mut store, &settings, 1).inspect_err(|error| {
            if let ReadError::Storage(cause) = error {
                directory.trouble(cause);
            }
        })?;

        // Restored metadata has no ISR to vouch for another replica, so all that was on stable storage here may have been committed.
        if let (Completeness::Incomplete { high_watermark, .. }, Some(lost)) =
            (&mut store.replica.completeness, recovery.lost)
            && image.recovery(id).is_some_and(|recovery| recovery.restored)
        {
            *high_watermark = lost.end.max(*high_watermark);
        }
        if is_back {
            // What was noted when it was set aside is later than any truncation.
            if let Completeness::Incomplete { high_watermark, .. } = &mut store.replica.completeness {
                *high_watermark = log.high_watermark.max(*high_watermark);
            }
            store.replica.doubt_transactions_before(store.replica.log_end_offset());
            self.restored.lock().remove(&id);
        }
        if let Completeness::Incomplete { high_watermark, .. } = store.replica.completeness {
            let is_empty = store.log.log_end_offset().max(high_watermark) == semel_model::Offset::ZERO;
            if is_empty && image.partition(id).and_then(|state| state.leader).is_some_and(|id| id != self.me)
            {
                self.refilled.fetch_add(1, Ordering::Relaxed);
            } else {
                tracing::error!(
                    partition = %name, log_end_offset = %store.log.log_end_offset(), known_committed = %high_watermark,
                    "this replica may have lost records, and will not become leader until its log has been compared with the \
                     other replicas"
                );
            }
            self.given_up.failed.lock().insert_incomplete(id, (self.me, self.registration.epoch()), image);
            self.given_up.look();
        }
        let (metrics, clock) = (self.metrics.clone(), self.clock.clone());
        store.log.enable_seals();
        store.follow_tier(id, image);
        let mut partition = Partition::new(id, topic.clone(), directory, settings, metrics, clock, store);
        partition.reports = self.given_up.reports.clone();
        Ok(partition)
    }

    /// Whether a partition of which there is no trace may have been here: it is older than this start, and a log directory is new or
    /// has been taken away. A manifest would list it otherwise.
    fn may_have_lost(&self, id: TopicPartition, image: &ClusterImage) -> bool {
        let is_new = |directory: &Arc<Directory>| !directory.dir.had_manifest();
        !self.is_up_to_date.load(Ordering::Relaxed)
            && (image.is_offline(id, self.me) || self.directories.iter().any(is_new))
    }

    pub(super) fn partition_config(&self, settings: &TopicSettings) -> semel_partition::Config {
        semel_partition::Config {
            durability: settings.durability,
            min_insync_replicas: settings.min_insync_replicas,
            producer_id_expiration: Millis(self.settings.value(broker::PRODUCER_ID_EXPIRATION_MS).into()),
            transaction_verification: self.settings.value(broker::TRANSACTION_PARTITION_VERIFICATION_ENABLE),
            // The broker's budget bounds them, and forgets nobody.
            producers_max: usize::MAX,
        }
    }

    /// Whether a partition that was not found may lie in a directory that could not be opened. What this broker is
    /// told of before it has seen itself in the metadata is older than this start.
    fn may_be_missing(&self, id: TopicPartition) -> bool {
        if self.restored.lock().contains(&id) {
            return !self.unusable.is_empty()
                || self.directories.iter().any(|directory| directory.dir.has_failed());
        }
        if self.unusable.is_empty() {
            return false;
        }
        let mut missing = self.missing.lock();
        if !self.is_up_to_date.load(Ordering::Relaxed) {
            missing.insert(id);
        }
        missing.contains(&id)
    }

    /// Where a partition that was not found at the start goes: where it lies, else where the fewest are, if possible with free space.
    fn place(&self, name: &PartitionName) -> Result<Arc<Directory>, anyhow::Error> {
        let mut usable = self.directories.iter().filter(|directory| !directory.dir.has_failed());
        let there = usable.find(|directory| {
            directory.dir.disk().read_dir(&directory.dir.path().join(name.to_string())).is_ok()
        });
        there
            .or_else(|| {
                semel_log::pick(self.directories.iter().filter(|one| !one.is_full()), |directory| {
                    &directory.dir
                })
            })
            .or_else(|| semel_log::pick(&self.directories, |directory| &directory.dir))
            .cloned()
            .ok_or_else(|| anyhow::anyhow!("every log directory has failed"))
    }
}
