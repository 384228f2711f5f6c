//! Why the coordinator refuses, in Kafka's words.

use semel_kafka_wire::ErrorCode;

use crate::ids::MemberId;

/// Why a request, or a part of it, was refused. Variants are named as Kafka names its errors.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// `FENCED_INSTANCE_ID`: another process has taken the static member's place.
    #[error("another member has this group instance id")]
    FencedInstanceId,
    /// `FENCED_LEADER_EPOCH`: a later leader of the partition has been here.
    #[error("the leader epoch is older than the newest known")]
    FencedLeaderEpoch,
    /// `FENCED_STATE_EPOCH`: a share group's progress is to be taken over again.
    #[error("the share partition's state was reset, deleted or taken over by another leader")]
    FencedStateEpoch,
    /// `FENCED_MEMBER_EPOCH`: the member is to join again. The words are those that Kafka answers, and its tests compare.
    #[error(
        "The {kind} group member has a {} member epoch ({sent}) than the one known by the group coordinator ({known}). \
         The member must abandon all its partitions and rejoin.",
        if sent > known { "greater" } else { "smaller" }
    )]
    FencedMemberEpoch {
        /// Of the group.
        kind: &'static str,
        /// By the member.
        sent: i32,
        /// Here.
        known: i32,
    },
    /// `GROUP_ID_NOT_FOUND`.
    #[error("Group {0} not found.")]
    GroupIdNotFound(String),
    /// `GROUP_MAX_SIZE_REACHED`: see `Config::max_size`.
    #[error("the group has reached its maximum size")]
    GroupMaxSizeReached,
    /// `GROUP_SUBSCRIBED_TO_TOPIC`.
    #[error("the group is subscribed to the topic")]
    GroupSubscribedToTopic,
    /// `ILLEGAL_GENERATION`.
    #[error("illegal generation: it is not the group's current one")]
    IllegalGeneration,
    /// `INCONSISTENT_GROUP_PROTOCOL`.
    #[error("the member's protocols are incompatible with the group's")]
    InconsistentGroupProtocol,
    /// `INVALID_GROUP_ID`.
    #[error("the group id must not be empty")]
    InvalidGroupId,
    /// `INVALID_PRODUCER_EPOCH`: a newer one has been here.
    #[error("the producer epoch is older than the newest known")]
    InvalidProducerEpoch,
    /// `INVALID_REGULAR_EXPRESSION`.
    #[error("invalid regular expression: {0}")]
    InvalidRegularExpression(String),
    /// `INVALID_REQUEST`.
    #[error("{0}")]
    InvalidRequest(String),
    /// `INVALID_SESSION_TIMEOUT`.
    #[error("the session timeout is not from {min} to {max} ms")]
    InvalidSessionTimeout {
        /// `group.min.session.timeout.ms`.
        min: i64,
        /// `group.max.session.timeout.ms`.
        max: i64,
    },
    /// `INVALID_TXN_STATE`: the transaction has ended, or was never verified.
    #[error("the transaction is not open at this coordinator")]
    InvalidTxnState,
    /// `MEMBER_ID_REQUIRED`: join again with this id.
    #[error("join again as member {0}")]
    MemberIdRequired(MemberId),
    /// `NON_EMPTY_GROUP`.
    #[error("the group has members")]
    NonEmptyGroup,
    /// `OFFSET_METADATA_TOO_LARGE`: see `Config::offset_metadata_max`.
    #[error("the metadata of an offset is too large")]
    OffsetMetadataTooLarge,
    /// `REBALANCE_IN_PROGRESS`: join again.
    #[error("the group is rebalancing")]
    RebalanceInProgress,
    /// `STALE_MEMBER_EPOCH`: the member is to learn its epoch and try again.
    #[error("the member epoch is stale")]
    StaleMemberEpoch,
    /// `STREAMS_INVALID_TOPOLOGY`.
    #[error("invalid topology: {0}")]
    StreamsInvalidTopology(String),
    /// `STREAMS_INVALID_TOPOLOGY_EPOCH`.
    #[error("{0}")]
    StreamsInvalidTopologyEpoch(String),
    /// `TRANSACTION_COORDINATOR_FENCED`: a later coordinator has spoken.
    #[error("the transaction coordinator's epoch is older than the newest known")]
    TransactionCoordinatorFenced,
    /// `UNKNOWN_MEMBER_ID`.
    #[error("no such member")]
    UnknownMemberId,
    /// `UNKNOWN_TOPIC_ID`.
    #[error("no topic with this id")]
    UnknownTopicId,
    /// `UNKNOWN_TOPIC_OR_PARTITION`.
    #[error("no such topic or partition")]
    UnknownTopicOrPartition,
    /// `COORDINATOR_LOAD_IN_PROGRESS`, after which clients ask again: see [`order`](crate::offsets::order).
    #[error("the offsets may belong to an earlier transaction")]
    Unproven,
    /// `UNRELEASED_INSTANCE_ID`: the earlier holder of the instance id has not left.
    #[error("group instance id {0} is in use")]
    UnreleasedInstanceId(String),
    /// `UNSTABLE_OFFSET_COMMIT`: a transaction that has not ended would change the offset.
    #[error("a transaction that commits this offset is still in progress")]
    UnstableOffsetCommit,
    /// `UNSUPPORTED_ASSIGNOR`.
    #[error("{0}")]
    UnsupportedAssignor(String),
    /// `UNSUPPORTED_VERSION`.
    #[error("{0}")]
    UnsupportedVersion(String),
}

impl Error {
    /// Kafka's code.
    #[must_use]
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::FencedInstanceId => ErrorCode::FencedInstanceId,
            Self::FencedLeaderEpoch => ErrorCode::FencedLeaderEpoch,
            Self::FencedStateEpoch => ErrorCode::FencedStateEpoch,
            Self::FencedMemberEpoch { .. } => ErrorCode::FencedMemberEpoch,
            Self::GroupIdNotFound(_) => ErrorCode::GroupIdNotFound,
            Self::GroupMaxSizeReached => ErrorCode::GroupMaxSizeReached,
            Self::GroupSubscribedToTopic => ErrorCode::GroupSubscribedToTopic,
            Self::IllegalGeneration => ErrorCode::IllegalGeneration,
            Self::InconsistentGroupProtocol => ErrorCode::InconsistentGroupProtocol,
            Self::InvalidGroupId => ErrorCode::InvalidGroupId,
            Self::InvalidProducerEpoch => ErrorCode::InvalidProducerEpoch,
            Self::InvalidRegularExpression(_) => ErrorCode::InvalidRegularExpression,
            Self::InvalidRequest(_) => ErrorCode::InvalidRequest,
            Self::InvalidSessionTimeout { .. } => ErrorCode::InvalidSessionTimeout,
            Self::InvalidTxnState => ErrorCode::InvalidTxnState,
            Self::MemberIdRequired(_) => ErrorCode::MemberIdRequired,
            Self::NonEmptyGroup => ErrorCode::NonEmptyGroup,
            Self::OffsetMetadataTooLarge => ErrorCode::OffsetMetadataTooLarge,
            Self::RebalanceInProgress => ErrorCode::RebalanceInProgress,
            Self::StaleMemberEpoch => ErrorCode::StaleMemberEpoch,
            Self::StreamsInvalidTopology(_) => ErrorCode::StreamsInvalidTopology,
            Self::StreamsInvalidTopologyEpoch(_) => ErrorCode::StreamsInvalidTopologyEpoch,
            Self::TransactionCoordinatorFenced => ErrorCode::TransactionCoordinatorFenced,
            Self::UnknownMemberId => ErrorCode::UnknownMemberId,
            Self::UnknownTopicId => ErrorCode::UnknownTopicId,
            Self::UnknownTopicOrPartition => ErrorCode::UnknownTopicOrPartition,
            Self::Unproven => ErrorCode::CoordinatorLoadInProgress,
            Self::UnreleasedInstanceId(_) => ErrorCode::UnreleasedInstanceId,
            Self::UnstableOffsetCommit => ErrorCode::UnstableOffsetCommit,
            Self::UnsupportedAssignor(_) => ErrorCode::UnsupportedAssignor,
            Self::UnsupportedVersion(_) => ErrorCode::UnsupportedVersion,
        }
    }
}
