//! All partitions of this broker, looked up by every request without a lock.
//!
//! [`apply`] does what the metadata says, with the help of [`open`] and [`removal`]; [`offline`] and [`damaged`] deal with failures.

mod apply;
mod backup_settings;
mod checkpoint;
mod damaged;
mod describe;
mod found;
mod hosted;
mod keys;
mod offline;
mod open;
mod removal;
mod retention;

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
use parking_lot::Mutex;
use semel_env::{Clock, Entropy, RealDisk};
use semel_kafka_wire::ErrorCode;
use semel_log::{LogDir, LogDirError, Opened, PartitionName};
use semel_metadata::{ClusterImage, Topic, recovery::ForcedElections, retention::Retentions};
use semel_model::{BrokerId, LeaderEpoch, PartitionIndex, TopicId, TopicPartition};
use semel_store::{Checkpoints, ClosedLog};

pub use self::describe::{DirectoryInfo, ReplicaInfo};
use self::{backup_settings::BackupSettings, hosted::Hosted, keys::KeyIndexes};
use crate::{
    directory::{Attention, Directory},
    disk_monitor::DiskMonitor,
    failure::Failure,
    flusher::Flusher,
    given_up::GivenUp,
    membership::{LiveSettings, Membership, MetadataCache, Registration},
    metrics::PartitionMetrics,
    partition::Partition,
};

/// A log on disk that is not open: found at the start, or given up because it failed.
#[derive(Clone)]
pub(crate) struct FoundLog {
    directory: Arc<Directory>,
    log: ClosedLog,
}

/// What the partitions of a broker have in common.
pub struct Partitions {
    me: BrokerId,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) entropy: Arc<dyn Entropy>,
    /// Of the housekeeping thread.
    pub(crate) attention: Arc<Attention>,
    pub(crate) metadata: Arc<MetadataCache>,
    pub(crate) metrics: Arc<PartitionMetrics>,
    pub(crate) keys: KeyIndexes,
    directories: Vec<Arc<Directory>>,
    pub(crate) settings: Arc<LiveSettings>,
    registration: Registration,
    fetchers: Arc<dyn ReplicaFetchers>,
    /// Log directories that this start could not open.
    unusable: Vec<UnusableDir>,
    /// The queues that hold their topics' unread records.
    queued: Mutex<semel_metadata::queue::QueuesByTopic>,
    /// The logs that have failed.
    pub given_up: GivenUp,
    hosted: ArcSwap<Hosted>,
    /// Held by whoever changes `hosted`: the metadata's task, and housekeeping when it opens a log again. The image whose
    /// roles are in force here, which is published a moment later.
    obeyed: Mutex<ClusterImage>,
    found: Mutex<BTreeMap<PartitionName, FoundLog>>,
    /// Partitions of this broker whose logs could not be opened: tried again until they can.
    unopened: Mutex<BTreeSet<TopicPartition>>,
    /// Whether an image has come that knows this start of the broker.
    is_up_to_date: AtomicBool,
    /// Set by [`stop_opening`](Self::stop_opening).
    is_stopping: AtomicBool,
    /// Whether the change of the metadata that is being applied goes across a recovery.
    is_crossing_recovery: AtomicBool,

    /// Partitions older than this start that were not found: they may lie in the directory that is missing.
    missing: Mutex<BTreeSet<TopicPartition>>,
    /// Partitions of topics that were restored, until their logs are open.
    restored: Mutex<BTreeSet<TopicPartition>>,
    /// Logs that went to the trash with records that were not synced, and their log directories.
    unsynced_trash: Mutex<Vec<(TopicId, PathBuf)>>,
    /// Directories of partitions that are gone, to be removed once their readers had time to finish.
    doomed: Mutex<Vec<(semel_model::Timestamp, Arc<Directory>, PathBuf)>>,
    stepped_out: Mutex<damaged::SteppedOut>,
    /// How many logs had known damage when housekeeping last looked.
    damaged: AtomicUsize,
    /// The missing logs among those that are being opened, which their leaders will fill. They are logged together.
    refilled: AtomicUsize,
    /// When the directories' own files were last looked through, on the monotonic clock.
    swept_at: Mutex<Option<Duration>>,
    retentions: Mutex<Retentions>,
    elections: Mutex<ForcedElections>,
    backup_settings: Mutex<BackupSettings>,
    /// A directory that was in use had lost its copy of both at the start.
    has_forgotten: bool,
    /// Whether a directory shows that the broker's last run ended with a clean shutdown.
    was_shut_down: bool,
    /// The topics whose logs were in use when this broker started.
    listed: BTreeSet<TopicId>,
    batch_bytes_max: AtomicUsize,
    /// Whether a topic here has had `semel.durability=interval` since the start.
    pub(crate) syncs_by_time: AtomicBool,
}

/// The replication of the partitions that this broker follows.
pub trait ReplicaFetchers: Send + Sync {
    /// After each change of a partition's role: follows `leader`, unless that is nobody or this broker.
    fn follow(&self, partition: &Arc<Partition>, leader: Option<BrokerId>, epoch: LeaderEpoch);

    /// Stops following a partition.
    fn leave(&self, id: TopicPartition);

    /// `num.replica.fetchers`, for the partitions that are followed from now on.
    fn set_streams(&self, per_leader: usize);
}

/// What [`Partitions::new`] needs.
pub struct Parts {
    /// The broker's clock.
    pub clock: Arc<dyn Clock>,
    /// For the names of deleted directories, and the cleaner's hashes.
    pub entropy: Arc<dyn Entropy>,
    /// Of all partitions.
    pub metrics: Arc<PartitionMetrics>,
    /// The followers' end of replication.
    pub fetchers: Arc<dyn ReplicaFetchers>,
    /// The log directories, each with what was found in it.
    pub directories: Vec<(LogDir<RealDisk>, Opened)>,
    /// Those of the configuration that could not be opened.
    pub unusable: Vec<UnusableDir>,
}

/// A log directory that the broker runs without: its disk refused.
#[derive(Debug)]
pub struct UnusableDir {
    /// As configured.
    pub path: PathBuf,
    /// Why it could not be opened.
    pub error: LogDirError,
}

impl Partitions {
    /// Starts each directory's flusher; no log is opened before there is metadata. Errors: the system refused a thread.
    pub fn new(membership: &Membership, parts: Parts) -> std::io::Result<Self> {
        let attention = Arc::new(Attention::default());
        let mut found = BTreeMap::new();
        let (mut directories, mut retentions) = (Vec::new(), Retentions::default());
        let (mut elections, mut has_forgotten) = (ForcedElections::default(), false);
        let mut backup_settings = BackupSettings::default();
        let was_shut_down = parts.directories.iter().any(|(_, opened)| opened.clean);
        for (number, (dir, opened)) in parts.directories.into_iter().enumerate() {
            dir.note_syncs();
            dir.journal().enable_buffers(&parts.metrics.tails);
            let remembered = dir.retention();
            has_forgotten |= remembered.is_none() && dir.metadata_index().is_some();
            let remembered = remembered.unwrap_or_default();
            retentions.merge(&remembered);
            elections.merge(&remembered);
            backup_settings.merge(&remembered);
            let health = Arc::new(DiskMonitor::default());
            let flusher =
                Flusher::start(number, dir.journal().clone(), health.clone(), parts.metrics.clone())?;
            let directory = Arc::new(Directory::new(
                dir,
                flusher,
                health,
                attention.clone(),
                Checkpoints::found(&opened),
            ));
            for (name, log) in ClosedLog::found(&directory.dir, &opened) {
                FoundLog { directory: directory.clone(), log }.add_to(&mut found, name);
            }
            directories.push(directory);
        }
        Ok(Self {
            me: membership.id,
            attention,
            keys: KeyIndexes::new(&membership.settings, parts.entropy.next_u64()),
            clock: parts.clock,
            entropy: parts.entropy,

            metadata: membership.metadata.clone(),
            metrics: parts.metrics,
            directories,
            settings: membership.settings.clone(),
            registration: membership.registration.clone(),
            fetchers: parts.fetchers,
            given_up: GivenUp::default(),
            queued: Mutex::default(),
            hosted: ArcSwap::default(),
            obeyed: Mutex::new(ClusterImage::new()),
            listed: found.values().filter_map(|found| found.log.topic_id).collect(),
            found: Mutex::new(found),
            unopened: Mutex::default(),
            is_up_to_date: AtomicBool::new(false),
            is_stopping: AtomicBool::new(false),
            is_crossing_recovery: AtomicBool::new(false),
            unusable: parts.unusable,
            missing: Mutex::default(),
            restored: Mutex::default(),
            unsynced_trash: Mutex::default(),
            doomed: Mutex::default(),
            stepped_out: Mutex::default(),
            damaged: AtomicUsize::new(0),
            refilled: AtomicUsize::new(0),
            swept_at: Mutex::default(),
            retentions: Mutex::new(retentions),
            elections: Mutex::new(elections),
            backup_settings: Mutex::new(backup_settings),
            has_forgotten,
            was_shut_down,
            batch_bytes_max: AtomicUsize::new(0),
            syncs_by_time: AtomicBool::new(false),
        })
    }

    /// The partition, for a request that names its topic.
    ///
    /// Errors: UNKNOWN_TOPIC_OR_PARTITION; NOT_LEADER_OR_FOLLOWER if another broker has it;
    /// KAFKA_STORAGE_ERROR if its log could not be opened.
    pub fn by_name(&self, topic: &str, partition: i32) -> Result<Arc<Partition>, Failure> {
        let index = PartitionIndex(partition);
        if let Some(found) = self.hosted.load().named(topic, index) {
            return Ok(found.clone());
        }
        let image = self.metadata.image();
        let Some(known) = image.topic_by_name(topic) else { return Err(Failure::unknown_topic(topic)) };
        Err(self.elsewhere(known, index))
    }

    /// The partition, for a request that names its topic by id. Errors: as [`by_name`](Self::by_name), and
    /// UNKNOWN_TOPIC_ID.
    pub fn by_id(&self, id: TopicPartition) -> Result<Arc<Partition>, Failure> {
        if let Some(found) = self.hosted.load().get(id) {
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
                format!("broker {} is not a replica of {}-{index}", self.me, topic.name),
            ),
        }
    }

    /// The greatest `max.message.bytes` that a topic here has had since the start.
    pub fn batch_bytes_max(&self) -> usize {
        self.batch_bytes_max.load(Ordering::Relaxed)
    }

    /// How many replicas the metadata gives this broker.
    pub(crate) fn count(&self) -> usize {
        self.metadata.image().replica_count(self.me)
    }

    /// Whether this replica leads, and a follower on a running broker is offline, or holds up records as the last that is needed.
    pub(crate) fn may_have_full_follower(&self, partition: &Partition) -> bool {
        let (image, id) = (self.metadata.image(), partition.id);
        let Some(state) = image.partition(id).filter(|state| state.leader == Some(self.me)) else {
            return false;
        };
        let is_held_up = || {
            let marks = partition.watermarks();
            state.isr.len() < partition.min_insync_replicas().at(state.replication_factor())
                && marks.high_watermark < marks.log_end_offset
        };
        let mut running = state.replicas.iter().copied().filter(|broker| image.is_alive(*broker));
        running.any(|broker| image.is_offline(id, broker) || !state.isr.contains(&broker) && is_held_up())
    }

    /// Every open partition.
    pub fn all(&self) -> Vec<Arc<Partition>> {
        self.hosted.load().all().cloned().collect()
    }

    /// The counters that all of them share.
    #[must_use]
    pub const fn metrics(&self) -> &Arc<PartitionMetrics> {
        &self.metrics
    }

    /// The open partitions of one directory.
    pub(crate) fn all_in(&self, directory: &Arc<Directory>) -> Vec<Arc<Partition>> {
        let hosted = self.hosted.load();
        hosted.all().filter(|partition| Arc::ptr_eq(&partition.directory(), directory)).cloned().collect()
    }

    /// The log directories that this start could not open.
    pub fn unusable_directories(&self) -> &[UnusableDir] {
        &self.unusable
    }

    /// The log directories in use, failed ones too.
    pub fn directories(&self) -> &[Arc<Directory>] {
        &self.directories
    }
}
