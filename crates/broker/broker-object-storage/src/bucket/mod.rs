//! A broker's object store: its settings, the cluster's claim on its prefix, and its health. Start with [`ObjectStorage`].
//!
//! Reading needs no claim. Writing and deleting stop when brokers see different stores, or when another cluster uses the prefix:
//! `claim` decides that, and `probe` does its I/O. Nothing here delays a broker's start or stop.

mod claim;
mod metrics;
mod probe;
mod settings;
mod storage;

pub use semel_bucket::{Bucket, Throttle};
pub use settings::{directory, open};
pub use storage::{ObjectStorage, Trouble};
