//! The state of one transactional id.

use std::{
    borrow::Borrow,
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};

use semel_model::{
    LeaderEpoch, Millis, Offset, PartitionIndex, ProducerEpoch, ProducerId, Timestamp, TopicId, TopicName,
};

use crate::{deferred::Deferred, guard::Sent};

/// A producer's name for itself over all its lives (`transactional.id`). Shared cheaply.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TransactionalId(Arc<str>);

impl TransactionalId {
    /// As the client has it.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl From<&str> for TransactionalId {
    fn from(id: &str) -> Self {
        Self(id.into())
    }
}

impl Borrow<str> for TransactionalId {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for TransactionalId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for TransactionalId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", &*self.0)
    }
}

/// A partition by name, as Kafka's transaction log has it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Partition {
    /// Of which topic.
    pub topic: TopicName,
    /// Which of its partitions.
    pub index: PartitionIndex,
}

impl fmt::Display for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.index)
    }
}

impl fmt::Debug for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Who writes: one life of a producer id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Producer {
    /// Its id.
    pub id: ProducerId,
    /// Which life.
    pub epoch: ProducerEpoch,
}

impl Producer {
    /// The last epoch that a client is given, so that one remains to fence it by.
    pub(crate) const LAST_EPOCH: ProducerEpoch = ProducerEpoch(i16::MAX - 1);

    /// In its first life.
    #[must_use]
    pub const fn new(id: ProducerId) -> Self {
        Self { id, epoch: ProducerEpoch::FIRST }
    }

    /// The next life; stays at the last epoch there is.
    #[must_use]
    pub(crate) const fn next(self) -> Self {
        Self { id: self.id, epoch: ProducerEpoch(self.epoch.0.saturating_add(1)) }
    }
}

impl fmt::Display for Producer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.id, self.epoch)
    }
}

impl fmt::Debug for Producer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Where a transactional id is. The numbers are those of Kafka's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(i8)]
pub enum State {
    /// It has had no transaction since its producer began.
    Empty = 0,
    /// A transaction is open.
    Ongoing = 1,
    /// Decided: it will be committed. Markers are owed.
    PrepareCommit = 2,
    /// Decided: it will be aborted. Markers are owed.
    PrepareAbort = 3,
    /// The last one was committed.
    CompleteCommit = 4,
    /// The last one was aborted.
    CompleteAbort = 5,
    /// Expired. Such an id is not kept; clients may ask for the state by name.
    Dead = 6,
}

impl State {
    /// Every state.
    pub const ALL: [Self; 7] = [
        Self::Empty,
        Self::Ongoing,
        Self::PrepareCommit,
        Self::PrepareAbort,
        Self::CompleteCommit,
        Self::CompleteAbort,
        Self::Dead,
    ];

    /// Kafka's name.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Ongoing => "Ongoing",
            Self::PrepareCommit => "PrepareCommit",
            Self::PrepareAbort => "PrepareAbort",
            Self::CompleteCommit => "CompleteCommit",
            Self::CompleteAbort => "CompleteAbort",
            Self::Dead => "Dead",
        }
    }

    /// By Kafka's name.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|state| state.name() == name)
    }

    /// Whether it was decided and markers may be owed.
    #[must_use]
    pub const fn is_prepared(self) -> bool {
        matches!(self, Self::PrepareCommit | Self::PrepareAbort)
    }

    /// Whether a transaction is open or not ended everywhere.
    #[must_use]
    pub const fn is_open(self) -> bool {
        matches!(self, Self::Ongoing | Self::PrepareCommit | Self::PrepareAbort)
    }

    pub(crate) const fn prepared(commit: bool) -> Self {
        if commit { Self::PrepareCommit } else { Self::PrepareAbort }
    }

    pub(crate) const fn complete(commit: bool) -> Self {
        if commit { Self::CompleteCommit } else { Self::CompleteAbort }
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Which protocol a transaction was ended by, as Kafka's log and markers say it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TransactionVersion {
    /// All transactions of a producer have one epoch, and so have its markers.
    V0,
    /// The epoch rises with each transaction, before its markers are written (KIP-890).
    V2,
}

impl TransactionVersion {
    /// Kafka's number.
    #[must_use]
    pub const fn number(self) -> i16 {
        match self {
            Self::V0 => 0,
            Self::V2 => 2,
        }
    }
}

/// All that is kept of a transactional id.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Transaction {
    /// Whose it is. While markers of [`TransactionVersion::V2`] are owed, with their epoch.
    pub producer: Producer,
    /// What the client had before its producer's epoch last rose, if asking with that may be the repetition of a request
    /// whose answer was lost; else [`ProducerEpoch::NONE`].
    pub last_epoch: ProducerEpoch,
    /// The producer id before this one, if its epochs ran out; else [`ProducerId::NONE`].
    pub previous_producer_id: ProducerId,
    /// Under which the client goes on after this transaction, if the epochs have run out; else [`ProducerId::NONE`].
    pub next_producer_id: ProducerId,
    /// How long a transaction may be open.
    pub timeout: Millis,
    /// Where it is.
    pub state: State,
    /// What the transaction has touched. Of a decided one: all of it, whatever markers stand already.
    pub partitions: BTreeSet<Partition>,
    /// When any of this last changed.
    pub last_update: Timestamp,
    /// When the last transaction began; [`Timestamp::NONE`] if there was none. Greater with each one of a producer id,
    /// whatever the clock does: markers say by it which transaction they end.
    pub start: Timestamp,
    /// By which protocol it was last changed.
    pub version: TransactionVersion,
    /// The last request of an older client that changed this, from the first end of a transaction in this epoch on.
    pub last_request: Option<Sent>,
    /// Where this epoch's last abort markers stand.
    pub last_aborts: BTreeMap<Partition, LastAbort>,
    /// The markers that deleted topics have missed, the oldest first.
    pub deferred: BTreeMap<Partition, Vec<Deferred>>,
}

/// Where an abort marker stands. A partition can lose it, as in an unclean election. If all transactions have one epoch, only this tells the
/// aborted one from the next, whose commit would otherwise count for both.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LastAbort {
    /// The topic that had the partition's name.
    pub topic_id: TopicId,
    /// In which the marker was confirmed.
    pub leader_epoch: LeaderEpoch,
    /// Behind the marker; 0 if its writer does not tell.
    pub end_offset: Offset,
    /// When it was confirmed. The state machine sets it.
    pub time: Timestamp,
}

/// [`Transaction::timeout`] of one that has none (KIP-939): Kafka's largest.
pub(crate) const NO_TIMEOUT: Millis = Millis(i32::MAX as i64);

impl Transaction {
    /// Of a producer that just began.
    #[must_use]
    pub fn new(producer: Producer, timeout: Millis, now: Timestamp) -> Self {
        Self {
            producer,
            last_epoch: ProducerEpoch::NONE,
            previous_producer_id: ProducerId::NONE,
            next_producer_id: ProducerId::NONE,
            timeout,
            state: State::Empty,
            partitions: BTreeSet::new(),
            last_update: now,
            start: Timestamp::NONE,
            version: TransactionVersion::V0,
            last_request: None,
            last_aborts: BTreeMap::new(),
            deferred: BTreeMap::new(),
        }
    }

    /// When a transaction that begins now is said to begin.
    pub(crate) fn next_start(&self, now: Timestamp) -> Timestamp {
        now.max(self.start.plus(Millis(1)))
    }

    /// Under which identity its client may ask for something now.
    #[must_use]
    pub fn client(&self) -> Producer {
        if self.next_producer_id == ProducerId::NONE {
            self.producer
        } else {
            Producer::new(self.next_producer_id)
        }
    }

    /// Whether `producer` is what the client had before [`client`](Self::client): it may not have got the answer that
    /// told it the new one.
    #[must_use]
    pub(crate) fn was_last(&self, producer: Producer) -> bool {
        let id = if self.client().epoch == ProducerEpoch::FIRST && self.next_producer_id == ProducerId::NONE {
            // The first life of an id: the one before belongs to the previous id.
            self.previous_producer_id
        } else {
            self.producer.id
        };
        self.last_epoch != ProducerEpoch::NONE && producer == Producer { id, epoch: self.last_epoch }
    }
}
