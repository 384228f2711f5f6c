//! What a consumer asks of the cluster, and what it is answered.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};

use bytes::Bytes;
use semel_model::{Millis, Offset, PartitionIndex, ProducerId, Timestamp, TopicId};

use super::commits::{CommitError, CommitId};

/// A partition by its topic's name.
///
/// ```
/// use semel_client_core::consumer::TopicPartition;
///
/// assert_eq!(TopicPartition::new("orders", 3).to_string(), "orders-3");
/// ```
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicPartition {
    /// The topic's name.
    pub topic: Arc<str>,
    /// Its partition.
    pub partition: PartitionIndex,
}

impl TopicPartition {
    /// Partition `partition` of `topic`.
    #[must_use]
    pub fn new(topic: impl Into<Arc<str>>, partition: i32) -> Self {
        Self { topic: topic.into(), partition: PartitionIndex(partition) }
    }
}

/// `orders-3`.
impl fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

impl fmt::Debug for TopicPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A set of partitions, in order.
pub type Partitions = BTreeSet<TopicPartition>;

/// Names a request; never used twice by one consumer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub u64);

/// What the shell is to do.
#[derive(Clone, Debug, PartialEq)]
pub enum Output {
    /// Make one attempt, and hand the outcome to [`Consumer::answer`](super::Consumer::answer) in any case: after `timeout`
    /// as [`Reason::Unanswered`].
    Send {
        /// Comes back with the answer.
        id: RequestId,
        /// To whom it goes follows from it: the group's coordinator, or a partition's leader.
        request: Request,
        /// How long to wait for the answer.
        timeout: Millis,
    },
    /// The answer is not wanted any more. Giving it all the same does no harm.
    Cancel(RequestId),
    /// A commit that somebody asked for has ended.
    Committed {
        /// As [`Consumer::commit`](super::Consumer::commit) gave it.
        id: CommitId,
        /// What became of it.
        result: Result<(), CommitError>,
    },
}

/// A request for one attempt.
#[derive(Clone, Debug, PartialEq)]
pub enum Request {
    /// To the group's coordinator, by the protocol of KIP-848; also joins and leaves. Answered [`Response::Heartbeat`].
    Heartbeat(Heartbeat),
    /// To the group's coordinator, by the classic protocol. Answered [`Response::Joined`].
    Join(Join),
    /// Answered [`Response::Synced`].
    Sync(Sync),
    /// Answered [`Response::Done`].
    ClassicHeartbeat(Member),
    /// Answered [`Response::Done`].
    Leave(Member),
    /// To the group's coordinator. Answered [`Response::Committed`].
    Commit {
        /// Who commits; `None`: a consumer that is not a member.
        member: Option<Member>,
        /// None of them is meant to lie before what the group has.
        forward_only: bool,
        /// The next offsets to read.
        positions: BTreeMap<TopicPartition, Position>,
    },
    /// To the group's coordinator: what is committed, once no transaction can change it any more. Answered
    /// [`Response::Positions`].
    Positions(Partitions),
    /// To the partition's leader. Answered [`Response::Found`].
    Find {
        /// Where to look.
        partition: TopicPartition,
        /// What for.
        at: At,
    },
    /// To the partition's leader: its next batches as they lie in the log, at once or when there are some. Answered
    /// [`Response::Fetched`].
    Fetch {
        /// Which.
        partition: TopicPartition,
        /// Inclusive.
        offset: Offset,
        /// The log that the offset is from. The leader refuses an offset that has outlived it.
        log_id: Option<TopicId>,
        /// At the most, but for a single larger batch.
        max_bytes: usize,
        /// After this long the answer comes without records.
        wait: Millis,
    },
    /// To any broker: every topic with its number of partitions. Answered [`Response::Topics`].
    Topics,
}

/// A place to look for in a partition.
///
/// ```
/// use semel_client_core::consumer::At;
/// use semel_model::Timestamp;
///
/// let this_year = At::Time(Timestamp(1_767_225_600_000));
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum At {
    /// The oldest record that is there.
    Beginning,
    /// After the newest that can be seen.
    End,
    /// The first record of this time or later.
    Time(Timestamp),
}

/// How far a group has come in a partition.
///
/// ```
/// use semel_client_core::consumer::Position;
/// use semel_model::Offset;
///
/// let position = Position { metadata: "total=12".into(), ..Offset(42).into() };
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Position {
    /// The next offset to read.
    pub offset: Offset,
    /// Whatever the consumer wants to find again with it.
    pub metadata: Arc<str>,
}

impl From<Offset> for Position {
    fn from(offset: Offset) -> Self {
        Self { offset, metadata: "".into() }
    }
}

/// Who a consumer is in its group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Its id.
    pub id: Arc<str>,
    /// The member epoch, or the generation of a classic group. As a leaving member's: -1, or -2 for one that comes back.
    pub epoch: i32,
    /// Of a static member.
    pub instance_id: Option<Arc<str>>,
}

/// A sign of life by the protocol of KIP-848.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    /// Epoch 0 joins.
    pub member: Member,
    /// With the first heartbeat, and when an answer was lost; `None`: unchanged.
    pub about: Option<About>,
    /// What the member works on. `None`: as it said last.
    pub owned: Option<Partitions>,
}

/// What a member wants.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct About {
    /// Topics by name.
    pub topics: BTreeSet<Arc<str>>,
    /// And those whose whole name matches this expression (RE2).
    pub pattern: Option<Arc<str>>,
    /// How long the member may take to give partitions up.
    pub rebalance_timeout: Millis,
    /// Where it runs.
    pub rack: Option<Arc<str>>,
    /// How to assign.
    pub assignor: Option<Arc<str>>,
}

/// What a member of a classic group tells the one that assigns.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberSubscription {
    /// The topics it wants.
    pub topics: BTreeSet<Arc<str>>,
    /// What it holds on to while it joins.
    pub owned: Partitions,
    /// In which it got them; -1: in none.
    pub generation: i32,
    /// Where it runs.
    pub rack: Option<Arc<str>>,
    /// The assignor's own.
    pub user_data: Bytes,
}

/// To become a member of a classic group, or to take part in its rebalance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Join {
    /// Empty id: a new member.
    pub member: Member,
    /// How long it may be silent.
    pub session_timeout: Millis,
    /// How long it may take to join again.
    pub rebalance_timeout: Millis,
    /// By assignor, the preferred first.
    pub protocols: Vec<(Arc<str>, MemberSubscription)>,
    /// For people.
    pub reason: &'static str,
}

/// To get one's part of a classic group's assignment; from the leader, with all parts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sync {
    /// Who.
    pub member: Member,
    /// The assignor that was chosen.
    pub protocol: Arc<str>,
    /// From the leader.
    pub assignments: Vec<(Arc<str>, Partitions)>,
}

/// A good answer.
#[derive(Clone, Debug, PartialEq)]
pub enum Response {
    /// To [`Request::Heartbeat`].
    Heartbeat {
        /// The member's from now on.
        epoch: i32,
        /// When the next heartbeat is to come.
        interval: Millis,
        /// What the member is to work on; `None`: unchanged.
        assignment: Option<Partitions>,
    },
    /// To [`Request::Join`].
    Joined(Joined),
    /// To [`Request::Sync`]: what the member is to work on.
    Synced(Partitions),
    /// Nothing more to say.
    Done,
    /// To [`Request::Commit`]: the partitions that failed.
    Committed(Vec<(TopicPartition, Refused)>),
    /// To [`Request::Positions`]: those that are committed.
    Positions(BTreeMap<TopicPartition, Position>),
    /// To [`Request::Find`]; `None`: no record is that late.
    Found(Option<Offset>),
    /// To [`Request::Fetch`].
    Fetched(Fetched),
    /// To [`Request::Topics`].
    Topics(BTreeMap<Arc<str>, i32>),
}

/// A place in a classic group's generation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Joined {
    /// The member's id.
    pub member_id: Arc<str>,
    /// -1: join again with this id.
    pub generation: i32,
    /// The assignor that all members know.
    pub protocol: Arc<str>,
    /// Whether this member assigns.
    pub leads: bool,
    /// For the leader.
    pub members: Vec<(Arc<str>, MemberSubscription)>,
    /// The leader came back, and everything stays as it is.
    pub skip_assignment: bool,
}

/// Batches of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fetched {
    /// Whole ones. The first may begin before the offset asked for.
    pub batches: Bytes,
    /// The aborted transactions among them, under read_committed.
    pub aborted: Vec<Aborted>,
    /// The offset to go on from.
    pub next_offset: Offset,
    /// Where the partition ends for this consumer, exclusive: the high watermark, or the last stable offset.
    pub end_offset: Offset,
    /// The oldest offset that is there.
    pub log_start_offset: Offset,
    /// The log that these offsets belong to.
    pub log_id: Option<TopicId>,
}

/// An aborted transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Aborted {
    /// Whose.
    pub producer_id: ProducerId,
    /// Of its first record in the partition.
    pub first_offset: Offset,
}

/// A bad answer, or none.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Refused {
    /// What to make of it.
    pub reason: Reason,
    /// For people: who said what.
    pub message: Arc<str>,
}

/// What a refusal means to a consumer. In brackets Kafka's errors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// No answer came: the request may have been served or not.
    Unanswered,
    /// Nobody can serve it now, or somebody else can (`NOT_COORDINATOR`, `NOT_LEADER_OR_FOLLOWER`, and all that are retriable).
    Unavailable,
    /// The group does not know the member: it was silent for too long (`UNKNOWN_MEMBER_ID`, `FENCED_MEMBER_EPOCH`,
    /// `ILLEGAL_GENERATION`, `GROUP_ID_NOT_FOUND`). What it had, others have.
    NotMember,
    /// The member's epoch has risen and it does not know yet (`STALE_MEMBER_EPOCH`).
    StaleEpoch,
    /// The classic group's members are to join again (`REBALANCE_IN_PROGRESS`).
    Rebalancing,
    /// Another process has taken the static member's place (`FENCED_INSTANCE_ID`).
    InstanceReplaced,
    /// The static member's earlier life has not ended yet (`UNRELEASED_INSTANCE_ID`).
    InstanceInUse,
    /// The offset is not in the log (`OFFSET_OUT_OF_RANGE`).
    OutOfRange,
    /// A restore has lost records before the offset (`TOPIC_RESTORED`).
    Restored,
    /// There is no such partition (`UNKNOWN_TOPIC_OR_PARTITION`).
    NoPartition,
    /// Trying again won't help.
    Final,
}
