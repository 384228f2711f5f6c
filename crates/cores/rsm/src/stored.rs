//! How a machine's records stand in the partition of an internal topic.

use semel_model::{CoordinatorEpoch, ProducerEpoch, ProducerId};

use crate::StateMachine;

/// One record as the log keeps it. Keys and values are those of Kafka's own schemas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Entry {
    /// Not written: state that the owner may lose with its lease (who is joining a group just now). It is applied in
    /// order with the others all the same.
    Soft,
    /// A record of the owner's own.
    Plain {
        /// Kafka's key; compaction keeps the last entry of each.
        key: Vec<u8>,
        /// `None` deletes the key.
        value: Option<Vec<u8>>,
    },
    /// A record that belongs to a producer's transaction: it counts from its marker on.
    InTransaction {
        /// Whose transaction.
        producer_id: ProducerId,
        /// Of the transaction.
        producer_epoch: ProducerEpoch,
        /// Kafka's key.
        key: Vec<u8>,
        /// `None` deletes the key.
        value: Option<Vec<u8>>,
    },
    /// The end of a producer's transaction in this partition.
    Marker {
        /// Whose transaction.
        producer_id: ProducerId,
        /// The marker's epoch.
        producer_epoch: ProducerEpoch,
        /// Of the transaction coordinator that ended it.
        coordinator_epoch: CoordinatorEpoch,
        /// Whether it was committed.
        committed: bool,
    },
}

/// An entry that no version of this machine wrote, or that is damaged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed record in an internal topic: {0}")]
pub struct Malformed(pub String);

/// A machine whose log is a partition of an internal topic.
///
/// The records of one decision become one batch, so they must be alike: [`Entry::Soft`] ones beside either any number of
/// [`Entry::Plain`], or any number of [`Entry::InTransaction`] of one producer id and epoch, or one [`Entry::Marker`].
pub trait Stored: StateMachine {
    /// The record's stored form.
    fn encode(record: &Self::Record) -> Entry;

    /// The record that an entry holds; `None` for one that this machine passes over (a newer kind of key, as Kafka does).
    ///
    /// Never gets [`Entry::Soft`]. Errors: [`Malformed`], which ends the loading of the shard.
    fn decode(entry: Entry) -> Result<Option<Self::Record>, Malformed>;

    /// Records that rebuild this state's stored part on an empty one: what a checkpoint holds. Soft state is left out.
    fn snapshot(&self) -> Vec<Self::Record>;
}
