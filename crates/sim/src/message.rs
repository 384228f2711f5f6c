//! What nodes say to each other: the shape of Semel's gRPC and Kafka messages, without their encoding.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use semel_control::{
    Reply, Request,
    ops::{
        auto_moves::ChangeAutoMoves,
        coordinators::{CoordinatorAnswer, CoordinatorBeat},
        heartbeat::{Heartbeat, HeartbeatAnswer},
    },
};
use semel_kafka_wire::{ApiKey, ErrorCode};
use semel_metadata::{self as metadata, ClusterImage, probes::Peer};
use semel_model::{
    BrokerEpoch, BrokerId, EpochEnd, LeaderEpoch, MetadataIndex, Offset, ProducerId, TopicPartition,
};
use semel_partition::{
    Isolation, Lease,
    feed::LeaderOffsets,
    fetcher::Report,
    share::{Acknowledgement, Acquired},
};
use semel_rsm::shard::{Appended, Unavailable};
use semel_store::{Claim, Ending, Refusal};

use crate::world::NodeId;

/// On a stream: in order, each once, until the stream breaks. The number of a call comes back with its answer.
#[derive(Clone, Debug)]
pub(crate) enum Message {
    /// A broker lives.
    Beat(Heartbeat),
    /// The leading controller's answer, and how far the metadata is committed.
    BeatAnswer(HeartbeatAnswer, MetadataIndex),
    /// A coordinator lives.
    CoordinatorBeat(CoordinatorBeat),
    /// The same as to a broker.
    CoordinatorAnswer(CoordinatorAnswer, MetadataIndex),
    /// The controller does not take it; who leads, if it knows. The stream ends.
    BeatRefused(semel_control::Error, Option<NodeId>),
    /// A node wants everything after this index.
    Watch(MetadataIndex),
    Metadata(Box<metadata::Message>),
    /// A follower says where it is.
    Positions(BrokerId, BrokerEpoch, Vec<(TopicPartition, Report)>),
    /// What a leader sends its follower.
    Parts(Vec<Part>),
    /// The follower has stored the producers that this flow began with.
    HasProducers(TopicPartition, u64),
    Produce(Produce),
    /// The same by Kafka's protocol.
    KafkaProduce(Produce, Library),
    Produced(u64, Result<Offset, Refused>),
    Fetch(Fetch),
    Fetched(u64, Result<Fetched, semel_partition::Error>),
    Find(Find),
    Found(u64, Result<Offset, semel_partition::Error>),
    /// DeleteRecords, before that offset. Nobody waits for an answer.
    DeleteRecords(TopicPartition, Offset),
    /// A member of the share group wants records.
    Acquire(u64, TopicPartition, Arc<str>),
    Acquired(u64, Vec<Acquired>),
    /// It says what became of them. Nobody waits for an answer.
    Acknowledge(TopicPartition, Arc<str>, Vec<Acknowledgement>),
    /// What a broker has heard of the cluster.
    Describe(u64),
    Described(u64, Box<ClusterImage>),
    /// A producer without a transactional id wants an id.
    Identify(u64),
    Identified(u64, ProducerId),
    /// Nobody waits for the answer to that call any more.
    TakeBack(u64),
    /// A shard's owner appends to it.
    Append(Append),
    Appended(u64, Result<Appended, Refused>),
    /// A transaction has ended: its marker is to stand in that partition.
    Mark(u64, TopicPartition, Box<Ending>),
    Marked(u64, Result<(), ErrorCode>),
    /// For a coordinator: from clients to brokers, from there to the shard's owner.
    Ask(u64, Box<Question>),
    Answer(u64, Box<Answer>),
    /// The other side has closed the stream in order.
    End,
}

/// `ReplicaPart` of the broker's replication protocol.
#[derive(Clone, Debug)]
pub(crate) struct Part {
    pub(crate) partition: TopicPartition,
    pub(crate) flow: u64,
    pub(crate) body: Body,
}

#[derive(Clone, Debug)]
pub(crate) enum Body {
    Batches(Bytes, LeaderOffsets),
    /// Those whose batches are only in the bucket.
    Producers(Vec<semel_record::ProducerSnapshotEntry>),
    /// A chunk of a snapshot of idempotency keys.
    Keys(Bytes),
    /// The snapshot is complete.
    KeysSent,
    Diverges(EpochEnd),
    StartOver(Offset),
    /// The flow ended or never began.
    Failed(ErrorCode),
}

/// One batch with acks=all.
#[derive(Clone, Debug)]
pub(crate) struct Produce {
    pub(crate) call: u64,
    pub(crate) partition: TopicPartition,
    /// Whose transaction it belongs to.
    pub(crate) claim: Option<Arc<Claim>>,
    pub(crate) batch: Bytes,
    /// After this long it is answered that nobody knows.
    pub(crate) timeout: Duration,
}

/// Which Kafka client a producer behaves as.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Library {
    Java,
    Librdkafka,
}

/// Why a broker does not do what it was asked.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Refused {
    /// By the replica's rules.
    Partition(semel_partition::Error),
    /// For the batch's idempotency keys or its expected offset, which is final once the high watermark is at that offset.
    Rejected(ErrorCode, Offset),
    /// By this name.
    Code(ErrorCode),
}

impl Refused {
    pub(crate) const fn code(self) -> ErrorCode {
        match self {
            Self::Code(code) | Self::Rejected(code, _) => code,
            Self::Partition(error) => error.code(),
        }
    }
}

impl From<Refusal> for Refused {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Partition(error) => Self::Partition(error),
            Refusal::Rejected(rejection) => Self::Rejected(rejection.code(), rejection.final_at()),
            refusal => Self::Code(refusal.code()),
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Fetch {
    pub(crate) call: u64,
    pub(crate) partition: TopicPartition,
    pub(crate) offset: Offset,
    /// The leadership that the reader believes in; `None` if it does not care.
    pub(crate) leader_epoch: Option<LeaderEpoch>,
    pub(crate) isolation: Isolation,
    pub(crate) max_bytes: u32,
    /// How long to wait for something to read.
    pub(crate) wait: Duration,
}

/// Where a partition begins or ends for a reader.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Find {
    pub(crate) call: u64,
    pub(crate) partition: TopicPartition,
    pub(crate) is_end: bool,
    pub(crate) isolation: Isolation,
}

#[derive(Clone, Debug)]
pub(crate) struct Fetched {
    pub(crate) batches: Bytes,
    /// Where to read on.
    pub(crate) next_offset: Offset,
    pub(crate) high_watermark: Offset,
    pub(crate) last_stable_offset: Offset,
    /// Where the partition ends for this reader, exclusive.
    pub(crate) end: Offset,
    pub(crate) log_start_offset: Offset,
    /// Under read_committed: whose records are for nobody, and from where on.
    pub(crate) aborted: Vec<(ProducerId, Offset)>,
}

/// What a coordinator appends to a shard that it owns.
#[derive(Clone, Debug)]
pub(crate) struct Append {
    pub(crate) call: u64,
    pub(crate) partition: TopicPartition,
    pub(crate) lease: Lease,
    /// `None` for the marker that begins the lease.
    pub(crate) place: Option<Offset>,
    pub(crate) batches: Bytes,
}

/// A request of Kafka's protocol that a coordinator answers.
#[derive(Clone, Debug)]
pub(crate) struct Question {
    /// The group or transactional id by which the shard is found.
    pub(crate) key: Arc<str>,
    pub(crate) ask: Ask,
}

#[derive(Clone, Debug)]
pub(crate) enum Ask {
    Transaction(semel_txn::Request),
    Group(semel_group::Request),
    /// The transaction's id, and whether it may take the group in now.
    CommitInTransaction(Arc<str>, bool, semel_group::offsets::transaction::TxnOffsetCommit),
}

impl Question {
    /// As which API and version it goes, which says how brokers carry it.
    pub(crate) fn api(&self) -> (ApiKey, i16) {
        use semel_txn::{Request as T, TransactionVersion::V2};
        match &self.ask {
            Ask::Transaction(T::InitProducer(_)) => (ApiKey::InitProducerId, 5),
            Ask::Transaction(T::AddPartitions(add)) => {
                (ApiKey::AddPartitionsToTxn, if add.version == V2 { 5 } else { 3 })
            }
            Ask::Transaction(T::VerifyPartitions(_)) => (ApiKey::AddPartitionsToTxn, 5),
            Ask::Transaction(T::AddOffsets(_)) => (ApiKey::AddOffsetsToTxn, 4),
            Ask::Transaction(T::End(end)) => (ApiKey::EndTxn, if end.version == V2 { 5 } else { 4 }),
            Ask::Transaction(_) => (ApiKey::DescribeTransactions, 0),
            Ask::Group(semel_group::Request::Commit(_)) => (ApiKey::OffsetCommit, 9),
            Ask::Group(semel_group::Request::Fetch(_)) => (ApiKey::OffsetFetch, 9),
            Ask::Group(semel_group::Request::Share(_)) => (ApiKey::WriteShareGroupState, 0),
            Ask::Group(semel_group::Request::Streams(_)) => (ApiKey::StreamsGroupHeartbeat, 0),
            Ask::Group(_) => (ApiKey::ConsumerGroupHeartbeat, 1),
            Ask::CommitInTransaction(_, may_join, _) => {
                (ApiKey::TxnOffsetCommit, if *may_join { 5 } else { 4 })
            }
        }
    }
}

/// A coordinator's answer, or why there is none.
pub(crate) type Answer = Result<Told, Failure>;

/// The error code of an [`Answer`] to a node's AddPartitionsToTxn, for one of its partitions.
pub(crate) fn partition_error(answer: &Answer, topic: &str, index: semel_model::PartitionIndex) -> ErrorCode {
    use semel_txn::verification::{ABORTABLE_FROM, partition_error};
    match answer {
        Ok(Told::Transaction(reply)) => {
            partition_error(reply, topic, index, ABORTABLE_FROM).unwrap_or(ErrorCode::UnknownServerError)
        }
        Ok(Told::Group(_)) => ErrorCode::UnknownServerError,
        Err(Failure::Transaction(error)) => error.code(),
        Err(Failure::Group(error)) => error.code(),
        Err(Failure::Unavailable(why)) => why.code(),
        Err(Failure::Code(code)) => *code,
    }
}

#[derive(Clone, Debug)]
pub(crate) enum Told {
    Transaction(semel_txn::Reply),
    Group(semel_group::Reply),
}

#[derive(Clone, Debug)]
pub(crate) enum Failure {
    /// By the rules of transactions.
    Transaction(semel_txn::Error),
    /// By the rules of groups.
    Group(semel_group::Error),
    /// The shard is not there, or not now. Brokers look for its owner again.
    Unavailable(Unavailable),
    /// What a broker makes of that, or one coordinator of another's answer.
    Code(ErrorCode),
}

/// Alone on its way: may be lost, come late, twice, or out of order.
#[derive(Clone, Debug)]
pub(crate) enum Datagram {
    /// Between controllers.
    Raft {
        bytes: Bytes,
        is_snapshot: bool,
    },
    /// To a controller, answered with the same number.
    Ask(u64, Box<Request>),
    /// A controller's answer; who leads, if it is another.
    Answer(u64, Box<Result<Reply, semel_control::Error>>, Option<NodeId>),
    /// A probe of that peer, and when it began.
    Ping(Peer, Duration),
    Pong(Peer, Duration),
    /// To a controller: a node cannot reach these others.
    Links(Peer, Vec<Peer>),
    /// To a controller: automatic moves begin or are cancelled.
    Moves(Box<ChangeAutoMoves>),
}
