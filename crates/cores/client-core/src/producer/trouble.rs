//! What goes wrong, and what an error means to a producer.

use std::sync::Arc;

use semel_model::PartitionIndex;

use crate::Refusal;

/// What is known of a request that got no good answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// There was no connection: it never left.
    NotSent,
    /// It left, and nothing came back.
    Unknown,
    /// A broker answered with the error.
    Answered,
}

/// One thing that went wrong, as the shell saw it. Cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trouble {
    /// Kafka's error code, or the nearest to what the network said.
    pub code: i16,
    /// Whether the broker itself calls it retriable. Codes known here don't need that.
    pub retriable: bool,
    /// The broker's or the operating system's words. Those of a [`Refusal`] begin with its name and a colon.
    pub message: Arc<str>,
    /// The broker it happened at.
    pub address: Arc<str>,
    /// What became of the request.
    pub fate: Fate,
}

/// Why a record failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// A broker refused it for good.
    Refused,
    /// Each of the attempts allowed failed.
    RetriesExhausted,
    /// The delivery timeout passed without an acknowledgement.
    TimedOut,
    /// The delivery timeout passed, and at the end no broker could be reached.
    Unreachable,
    /// Another record of the same transaction failed, or the transaction was aborted.
    Aborted,
    /// The producer was closed before the record was decided.
    Closed,
}

/// The end of some records that were not acknowledged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The topic's name.
    pub topic: Arc<str>,
    /// The partition.
    pub partition: PartitionIndex,
    /// Why it was given up.
    pub reason: Reason,
    /// How often it was sent.
    pub attempts: u32,
    /// Whether it may be in the log all the same.
    pub uncertain: bool,
    /// What went wrong last; `None` if nothing had but time.
    pub trouble: Option<Trouble>,
}

/// What a producer does about an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Meaning {
    /// Send it again after a while, to the same broker: it could not answer like this if it did not lead the partition.
    Again,
    /// Look up who leads the partition, then send it again.
    Elsewhere,
    /// It is in the log, further back than the broker remembers offsets.
    Duplicate,
    /// The broker doesn't take this producer's numbers any more: it isn't in the log, and a fresh identity may send it.
    NewIdentity,
    /// Two batches may go where one does not.
    TooLarge,
    /// Nothing helps.
    Final,
}

impl Trouble {
    /// The refusal that the broker named, if it named one.
    #[must_use]
    pub fn refusal(&self) -> Option<Refusal> {
        Refusal::named(&self.message).filter(|_| self.fate == Fate::Answered)
    }

    /// Kafka's codes by number: <https://kafka.apache.org/protocol#protocol_error_codes>.
    pub(super) fn meaning(&self) -> Meaning {
        match self.code {
            // CORRUPT_MESSAGE, CONCURRENT_TRANSACTIONS, THROTTLING_QUOTA_EXCEEDED, and what the partition asks its
            // coordinator for.
            2 | 51 | 89 | 14 | 15 | 16 => Meaning::Again,
            // UNKNOWN_TOPIC_OR_PARTITION, LEADER_NOT_AVAILABLE, NOT_LEADER_OR_FOLLOWER, BROKER_NOT_AVAILABLE,
            // REPLICA_NOT_AVAILABLE, NETWORK_EXCEPTION, KAFKA_STORAGE_ERROR, FENCED_LEADER_EPOCH, UNKNOWN_LEADER_EPOCH,
            // UNKNOWN_TOPIC_ID.
            3 | 5 | 6 | 8 | 9 | 13 | 56 | 74 | 76 | 100 => Meaning::Elsewhere,
            // REQUEST_TIMED_OUT, NOT_ENOUGH_REPLICAS, NOT_ENOUGH_REPLICAS_AFTER_APPEND: also what a leader says that was cut
            // off from its peers and from the controllers, and has a successor that it knows nothing of.
            7 | 19 | 20 => Meaning::Elsewhere,
            // DUPLICATE_SEQUENCE_NUMBER.
            46 => Meaning::Duplicate,
            // OUT_OF_ORDER_SEQUENCE_NUMBER, INVALID_PRODUCER_EPOCH, UNKNOWN_PRODUCER_ID.
            45 | 47 | 59 => Meaning::NewIdentity,
            // MESSAGE_TOO_LARGE, RECORD_LIST_TOO_LARGE.
            10 | 18 => Meaning::TooLarge,
            _ if self.is_denial() => Meaning::Final,
            _ if self.retriable || self.fate != Fate::Answered => Meaning::Elsewhere,
            _ => Meaning::Final,
        }
    }

    /// Whether the login was refused or lacks a right: every other broker would say the same.
    pub(super) const fn is_denial(&self) -> bool {
        // TOPIC_, CLUSTER_ and TRANSACTIONAL_ID_AUTHORIZATION_FAILED, SASL_AUTHENTICATION_FAILED.
        matches!(self.code, 29 | 31 | 53 | 58)
    }

    /// Whether the request may have been carried out.
    pub(super) fn uncertain(&self) -> bool {
        match self.fate {
            Fate::NotSent => false,
            Fate::Unknown => true,
            Fate::Answered => match self.code {
                // Appended and not acknowledged: NOT_LEADER_OR_FOLLOWER and KAFKA_STORAGE_ERROR are answers to that as well as to
                // a batch that was not taken. And UNKNOWN_SERVER_ERROR says nothing at all.
                6 | 7 | 13 | 20 | 56 | -1 => true,
                // Said before anything is appended.
                2 | 3 | 5 | 8 | 9 | 14 | 15 | 16 | 19 | 51 | 74 | 76 | 89 | 100 => false,
                // Refused, unless a broker newer than this client wants the batch again.
                _ => self.retriable,
            },
        }
    }
}
