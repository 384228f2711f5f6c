//! A transaction touches a group's committed offsets (AddOffsetsToTxn).

use std::collections::BTreeSet;

use semel_metadata::{CoordinatorKind, shard_of};
use semel_model::TopicName;
use semel_rsm::{Ctx, Outcome};

use crate::{
    error::Error,
    guard::Sent,
    machine::Transactions,
    ops::add_partitions::AddPartitions,
    transaction::{Partition, Producer, TransactionVersion, TransactionalId},
};

/// Takes the partition of `__consumer_offsets` that has a group into the transaction.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct AddOffsets {
    /// Whose.
    pub id: TransactionalId,
    /// Who asks.
    pub producer: Producer,
    /// Whose offsets.
    pub group_id: String,
    /// How many partitions `__consumer_offsets` has.
    pub offsets_partitions: i32,
    /// By which protocol.
    pub version: TransactionVersion,
    /// Where the request stands in its connection, if known.
    pub sent: Option<Sent>,
}

impl Transactions {
    /// As [`add_partitions`](Self::add_partitions).
    pub(crate) fn add_offsets(&self, ctx: &Ctx, request: AddOffsets) -> Result<Outcome<Self>, Error> {
        let no_topic = Error::InvalidRequest("there is no topic for committed offsets yet");
        let index = shard_of(&request.group_id, request.offsets_partitions).ok_or(no_topic)?;
        let topic =
            TopicName::new(CoordinatorKind::Group.topic()).expect("an internal topic has a legal name");
        self.add_partitions(
            ctx,
            AddPartitions {
                id: request.id,
                producer: request.producer,
                partitions: BTreeSet::from([Partition { topic, index }]),
                version: request.version,
                sent: request.sent,
            },
        )
    }
}
