//! A broker's replicas and log directories: opened, recovered, appended to, read, synced, cleaned, retained and moved.
//!
//! It joins the [`semel_store`] of each partition to locks, threads and real disks. Only two modules use the network:
//! [`membership`] registers the broker and follows the metadata, and [`replication`] copies batches between leaders and followers.
//!
//! Invariants:
//! - an append is acknowledged only when the high watermark has passed it (acks=all), and under `semel.durability=fsync` that is only
//!   after it is on stable storage;
//! - no lock is held across an await or a sync (except when a log rolls or is truncated), and nothing is copied or allocated per record;
//! - a directory that fails takes its partitions offline, not the broker; a full disk refuses appends and nothing else;
//! - a replica whose invariants are broken is offline until the broker restarts, and no other replica with it.
//!
//! Start with [`Partitions`], then [`Partition`].

mod cleaner;
mod directory;
mod disk_monitor;
mod disk_space;
mod failure;
mod flusher;
mod gauges;
mod given_up;
mod housekeeping;
mod key_upkeep;
pub mod membership;
mod metrics;
mod news;
mod partition;
mod partitions;
mod patience;
mod producer_budget;
mod read_checks;
mod recent;
mod refused_producers;
mod relocations;
pub mod replication;
mod reserve;
pub mod schemas;
mod scrubber;
mod slow_checks;
mod tier_settings;
mod topic_settings;
mod waiters;
mod wakeups;

pub use cleaner::Cleaner;
pub use directory::Directory;
pub use disk_monitor::{DiskMonitor, DiskStatus, SLOW_OPERATION};
pub use failure::Failure;
pub use gauges::register_gauges;
pub use given_up::{GivenUp, LogReports};
pub use housekeeping::Housekeeping;
pub use metrics::PartitionMetrics;
pub use news::{Inbox, Subscription, Update};
pub use partition::{
    Aborted, Acks, Append, AppendOptions, Appended, Appender, Asked, AtHoles, Claim, Coordinated, Demands,
    Duplicate, Ending, Fed, Found, HoldCost, Holes, Integrity, Isolation, KeyExport, KeyFence, KeyImport,
    KeysHere, LogStart, Markers, MirroredLog, Partition, Position, ProducerTransfer, Protocol, Read,
    ReadSpec, ReadableRecords, ReaderHolds, RecordCounter, ReplicaFaults, Resync, Sender, ServedBy,
    SiblingKeys, Siblings, Slice, Splice, Stored, TierCatchUp, TierStatus, TieredLog, TieredPartition,
    TieredReads, TieredScanner, Watermarks, Written, appended, storage_failure,
};
pub use partitions::{DirectoryInfo, Partitions, Parts, ReplicaFetchers, ReplicaInfo, UnusableDir};
pub use patience::lock_patiently;
pub use producer_budget::producers_max;
pub use refused_producers::RefusedProducers;
pub use relocations::Relocations;
pub use scrubber::Scrubber;
pub use semel_log::TimestampOffset;
pub use semel_partition::tiered::TierMode;
pub use tier_settings::TierSettings;
pub use topic_settings::TopicSettings;
pub use waiters::{AckWait, Waiters};
pub use wakeups::DeferredWakeups;
