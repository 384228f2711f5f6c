//! All partitions of this broker: opened, given their roles, reconfigured and removed as the metadata says; looked up
//! by every request without a lock.

mod damaged;
mod removal;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use arc_swap::ArcSwap;
use imbl::OrdMap;
use parking_lot::Mutex;
use semel_env::{Clock, Disk as _, Entropy};
use semel_kafka_wire::ErrorCode;
use semel_log::{Known, LogDirError, Opened, PartitionDir, PartitionLog, PartitionName};
use semel_metadata::{
    Change, ClusterImage, Topic, changes_between,
    config::{StaticConfigs, broker, resolve_topic},
};
use semel_model::{BrokerId, Millis, Offset, PartitionIndex, TopicId, TopicName, TopicPartition};
use semel_store::Store;

use crate::{
    assignment::{Step, steps},
    directory::{Checkpoints, Directory},
    failure::{Failure, chain},
    lifecycle::Registration,
    metadata_cache::MetadataCache,
    metrics::PartitionMetrics,
    node::{DirectoryInfo, ReplicaInfo},
    partition::Partition,
    replication::{follow::Fetchers, given_up::GivenUp},
    settings::LiveSettings,
    topic_settings::TopicSettings,
};

/// Threads that open logs at a start (Kafka's `num.recovery.threads.per.data.dir`).
const RECOVERY_THREADS: usize = 4;

/// Threads that close logs at a stop. Each log ends with syncs of its own, and one commit of the file system's journal serves
/// all that wait for it.
const CLOSING_THREADS: usize = 16;

/// A log that is set aside with fewer bytes is checked whole if it comes back, which spares two syncs now.
const SMALL_LOG_BYTES: u64 = 16 << 20;

/// The partitions that are open, in two orders. Cheap to clone: a change makes the next one.
#[derive(Clone, Default)]
struct Hosted {
    by_id: OrdMap<TopicPartition, Arc<Partition>>,
    by_name: OrdMap<TopicName, OrdMap<PartitionIndex, Arc<Partition>>>,
}

impl Hosted {
    fn insert(&mut self, partition: Arc<Partition>) {
        self.by_name
            .entry(partition.topic.clone())
            .or_default()
            .insert(partition.id.partition, partition.clone());
        self.by_id.insert(partition.id, partition);
    }

    fn remove(&mut self, id: TopicPartition) -> Option<Arc<Partition>> {
        let partition = self.by_id.remove(&id)?;
        if let Some(of_topic) = self.by_name.get_mut(partition.topic.as_str()) {
            // A topic of the same name may have been created since.
            if of_topic.get(&id.partition).is_some_and(|there| there.id == id) {
                of_topic.remove(&id.partition);
            }
            if of_topic.is_empty() {
                self.by_name.remove(partition.topic.as_str());
            }
        }
        Some(partition)
    }
}

/// A log on disk that is not open: found at the start, or given up because it failed.
#[derive(Clone)]
struct FoundLog {
    directory: Arc<Directory>,
    at: PartitionDir,
    known: Known,
    high_watermark: Offset,
    cleaned_to: Offset,
}

/// What the partitions of a broker have in common.
pub(crate) struct Partitions {
    me: BrokerId,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
    statics: Arc<StaticConfigs>,
    metadata: Arc<MetadataCache>,
    metrics: Arc<PartitionMetrics>,
    directories: Vec<Arc<Directory>>,
    settings: Arc<LiveSettings>,
    registration: Registration,
    fetchers: Arc<Fetchers>,
    pub(crate) given_up: GivenUp,
    hosted: ArcSwap<Hosted>,
    /// Held by whoever changes `hosted`: the metadata's task, and housekeeping when it opens a log again. The image whose
    /// roles are in force here, which is published a moment later.
    obeyed: Mutex<ClusterImage>,
    found: Mutex<BTreeMap<PartitionName, FoundLog>>,
    /// Partitions of this broker whose logs could not be opened: tried again until they can.
    unopened: Mutex<BTreeSet<TopicPartition>>,
    /// Whether an image has come that knows this start of the broker.
    is_up_to_date: AtomicBool,
    /// Whether a log directory is missing among `directories`, because it could not be opened at the start.
    incomplete: bool,
    /// Partitions older than this start that were not found: they may lie in the directory that is missing.
    missing: Mutex<BTreeSet<TopicPartition>>,
    /// Partitions of topics that were restored, until their logs are open.
    restored: Mutex<BTreeSet<TopicPartition>>,
    /// Logs that went to the trash with records that were not synced, and their log directories.
    unsynced_trash: Mutex<Vec<(TopicId, PathBuf)>>,
    /// Directories of partitions that are gone, to be removed once their readers had time to finish.
    doomed: Mutex<Vec<(semel_model::Timestamp, Arc<Directory>, PathBuf)>>,
    /// When replicas were last given up for damage, on the monotonic clock.
    stepped_out: Mutex<BTreeMap<TopicPartition, Duration>>,
    /// How many logs had known damage when housekeeping last looked.
    damaged: AtomicUsize,
}

/// What [`Partitions::new`] needs.
pub(crate) struct Parts {
    pub(crate) me: BrokerId,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) entropy: Arc<dyn Entropy>,
    pub(crate) statics: Arc<StaticConfigs>,
    pub(crate) metadata: Arc<MetadataCache>,
    pub(crate) metrics: Arc<PartitionMetrics>,
    pub(crate) settings: Arc<LiveSettings>,
    pub(crate) registration: Registration,
    pub(crate) fetchers: Arc<Fetchers>,
    /// Whether `directories` lacks some of the configuration, because they could not be opened.
    pub(crate) incomplete: bool,
    /// Each with what was found in it.
    pub(crate) directories: Vec<(Arc<Directory>, Opened)>,
}

impl Partitions {
    pub(crate) fn new(parts: Parts) -> Self {
        let mut found = BTreeMap::new();
        let mut directories = Vec::new();
        for (directory, opened) in parts.directories {
            for at in opened.partitions {
                let name = at.name.clone();
                let noted_start = || directory.dir.noted_known(&name).log_start_offset;
                let log = FoundLog {
                    directory: directory.clone(),
                    known: Known {
                        recovery_point: opened.recovery_points.get(&name).copied(),
                        log_start_offset: opened.log_starts.get(&name).copied().unwrap_or_else(noted_start),
                        clean: opened.clean,
                    },
                    high_watermark: opened.high_watermarks.get(&name).copied().unwrap_or(Offset::ZERO),
                    cleaned_to: opened.cleaned.get(&name).copied().unwrap_or(Offset::ZERO),
                    at,
                };
                if let Some(other) = found.insert(name, log) {
                    tracing::error!(
                        partition = %other.at.name, left_alone = %other.at.path.display(),
                        "partition is in two log directories, the later one is used"
                    );
                }
            }
            directories.push(directory);
        }
        Self {
            me: parts.me,
            clock: parts.clock,
            entropy: parts.entropy,
            statics: parts.statics,
            metadata: parts.metadata,
            metrics: parts.metrics,
            directories,
            settings: parts.settings,
            registration: parts.registration,
            fetchers: parts.fetchers,
            given_up: GivenUp::default(),
            hosted: ArcSwap::default(),
            obeyed: Mutex::new(ClusterImage::new()),
            found: Mutex::new(found),
            unopened: Mutex::default(),
            is_up_to_date: AtomicBool::new(false),
            incomplete: parts.incomplete,
            missing: Mutex::default(),
            restored: Mutex::default(),
            unsynced_trash: Mutex::default(),
            doomed: Mutex::default(),
            stepped_out: Mutex::default(),
            damaged: AtomicUsize::new(0),
        }
    }

    /// The partition, for a request that names its topic.
    ///
    /// Errors: UNKNOWN_TOPIC_OR_PARTITION; NOT_LEADER_OR_FOLLOWER if another broker has it;
    /// KAFKA_STORAGE_ERROR if its log could not be opened.
    pub(crate) fn by_name(&self, topic: &str, partition: i32) -> Result<Arc<Partition>, Failure> {
        let index = PartitionIndex(partition);
        if let Some(found) = self.hosted.load().by_name.get(topic).and_then(|of_topic| of_topic.get(&index)) {
            return Ok(found.clone());
        }
        let image = self.metadata.image();
        let Some(known) = image.topic_by_name(topic) else { return Err(Failure::unknown_topic(topic)) };
        Err(self.elsewhere(known, index))
    }

    /// The partition, for a request that names its topic by id. Errors: as [`by_name`](Self::by_name), and
    /// UNKNOWN_TOPIC_ID.
    pub(crate) fn by_id(&self, id: TopicPartition) -> Result<Arc<Partition>, Failure> {
        if let Some(found) = self.hosted.load().by_id.get(&id) {
            return Ok(found.clone());
        }
        let image = self.metadata.image();
        let Some(known) = image.topic(id.topic) else {
            return Err(Failure::new(ErrorCode::UnknownTopicId, format!("no topic with id {}", id.topic)));
        };
        Err(self.elsewhere(known, id.partition))
    }

    fn elsewhere(&self, topic: &Topic, index: PartitionIndex) -> Failure {
        let id = TopicPartition { topic: topic.id, partition: index };
        match topic.partition(index) {
            None => Failure::unknown_partition(topic.name.as_str(), index.get()),
            // The image does not tell: it still names a log that has just been dropped.
            Some(_) if self.unopened.lock().contains(&id) => Failure::new(
                ErrorCode::KafkaStorageError,
                format!("the log of {}-{index} is not available on this broker", topic.name),
            ),
            Some(_) => Failure::new(
                ErrorCode::NotLeaderOrFollower,
                format!("broker {} is no replica of {}-{index}", self.me, topic.name),
            ),
        }
    }

    /// Every open partition.
    pub(crate) fn all(&self) -> Vec<Arc<Partition>> {
        self.hosted.load().by_id.values().cloned().collect()
    }

    pub(crate) fn directories(&self) -> &[Arc<Directory>] {
        &self.directories
    }

    /// Does what the step from `before` to `after` asks of this broker. Blocks: logs are opened and recovered.
    pub(crate) fn follow(&self, before: &ClusterImage, after: &ClusterImage) {
        let mut obeyed = self.obeyed.lock();
        self.registration.saw_metadata(after.index());
        let changes = changes_between(before, after);
        let steps = steps(self.me, &changes, after, &self.hosted.load().by_id);
        // What goes, goes first: a topic that was deleted and made again needs its name.
        let mut dropped = BTreeSet::new();
        let mut to_host = Vec::new();
        for step in &steps {
            match step {
                Step::Drop(id) => self.drop_partition(*id, after, &mut dropped),
                Step::Host(id) => to_host.push(*id),
                Step::TakeRole(_) | Step::Reconfigure(_) => {}
            }
        }
        self.unopened
            .lock()
            .retain(|id| after.partition(*id).is_some_and(|state| state.replicas.contains(&self.me)));
        if !dropped.is_empty() {
            // The checkpoints must not speak of what is gone when its name is used again.
            for directory in
                self.directories.iter().filter(|directory| dropped.contains(directory.dir.path()))
            {
                self.checkpoint(directory);
            }
        }
        {
            let mut restored = self.restored.lock();
            restored.retain(|id| after.partition(*id).is_some());
            restored.extend(to_host.iter().filter(|id| before.trashed(id.topic).is_some()));
        }
        self.unsynced_trash.lock().retain(|(topic, _)| after.trashed(*topic).is_some());
        self.host_all(&to_host, after);
        // Settings first: what a leader makes of other in-sync replicas depends on `min.insync.replicas`.
        for step in &steps {
            if let Step::Reconfigure(topic) = step {
                self.reconfigure(*topic, after);
            }
        }
        for step in steps {
            if let Step::TakeRole(id) = step {
                self.take_role(id, after);
            }
        }
        // Once, and not before the image is one that knows this life of the broker: a controller that lags behind
        // does not know the newest topics, and their logs are not strays.
        let current = after.broker(self.me).is_some_and(|broker| broker.epoch == self.registration.epoch());
        let is_first = current && !self.is_up_to_date.swap(true, Ordering::Relaxed);
        let has_left_trash = |change: &Change| match change {
            Change::TopicCreated(id) => before.trashed(*id).is_some(),
            change => matches!(change, Change::TopicPurged { .. }),
        };
        if is_first || (self.is_up_to_date.load(Ordering::Relaxed) && changes.iter().any(has_left_trash)) {
            self.sweep_trash(after);
        }
        if is_first {
            self.drop_strays(after);
            for waiting in self.all().iter().filter(|partition| partition.was_opened_damaged()) {
                self.take_role(waiting.id, after);
            }
        }
        *obeyed = after.clone();
    }

    /// Spreads what this broker follows over so many streams to each leader.
    pub(crate) fn follow_by(&self, streams: usize) {
        let obeyed = self.obeyed.lock();
        self.fetchers.set_streams(streams);
        self.all().iter().for_each(|partition| self.take_role(partition.id, &obeyed));
    }

    fn take_role(&self, id: TopicPartition, image: &ClusterImage) {
        let partition = self.hosted.load().by_id.get(&id).cloned();
        if let (Some(partition), Some(state)) = (partition, image.partition(id)) {
            if self.given_up.failed.lock().may_not_lead(id, self.me, state) {
                return;
            }
            if partition.was_opened_damaged() {
                // An image from before this start may not know that it has become the last in sync.
                if !self.is_up_to_date.load(Ordering::Relaxed) {
                    return;
                }
                // The change that takes it out of the in-sync replicas gives it its role.
                if state.isr.contains(&self.me) && self.given_up.failed.lock().is_untold(id, self.me, image) {
                    return;
                }
                if let Err(error) = partition.drop_damage(self.me, state, self.clock.now()) {
                    tracing::warn!(partition = partition.name(), %error, "cannot drop what is damaged");
                }
            }
            partition.take_role(self.me, state, self.clock.now());
            if let Err(error) = partition.go_on_copying(self.me, state, self.clock.now()) {
                tracing::warn!(partition = partition.name(), %error, "cannot resume copying the log");
            }
            self.fetchers.follow(&partition, state.leader, state.leader_epoch);
        }
    }

    /// Takes the partitions of failed directories offline, gives up logs that failed by themselves or are damaged, and opens what
    /// could not be opened before.
    pub(crate) fn heal(&self) {
        // An older one would give a log that is opened now a role that is over, and nobody would give it another.
        let obeyed = self.obeyed.lock();
        let image = &*obeyed;
        self.directories.iter().for_each(|directory| directory.dir.recount_strays());
        self.count_damaged();
        for partition in self.all() {
            if partition.directory().dir.has_failed() {
                partition.go_offline();
                self.given_up.look();
            } else if partition.has_failed() && !partition.is_retired() {
                tracing::warn!(partition = partition.name(), "log has failed and is opened again");
                self.give_up(&partition);
            } else if self.is_to_step_out(&partition, image) {
                self.give_up(&partition);
            }
        }
        let again: Vec<TopicPartition> = self.unopened.lock().iter().copied().collect();
        if again.is_empty() {
            return;
        }
        self.host_all(&again, image);
        for id in again {
            self.take_role(id, image);
        }
    }

    /// A log is closed as a crash would, to be opened and recovered.
    fn give_up(&self, partition: &Arc<Partition>) {
        let name = PartitionName { topic: partition.topic.clone(), partition: partition.id.partition };
        let log = partition.tend(|replica, log| FoundLog {
            directory: Arc::clone(&partition.directory()),
            at: PartitionDir {
                name: name.clone(),
                path: log.dir().to_owned(),
                topic_id: Some(partition.id.topic),
            },
            known: Known {
                recovery_point: Some(log.flushed_end()),
                log_start_offset: log.log_start_offset(),
                clean: false,
            },
            high_watermark: replica.high_watermark(),
            cleaned_to: log.cleaned_to(),
        });
        let Some(log) = log else { return };
        self.given_up.log_failed(partition.id);
        self.fetchers.leave(partition.id);
        partition.retire();
        let mut hosted = Hosted::clone(&self.hosted.load());
        hosted.remove(partition.id);
        self.hosted.store(Arc::new(hosted));
        self.found.lock().insert(name, log);
        self.unopened.lock().insert(partition.id);
    }

    /// Replicas of this broker that it can't serve now, or not before the controllers know that they had failed.
    pub(crate) fn unserved(&self, image: &ClusterImage) -> BTreeSet<TopicPartition> {
        let mut unserved = self.unopened.lock().clone();
        if self.directories.iter().any(|directory| directory.dir.has_failed()) {
            let offline = self.all().into_iter().filter(|partition| partition.directory().dir.has_failed());
            unserved.extend(offline.map(|partition| partition.id));
        }
        unserved.extend(self.given_up.failed.lock().untold(self.me, image));
        // Held back because a log directory is new, and rightly: nothing was found here, and others may have more.
        let is_empty = |id: &TopicPartition| {
            let hosted = self.hosted.load().by_id.get(id).cloned();
            hosted.is_some_and(|partition| partition.watermarks().log_end_offset == Offset::ZERO)
        };
        let has_no_leader = |id: &TopicPartition| {
            image.partition(*id).is_some_and(|state| state.leader.is_none() && state.replicas.len() > 1)
        };
        unserved.extend(image.offline_replicas_of(self.me).filter(|id| has_no_leader(id) && is_empty(id)));
        unserved
    }

    fn settings(&self, image: &ClusterImage, topic: &Topic) -> Arc<TopicSettings> {
        Arc::new(TopicSettings::new(&resolve_topic(image, self.me, &self.statics, &topic.configs)))
    }

    fn host_all(&self, ids: &[TopicPartition], image: &ClusterImage) {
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
            let opened = self.open(*id, topic, settings.clone(), image);
            if let Err(error) = &opened {
                tracing::error!(
                    partition = %format_args!("{topic}-{}", id.partition), error = format!("{error:#}"),
                    "cannot open log, tried again"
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
                        tracing::error!("a recovery thread had panicked, its logs are tried again");
                        Vec::new()
                    })
                });
                joined.flatten().collect()
            })
        };
        let mut hosted = Hosted::clone(&self.hosted.load());
        let mut unopened = self.unopened.lock();
        unopened.extend(wanted.iter().map(|(id, _, _)| *id));
        for partition in opened {
            unopened.remove(&partition.id);
            self.found
                .lock()
                .remove(&PartitionName { topic: partition.topic.clone(), partition: partition.id.partition });
            hosted.insert(Arc::new(partition));
        }
        if !unopened.is_empty() {
            self.given_up.look();
        }
        drop(unopened);
        self.hosted.store(Arc::new(hosted));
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
            // Deleted and created again while this broker was away.
            Some(old) if old.at.topic_id.is_some_and(|found| found != id.topic) => {
                self.discard(&old.directory, &name, old.at.topic_id, Some(old.known), image)?;
                self.found.lock().remove(&name);
                self.forget_name(&old.directory, &name)?;
                None
            }
            other => other,
        };
        let mut is_back = self.restored.lock().contains(&id);
        let (directory, known, high_watermark, cleaned_to) = match found {
            // Not somewhere else: there it would begin empty.
            Some(found) if found.directory.dir.has_failed() => anyhow::bail!("its log directory has failed"),
            Some(found) => (found.directory, found.known, found.high_watermark, found.cleaned_to),
            None => {
                is_back |= self.take_back(&name, id.topic)?;
                let directory = self.place(&name)?;
                let exists =
                    directory.dir.disk().read_dir(&directory.dir.path().join(name.to_string())).is_ok();
                anyhow::ensure!(
                    exists || !self.may_be_missing(id),
                    "it may lie in a log directory that could not be opened"
                );
                // Nothing is in a new one, so nothing has to be recovered. One that is there was left by a failure.
                let known = if exists {
                    let noted = directory.dir.noted_known(&name);
                    Known { recovery_point: noted.recovery_point.filter(|_| is_back), ..noted }
                } else {
                    self.forget_name(&directory, &name)?;
                    Known { recovery_point: Some(Offset::ZERO), log_start_offset: Offset::ZERO, clean: true }
                };
                (directory, known, Offset::ZERO, Offset::ZERO)
            }
        };
        let at = match directory.dir.create_partition(&name, id.topic) {
            Err(LogDirError::InconsistentTopicId { found, .. }) => {
                self.discard(&directory, &name, Some(found), None, image)?;
                self.forget_name(&directory, &name)?;
                // From the top: this topic's own log may be waiting for the name.
                return self.open(id, topic, settings, image);
            }
            other => other?,
        };
        let opened = PartitionLog::open(*directory.dir.disk(), at.path, settings.log_of(id), known, now);
        let (mut log, recovery) = match opened {
            Ok(opened) => opened,
            Err(error) => {
                if let semel_log::ReadError::Storage(cause) = &error {
                    directory.trouble(cause);
                }
                return Err(error.into());
            }
        };
        log.set_cleaned_to(cleaned_to);
        if recovery.truncated_bytes > 0 {
            tracing::warn!(
                partition = %name, bytes = recovery.truncated_bytes, log_end_offset = %log.log_end_offset(),
                "truncated an incomplete write that was never acknowledged"
            );
        }
        for damaged in &recovery.corrupt {
            tracing::error!(
                partition = %name, from = %damaged.start, to = %damaged.end,
                "stored batches are damaged and are not served"
            );
        }
        if let Some(lost) = recovery.lost {
            tracing::error!(partition = %name, from = %lost.start, to = %lost.end, "offsets that were on stable storage are gone");
        }
        if recovery.rebuilt_indexes > 0 {
            tracing::info!(partition = %name, segments = recovery.rebuilt_indexes, "rebuilt indexes");
        }
        log.set_awaits_checkpoint(true);
        let config = self.partition_config(&settings);
        let mut store = Store::open(self.me, config, log, high_watermark, now)?;
        if is_back {
            store.replica.doubt_open_transactions();
            self.restored.lock().remove(&id);
        }
        Ok(Partition::new(id, topic.clone(), directory, settings, self.metrics.clone(), store))
    }

    /// Makes sure that the directory's checkpoints don't speak of an earlier partition of this name: a start after a
    /// crash would take its offsets for promises of the new one.
    pub(crate) fn forget_name(
        &self,
        directory: &Arc<Directory>,
        name: &PartitionName,
    ) -> Result<(), anyhow::Error> {
        let may_name = || directory.checkpoints.lock().may_name(name);
        if may_name() {
            self.checkpoint(directory);
        }
        anyhow::ensure!(!may_name(), "the checkpoints of {} still name it", directory.dir.path().display());
        Ok(())
    }

    fn partition_config(&self, settings: &TopicSettings) -> semel_partition::Config {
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
            return self.incomplete || self.directories.iter().any(|directory| directory.dir.has_failed());
        }
        if !self.incomplete {
            return false;
        }
        let mut missing = self.missing.lock();
        if !self.is_up_to_date.load(Ordering::Relaxed) {
            missing.insert(id);
        }
        missing.contains(&id)
    }

    /// Where a partition that was not found at the start goes: where it lies, else where the fewest are.
    fn place(&self, name: &PartitionName) -> Result<Arc<Directory>, anyhow::Error> {
        let mut usable = self.directories.iter().filter(|directory| !directory.dir.has_failed());
        let there = usable.find(|directory| {
            directory.dir.disk().read_dir(&directory.dir.path().join(name.to_string())).is_ok()
        });
        there
            .or_else(|| semel_log::pick(&self.directories, |directory| &directory.dir))
            .cloned()
            .ok_or_else(|| anyhow::anyhow!("every log directory has failed"))
    }

    fn reconfigure(&self, topic: TopicId, image: &ClusterImage) {
        let Some(known) = image.topic(topic) else { return };
        let settings = self.settings(image, known);
        let config = self.partition_config(&settings);
        let hosted = self.hosted.load();
        let first = TopicPartition { topic, partition: PartitionIndex(0) };
        for (_, partition) in hosted.by_id.range(first..).take_while(|(id, _)| id.topic == topic) {
            partition.reconfigure(settings.clone(), config);
            // What waited for a sync under the old durability must not wait for the next append.
            partition.directory().flusher.enqueue(partition);
        }
    }

    fn drop_partition(&self, id: TopicPartition, image: &ClusterImage, touched: &mut BTreeSet<PathBuf>) {
        let mut hosted = Hosted::clone(&self.hosted.load());
        let Some(partition) = hosted.remove(id) else { return };
        self.hosted.store(Arc::new(hosted));
        self.fetchers.leave(id);
        let known = partition.tend(|_, log| {
            let log_start_offset = log.log_start_offset();
            (log.segments().next() != Some(log_start_offset) || log.size_in_bytes() >= SMALL_LOG_BYTES)
                .then(|| Known { recovery_point: Some(log.flushed_end()), log_start_offset, clean: false })
        });
        if partition.tend(|_, log| log.flushed_end() < log.log_end_offset()) != Some(false) {
            self.unsynced_trash.lock().push((id.topic, partition.directory().dir.path().to_owned()));
        }
        partition.retire();
        let name = PartitionName { topic: partition.topic.clone(), partition: id.partition };
        touched.insert(partition.directory().dir.path().to_owned());
        if let Err(error) =
            self.discard(&partition.directory(), &name, Some(id.topic), known.flatten(), image)
        {
            tracing::warn!(partition = %name, error = format!("{error:#}"), "cannot remove log");
        }
    }

    /// Writes what a start needs to know of the logs in a directory and can't read from them. A failure costs that
    /// start time, nothing else.
    pub(crate) fn checkpoint(&self, directory: &Arc<Directory>) {
        if directory.dir.has_failed() {
            return;
        }
        let mut written = directory.checkpoints.lock();
        let mut points = Checkpoints::default();
        points.metadata_index = self.registration.metadata_seen().get();
        for (name, log) in &*self.found.lock() {
            if Arc::ptr_eq(&log.directory, directory) {
                if let Some(point) = log.known.recovery_point {
                    points.recovery_points.insert(name.clone(), point);
                }
                points.log_starts.insert(name.clone(), log.known.log_start_offset);
                points.high_watermarks.insert(name.clone(), log.high_watermark);
                points.cleaned.insert(name.clone(), log.cleaned_to);
            }
        }
        let mut open = self.all();
        open.retain(|partition| Arc::ptr_eq(&partition.directory(), directory));
        let mut starts = Vec::with_capacity(open.len());
        for partition in &open {
            let name = PartitionName { topic: partition.topic.clone(), partition: partition.id.partition };
            partition.tend(|replica, log| {
                starts.push((partition, log.log_start_offset()));
                points.recovery_points.insert(name.clone(), log.flushed_end());
                points.log_starts.insert(name.clone(), log.log_start_offset());
                points.high_watermarks.insert(name.clone(), replica.high_watermark());
                points.cleaned.insert(name, log.cleaned_to());
            });
        }
        if let Err(error) = directory.health.timed(|| points.write(&directory.dir, &mut written)) {
            directory.trouble(&error);
            return;
        }
        for (partition, log_start_offset) in starts {
            partition.checkpointed(log_start_offset);
        }
    }

    /// Ends every log in order: what is in it is synced and indexed, so that the next start reads nothing.
    pub(crate) fn close(&self, broker_epoch: semel_model::BrokerEpoch) {
        let dirty: Mutex<BTreeSet<PathBuf>> = Mutex::default();
        let all = self.all();
        let left = Mutex::new(all.iter());
        let close_some = || {
            while let Some(partition) = { left.lock().next() } {
                if let Err(error) = partition.close() {
                    tracing::error!(partition = partition.name(), error = chain(&error), "cannot close log");
                    dirty.lock().insert(partition.directory().dir.path().to_owned());
                }
            }
        };
        std::thread::scope(|scope| {
            for _ in 1..CLOSING_THREADS.min(all.len()) {
                // Without another thread it takes longer, no more.
                let _ = std::thread::Builder::new().spawn_scoped(scope, close_some);
            }
            close_some();
        });
        let mut dirty = dirty.into_inner();
        // A clean stop tells the controllers that every log here is whole, also one that is restored later.
        dirty.extend(self.unsynced_trash.lock().iter().map(|(_, directory)| directory.clone()));
        // What was not closed properly before this start and was not opened since is still to be recovered.
        let unrecovered = self.found.lock();
        dirty.extend(
            unrecovered
                .values()
                .filter(|log| !log.known.clean)
                .map(|log| log.directory.dir.path().to_owned()),
        );
        drop(unrecovered);
        for directory in &self.directories {
            self.checkpoint(directory);
            if dirty.contains(directory.dir.path()) || directory.dir.has_failed() {
                continue;
            }
            if let Err(error) = directory.dir.mark_clean(broker_epoch) {
                tracing::warn!(error = chain(&error), "cannot write the clean shutdown file");
            }
        }
    }

    pub(crate) fn describe_directories(&self) -> Vec<DirectoryInfo> {
        let partitions = self.all();
        self.directories
            .iter()
            .map(|directory| {
                let replicas = partitions
                    .iter()
                    .filter(|partition| Arc::ptr_eq(&partition.directory(), directory))
                    .map(|partition| {
                        let watermarks = partition.watermarks();
                        ReplicaInfo {
                            topic: partition.topic.clone(),
                            partition: partition.id.partition,
                            size_bytes: partition.size_in_bytes(),
                            log_start_offset: watermarks.log_start_offset,
                            high_watermark: watermarks.high_watermark,
                            log_end_offset: watermarks.log_end_offset,
                        }
                    })
                    .collect();
                let space = directory.dir.space();
                let failure = if directory.dir.has_failed() {
                    Some(Failure::new(ErrorCode::KafkaStorageError, "the log directory failed"))
                } else {
                    space.as_ref().err().map(|error| Failure::new(ErrorCode::KafkaStorageError, chain(error)))
                };
                let (total_bytes, usable_bytes) = space.map_or((0, 0), |space| (space.total, space.free));
                DirectoryInfo {
                    path: directory.dir.path().to_owned(),
                    total_bytes,
                    usable_bytes,
                    failure,
                    replicas,
                }
            })
            .collect()
    }
}
