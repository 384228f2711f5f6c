//! Semel's Rust client over gRPC.
//!
//! It finds leaders and coordinators, keeps channels, and retries what may be retried. [`Producer`] sends records, each once;
//! [`Transactional`] makes records and progress count together. What a producer decides is in the sans-io crate
//! `semel-client-core`; here are its sockets and timers.
//!
//! This crate must never:
//! - resend a change whose fate is unknown unless doing it twice is the same as doing it once;
//! - give a batch that may have reached a broker another producer id, epoch or sequence;
//! - hold more than its bounds: buffered bytes, batches in flight, attempts, time;
//! - send a password without TLS, or show a secret in an error, a log or `Debug` output.
//!
//! Invariants:
//! - records of one [`Producer`] to one partition are appended in the order of [`Producer::send`], each once, as
//!   long as its receipt is `Ok`; a receipt that fails says whether the record may be in the log anyway;
//! - a [`Reader`] yields each offset at most once and never goes back.
//!
//! Start with [`Cluster`] (who leads what, and how to reach it), then [`Producer`] and [`Consumer`], then [`Transactional`]
//! and [`Process`] for what must count once, [`Admin`], [`Group`] and [`Reader`]. A [`Worker`] runs the jobs of a queue.
//! The [`guide`] says what to use when. A client that logs in connects by a [`Connector`].

mod acls;
mod admin;
mod appender;
mod auto_reassign;
mod channel;
mod cluster;
mod config;
mod connector;
mod consumer;
mod coordinator;
mod dead_letter;
mod discovery;
mod error;
#[cfg(any(test, feature = "fake"))]
#[allow(missing_docs, clippy::missing_panics_doc)]
pub mod fake;
mod groups;
#[doc = include_str!("../GUIDE.md")]
pub mod guide {}
mod health;
mod idempotency;
mod inspection;
mod login;
mod mirrors;
mod offsets;
mod partitioner;
mod producer;
mod queues;
mod reader;
mod recovery;
mod replay;
mod silence;
mod storage;
#[cfg(test)]
mod tests;
mod transaction;
#[cfg(test)]
mod transaction_tests;
mod worker;

pub use admin::{Admin, ConfigChange, Resource};
pub use appender::{AppendError, AppendedBatch, Appender};
pub use cluster::{BrokerView, Cluster, PartitionView, TopicView};
pub use config::Config;
pub use connector::Connector;
#[cfg(feature = "opentelemetry")]
pub use consumer::span_context;
pub use consumer::{
    Assignor, Commit, CommitError, Consumer, ConsumerConfig, ConsumerConfigError, ConsumerError,
    ConsumerHandle, DeadLetters, GroupProtocol, Listening, Loss, Partitions, Position, Process,
    ProcessConfig, ProcessError, ProcessOutput, RebalanceListener, Record, Reset, Seek, SeekAt, Strategy,
    Subscriber, Subscription, TopicPartition, TraceContext,
};
pub use dead_letter::{
    DEAD_LETTER_ATTEMPTS, DEAD_LETTER_CAUSE, DEAD_LETTER_ERROR, DEAD_LETTER_GROUP, DEAD_LETTER_OFFSET,
    DEAD_LETTER_PARTITION, DEAD_LETTER_TIMESTAMP, DEAD_LETTER_TOPIC, DEAD_LETTER_UNCERTAIN, DeadLetter,
};
pub use error::{Error, Tried};
pub use groups::{Group, GroupPosition};
pub use health::check_health;
pub use idempotency::{EXPECTED_OFFSET, Forwarder, IDEMPOTENCY_KEY, IDEMPOTENCY_KEY_BYTES_MAX};
pub use inspection::{Inspector, NodeResult};
pub use login::{Credentials, Token};
#[doc(hidden)]
pub use mirrors::is_mirror_refusal;
pub use offsets::{At, FoundOffset, OffsetQuery};
pub use partitioner::{Partitioner, Partitioning, murmur2, partition_for_key};
#[cfg(feature = "json")]
pub use producer::Json;
pub use producer::{
    Acks, Appended, Confirmation, Delivery, Doubtful, FailureLog, FailureLogError, Header, Interceptor, Kept,
    NewRecord, Producer, ProducerConfig, ProducerRecord, Raw, Receipt, Replayed, Serializer, Typed,
    Undelivered,
};
pub use reader::{Isolation, ReadOptions, Reader};
pub use recovery::{PartitionRecovery, ReplicaRecovery};
pub use semel_client_core::{
    Refusal,
    producer::{Acknowledged, Reason},
};
pub use semel_model::{BrokerId, LeaderEpoch, Offset, PartitionIndex, Timestamp};
#[doc(hidden)]
pub use semel_proto::diagnosis_v1;
#[doc(hidden)]
pub use semel_proto::jobs_v1;
#[doc(hidden)]
pub use semel_proto::mirror_v1;
pub use semel_proto::v1;
#[doc(hidden)]
pub use semel_proto::waves_v1;
#[doc(hidden)]
pub use semel_proto::{reassign_v1, storage_v1};
pub use semel_record::Codec;
pub use semel_sasl::Unacceptable;
pub use semel_tls::{Error as TlsError, Settings as TlsSettings, Tls};
pub use transaction::{
    Aborted, Committed, Fatal, Fenced, GroupMetadata, Transaction, TransactionError, Transactional,
    TransactionalConfig, Unavailable, Undecided,
};
pub use worker::{Job, JobError, JobOutput, Worker};
