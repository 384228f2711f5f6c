//! The runtime, with coordinators of counters.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures::future::BoxFuture;
use semel_coordinators::runtime::{
    CallError, Config, Host, Limits, Perform, Surroundings, Tenure, Unavailable,
};
use semel_metadata::CoordinatorKind;
use semel_model::PartitionIndex;
use semel_node::controller_client::Repeat;
use semel_proto::{internal::v1::CreateTopicsRequest, v1::NewTopic};
use semel_runtime::{health::Health, metrics::Registry};
use tokio::time::Instant;

use crate::{
    node::Node,
    testing::{Ask, Counting},
};

const LONG: Duration = Duration::from_secs(60);

/// Does at once what is owed.
struct Settling;

impl Perform<Counting> for Settling {
    fn perform(&self, _: Tenure, effects: Vec<String>) -> BoxFuture<'static, Vec<Ask>> {
        Box::pin(async { effects.into_iter().map(Ask::Settled).collect() })
    }
}

/// For measuring: how many there are of what a test usually has few of.
fn many(variable: &str, usually: i32) -> i32 {
    std::env::var(variable).ok().and_then(|many| many.parse().ok()).unwrap_or(usually)
}

impl Node {
    /// A coordinator of counters. Nobody calls its address: each life has another.
    fn coordinator(&self, port: u16) -> (Host<Counting>, Health) {
        let health = Health::new();
        let config = Config {
            checkpoints: Some(self.folder.path().join(port.to_string())),
            limits: Limits { handover: LONG, ..Limits::default() },
            ..Config::new(vec![self.address.clone()], format!("127.0.0.1:{port}"))
        };
        let surroundings = Surroundings::real(Registry::new(), health.clone());
        (Host::start(Counting, Settling, config, &surroundings).unwrap(), health)
    }
}

async fn create_topic(host: &Host<Counting>, partitions: i32) {
    let topic = NewTopic {
        name: CoordinatorKind::Group.topic().to_owned(),
        partitions,
        replication_factor: 1,
        configs: BTreeMap::from([("cleanup.policy".to_owned(), "compact".to_owned())]),
        assignments: Vec::new(),
    };
    let request = CreateTopicsRequest { topics: vec![topic], validate_only: false };
    let response = host
        .controllers()
        .call(LONG, Repeat::Safe, |mut client| {
            let request = request.clone();
            async move { client.create_topics(request).await }
        })
        .await
        .unwrap();
    assert_eq!(response.results[0].error, None);
}

/// Asks whichever coordinator holds the shard, as brokers do, and says how long nobody did.
async fn ask(hosts: &[Host<Counting>], shard: i32, request: Ask) -> (i64, Duration) {
    let began = Instant::now();
    loop {
        for host in hosts {
            match host.call(PartitionIndex(shard), request.clone()).await {
                Ok(reply) => return (reply, began.elapsed()),
                Err(CallError::Unavailable(
                    Unavailable::NotCoordinator | Unavailable::Loading | Unavailable::Busy,
                )) => {}
                Err(error) => panic!("{error:?}"),
            }
        }
        assert!(began.elapsed() < LONG, "no coordinator owns shard {shard}");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

async fn until(host: &Host<Counting>, what: &str, holds: impl Fn() -> bool) {
    let mut image = host.follow();
    let waited = async {
        while !holds() {
            // What is waited for follows a change shortly, or is one.
            let _ = tokio::time::timeout(Duration::from_millis(5), image.changed()).await;
        }
    };
    assert!(tokio::time::timeout(LONG, waited).await.is_ok(), "waited in vain: {what}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shards_move_between_coordinators_and_nothing_is_lost() {
    // RUST_LOG shows what happens.
    let quiet =
        semel_runtime::telemetry::TelemetryConfig { log_filter: "off".to_owned(), ..Default::default() };
    let _telemetry = semel_runtime::telemetry::init(&quiet, &Default::default());
    let node = Node::start().await;
    let (first, health) = node.coordinator(1);
    let ready = health.subscribe().wait_for(semel_runtime::health::Snapshot::is_ready).await.map(drop);
    assert!(ready.is_ok());
    let shards = many("SEMEL_TEST_SHARDS", 4);
    create_topic(&first, shards).await;
    let all = usize::try_from(shards).unwrap();
    until(&first, "all shards", || first.shards().len() == all).await;

    // Every shard is asked all the time, while a second coordinator comes and the first one leaves.
    let (second, _) = node.coordinator(2);
    let hosts = [first.clone(), second.clone()];
    let over = Arc::new(AtomicBool::new(false));
    let load: Vec<_> = (0..shards)
        .map(|shard| {
            let (hosts, over) = (hosts.clone(), over.clone());
            tokio::spawn(async move {
                let (mut asked, mut longest) = (0, Duration::ZERO);
                while !over.load(Ordering::Relaxed) {
                    let (sum, took) = ask(&hosts, shard, Ask::Add("x".to_owned(), 1)).await;
                    asked += 1;
                    assert_eq!(sum, asked, "each change counts once");
                    longest = longest.max(took);
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
                (asked, longest)
            })
        })
        .collect();
    until(&second, "half of the shards", || {
        second.shards().len() == all / 2 && first.shards().len() == all / 2
    })
    .await;
    first.stop().await;
    until(&second, "the other half", || second.shards().len() == all).await;
    over.store(true, Ordering::Relaxed);
    let mut slowest = Vec::new();
    for (shard, load) in (0..).zip(load) {
        let (asked, longest) = load.await.unwrap();
        slowest.push(longest);
        assert_eq!(ask(&hosts, shard, Ask::Get("x".to_owned())).await.0, asked);
    }

    slowest.sort_unstable();
    println!(
        "the slowest change of each shard took {:?} (median), {:?} (longest)",
        slowest[all / 2],
        slowest[all - 1]
    );

    // Effects and timers, on real time.
    ask(&hosts, 0, Ask::Owe("y".to_owned())).await;
    ask(&hosts, 0, Ask::Later("z".to_owned(), semel_model::Millis(1))).await;
    let began = Instant::now();
    while ask(&hosts, 0, Ask::Get("y".to_owned())).await.0 != 100
        || ask(&hosts, 0, Ask::Get("z".to_owned())).await.0 != 1
    {
        assert!(began.elapsed() < LONG);
        tokio::task::yield_now().await;
    }
    // The last one has nobody to hand over to.
    second.stop().await;
    assert!(began.elapsed() < LONG);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shard_with_many_keys_is_loaded_fast() {
    let many: usize =
        std::env::var("SEMEL_TEST_KEYS").ok().and_then(|keys| keys.parse().ok()).unwrap_or(5_000);
    let node = Node::start().await;
    let (first, _) = node.coordinator(1);
    until(&first, "membership", || first.image().coordinator(first.id()).is_some()).await;
    create_topic(&first, 4).await;
    let hosts = [first.clone()];
    let began = Instant::now();
    let adding: Vec<_> = (0..100)
        .map(|part| {
            let hosts = hosts.clone();
            tokio::spawn(async move {
                for key in (part..many).step_by(100) {
                    ask(&hosts, 0, Ask::Add(format!("transactional-id-number-{key}"), 1)).await;
                }
            })
        })
        .collect();
    for task in adding {
        task.await.unwrap();
    }
    println!("{many} changes in {:?}", began.elapsed());
    first.stop().await;
    for (port, how) in [(2, "from the log"), (2, "from its checkpoint")] {
        let (next, _) = node.coordinator(port);
        until(&next, "a lease", || !next.shards().is_empty()).await;
        let began = Instant::now();
        let key = format!("transactional-id-number-{}", many - 1);
        assert_eq!(ask(std::slice::from_ref(&next), 0, Ask::Get(key)).await.0, 1);
        println!("{many} keys were there after {:?}, {how}", began.elapsed());
        next.stop().await;
    }
    node.stop().await;
}

#[tokio::test]
async fn no_rights_are_decided_before_the_metadata_has_arrived() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let config = Config::new(vec![silent.local_addr().unwrap().to_string()], "127.0.0.1:1".to_owned());
    let surroundings = Surroundings::real(Registry::new(), Health::new());
    let host = Host::start(Counting, Settling, config, &surroundings).unwrap();
    assert!(host.caught_up_image().is_err());
}
