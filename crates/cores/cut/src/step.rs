//! What an attempt asks of its shell, what comes back, and the cut that results.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use semel_metadata::ClusterImage;
use semel_model::{BrokerId, LeaderEpoch, MetadataIndex, Offset, PartitionIndex, TopicId, TopicPartition};

use crate::Void;

/// What the shell does next. The calls of a step go out together, and none is repeated.
#[derive(Debug)]
pub enum Step {
    /// Take a read index of the metadata: [`Response::Image`].
    ReadIndex,
    /// Call the transaction coordinators, one at least: [`Response::Drained`] or [`Response::Released`].
    Coordinators(Vec<CoordinatorCall>),
    /// Have the leaders [keep their logs as they are](crate::copy), and say where they start: [`Response::Starts`].
    NoteStarts(Leaders),
    /// Ask the leaders where their partitions end: [`Response::Ends`].
    NoteEnds(Leaders),
    /// The attempt is over.
    Done(Result<Box<Cut>, Void>),
}

/// The result of all calls of a [`Step`].
#[derive(Debug)]
#[allow(clippy::large_enum_variant)] // There is one at a time.
pub enum Response {
    /// The metadata with the read index applied.
    Image(ClusterImage),
    /// Every shard has drained. These topics missed a commit marker while they were deleted, and still lack it.
    Drained(BTreeSet<TopicId>),
    /// Whether every shard's hold lasted until the release.
    Released(bool),
    /// The first offset of each partition, in the bucket if it is tiered.
    Starts(BTreeMap<TopicPartition, Offset>),
    /// The end of each partition.
    Ends(BTreeMap<TopicPartition, End>),
}

/// A call to one transaction coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CoordinatorCall {
    /// Its gRPC address.
    pub address: Arc<str>,
    /// All shards that it owns.
    pub shards: Vec<PartitionIndex>,
    /// The attempt's id.
    pub attempt: u64,
    /// What each shard is to do.
    pub request: HoldRequest,
}

/// A request to a transaction shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HoldRequest {
    /// Answer when the decided commits have their markers. Hold new commits for this long, unless it is zero.
    Drain(Duration),
    /// End the hold.
    Release,
}

/// Partitions by their leaders.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leaders {
    /// Of the metadata that names them. A broker applies it before it answers.
    pub index: MetadataIndex,
    /// What each broker is asked about.
    pub partitions: BTreeMap<BrokerId, Vec<TopicPartition>>,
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

/// A partition's part of a cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Extent {
    /// Who noted the end, and copies the records.
    pub leader: BrokerId,
    /// Its start from before the hold. Records that were deleted later may be ones that a restored group has yet to read.
    pub start: Offset,
    /// Its end.
    pub end: End,
}

/// A consistent cut. It counts once all its records are [copied](crate::copy).
#[derive(Clone, Debug)]
pub struct Cut {
    /// The metadata from between the ends of `__consumer_offsets` and the others.
    pub image: ClusterImage,
    /// All partitions of that metadata, except those of `__transaction_state` and of deleted topics.
    pub partitions: BTreeMap<TopicPartition, Extent>,
}
