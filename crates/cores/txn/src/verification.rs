//! AddPartitionsToTxn as brokers and group coordinators send it before a transaction's first write (KIP-890), and its error codes.

use std::collections::BTreeSet;

use semel_kafka_wire::ErrorCode;
use semel_model::PartitionIndex;

use crate::{
    AddPartitions, Partition, Producer, Reply, Request, TransactionVersion, TransactionalId, VerifyPartitions,
};

/// The first version of AddPartitionsToTxn whose senders know TRANSACTION_ABORTABLE. Semel's nodes send this one.
pub const ABORTABLE_FROM: i16 = 5;

/// The request of a node: to verify that the transaction has the partitions, or to add them for a producer of
/// `transaction.version` 2.
#[must_use]
pub fn request(
    id: TransactionalId,
    producer: Producer,
    partitions: BTreeSet<Partition>,
    verify_only: bool,
) -> Request {
    if verify_only {
        Request::VerifyPartitions(VerifyPartitions { id, producer, partitions })
    } else {
        Request::AddPartitions(AddPartitions {
            id,
            producer,
            partitions,
            version: TransactionVersion::V2,
            sent: None,
        })
    }
}

/// The error code for one partition in a response of that `version`; `None` for a reply that AddPartitionsToTxn never gets.
#[must_use]
pub fn partition_error(reply: &Reply, topic: &str, index: PartitionIndex, version: i16) -> Option<ErrorCode> {
    let is_it = |partition: &Partition| partition.index == index && partition.topic.as_str() == topic;
    Some(match reply {
        Reply::Done => ErrorCode::None,
        Reply::Verified(touched) if touched.iter().any(is_it) => ErrorCode::None,
        Reply::Verified(_) if version >= ABORTABLE_FROM => ErrorCode::TransactionAbortable,
        Reply::Verified(_) => ErrorCode::InvalidTxnState,
        Reply::Unproven => crate::asking::UNPROVEN_ADD,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use semel_model::TopicName;

    use super::*;

    #[test]
    fn a_partition_outside_the_transaction_gets_an_error_that_the_version_knows() {
        let verified = Reply::Verified(
            [Partition { topic: TopicName::new("a").unwrap(), index: PartitionIndex(0) }].into(),
        );
        for (reply, topic, index, version, code) in [
            (&verified, "a", 0, 5, Some(ErrorCode::None)),
            (&verified, "a", 1, 5, Some(ErrorCode::TransactionAbortable)),
            (&verified, "b", 0, 4, Some(ErrorCode::InvalidTxnState)),
            (&Reply::Done, "b", 0, 3, Some(ErrorCode::None)),
            (&Reply::Unproven, "a", 0, 3, Some(ErrorCode::ConcurrentTransactions)),
            (&Reply::AskAgain, "a", 0, 5, None),
        ] {
            assert_eq!(
                partition_error(reply, topic, PartitionIndex(index), version),
                code,
                "{reply:?} {topic}-{index}"
            );
        }
    }
}
