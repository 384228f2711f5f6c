//! Why a call to a shard brought no reply, and what a shard's log says when it does not take an append.

use std::time::Duration;

use semel_kafka_wire::ErrorCode;
use semel_model::BrokerId;

/// Why a request to a shard was not answered with a reply.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError<E> {
    /// The role's own answer: decided on committed state.
    #[error("refused")]
    Refused(E),
    /// Nothing was decided, or nobody knows.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
}

/// Why a shard answers nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unavailable {
    /// This coordinator does not hold the shard, or is handing it over: nothing happened. NOT_COORDINATOR.
    #[error("this coordinator does not own the shard")]
    NotCoordinator,
    /// It reads the shard's log: nothing happened. COORDINATOR_LOAD_IN_PROGRESS.
    #[error("the shard is being loaded")]
    Loading,
    /// Too much waits already: nothing happened. COORDINATOR_LOAD_IN_PROGRESS, after which callers pause.
    #[error("the shard has too many requests waiting")]
    Busy,
    /// The shard was lost with the change under way: it may happen or not. COORDINATOR_NOT_AVAILABLE.
    #[error("the shard was lost while the change was being written")]
    Unknown,
    /// Another request took the place of this parked one. UNKNOWN_SERVER_ERROR unless the role has a better name.
    #[error("superseded by another request")]
    Superseded,
    /// The change does not fit the internal topic's largest batch: nothing happened. RECORD_LIST_TOO_LARGE.
    #[error("the change is too large for the log")]
    TooLarge,
    /// The log refused the change, or one before it: nothing happened. COORDINATOR_NOT_AVAILABLE.
    #[error("the log refused the change")]
    Rejected,
}

impl Unavailable {
    /// Kafka's name for it.
    #[must_use]
    pub const fn code(self) -> ErrorCode {
        match self {
            Self::NotCoordinator => ErrorCode::NotCoordinator,
            Self::Loading | Self::Busy => ErrorCode::CoordinatorLoadInProgress,
            // Not NOT_COORDINATOR: that promises that nothing happened, and the broker would send the request again.
            Self::Unknown | Self::Rejected => ErrorCode::CoordinatorNotAvailable,
            Self::Superseded => ErrorCode::UnknownServerError,
            Self::TooLarge => ErrorCode::RecordListTooLarge,
        }
    }
}

/// Why an append did not succeed, in the words of the partition's leader or of whoever tried to reach it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}: {message}", code.name())]
pub struct AppendError {
    /// INVALID_PRODUCER_EPOCH: another lease has begun. OFFSET_OUT_OF_RANGE: the log ends elsewhere. What says that the
    /// content is refused: nothing was appended. Any other: nobody knows whether it was.
    pub code: ErrorCode,
    /// What was being done.
    pub message: String,
}

impl AppendError {
    /// How long the leader may take with an append before it is sent again.
    pub const TIMEOUT: Duration = Duration::from_secs(15);

    /// The shard's partition has no leader: nothing was sent.
    #[must_use]
    pub fn no_leader(shard: semel_metadata::Shard) -> Self {
        Self::new(
            ErrorCode::LeaderNotAvailable,
            format!("partition {} of {} has no leader", shard.index, shard.kind.topic()),
        )
    }

    /// Its leader changed before the answer came.
    #[must_use]
    pub fn leader_changed() -> Self {
        Self::new(ErrorCode::NotLeaderOrFollower, "the partition has another leader")
    }

    /// No answer came within [`TIMEOUT`](Self::TIMEOUT).
    #[must_use]
    pub fn timed_out(leader: BrokerId) -> Self {
        Self::new(ErrorCode::RequestTimedOut, format!("broker {leader} does not respond"))
    }

    /// With a text for people.
    #[must_use]
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }
}
