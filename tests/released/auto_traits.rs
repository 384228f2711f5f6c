//! Auto traits follow from private fields and function bodies, so only the compiler can check them. Nothing here runs.
#![expect(dead_code, reason = "the guard is that this compiles")]

use semel_client::*;
use semel_sql as sql;
use semel_sql::sqlx::{Any, PgConnection, Postgres, Sqlite};

macro_rules! assert_send_sync_unpin {
    ($($type:ty),* $(,)?) => { $(is_send_sync_unpin::<$type>();)* };
}

fn types() {
    assert_send_sync_unpin! {
        Aborted, Acknowledged, Acks, Admin, AppendError, Appended, AppendedBatch, Appender, At,
        BrokerId, BrokerView, Cluster, Codec, Commit, CommitError, Committed, Config, ConfigChange,
        Confirmation, Connector, ConsumerConfig, ConsumerConfigError, ConsumerError, ConsumerHandle,
        Credentials, DeadLetter, DeadLetters, Delivery<'_>, Doubtful, Error, FailureLog, FailureLogError,
        Fatal, Fenced, Forwarder, FoundOffset, Group, GroupMetadata, GroupPosition, GroupProtocol, Header,
        Inspector, Isolation, Json, Kept, LeaderEpoch, Loss, NewRecord, NodeResult<()>, Offset, OffsetQuery,
        PartitionIndex, PartitionRecovery, PartitionView, Partitioning, Partitions, Position,
        ProcessConfig, ProcessError<()>, ProcessOutput<'_>, Producer, ProducerConfig, ProducerRecord<'_>, Raw,
        ReadOptions, Reader, Reason, Receipt, Record, Refusal, Replayed, ReplicaRecovery, Reset, Resource,
        Seek, SeekAt, Strategy, Subscriber, Subscription, Timestamp, Tls, TlsError, TlsSettings, Token,
        TopicPartition, TopicView, TraceContext, Transaction<'_>, TransactionError, Transactional,
        TransactionalConfig, Tried, Typed<Raw, Raw>, Unacceptable, Unavailable, Undecided, Undelivered,
    }
    assert_send_sync_unpin! {
        sql::Error, sql::Evidence, sql::Finding, sql::OutboxConfig, sql::SinkConfig,
        sql::Verified, sql::OutboxRelay<Any>, sql::OutboxRelay<Postgres>, sql::OutboxRelay<Sqlite>,
    }
    // These hold a rebalance listener, so they were never `Sync`.
    is_send_unpin::<Consumer>();
    is_send_unpin::<Process>();
    is_send_unpin::<sql::ExactlyOnceSink<Any>>();
    is_send_unpin::<sql::ExactlyOnceSink<Postgres>>();
    is_send_unpin::<sql::ExactlyOnceSink<Sqlite>>();
}

fn futures() {
    is_send(Cluster::connect(&[""], any()));
    is_send(Cluster::topic(any(), any()));
    is_send(Cluster::producer(any(), any()));
    is_send(Cluster::transactional(any(), any(), any()));
    is_send(Cluster::process(any(), any()));
    is_send(Admin::list_topics(any()));
    is_send(Admin::describe_cluster(any()));
    is_send(Admin::delete_topic(any(), any()));
    is_send(Producer::send(any(), any()));
    is_send(Producer::flush(any()));
    is_send(Producer::close(any(), any()));
    is_send(Receipt::confirmation(any()));
    is_send(Appender::append_at(any(), any(), any()));
    is_send(Reader::next(any()));
    is_send(Consumer::poll(any()));
    is_send(Consumer::next(any()));
    is_send(Consumer::close(any()));
    is_send(Transactional::begin(any()));
    is_send(Transaction::send(any(), any()));
    is_send(Transaction::commit(any()));
    is_send(Transaction::abort(any()));
    is_send(ProcessOutput::send(any(), any()));
    is_send(Process::run(any(), async |_, _| anyhow::Ok(())));
    is_send(Process::close(any()));
    is_send(sql::connect_postgres(any(), any()));
    is_send(sql::create_tables::<Postgres>(any()));
    is_send(sql::enqueue(any::<&mut PgConnection>(), any()));
    is_send(sql::ExactlyOnceSink::<Postgres>::open(any(), any(), any()));
    is_send(sql::ExactlyOnceSink::<Postgres>::run(any(), async |_, _| anyhow::Ok(())));
    is_send(sql::ExactlyOnceSink::<Postgres>::close(any()));
    is_send(sql::OutboxRelay::<Postgres>::open(any(), any(), any()));
    is_send(sql::OutboxRelay::<Postgres>::run(any()));
    is_send(sql::OutboxRelay::<Postgres>::drain(any()));
}

fn is_send_sync_unpin<T: Send + Sync + Unpin>() {}

fn is_send_unpin<T: Send + Unpin>() {}

fn is_send(_: impl Future + Send) {}

fn any<T>() -> T {
    unreachable!("nothing here runs")
}
