//! What a consumer can't get over by itself.

use std::sync::Arc;

use semel_model::Offset;
use semel_record::BatchError;

use super::exchange::{Refused, TopicPartition};

/// Why a consumer does not go on, or not in one partition, and what to do about it.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// The group will not have this consumer. It stays like this: make a new one with what the cause asks for.
    #[error("cannot be a member of group {group_id}")]
    Group {
        /// Which.
        group_id: Arc<str>,
        /// What the coordinator says.
        #[source]
        cause: Refused,
    },
    /// Another process took this static member's place. Stop: whatever this one does, it does twice.
    #[error(
        "another consumer uses the instance id {instance_id}; stop this consumer, or give each consumer a unique instance id"
    )]
    Replaced {
        /// As configured.
        instance_id: Arc<str>,
    },
    /// Nothing is committed in a partition, and the consumer is not to choose where to begin.
    #[error(
        "the group has no committed offset for {partition}; seek to an offset, or configure a reset policy other than Fail"
    )]
    NoPosition {
        /// Which.
        partition: TopicPartition,
    },
    /// The records at the position were deleted, and the consumer is not to choose where to go on.
    #[error(
        "offset {offset} of {partition} is not in the log any more; to skip what is gone, seek, or move the group with `semel group \
         reset-offsets GROUP --topic TOPIC --to earliest`"
    )]
    Gone {
        /// Which.
        partition: TopicPartition,
        /// The consumer's position.
        offset: Offset,
    },
    /// The cluster was restored from a backup, and has lost records that the consumer has read. The partition waits for a seek.
    #[error("cannot continue in {partition}")]
    Restored {
        /// The partition that was restored.
        partition: TopicPartition,
        /// The leader's error.
        #[source]
        cause: Refused,
    },
    /// A partition that was assigned by hand is not there.
    #[error("there is no partition {partition}; create the topic, or assign partitions that exist")]
    NoPartition {
        /// Which.
        partition: TopicPartition,
    },
    /// A partition's leader refuses to be read from.
    #[error("cannot read {partition}")]
    Refused {
        /// Which.
        partition: TopicPartition,
        /// What the leader says.
        #[source]
        cause: Refused,
    },
    /// Records were damaged on their way, or lie damaged in the log. They are read again with the next poll.
    #[error(
        "cannot decode the records of {partition} at offset {offset}; if the error persists, seek past them"
    )]
    Corrupt {
        /// Which.
        partition: TopicPartition,
        /// Of the batch or record, or before.
        offset: Offset,
        /// What is wrong.
        #[source]
        cause: Arc<BatchError>,
    },
    /// A partition that this consumer does not have.
    #[error("{partition} is not assigned to this consumer")]
    NotAssigned {
        /// Which.
        partition: TopicPartition,
    },
    /// Only members of a group can subscribe.
    #[error(
        "this consumer has no group to assign it partitions; set a group_id, or assign partitions manually"
    )]
    NoGroup,
    /// The subscription's expression.
    #[error("cannot subscribe to {pattern:?}: {why}")]
    Pattern {
        /// As given.
        pattern: String,
        /// What is wrong with it.
        why: String,
    },
    /// A consumer was closed, and its group has not confirmed that.
    #[error(
        "the group coordinator did not respond while the consumer was closing: its last offsets may not be committed, and its \
         partitions will be reassigned when its session times out"
    )]
    NotHeard,
    /// It was closed.
    #[error("the consumer is closed")]
    Closed,
}
