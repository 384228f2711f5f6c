//! Mirrors: which topics are copies of another cluster's, and which of the two clusters accepts writes to them.

use std::sync::Arc;

use imbl::OrdMap;
use semel_model::{
    BrokerId, LeaderEpoch, MetadataIndex, Millis, Offset, PartitionIndex, Timestamp, TopicId, TopicPartition,
};

use crate::{ClusterImage, Configs, Record, Topic, acl::Acl};

/// The client id with which a mirror connects. A broker sends it batches exactly as they are stored.
pub const CLIENT_ID: &str = "semel-mirror";

/// What a mirror copies, and from where. It holds no secret.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MirrorSpec {
    /// `host:port` of the source's brokers.
    pub bootstrap_servers: Vec<String>,
    /// The name of a file on every broker; empty for none.
    pub credentials: String,
    /// A regular expression for whole topic names.
    pub topics: String,
    /// The same for groups; empty for all.
    pub groups: String,
    /// For each broker; 0 is no limit.
    pub bytes_per_second: u64,
    /// Of the copies; 0 follows the source.
    pub replication_factor: i32,
    /// Whether ACLs are left out.
    pub skip_acls: bool,
    /// The source's schema registry; empty for none.
    pub schema_registry_url: String,
    /// Whether an operator has paused it.
    pub paused: bool,
}

/// Which cluster accepts writes. A move goes through a phase in which the logs here stand still, so that the proof holds for what is moved.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// The source does, and its records are copied here.
    Copying,
    /// The last step of a cutover.
    Promoting,
    /// Leaders abort open transactions for a forced cutover. There is no way back from here.
    Forcing,
    /// This cluster does.
    Promoted,
    /// This cluster does, and its records are copied to the source.
    CopyingBack,
    /// The last step of a rollback.
    RollingBack,
    /// The source does again.
    RolledBack,
}

impl Phase {
    /// Whether all records here are the source's.
    #[must_use]
    pub fn precedes_cutover(self) -> bool {
        self < Self::Promoted
    }

    /// Whether clients may write here.
    #[must_use]
    pub const fn is_writable(self) -> bool {
        matches!(self, Self::Promoted | Self::CopyingBack)
    }

    /// As messages name it.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Copying => "copying",
            Self::Promoting => "promoting",
            Self::Forcing => "forcing",
            Self::Promoted => "promoted",
            Self::CopyingBack => "copying-back",
            Self::RollingBack => "rolling-back",
            Self::RolledBack => "rolled-back",
        }
    }
}

/// A mirror.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mirror {
    /// Its settings.
    pub spec: MirrorSpec,
    /// No other cluster is read or written, whatever the addresses lead to.
    pub source_cluster_id: String,
    /// Of all its topics.
    pub phase: Phase,
    /// The index of the last change of its settings or phase, or of a topic's stop or retry.
    pub revision: MetadataIndex,
    /// Whether it was promoted without a proof.
    pub is_forced: bool,
    /// A problem that retries have not solved for some time.
    pub trouble: Option<String>,
    /// What was written to the source after the cutover.
    pub alarm: Option<String>,
    /// The ACLs that it has created, and deletes when the source does.
    pub acls: Vec<Acl>,
    /// The ACLs that it may have created at the source, to shut producers out.
    pub fence: Vec<Acl>,
    /// Of the last move, as the API returns it.
    pub evidence: Vec<u8>,
}

/// A topic that is or was mirrored. This lasts as long as the topic, because its replicas need `cut_epoch`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MirroredTopic {
    /// `None` once its mirror is deleted.
    pub mirror: Option<Arc<str>>,
    /// [`TopicId::ZERO`] if the source has no ids.
    pub source_id: TopicId,
    /// The source's settings as last copied. Only changes are copied, so settings that were made here stay.
    pub configs: Configs,
    /// Whether either side may have compacted it.
    pub is_compacted: bool,
    /// Why it is no longer copied.
    pub stopped: Option<String>,
    /// Whether earlier comparisons have to be repeated.
    pub needs_recheck: bool,
    /// By partition, as of the last checkpoint.
    pub progress: Vec<Progress>,
    /// By partition, the end of the source's records. Empty before the cutover.
    pub cut_offsets: Vec<Offset>,
    /// The leader epoch that the cutover gave those partitions.
    pub cut_epoch: LeaderEpoch,
}

/// What a partition's next leader needs to know.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// Below it, both clusters have the same committed records.
    pub compared: Offset,
    /// The highest leader epoch in the source's batches that were compared. A higher one below `compared` shows a truncation.
    pub source_epoch: LeaderEpoch,
    /// The source's high watermark, and when it was seen.
    pub source_end: Option<(Offset, Timestamp)>,
    /// Offsets that were deleted before they could be copied.
    pub skipped: i64,
    /// The longest time between two writes to the source.
    pub longest_pause: std::time::Duration,
}

impl Default for Progress {
    fn default() -> Self {
        Self {
            compared: Offset::ZERO,
            source_epoch: LeaderEpoch::NONE,
            source_end: None,
            skipped: 0,
            longest_pause: std::time::Duration::ZERO,
        }
    }
}

impl MirroredTopic {
    /// Of one partition.
    #[must_use]
    pub fn progress_of(&self, partition: PartitionIndex) -> Progress {
        self.progress.get(partition.0 as usize).copied().unwrap_or_default()
    }

    /// Zero before the cutover, and for a partition that was added after it.
    #[must_use]
    pub fn cut_of(&self, partition: PartitionIndex) -> Offset {
        self.cut_offsets.get(partition.0 as usize).copied().unwrap_or(Offset::ZERO)
    }
}

/// What a mirror means for a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MirrorRole {
    /// Set while clients may not write.
    pub read_only: Option<Phase>,
    /// Batches of earlier leader epochs are another cluster's. An offset would not do, because an unclean election uses offsets again.
    pub native_from: LeaderEpoch,
}

impl MirrorRole {
    /// `native_from` before the cutover.
    pub const NEVER: LeaderEpoch = LeaderEpoch(i32::MAX);
    /// Of a topic that was never mirrored.
    pub const NONE: Self = Self { read_only: None, native_from: LeaderEpoch::NONE };
}

/// A topic of the source, as its copy should be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceTopic {
    /// In both clusters.
    pub name: String,
    /// In the source.
    pub id: TopicId,
    /// In both clusters.
    pub partitions: i32,
    /// Of the copy.
    pub replication_factor: i32,
    /// Those that are copied.
    pub configs: Configs,
}

/// A partition as its leader has reported it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// In this cluster.
    pub partition: TopicPartition,
    /// Of the leader that reported.
    pub leader_epoch: LeaderEpoch,
    /// A promotion goes above it, or clients that come over would ignore the metadata.
    pub source_leader_epoch: LeaderEpoch,
    /// The log end offset.
    pub end: Offset,
    /// To be stored.
    pub progress: Progress,
}

/// A request to the controller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangeMirror {
    /// The mirror.
    pub name: String,
    /// If set, the mirror must still have this revision.
    pub revision: Option<MetadataIndex>,
    /// What to do.
    pub change: MirrorChange,
}

/// A change of a mirror.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MirrorChange {
    /// Creates it, for the source of this cluster id.
    Create(MirrorSpec, String),
    /// Replaces its settings.
    Update(MirrorSpec),
    /// Deletes it. With a restore window, its read-only topics are deleted too.
    Delete(Option<Millis>),
    /// Creates or updates these topics.
    SyncTopics(Vec<SourceTopic>),
    /// Makes these the ACLs that it has copied.
    SyncAcls(Vec<Acl>),
    /// Sets [`Mirror::fence`].
    Fence(Vec<Acl>),
    /// Stops a topic for a reason that was found in this partition and leader epoch.
    Stop(TopicPartition, LeaderEpoch, String),
    /// Resumes the stopped topics.
    Retry,
    /// Stores progress.
    Checkpoint(Vec<Position>),
    /// Sets [`Mirror::trouble`]; an empty text clears it.
    Trouble(String),
    /// Sets [`Mirror::alarm`].
    Alarm(String),
    /// Enters a phase that needs no evidence.
    Enter(Phase),
    /// Enters [`Phase::Forcing`], with what may be missing as evidence.
    Force(Vec<u8>),
    /// Completes a cutover or a rollback, with every partition and the evidence.
    Complete(Vec<Position>, Vec<u8>),
}

/// The part of the image that is about mirrors.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Mirrors {
    pub(crate) by_name: OrdMap<Arc<str>, Arc<Mirror>>,
    /// Also those in the trash.
    pub(crate) topics: OrdMap<TopicId, Arc<MirroredTopic>>,
}

impl Mirrors {
    pub(crate) fn records(&self) -> impl Iterator<Item = Record> {
        let mirrors = self.by_name.iter().map(|(name, one)| Record::Mirror(name.clone(), Some(one.clone())));
        mirrors.chain(self.topics.iter().map(|(id, one)| Record::MirroredTopic(*id, one.clone())))
    }
}

impl ClusterImage {
    /// Every mirror, by name.
    pub fn mirrors(&self) -> impl ExactSizeIterator<Item = (&Arc<str>, &Arc<Mirror>)> {
        self.mirrors.by_name.iter()
    }

    /// One mirror.
    #[must_use]
    pub fn mirror(&self, name: &str) -> Option<&Arc<Mirror>> {
        self.mirrors.by_name.get(name)
    }

    /// Set if the topic is or was mirrored.
    #[must_use]
    pub fn mirrored(&self, id: TopicId) -> Option<&MirroredTopic> {
        self.mirrors.topics.get(&id).map(|topic| &**topic)
    }

    /// The mirror that a topic takes part in. One that was in the trash during the cutover has dropped out.
    #[must_use]
    pub fn mirror_of(&self, id: TopicId) -> Option<&Arc<Mirror>> {
        let topic = self.mirrored(id)?;
        let mirror = self.mirror(topic.mirror.as_ref()?)?;
        (mirror.phase.precedes_cutover() == topic.cut_offsets.is_empty()).then_some(mirror)
    }

    /// The topics that take part in a mirror, by id.
    pub fn topics_of_mirror<'a>(
        &'a self,
        name: &'a str,
    ) -> impl Iterator<Item = (&'a Topic, &'a MirroredTopic)> {
        let own = self.mirrors.topics.iter().filter(move |(_, topic)| topic.mirror.as_deref() == Some(name));
        own.filter_map(|(id, mirrored)| {
            self.mirror_of(*id).and(self.topic(*id)).map(|topic| (topic, &**mirrored))
        })
    }

    /// The phase for which clients may not write to a topic, if any. A copy that was never promoted stays read-only without its mirror.
    #[must_use]
    pub fn read_only_phase(&self, id: TopicId) -> Option<Phase> {
        match self.mirror_of(id) {
            Some(mirror) => Some(mirror.phase).filter(|phase| !phase.is_writable()),
            None => self.mirrored(id)?.cut_offsets.is_empty().then_some(Phase::RolledBack),
        }
    }

    /// Of a partition's replicas.
    #[must_use]
    pub fn mirror_role(&self, id: TopicPartition) -> MirrorRole {
        self.mirrored(id.topic).map_or(MirrorRole::NONE, |topic| MirrorRole {
            read_only: self.read_only_phase(id.topic),
            native_from: match topic.cut_offsets.len() {
                0 => MirrorRole::NEVER,
                count if (id.partition.0 as usize) < count => topic.cut_epoch,
                _ => LeaderEpoch::NONE,
            },
        })
    }

    /// The offset from which compaction must keep tombstones, because they have yet to be compared or copied back.
    #[must_use]
    pub fn uncompared_from(&self, id: TopicPartition) -> Option<Offset> {
        self.mirror_of(id.topic).filter(|mirror| !mirror.is_forced)?;
        Some(self.mirrored(id.topic)?.progress_of(id.partition).compared)
    }

    /// The broker that copies everything but records, and runs cutovers.
    #[must_use]
    pub fn mirror_supervisor(&self) -> Option<BrokerId> {
        self.duty_broker().filter(|id| self.broker(*id).is_some_and(|broker| !broker.shutting_down))
    }
}
