//! Why an attempt gives no cut.

use std::time::Duration;

use semel_model::PartitionIndex;

/// Why an attempt gives no cut. A partition is named like `orders-0`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Void {
    /// This broker is not the [`taker`](crate::cut::taker()).
    #[error("another broker takes the cuts now")]
    NotTaker,
    /// This broker may have been replaced without knowing it.
    #[error("the controllers have not confirmed that this broker takes the cuts")]
    Unconfirmed,
    /// A partition's end cannot be noted.
    #[error("partition {0} has no leader")]
    NoLeader(String),
    /// A shard cannot be held.
    #[error("no transaction coordinator owns shard {0}")]
    NoCoordinator(PartitionIndex),
    /// A call of a step failed.
    #[error("cannot {step}: {cause}")]
    Failed {
        /// What it was to do.
        step: &'static str,
        /// What it reported.
        cause: String,
    },
    /// The hold ended by itself.
    #[error("commits may be paused for {} ms, which was too short to {step}", .hold.as_millis())]
    Lapsed {
        /// How long it was.
        hold: Duration,
        /// What was under way.
        step: &'static str,
    },
    /// There are shards that were not held.
    #[error("the transaction coordinators' shards changed during the cut")]
    ShardsChanged,
    /// The end may be that of a leader which had been replaced.
    #[error("partition {0} changed its leader or was deleted during the cut")]
    LeaderChanged(String),
    /// A committed transaction is still open in this topic.
    #[error("the restored topic {0} has not yet received the commit markers that it missed")]
    MarkersMissing(String),
}
