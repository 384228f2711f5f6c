//! What the taker of cuts needs of a broker. The simulator provides it too.

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::Pin,
    sync::Arc,
    time::Duration,
};

use semel_metadata::{ClusterImage, Record};
use semel_model::{
    BrokerId, LeaderEpoch, MetadataIndex, Offset, PartitionIndex, Timestamp, TopicId, TopicPartition,
};

use crate::cut::{Copies, CutManifest, CutName, Extent};

/// A request that is under way. The error of a node is a line for the operator: whatever it is, the attempt is void.
pub type Call<'a, T, E = String> = Pin<Box<dyn Future<Output = Result<T, E>> + 'a>>;

/// The partitions of a cut that cannot be restored, and why. `None` stands for the metadata.
pub type Damage<E = StoreError> = BTreeMap<Option<TopicPartition>, E>;

/// The clock and the nodes, for one attempt. No request is repeated.
pub trait AttemptHost {
    /// The time by a monotonic clock.
    fn monotonic(&self) -> Duration;
    /// Waits for a time by that clock, which may change with the settings meanwhile.
    fn sleep_until<'a>(&'a self, time: &'a dyn Fn() -> Duration) -> Pin<Box<dyn Future<Output = ()> + 'a>>;
    /// The metadata after a read index. It times out by itself.
    fn read_index(&self) -> Call<'_, ClusterImage>;
    /// Waits for the markers of decided commits, and holds new commits for `hold`. Returns the topics that missed a commit marker while
    /// they were deleted, and still lack it.
    fn drain<'a>(&'a self, call: &'a CoordinatorCall, hold: Duration) -> Call<'a, BTreeSet<TopicId>>;
    /// Ends the hold. Returns whether it has lasted until now on every shard.
    fn release<'a>(&'a self, call: &'a CoordinatorCall) -> Call<'a, bool>;
    /// The ends of a leader's partitions, in the order of the call.
    fn note_ends<'a>(&'a self, call: &'a LeaderCall) -> Call<'a, Vec<End>>;
}

/// The broker that takes cuts.
pub trait TakerHost: AttemptHost {
    /// The wall clock's time.
    fn now(&self) -> Timestamp;
    /// A random number.
    fn random(&self) -> u64;
    /// The metadata that it has applied.
    fn image(&self) -> ClusterImage;
    /// `semel.backup.interval.ms`.
    fn interval(&self) -> Duration;
    /// `semel.backup.retention.ms`.
    fn retention(&self) -> Duration;
    /// The store for one round. Errors: this cluster may not write to it.
    fn store(&self) -> Result<Box<dyn CutStore + '_>, String>;

    /// Has a leader [hold the logs](crate::cut::copy) that continue `copies`. Shared objects from before cut `repack_below` are replaced.
    fn prepare<'a>(&'a self, call: &'a LeaderCall, copies: Copies, repack_below: u64) -> Call<'a, Prepared>;
    /// Has a leader upload for cut `number` up to the ends that it has noted. It begins no object after `limit`.
    fn upload(&self, leader: BrokerId, attempt: u64, number: u64, limit: Duration) -> Call<'_, LeaderUpload>;
    /// Has a broker release its logs.
    fn abandon(&self, broker: BrokerId, attempt: u64) -> Call<'_, ()>;

    /// The newest cut in the sweep's last listing.
    fn newest_listed(&self) -> Option<CutName>;
    /// Whether the sweep has found damage.
    fn has_damage(&self) -> bool;
    /// Takes that damage, with the number of the cut in which it was found.
    fn take_damage(&self) -> Option<(u64, Damage)>;
    /// Updates metrics and health.
    fn report(&self, event: TakerEvent);
}

/// The cuts in an object store. A write that fails may be stored all the same.
pub trait CutStore {
    /// At least the newest [`PARENT_DISTANCE_MAX`](crate::cut::PARENT_DISTANCE_MAX) cuts and the newest complete one, oldest first.
    fn list_cuts(&self) -> Call<'_, Vec<CutName>, StoreError>;
    /// Checks that a cut exists, without reading all of it.
    fn probe_cut(&self, name: CutName) -> Call<'_, (), StoreError>;
    /// Reads and checks a cut's own object.
    fn read_cut(&self, name: CutName) -> Call<'_, CutManifest, StoreError>;
    /// Makes a cut count.
    fn write_cut<'a>(&'a self, cut: &'a CutManifest) -> Call<'a, (), StoreError>;
    /// The metadata at a cut.
    fn read_image<'a>(&'a self, cut: &'a CutManifest) -> Call<'a, ClusterImage, StoreError>;
    /// Uploads metadata for cut `number`.
    fn write_image<'a>(&'a self, number: u64, image: &'a ClusterImage) -> Call<'a, Vec<Extent>, StoreError>;
}

/// Why a request to a [`CutStore`] failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum StoreError {
    /// An object is missing or damaged, so a retry would not help.
    #[error("{0}")]
    Damaged(String),
    /// The object may be intact.
    #[error("{0}")]
    Failed(String),
}

/// What the taker reports.
#[derive(Debug)]
pub enum TakerEvent {
    /// An attempt has paused commits for this long.
    CommitsPaused(Duration),
    /// A damaged copy will be uploaded again.
    CopyDropped,
    /// The time and the age of the newest complete cut, which was just written or found.
    NewestCut(Timestamp, Duration),
    /// A round has written a complete cut.
    Completed,
    /// A round's uploads ran out of time.
    CatchingUp,
    /// A round has failed for this reason.
    Failed(String),
}

/// A call to one transaction coordinator.
#[derive(Debug)]
pub struct CoordinatorCall {
    /// Its gRPC address.
    pub address: Arc<str>,
    /// All shards that it owns.
    pub shards: Vec<PartitionIndex>,
    /// The attempt's id.
    pub attempt: u64,
}

/// A call to one leader.
#[derive(Debug)]
pub struct LeaderCall {
    /// The broker.
    pub leader: BrokerId,
    /// Partitions that it leads.
    pub partitions: Vec<TopicPartition>,
    /// The metadata that says so. The broker applies it before it responds.
    pub index: MetadataIndex,
    /// The attempt's id.
    pub attempt: u64,
}

/// A leader's response to [`TakerHost::prepare`].
#[derive(Debug)]
pub struct Prepared {
    /// The first offset of each partition, in the bucket if it is tiered.
    pub starts: BTreeMap<TopicPartition, Offset>,
    /// The broker that made the attempt before this one, as far as the leader knows.
    pub previous_taker: Option<BrokerId>,
}

/// Where a partition ends at one moment, as its leader would answer ListOffsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct End {
    /// Of the leadership that answers.
    pub leader_epoch: LeaderEpoch,
    /// Exclusive: a restored log ends here, before its abort markers.
    pub high_watermark: Offset,
    /// Exclusive: no transaction is open below it.
    pub last_stable_offset: Offset,
    /// Of the last batch below the high watermark.
    pub last_epoch: Option<LeaderEpoch>,
}

/// A leader's response to [`TakerHost::upload`].
#[derive(Debug, Default)]
pub struct LeaderUpload {
    /// What the backup has of each partition now, also if that is not all.
    pub copies: Copies,
    /// The pointers to the tiered records that the copies continue.
    pub tier_pointers: Vec<Record>,
    /// Whether the time limit ended the upload.
    pub is_out_of_time: bool,
    /// Why a partition could not be copied.
    pub error: Option<String>,
}
