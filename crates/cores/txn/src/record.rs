//! What changes the state, and how it stands in `__transaction_state`.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;
use semel_kafka_wire::{
    KString, decode_body, encode_body,
    messages::{
        Message, TransactionLogKey, TransactionLogValue,
        transaction_log::{
            TransactionLogAbort, TransactionLogDeferred, TransactionLogPartitions, TransactionLogRequest,
        },
    },
};
use semel_model::{
    BrokerEpoch, BrokerId, LeaderEpoch, Millis, Offset, PartitionIndex, ProducerEpoch, ProducerId, Timestamp,
    TopicId, TopicName, TopicPartition,
};
use semel_rsm::{Entry, Malformed, Stored};

use crate::{
    deferred::Deferred,
    guard::{Connection, Sent, Unproven},
    machine::{Transactions, Wait},
    ops::hold::HoldChange,
    placing::Address,
    transaction::{LastAbort, Partition, Producer, State, Transaction, TransactionVersion, TransactionalId},
};

/// A change.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Record {
    /// A transactional id is now in this state.
    Put {
        /// Which.
        id: TransactionalId,
        /// All of it.
        transaction: Arc<Transaction>,
    },
    /// A transactional id has expired.
    Removed {
        /// Which.
        id: TransactionalId,
    },
    /// Markers of a decided transaction stand. Not written: a new owner writes them again, which changes nothing.
    Marked {
        /// Whose.
        id: TransactionalId,
        /// Where.
        partitions: Vec<Partition>,
    },
    /// Where some abort markers of a decided transaction stand. Not written before all of them do.
    AbortsPlaced(TransactionalId, Vec<(Partition, LastAbort)>),
    /// A request is parked until the transaction has ended everywhere. Not written.
    Waits(Wait),
    /// Its caller has gone. Not written.
    Gone(Wait),
    /// The settings as they are now. Not written.
    Configured(Arc<crate::Config>),
    /// A transaction was open for too long. Not written: for the count alone.
    TimedOut(TransactionalId),
    /// A request was refused because it may be a late one. Not written.
    Unproven {
        /// About which id.
        id: TransactionalId,
        /// Which request.
        unproven: Arc<Unproven>,
    },
    /// Commits are held or released for a cut. Not written.
    Hold(HoldChange),
}

/// The version of keys; another one is another kind of record.
const KEY_VERSION: i16 = 0;
/// The newest version of values, written since Kafka 4.0 by default.
const VALUE_VERSION: i16 = 1;

impl Stored for Transactions {
    fn encode(record: &Record) -> Entry {
        match record {
            Record::Put { id, transaction } => Entry::Plain {
                key: key_of(id),
                value: Some(versioned(&to_value(transaction), VALUE_VERSION)),
            },
            Record::Removed { id } => Entry::Plain { key: key_of(id), value: None },
            Record::Marked { .. }
            | Record::AbortsPlaced(..)
            | Record::Waits(_)
            | Record::Gone(_)
            | Record::Hold(_)
            | Record::Configured(_)
            | Record::Unproven { .. }
            | Record::TimedOut(_) => Entry::Soft,
        }
    }

    fn decode(entry: Entry) -> Result<Option<Record>, Malformed> {
        let (key, value) = match entry {
            Entry::Plain { key, value } => (key, value),
            // Nobody writes into the transaction log within a transaction; a marker there only fenced an earlier owner.
            Entry::Soft | Entry::InTransaction { .. } | Entry::Marker { .. } => return Ok(None),
        };
        let (version, key) = split(key)?;
        if version != KEY_VERSION {
            return Ok(None);
        }
        let key: TransactionLogKey = decode_body(key, version).map_err(|cause| malformed("key", cause))?;
        let id = TransactionalId::from(&*key.transactional_id);
        let Some(value) = value else { return Ok(Some(Record::Removed { id })) };
        let (version, value) = split(value)?;
        let value = decode_body(value, version).map_err(|cause| malformed("value", cause))?;
        Ok(Some(Record::Put { id, transaction: Arc::new(from_value(value)?) }))
    }

    fn snapshot(&self) -> Vec<Record> {
        self.by_id
            .iter()
            .map(|(id, transaction)| Record::Put { id: id.clone(), transaction: transaction.clone() })
            .collect()
    }
}

fn malformed(what: &str, cause: impl std::fmt::Display) -> Malformed {
    Malformed(format!("transaction log {what}: {cause}"))
}

fn key_of(id: &TransactionalId) -> Vec<u8> {
    let key = TransactionLogKey { transactional_id: KString::from(id.as_str()) };
    versioned(&key, KEY_VERSION)
}

/// The version, then the message.
fn versioned(message: &impl Message, version: i16) -> Vec<u8> {
    // Ids came in a Kafka string and partitions in a Kafka array, and are written in the same forms.
    let body = encode_body(message, version).expect("a transaction fits the schema it came in");
    [&version.to_be_bytes()[..], &body].concat()
}

fn split(bytes: Vec<u8>) -> Result<(i16, Bytes), Malformed> {
    let mut bytes = Bytes::from(bytes);
    if bytes.len() < 2 {
        return Err(malformed("record", "no version"));
    }
    let version = bytes.split_to(2);
    Ok((i16::from_be_bytes([version[0], version[1]]), bytes))
}

fn to_value(transaction: &Transaction) -> TransactionLogValue {
    // Kafka's log has null, and no list, where there can't be partitions.
    let partitions = (transaction.state != State::Empty).then(|| {
        let mut topics: Vec<TransactionLogPartitions> = Vec::new();
        for partition in &transaction.partitions {
            match topics.last_mut() {
                Some(last) if *last.topic == *partition.topic.as_str() => {
                    last.partition_ids.push(partition.index.0);
                }
                _ => topics.push(TransactionLogPartitions {
                    topic: KString::from(partition.topic.as_str()),
                    partition_ids: vec![partition.index.0],
                }),
            }
        }
        topics
    });
    let last_request = transaction.last_request.map(|sent| TransactionLogRequest {
        broker_id: sent.connection.broker.0,
        broker_epoch: sent.connection.broker_epoch.0,
        connection: sent.connection.number.cast_signed(),
        request: sent.request.cast_signed(),
    });
    let deferred = transaction.deferred.iter().flat_map(|(partition, all)| {
        all.iter().map(move |one| TransactionLogDeferred {
            topic: KString::from(partition.topic.as_str()),
            partition: partition.index.0,
            topic_id: one.at.partition.topic.0,
            leader_epoch: one.at.leader_epoch.0,
            producer_id: one.producer.id.0,
            producer_epoch: one.producer.epoch.0,
            start_timestamp_ms: one.start.0,
            committed: one.commit,
            unconfirmed: one.is_unconfirmed,
            transaction_version: one.version.number(),
            last_abort: one.last_abort.iter().map(|abort| to_abort((partition, abort))).collect(),
        })
    });
    TransactionLogValue {
        last_aborts: transaction.last_aborts.iter().map(to_abort).collect(),
        deferred: deferred.collect(),
        producer_id: transaction.producer.id.0,
        previous_producer_id: transaction.previous_producer_id.0,
        next_producer_id: transaction.next_producer_id.0,
        producer_epoch: transaction.producer.epoch.0,
        // Checked against a setting of Kafka's, an int32, when it was asked for.
        transaction_timeout_ms: i32::try_from(transaction.timeout.0).unwrap_or(i32::MAX),
        transaction_status: transaction.state as i8,
        transaction_partitions: partitions,
        transaction_last_update_timestamp_ms: transaction.last_update.0,
        transaction_start_timestamp_ms: transaction.start.0,
        client_transaction_version: transaction.version.number(),
        last_producer_epoch: transaction.last_epoch.0,
        last_request: last_request.into_iter().collect(),
    }
}

fn to_abort((partition, abort): (&Partition, &LastAbort)) -> TransactionLogAbort {
    TransactionLogAbort {
        topic: KString::from(partition.topic.as_str()),
        partition: partition.index.0,
        topic_id: abort.topic_id.0,
        leader_epoch: abort.leader_epoch.0,
        end_offset: abort.end_offset.0,
        timestamp_ms: abort.time.0,
    }
}

const fn from_abort(abort: &TransactionLogAbort) -> LastAbort {
    LastAbort {
        topic_id: TopicId(abort.topic_id),
        leader_epoch: LeaderEpoch(abort.leader_epoch),
        end_offset: Offset(abort.end_offset),
        time: Timestamp(abort.timestamp_ms),
    }
}

fn named(topic: &str, index: i32) -> Result<Partition, Malformed> {
    let topic = TopicName::new(topic).map_err(|cause| malformed("value", cause))?;
    Ok(Partition { topic, index: PartitionIndex(index) })
}

const fn version_of(number: i16) -> TransactionVersion {
    if number >= TransactionVersion::V2.number() { TransactionVersion::V2 } else { TransactionVersion::V0 }
}

fn from_value(value: TransactionLogValue) -> Result<Transaction, Malformed> {
    let status = value.transaction_status;
    let state = State::ALL
        .into_iter()
        .find(|state| *state as i8 == status && *state != State::Dead)
        .ok_or_else(|| malformed("value", format!("status {status}")))?;
    let mut partitions = BTreeSet::new();
    for touched in value.transaction_partitions.unwrap_or_default() {
        let topic = TopicName::new(&touched.topic).map_err(|cause| malformed("value", cause))?;
        partitions.extend(
            touched
                .partition_ids
                .into_iter()
                .map(|index| Partition { topic: topic.clone(), index: PartitionIndex(index) }),
        );
    }
    let last_aborts =
        value.last_aborts.iter().map(|one| Ok((named(&one.topic, one.partition)?, from_abort(one))));
    let mut deferred = BTreeMap::<_, Vec<_>>::new();
    for one in &value.deferred {
        let partition =
            TopicPartition { topic: TopicId(one.topic_id), partition: PartitionIndex(one.partition) };
        deferred.entry(named(&one.topic, one.partition)?).or_default().push(Deferred {
            at: Address { partition, leader_epoch: LeaderEpoch(one.leader_epoch) },
            producer: Producer { id: ProducerId(one.producer_id), epoch: ProducerEpoch(one.producer_epoch) },
            start: Timestamp(one.start_timestamp_ms),
            commit: one.committed,
            is_unconfirmed: one.unconfirmed,
            version: version_of(one.transaction_version),
            last_abort: one.last_abort.first().map(from_abort),
        });
    }
    Ok(Transaction {
        deferred,
        last_aborts: last_aborts.collect::<Result<_, Malformed>>()?,
        producer: Producer { id: ProducerId(value.producer_id), epoch: ProducerEpoch(value.producer_epoch) },
        last_epoch: ProducerEpoch(value.last_producer_epoch),
        previous_producer_id: ProducerId(value.previous_producer_id),
        next_producer_id: ProducerId(value.next_producer_id),
        timeout: Millis(value.transaction_timeout_ms.into()),
        state,
        partitions,
        last_update: Timestamp(value.transaction_last_update_timestamp_ms),
        start: Timestamp(value.transaction_start_timestamp_ms),
        version: version_of(value.client_transaction_version),
        last_request: value.last_request.first().map(|sent| Sent {
            connection: Connection {
                broker: BrokerId(sent.broker_id),
                broker_epoch: BrokerEpoch(sent.broker_epoch),
                number: sent.connection.cast_unsigned(),
            },
            request: sent.request.cast_unsigned(),
        }),
    })
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    fn plain(key: &[u8], value: Option<&[u8]>) -> Entry {
        Entry::Plain { key: key.to_vec(), value: value.map(<[u8]>::to_vec) }
    }

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// `kafka-dump-log --transaction-log-decoder` of Apache Kafka 4.4.0 prints these bytes as they are meant.
    #[test]
    fn a_record_has_kafkas_bytes() {
        let sent = Sent {
            connection: Connection { broker: BrokerId(1), broker_epoch: BrokerEpoch(7), number: 2 },
            request: 3,
        };
        let partition =
            |index| Partition { topic: TopicName::new("a").unwrap(), index: PartitionIndex(index) };
        let transaction = Arc::new(Transaction {
            partitions: BTreeSet::from([partition(0), partition(1)]),
            state: State::PrepareCommit,
            last_epoch: ProducerEpoch(4),
            version: TransactionVersion::V2,
            start: Timestamp(1),
            last_request: Some(sent),
            ..Transaction::new(
                Producer { id: ProducerId(1000), epoch: ProducerEpoch(5) },
                Millis(60_000),
                Timestamp(2),
            )
        });
        let record = Record::Put { id: "t".into(), transaction };
        let Entry::Plain { key, value: Some(value) } = Transactions::encode(&record) else { panic!() };
        expect![[r#"
            0000000174
            000100000000000003e800050000ea600202026103000000000000000100000000000000000200000000000000010302020002802002000481201e020000000100000000000000070000000000000002000000000000000300
        "#]].assert_eq(&format!("{}\n{}\n", hex(&key), hex(&value)));
        assert_eq!(Transactions::decode(plain(&key, Some(&value))), Ok(Some(record)));
        assert_eq!(Transactions::decode(plain(&key, None)), Ok(Some(Record::Removed { id: "t".into() })));
    }

    #[test]
    fn what_older_kafkas_wrote_is_read_and_nonsense_named() {
        let key = [0, 0, 0, 1, b't'];
        let mut old = vec![0, 0];
        old.extend(1000_i64.to_be_bytes());
        old.extend(5_i16.to_be_bytes());
        old.extend(60_000_i32.to_be_bytes());
        old.push(0);
        old.extend((-1_i32).to_be_bytes());
        old.extend(2_i64.to_be_bytes());
        old.extend((-1_i64).to_be_bytes());
        let producer = Producer { id: ProducerId(1000), epoch: ProducerEpoch(5) };
        let transaction = Arc::new(Transaction::new(producer, Millis(60_000), Timestamp(2)));
        let read = Transactions::decode(plain(&key, Some(&old)));
        assert_eq!(read, Ok(Some(Record::Put { id: "t".into(), transaction })));

        // Another kind of key is passed over, as Kafka does.
        assert_eq!(Transactions::decode(plain(&[0, 1, 0, 1, b't'], Some(&old))), Ok(None));
        for length in 0..old.len() {
            assert!(Transactions::decode(plain(&key, Some(&old[..length]))).is_err(), "{length} bytes");
        }
        old[16] = 9;
        assert!(Transactions::decode(plain(&key, Some(&old))).unwrap_err().0.contains("status 9"));
        assert!(Transactions::decode(plain(&[0], Some(&old))).is_err());
    }
}
