//! One interface to S3, Google Cloud Storage, Azure Blob Storage and plain directories. Start with [`Bucket`].
//!
//! Invariants:
//! - every call ends in bounded time once it makes no progress, and runs on this crate's own threads;
//! - an object is either absent or complete, and is durable once `put` has returned;
//! - a missing bucket or root directory is an error, and is never mistaken for an empty one or created;
//! - a cloud's metadata service is used only if the configuration selects it;
//! - no error contains a secret.
//!
//! [`backup`] has the format and the retention of a backup's objects.

pub mod backup;
mod bucket;
mod cloud;
mod config;
mod directory;
mod error;
mod location;
#[cfg(test)]
mod tests;
mod throttle;
mod transfer;

pub use bucket::{Bucket, Listed, PAGE_LEN, RequestOutcome};
pub use config::{Authentication, BucketConfig, SETTING_PREFIX};
pub use error::Error;
pub use throttle::Throttle;
