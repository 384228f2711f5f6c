//! The cluster as every node sees it: which brokers, topics and partitions there are, who leads what, and how
//! each is configured.
//!
//! Controllers decide; their decisions are [`Record`]s in one Raft log. Every node applies the same [`Delta`]s
//! in the same order to a [`ClusterImage`], so two nodes at one index hold equal images. This crate must never
//! change the cluster, read a clock, or know how records are stored or sent.
//!
//! Invariants:
//! - [`ClusterImage::apply`] is total and deterministic: any sequence of records gives some image, the same one
//!   everywhere.
//! - [`ClusterImage::records`] rebuilds an equal image on an empty one.
//! - [`Session::receive`] moves only forward: one index at a time by delta, further only by an image, and never
//!   under an older controller epoch.
//!
//! Start with [`record`], then [`image`]; a node follows the controllers with [`session`]; [`config`] is the
//! table of Kafka's topic and broker configurations.
//!
//! Two modules answer questions about an image: [`acl`] whether an operation is allowed, and [`planner`] where replicas should move.

pub mod access;
pub mod acl;
pub mod change;
pub mod config;
pub mod coordinator;
pub mod feature;
pub mod group_notes;
pub mod health;
pub mod history;
pub mod image;
pub mod key_placement;
pub mod keys;
pub mod listeners;
pub mod marks;
mod migrations;
pub mod min_isr;
pub mod mirror;
pub mod planner;
pub mod probes;
pub mod queue;
pub mod read_index;
pub mod record;
pub mod recovery;
pub mod registration;
pub mod replication;
pub mod retention;
pub mod session;
mod tally;
pub mod testing;
pub mod tier;
pub mod trash;
pub mod version;

pub use change::{Change, changes_between};
pub use coordinator::{Coordinator, CoordinatorId, CoordinatorKind, Shard, ShardLease, java_hash, shard_of};
pub use image::{Broker, ClusterImage, Configs, Controller, Partition, Topic};
pub use read_index::{ReadIndex, ReadIndexRequest};
pub use record::{ConfigResource, Delta, DirectoryId, IncarnationId, PartitionState, Record, RegisterBroker};
pub use session::{Message, Session, SessionError};
pub use trash::TrashedTopic;
pub use version::{NodeId, NodeVersion};
