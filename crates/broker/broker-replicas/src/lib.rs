//! A broker's replicas and log directories: opened, recovered, appended to, read, synced, cleaned, retained and moved.
//!
//! It joins the [`semel_store`] of each partition to locks, threads and real disks, and knows nothing of the network: replication
//! reaches it through [`Partition`], and is told whom to follow through [`ReplicaFetchers`].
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
mod compat;
mod directory;
mod disk_monitor;
mod disk_space;
mod failure;
mod flusher;
mod gauges;
mod given_up;
mod housekeeping;
mod key_upkeep;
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
pub use given_up::GivenUp;
pub use given_up::LogReports;
pub use housekeeping::Housekeeping;
pub use metrics::PartitionMetrics;
pub use news::{Inbox, Subscription, Update};
pub use partition::{
    Aborted, Acks, Append, Appended, Asked, Claim, Coordinated, Demands, Duplicate, Ending, Fed, Found,
    Isolation, KeyExport, KeyImport, Partition, Position, Protocol, Read, ReadSpec, ReadableRecords,
    ServedBy, Slice, Stored, Watermarks, Written, appended, storage_failure,
};
pub use partitions::{DirectoryInfo, Partitions, Parts, ReplicaFetchers, ReplicaInfo, UnusableDir};
pub use patience::lock_patiently;
pub use relocations::Relocations;
pub use scrubber::Scrubber;
pub use topic_settings::TopicSettings;
pub use waiters::{AckWait, Waiters};
pub use wakeups::DeferredWakeups;
pub use {
    partition::{
        AppendOptions, Appender, AtHoles, Holes, Integrity, KeyFence, LogStart, Markers, MirroredLog,
        ProducerTransfer, RecordCounter, ReplicaFaults, Resync, Splice, TierCatchUp, TierStatus, TieredLog,
        TieredPartition, TieredReads, TieredScanner,
    },
    refused_producers::RefusedProducers,
    semel_log::TimestampOffset,
    semel_partition::tiered::TierMode,
    tier_settings::TierSettings,
};
