//! The cluster's health as a broker sees it: `probe` gathers facts, and `causes::diagnose` alone decides what they mean.
//!
//! `semel cluster health` gets the causes from [`HealthCheck::check`]; the [`monitor`] puts them into the log, `/readyz` and the
//! metrics. Nothing here waits for a node or a disk that hangs.

mod causes;
mod dead_letters;
mod disk;
mod holds;
mod kind;
mod listeners;
mod metadata_lag;
mod monitor;
mod probe;
mod queues;
mod recoveries;
mod replicas;
mod sample;

pub use causes::object_storage::StorageFaults;
pub use dead_letters::LetterFailure;
pub use listeners::AdvertisedListener;
pub use monitor::monitor;
pub use probe::HealthCheck;
pub use queues::{BY_PROBE, FORWARDED};
pub use recoveries::describe_recoveries;
