//! Logins against a cluster that refuses them on command.

use std::sync::atomic::{AtomicUsize, Ordering};

use semel_model::{Offset, PartitionIndex};
use semel_proto::v1::{self, ErrorCode};
use tonic::{Status, metadata::MetadataMap};

use super::*;
use crate::{
    Connector, ConsumerConfig, ConsumerError, Error, ProducerConfig, ProducerRecord, ReadOptions, Reason,
    TopicPartition, TransactionError, TransactionalConfig, fake::FakeCluster, tests::quick,
};

async fn fake() -> FakeCluster {
    let fake = FakeCluster::start(2).await;
    fake.create_topic("t", 1);
    fake
}

async fn connect(fake: &FakeCluster, credentials: Credentials) -> Result<Cluster, Error> {
    Connector::new(quick()).credentials(credentials).connect(&fake.addresses()).await
}

fn header<'a>(headers: &'a MetadataMap, name: &str) -> &'a str {
    headers.get(name).map_or("", |value| value.to_str().unwrap())
}

fn unless(is_accepted: bool, code: ErrorCode) -> Result<(), Status> {
    if is_accepted { Ok(()) } else { Err(v1::Error::new(code, "ordered by the test").into_status()) }
}

fn accept_only(fake: &FakeCluster, token: &str) {
    let wanted = format!("Bearer {token}");
    fake.guard(move |_, headers| {
        unless(header(headers, "authorization") == wanted, ErrorCode::SaslAuthenticationFailed)
    });
}

/// Gives the tokens `1`, `2`, …, and counts them.
fn counting() -> (Credentials, Arc<AtomicUsize>) {
    let count = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&count);
    let provider = move || {
        let token =
            Token::new((counted.fetch_add(1, Ordering::SeqCst) + 1).to_string(), Duration::from_secs(3600));
        async { Ok::<_, std::io::Error>(token) }
    };
    (Credentials::token_provider(provider), count)
}

#[tokio::test]
async fn a_refused_call_is_sent_once_more_with_a_new_login() {
    let (fake, (credentials, tokens)) = (fake().await, counting());
    let cluster = connect(&fake, credentials).await.unwrap();
    let (admin, producer) = (cluster.admin(), cluster.producer(ProducerConfig::default()).await.unwrap());
    cluster.topic("t").await.unwrap();

    accept_only(&fake, "2");
    let calls = (0..20)
        .map(|at| admin.create_topic(v1::NewTopic { name: format!("t{at}"), ..Default::default() }, false));
    futures::future::try_join_all(calls).await.unwrap();
    assert_eq!(tokens.load(Ordering::SeqCst), 2, "calls at the same time share a login");

    // A stream has sent records by the time it is refused.
    accept_only(&fake, "3");
    let large = vec![7; 500_000];
    producer.send(ProducerRecord::to("t").value(&large)).await.unwrap().await.unwrap();
    assert_eq!((fake.records("t", 0).len(), fake.produced()), (1, 1));

    accept_only(&fake, "none");
    let error = admin.list_topics().await.unwrap_err();
    assert!(error.is_unauthenticated() && !error.is_retriable() && !error.is_uncertain(), "{error:?}");
    assert_eq!(tokens.load(Ordering::SeqCst), 4);
}

#[tokio::test]
async fn scram_is_renewed_before_it_expires() {
    let fake = fake().await;
    fake.guard(|_, headers| {
        let words: Vec<_> = header(headers, "authorization").split(' ').collect();
        unless(words.len() == 3 && words[0] == "SCRAM-SHA-256", ErrorCode::SaslAuthenticationFailed)
    });
    let cluster = connect(&fake, Credentials::scram_sha_256("alice", "pencil")).await.unwrap();
    cluster.admin().list_topics().await.unwrap();
    assert_eq!(fake.challenges(), 1);

    let session = cluster.session().unwrap();
    let old = session.valid(&cluster).unwrap();
    assert_eq!(old.expires_at - old.renew_at, Duration::from_secs(720));
    Arc::make_mut(session.current().as_mut().unwrap()).renew_at = Duration::ZERO;
    let address = &fake.addresses()[0];
    assert_eq!(session.header(&cluster, address).await.unwrap().value, old.value, "no call waits for it");
    drop(session.renewal.acquire().await);
    assert_ne!(session.header(&cluster, address).await.unwrap().value, old.value);
    assert_eq!(fake.challenges(), 2);
}

#[tokio::test]
async fn a_token_file_is_read_again_and_may_be_missing_for_a_while() {
    let (fake, folder) = (fake().await, tempfile::tempdir().unwrap());
    let path = folder.path().join("token");
    std::fs::write(&path, "\u{feff}one\r\n").unwrap();
    accept_only(&fake, "one");
    let cluster = connect(&fake, Credentials::token_file(&path)).await.unwrap();
    let session = cluster.session().unwrap();

    std::fs::remove_file(&path).unwrap();
    session.renew(&cluster, "");
    drop(session.renewal.acquire().await);
    cluster.admin().list_topics().await.unwrap();

    std::fs::write(&path, "two").unwrap();
    accept_only(&fake, "two");
    cluster.admin().list_topics().await.unwrap();
}

#[tokio::test]
async fn a_provider_that_fails_is_asked_again_even_for_a_change() {
    let fake = fake().await;
    let calls = AtomicUsize::new(0);
    let provider = move || {
        let call = calls.fetch_add(1, Ordering::SeqCst);
        async move {
            if (1..4).contains(&call) {
                Err("the issuer is down")
            } else {
                Ok(Token::new(call.to_string(), Duration::MAX))
            }
        }
    };
    let cluster = connect(&fake, Credentials::token_provider(provider)).await.unwrap();
    accept_only(&fake, "4");
    cluster.admin().delete_topic("t").await.unwrap();
}

#[tokio::test]
async fn unusable_credentials_are_neither_sent_nor_shown() {
    let fake = fake().await;
    let calls = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&calls);
    fake.guard(move |_, _| {
        counted.fetch_add(1, Ordering::SeqCst);
        Ok(())
    });
    for (credentials, expected) in [
        (Credentials::plain("alice", "hunter2"), "use TLS"),
        (Credentials::token("Bearer hunter2"), "not a token"),
        (Credentials::token(" \n"), "empty"),
        (Credentials::node_secret("hunter2"), "node secret cannot be used"),
    ] {
        let shown = format!("{credentials:?}");
        let error = connect(&fake, credentials).await.unwrap_err();
        let shown = format!("{shown} {error:?}");
        assert!(
            error.is_unauthenticated() && shown.contains(expected) && !shown.contains("hunter2"),
            "{shown}"
        );
    }
    assert_eq!(calls.load(Ordering::SeqCst), 0);
    assert!(!format!("{:?}", Credentials::scram_sha_512("alice", "hunter2")).contains("hunter2"));
    assert!(!format!("{:?}", Token::new("hunter2", Duration::MAX)).contains("hunter2"));
}

#[tokio::test]
async fn the_client_id_is_on_every_call() {
    let fake = fake().await;
    fake.guard(|_, headers| unless(header(headers, "client-id") == "billing 1", ErrorCode::InvalidRequest));
    let named = |id| Connector::new(quick()).client_id(id);
    let cluster = named("billing 1").connect(&fake.addresses()).await.unwrap();
    let mut producer = cluster.transactional("id", TransactionalConfig::default()).await.unwrap();
    let transaction = producer.begin().await.unwrap();
    transaction.send(ProducerRecord::to("t").value("v")).await.unwrap();
    transaction.commit().await.unwrap();
    for id in ["größe", "a\nb"] {
        assert_eq!(
            named(id).connect(&fake.addresses()).await.unwrap_err().code(),
            Some(ErrorCode::InvalidRequest)
        );
    }
}

/// The timeouts are minutes: whatever waited for one would fail the test.
#[tokio::test]
async fn denials_are_final_for_every_kind_of_client() {
    for code in [ErrorCode::SaslAuthenticationFailed, ErrorCode::TopicAuthorizationFailed] {
        let fake = fake().await;
        let cluster = connect(&fake, counting().0).await.unwrap();
        let producer = cluster.producer(ProducerConfig::default()).await.unwrap();
        let mut transactional = cluster.transactional("id", TransactionalConfig::default()).await.unwrap();
        // Only the streams of records, so that leaders are still found.
        fake.guard(move |service, _| unless(service != "log", code));

        let error = producer.send(ProducerRecord::to("t").value("v")).await.unwrap().await.unwrap_err();
        let is_refused =
            matches!(&error, Error::Undelivered(undelivered) if undelivered.reason == Reason::Refused);
        assert!(is_refused && error.code() == Some(code) && !error.is_uncertain(), "{error:?}");

        let transaction = transactional.begin().await.unwrap();
        transaction.send(ProducerRecord::to("t").value("v")).await.unwrap();
        assert!(matches!(transaction.commit().await, Err(TransactionError::Fatal(_))));

        let mut reader = cluster.read(ReadOptions::new("t", PartitionIndex(0), Offset(0)));
        assert_eq!(reader.next().await.unwrap().unwrap_err().code(), Some(code));

        fake.guard(move |service, _| unless(!["group", "transaction"].contains(&service), code));
        let refused = cluster.transactional("other", TransactionalConfig::default()).await;
        assert!(matches!(refused, Err(TransactionError::Fatal(_))));
        let mut member = cluster.consumer(ConsumerConfig::group("g")).unwrap();
        member.subscribe(["t"]).unwrap();
        assert!(matches!(member.poll().await, Err(ConsumerError::Group { .. })));
    }
}

#[tokio::test]
async fn a_consumer_is_told_of_a_refusal_that_follows_a_lost_stream() {
    let fake = fake().await;
    let cluster = connect(&fake, Credentials::token("one")).await.unwrap();
    let calls = AtomicUsize::new(0);
    fake.guard(move |service, _| match service {
        "log" if calls.fetch_add(1, Ordering::SeqCst) == 0 => Err(Status::unavailable("the login has ended")),
        // Without Kafka's name, as a proxy says it.
        "log" => Err(Status::unauthenticated("the token has expired")),
        _ => Ok(()),
    });
    let mut consumer = cluster.consumer(ConsumerConfig::default()).unwrap();
    consumer.assign([TopicPartition::new("t", 0)]).unwrap();
    let error = consumer.poll().await.unwrap_err();
    assert!(format!("{error:?}").contains("SASL_AUTHENTICATION_FAILED"), "{error:?}");
}
