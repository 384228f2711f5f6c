//! Transactions against a cluster that misbehaves.

use std::time::Duration;

use semel_proto::v1::ErrorCode;

use crate::{
    Cluster, Config, ProducerRecord, TransactionError, Transactional, TransactionalConfig,
    fake::{CallFault, FakeCluster, Fault},
    tests::{connect, quick},
};

async fn start(fake: &FakeCluster) -> Transactional {
    connect(fake).await.transactional("id", TransactionalConfig::default()).await.unwrap()
}

/// One that soon gives up, after a transaction that went well.
async fn impatient(fake: &FakeCluster) -> Transactional {
    let config = Config { attempts: 3, ..quick() };
    let cluster = Cluster::connect(&fake.addresses()[..1], config).await.unwrap();
    let mut producer = cluster.transactional("id", TransactionalConfig::default()).await.unwrap();
    both(&mut producer, "first").await.unwrap();
    producer
}

fn committed(fake: &FakeCluster) -> Vec<String> {
    let text = |record: semel_proto::v1::Record| String::from_utf8(record.value.unwrap().to_vec()).unwrap();
    (0..2).flat_map(|partition| fake.committed("t", partition)).map(text).collect()
}

async fn both(producer: &mut Transactional, value: &str) -> Result<(), TransactionError> {
    let transaction = producer.begin().await?;
    for key in ["a", "b", "c", "d"] {
        transaction.send(ProducerRecord::to("t").key(key).value(value)).await?;
    }
    transaction.commit().await
}

#[tokio::test]
async fn a_transaction_counts_whole_or_not_at_all() {
    let fake = FakeCluster::start(2).await;
    fake.create_topic("t", 2);
    let mut producer = start(&fake).await;
    both(&mut producer, "1").await.unwrap();
    assert_eq!(committed(&fake), ["1"; 4]);

    // Trouble on the way is no matter.
    fake.fault("t", 0, Fault::DropAnswer);
    fake.fault("t", 1, Fault::Move(0));
    both(&mut producer, "2").await.unwrap();
    assert_eq!(committed(&fake).len(), 8);

    // One refused record ends all of it.
    fake.fault("t", 1, Fault::Refuse(ErrorCode::InvalidRecord));
    let error = both(&mut producer, "3").await.unwrap_err();
    assert!(matches!(error, TransactionError::Fatal(_)), "{error:?}");
    assert_eq!(error.to_string(), "the transaction failed, and the error is not retriable");
    both(&mut producer, "4").await.unwrap();
    assert_eq!(committed(&fake).iter().filter(|value| *value == "3").count(), 0);
    assert_eq!(committed(&fake).len(), 12);
}

#[tokio::test]
async fn dropping_and_aborting_leave_nothing() {
    let fake = FakeCluster::start(1).await;
    fake.create_topic("t", 2);
    let mut producer = start(&fake).await;
    for end in [false, true] {
        let transaction = producer.begin().await.unwrap();
        transaction.send(ProducerRecord::to("t").value("no")).await.unwrap();
        if end {
            transaction.abort().await.unwrap();
        } else {
            drop(transaction);
        }
    }
    both(&mut producer, "yes").await.unwrap();
    assert_eq!(committed(&fake), ["yes"; 4]);
}

#[tokio::test]
async fn a_newer_producer_of_the_id_fences_the_older() {
    let fake = FakeCluster::start(1).await;
    fake.create_topic("t", 2);
    let mut old = start(&fake).await;
    both(&mut old, "1").await.unwrap();
    let mut new = start(&fake).await;
    // What the older writes is refused, so its transaction can't count; then it learns why.
    let error = both(&mut old, "2").await.unwrap_err();
    assert!(matches!(error, TransactionError::Aborted(_) | TransactionError::Fenced(_)), "{error:?}");
    let error = old.begin().await.map(drop).unwrap_err();
    assert!(matches!(error, TransactionError::Fenced(_)), "{error:?}");
    assert_eq!(
        error.to_string(),
        "another producer has taken over this transactional id: this producer is fenced and must stop"
    );
    both(&mut new, "3").await.unwrap();
    assert_eq!(committed(&fake).len(), 8);
}

#[tokio::test]
async fn a_lost_answer_to_the_commit_is_asked_for_again() {
    let fake = FakeCluster::start(1).await;
    fake.create_topic("t", 2);
    let mut producer = start(&fake).await;
    both(&mut producer, "1").await.unwrap();
    fake.call_fault(CallFault::Refuse(ErrorCode::ConcurrentTransactions));
    both(&mut producer, "2").await.unwrap();
    assert_eq!(committed(&fake).len(), 8);
}

/// The first attempt decides and its answer is lost; then nobody can be reached for a while.
#[tokio::test]
async fn a_commit_that_nobody_answered_is_undecided_and_the_next_begin_finds_out() {
    for is_reachable in [true, false] {
        let fake = FakeCluster::start(1).await;
        fake.create_topic("t", 2);
        let mut producer = impatient(&fake).await;
        fake.call_fault(CallFault::DropAnswer);
        (0..2).for_each(|_| fake.call_fault(CallFault::Refuse(ErrorCode::BrokerNotAvailable)));
        let error = both(&mut producer, "second").await.unwrap_err();
        assert!(matches!(error, TransactionError::Undecided(_)), "{error:?}");
        assert_eq!(committed(&fake).len(), 8);
        if !is_reachable {
            // That nothing comes of asking again says nothing of the first time.
            (0..3).for_each(|_| fake.call_fault(CallFault::Refuse(ErrorCode::CoordinatorLoadInProgress)));
            let error = producer.begin().await.map(drop).unwrap_err();
            assert!(matches!(error, TransactionError::Undecided(_)), "{error:?}");
        }
        let error = producer.begin().await.map(drop).unwrap_err();
        assert!(matches!(error, TransactionError::Committed(_)), "{error:?}");
        both(&mut producer, "third").await.unwrap();
        assert_eq!(committed(&fake).len(), 12);
    }
}

#[tokio::test]
async fn a_commit_that_was_given_up_goes_on_and_the_next_begin_says_so() {
    let fake = FakeCluster::start(1).await;
    fake.create_topic("t", 2);
    let mut producer = start(&fake).await;
    both(&mut producer, "1").await.unwrap();
    // Long enough for the wait to end first.
    (0..100_000).for_each(|_| fake.call_fault(CallFault::Refuse(ErrorCode::ConcurrentTransactions)));
    let given_up = tokio::time::timeout(Duration::from_millis(200), both(&mut producer, "2")).await;
    assert!(given_up.is_err(), "{given_up:?}");
    fake.heal_calls();
    let error = producer.begin().await.map(drop).unwrap_err();
    assert!(matches!(error, TransactionError::Committed(_)), "{error:?}");
    both(&mut producer, "3").await.unwrap();
    assert_eq!(committed(&fake).len(), 12);
}

#[tokio::test]
async fn a_transaction_that_took_too_long_is_aborted_and_its_producer_goes_on() {
    let fake = FakeCluster::start(1).await;
    fake.create_topic("t", 2);
    let mut producer = start(&fake).await;
    both(&mut producer, "1").await.unwrap();
    let records = || fake.records("t", 0).len() + fake.records("t", 1).len();
    for is_there in [false, true] {
        let before = records();
        let transaction = producer.begin().await.unwrap();
        transaction.send(ProducerRecord::to("t").value("no")).await.unwrap();
        // Before the record arrives its partition refuses it, afterwards the coordinator the commit.
        while is_there && records() == before {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        fake.time_out("id");
        let error = transaction.commit().await.unwrap_err();
        assert!(matches!(error, TransactionError::Aborted(_)), "{error:?}");
        both(&mut producer, "yes").await.unwrap();
    }
    assert_eq!(committed(&fake).len(), 12);
    assert!(!committed(&fake).contains(&"no".to_owned()));
}

#[tokio::test]
async fn an_outage_is_waited_out_and_then_called_one() {
    let fake = FakeCluster::start(1).await;
    fake.create_topic("t", 2);
    // More refusals than any small number of attempts.
    (0..25).for_each(|_| fake.call_fault(CallFault::Refuse(ErrorCode::CoordinatorNotAvailable)));
    let mut producer = start(&fake).await;
    both(&mut producer, "1").await.unwrap();

    let config = Config { operation_timeout: Duration::from_millis(100), ..quick() };
    let cluster = Cluster::connect(&fake.addresses(), config).await.unwrap();
    fake.stop(0);
    let error = cluster.transactional("other", TransactionalConfig::default()).await.map(drop).unwrap_err();
    assert!(matches!(error, TransactionError::Unavailable(_)), "{error:?}");
}
