//! Continuous backup in a broker: one broker takes cuts and deletes expired ones, and each uploads the partitions it leads.
//!
//! Leaders hold their logs from before commits are paused until they have uploaded, so neither compaction nor deletion voids a cut.
//! A hold keeps disk space, so an upload has a time limit. What it has done by then is saved as a partial cut, which the next continues.
//!
//! Nothing waits for the object store under a partition's lock or while commits are paused.
//!
//! The taker's decisions are in [`semel_object_storage::cut`], and `taker.rs` does its I/O. For a leader's part, read `held.rs` and `upload.rs`.

mod age;
mod api;
mod backups;
mod held;
mod holds;
mod metrics;
mod peers;
mod reader;
mod store;
mod sweeper;
mod taker;
mod tasks;
mod upload;

pub use api::BackupApi;
pub use backups::Backups;
