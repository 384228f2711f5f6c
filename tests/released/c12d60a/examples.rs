// The examples of semel-client and semel-sql as commit c12d60a documents them. Never edit one: it stands for a user's program.

fn client_core_consumer_assignor_mod_1() {
    use std::{collections::BTreeMap, sync::Arc};
    use semel_client_core::consumer::{Assignor, GroupProtocol, Partitions, Subscriber, TopicPartition};

    /// One member reads, the others stand by.
    #[derive(Debug)]
    struct OneReads;

    impl Assignor for OneReads {
        fn name(&self) -> &str {
            "one-reads"
        }

        fn assign(
            &self,
            members: &BTreeMap<Arc<str>, Subscriber>,
            topics: &BTreeMap<Arc<str>, i32>,
        ) -> BTreeMap<Arc<str>, Partitions> {
            let all = topics.iter().flat_map(|(topic, count)| {
                (0..*count).map(|partition| TopicPartition::new(topic.clone(), partition))
            });
            members.keys().take(1).map(|id| (id.clone(), all.clone().collect())).collect()
        }
    }

    let protocol = GroupProtocol::Classic { assignors: vec![Arc::new(OneReads)] };
}

fn client_core_consumer_config_1() {
    use semel_client_core::consumer::{GroupProtocol, Strategy};

    // What Kafka's consumers use unless told otherwise, so that they can be in the group too.
    let protocol = GroupProtocol::classic(&[Strategy::Range, Strategy::CooperativeSticky]);
}

fn client_core_consumer_exchange_1() {
    use semel_client_core::consumer::TopicPartition;

    assert_eq!(TopicPartition::new("orders", 3).to_string(), "orders-3");
}

fn client_core_consumer_exchange_2() {
    use semel_client_core::consumer::At;
    use semel_model::Timestamp;

    let this_year = At::Time(Timestamp(1_767_225_600_000));
}

fn client_core_consumer_exchange_3() {
    use semel_client_core::consumer::Position;
    use semel_model::Offset;

    let position = Position { metadata: "total=12".into(), ..Offset(42).into() };
}

fn client_core_consumer_mod_1() -> Result<(), impl std::fmt::Debug> {
    use semel_client_core::consumer::{Config, Consumer, Output, Request, Subscription};
    use semel_model::Timestamp;

    let config = Config { group_id: Some("billing".into()), ..Config::default() };
    let mut consumer = Consumer::new(config, 7)?;
    consumer.subscribe(Timestamp(0), Subscription::topics(["orders"]))?;
    // It wants to join its group. The answer goes to `Consumer::answer`.
    let outputs = consumer.outputs();
    assert!(matches!(&outputs[..], [Output::Send { request: Request::Heartbeat(_), .. }]));
    Ok::<(), Box<dyn std::error::Error>>(())
}

fn client_core_consumer_records_1() {
    fn source(record: &semel_client_core::consumer::Record) -> Option<&str> {
        std::str::from_utf8(record.header("source")?).ok()
    }
}

fn client_core_consumer_subscription_1() {
    use semel_client_core::consumer::{Subscription, TopicPartition};

    let shared = Subscription::topics(["orders", "returns"]);
    let by_hand = Subscription::Partitions([TopicPartition::new("orders", 0)].into());
    assert_ne!(shared, by_hand);
}

fn client_core_consumer_trace_1() {
    use semel_client_core::consumer::trace::TraceContext;

    let header = b"00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
    assert_eq!(TraceContext::parse(header).map(|context| context.flags), Some(1));
}

fn client_core_consumer_trials_mod_1() {
    use semel_client_core::consumer::trials::DeadLetters;
    use std::time::Duration;

    let twice = DeadLetters { attempts: 2, backoff_first: Duration::from_secs(1), ..DeadLetters::to("orders.dead") };
}

fn client_core_consumer_trials_mod_2() {
    use semel_client_core::consumer::trials::DeadLetters;
    assert_eq!(DeadLetters::to("orders.dead").attempts, 5);
}

fn client_core_consumer_trials_mod_3() {
    use semel_client_core::consumer::{TopicPartition, trials::{Blame, Config, Handled, Trials, Verdict}};
    use semel_model::{Offset, Timestamp};

    let mut trials = Trials::new(Config { attempts: Some(1), ..Config::default() }, 7);
    let partition = TopicPartition::new("orders", 0);
    let two = Handled { partition: partition.clone(), first: Offset(8), last: Offset(9), count: 2 };
    assert!(matches!(trials.failed(Timestamp(0), &two, Blame::Records), Verdict::Again { .. }));
    // Which of them is it?
    assert_eq!(trials.most(&partition), Some(1));
    let one = Handled { last: Offset(8), count: 1, ..two };
    assert_eq!(trials.failed(Timestamp(1), &one, Blame::Records), Verdict::GiveUp { attempts: 1 });
}

fn client_core_transaction_1() {
    use semel_client_core::transaction::{Failed, Step, Verdict};

    // NETWORK_EXCEPTION, after an attempt that may have arrived.
    let silence = Failed { code: 13, is_retriable: true, is_uncertain: true };
    assert_eq!(silence.at(Step::Commit), Verdict::Undecided);
    assert_eq!(silence.at(Step::Work), Verdict::Aborted);
}

fn client_guide_1() {
    use semel_client::{Cluster, ConsumerConfig, ConsumerError};

    async fn index(cluster: &Cluster) -> Result<(), Box<dyn std::error::Error>> {
        let mut orders = cluster.consumer(ConsumerConfig::group("search"))?;
        orders.subscribe(["orders"])?;
        while let Some(order) = orders.next().await? {
            println!("index {:?}", order.value); // killed here: this order comes again
        } // asking for the next says that this one is done
        Ok(())
    }
}

fn client_guide_2() {
    use semel_client::{Cluster, Error, ProducerConfig, ProducerRecord};

    async fn accept(cluster: &Cluster) -> Result<(), Error> {
        let producer = cluster.producer(ProducerConfig::default()).await?;
        let receipt = producer.send(ProducerRecord::to("orders").key("customer-7").value("paid")).await?;
        match receipt.await {
            Ok(appended) => println!("in partition {} for good", appended.partition),
            Err(error) if error.is_uncertain() => println!("look before you send it again: {error}"),
            Err(error) => println!("it is not there: {error}"),
        }
        Ok(())
    }
}

fn client_guide_3() {
    use semel_client::{Cluster, DeadLetters, ProcessConfig, ProducerRecord, TransactionError};

    #[derive(Debug, thiserror::Error)]
    enum BillingError {
        #[error("the order has no total")]
        Total(#[from] std::num::ParseIntError),
        #[error(transparent)]
        Write(#[from] TransactionError),
    }

    async fn bill(cluster: &Cluster) -> Result<(), Box<dyn std::error::Error>> {
        let config = ProcessConfig {
            dead_letters: Some(DeadLetters::to("orders.dead")),
            ..ProcessConfig::new("billing", ["orders"], "billing-1")
        };
        let mut billing = cluster.process(config).await?;
        billing
            .run(async |orders, output| {
                for order in orders {
                    let order = String::from_utf8_lossy(order.value.as_deref().unwrap_or_default());
                    let with_tax = order.parse::<u64>()? * 119 / 100;
                    output.send(ProducerRecord::to("invoices").value(&with_tax.to_string())).await?;
                }
                Ok::<_, BillingError>(())
            })
            .await?;
        Ok(())
    }
}

fn client_guide_4() {
    use semel_client::Record;

    /// `orders-3/42`: for an `Idempotency-Key` header, a message id, a unique column.
    fn idempotency_key(record: &Record) -> String {
        format!("{}/{}", record.partition, record.offset)
    }
}

fn client_admin_1() {
    async fn example(cluster: semel_client::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    let admin = cluster.admin();
    println!("{} topics", admin.list_topics().await?.len());
    Ok(()) }
}

fn client_admin_2() {
    async fn example(admin: semel_client::Admin) -> Result<(), Box<dyn std::error::Error>> {
    use semel_client::{BrokerId, Resource};
    let settings = admin.describe_configs(&Resource::Broker(BrokerId(1))).await?;
    Ok(()) }
}

fn client_admin_3() {
    use semel_client::ConfigChange;
    let compact_too = ConfigChange::Append("cleanup.policy".into(), "compact".into());
}

fn client_admin_4() {
    async fn example(admin: semel_client::Admin) -> Result<(), Box<dyn std::error::Error>> {
    use semel_client::v1;
    let orders = v1::NewTopic { name: "orders".into(), partitions: 6, ..Default::default() };
    admin.create_topic(orders, false).await?;
    Ok(()) }
}

fn client_admin_5() {
    async fn example(admin: semel_client::Admin) -> Result<(), Box<dyn std::error::Error>> {
    admin.delete_topic("orders").await?;
    Ok(()) }
}

fn client_admin_6() {
    async fn example(admin: semel_client::Admin) -> Result<(), Box<dyn std::error::Error>> {
    use semel_client::v1;
    admin.create_partitions(v1::CreatePartitionsRequest { topic: "orders".into(), count: 12, ..Default::default() }).await?;
    Ok(()) }
}

fn client_admin_7() {
    async fn example(admin: semel_client::Admin) -> Result<(), Box<dyn std::error::Error>> {
    let users_topics = admin.list_topics().await?.into_iter().filter(|topic| !topic.internal);
    Ok(()) }
}

fn client_admin_8() {
    async fn example(admin: semel_client::Admin) -> Result<(), Box<dyn std::error::Error>> {
    let topics = admin.describe_topics(vec!["orders".into(), "invoices".into()]).await?;
    let all_there = topics.iter().all(|topic| topic.error.is_none());
    Ok(()) }
}

fn client_admin_9() {
    async fn example(admin: semel_client::Admin) -> Result<(), Box<dyn std::error::Error>> {
    let orders = admin.describe_topic("orders").await?;
    let in_sync = orders.partitions.iter().all(|one| one.isr.len() == one.replicas.len());
    Ok(()) }
}

fn client_admin_10() {
    async fn example(admin: semel_client::Admin) -> Result<(), Box<dyn std::error::Error>> {
    use semel_client::Resource;
    for entry in admin.describe_configs(&Resource::Topic("orders".into())).await? {
        println!("{}={}", entry.name, entry.value);
    }
    Ok(()) }
}

fn client_admin_11() {
    async fn example(admin: semel_client::Admin) -> Result<(), Box<dyn std::error::Error>> {
    use semel_client::{ConfigChange, Resource};
    let one_day = ConfigChange::Set("retention.ms".into(), "86400000".into());
    admin.alter_configs(&Resource::Topic("orders".into()), &[one_day], false).await?;
    Ok(()) }
}

fn client_admin_12() {
    async fn example(admin: semel_client::Admin) -> Result<(), Box<dyn std::error::Error>> {
    let is_known = admin.describe_users().await?.iter().any(|user| user.name == "billing");
    Ok(()) }
}

fn client_admin_13() {
    async fn example(admin: semel_client::Admin) -> Result<(), Box<dyn std::error::Error>> {
    let serving = admin.describe_cluster().await?.brokers.iter().filter(|broker| !broker.fenced).count();
    Ok(()) }
}

fn client_admin_14() {
    async fn example(admin: semel_client::Admin) -> Result<(), Box<dyn std::error::Error>> {
    use semel_client::BrokerId;
    let free: i64 = admin.describe_log_dirs(BrokerId(1)).await?.iter().map(|directory| directory.usable_bytes).sum();
    Ok(()) }
}

fn client_admin_15() {
    async fn example(admin: semel_client::Admin) -> Result<(), Box<dyn std::error::Error>> {
    use semel_client::v1;
    let orders = v1::elect_leaders_request::Topic { name: "orders".into(), partitions: vec![0, 1] };
    let results = admin.elect_leaders(vec![orders], false).await?;
    Ok(()) }
}

fn client_admin_16() {
    async fn example(admin: semel_client::Admin) -> Result<(), Box<dyn std::error::Error>> {
    use semel_client::v1;
    let to = v1::alter_partition_reassignments_request::Partition { topic: "orders".into(), partition: 0, replicas: vec![2, 3, 4] };
    let request = v1::AlterPartitionReassignmentsRequest { partitions: vec![to], keep_replication_factor: true };
    let results = admin.reassign(request).await?;
    Ok(()) }
}

fn client_admin_17() {
    async fn example(admin: semel_client::Admin) -> Result<(), Box<dyn std::error::Error>> {
    use semel_client::BrokerId;
    admin.unregister_broker(BrokerId(4)).await?;
    Ok(()) }
}

fn client_admin_18() {
    async fn example(admin: semel_client::Admin) -> Result<(), Box<dyn std::error::Error>> {
    let can_be_raised = admin.describe_features().await?.into_iter().filter(|one| one.level < one.max_supported);
    Ok(()) }
}

fn client_admin_19() {
    async fn example(admin: semel_client::Admin) -> Result<(), Box<dyn std::error::Error>> {
    use semel_client::v1;
    let level = v1::update_features_request::Feature { name: "transaction.version".into(), level: 2, allow_downgrade: false };
    admin.update_features(v1::UpdateFeaturesRequest { features: vec![level], validate_only: false }).await?;
    Ok(()) }
}

fn client_admin_20() {
    async fn example(admin: semel_client::Admin) -> Result<(), Box<dyn std::error::Error>> {
    use semel_client::v1;
    admin.change_voters(v1::change_voters_request::Change::Remove(4)).await?;
    Ok(()) }
}

fn client_admin_21() {
    async fn example(admin: semel_client::Admin) -> Result<(), Box<dyn std::error::Error>> {
    use semel_client::{ConfigChange, Resource};
    admin.alter_configs(&Resource::User("billing".into()), &ConfigChange::password(b"pencil")?, false).await?;
    Ok(()) }
}

fn client_cluster_1() {
    async fn example() -> Result<(), Box<dyn std::error::Error>> {
    use semel_client::{Cluster, Config, ProducerConfig};
    let cluster = Cluster::connect(&["127.0.0.1:9190"], Config::default()).await?;
    let producer = cluster.producer(ProducerConfig::default()).await?;
    Ok(()) }
}

fn client_cluster_2() {
    fn example(cluster: semel_client::Cluster) {
    use semel_client::BrokerView;
    let serving: Vec<BrokerView> = cluster.brokers().into_iter().filter(|broker| !broker.fenced).collect();
    }
}

fn client_cluster_3() {
    async fn example(cluster: semel_client::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    let orders = cluster.topic("orders").await?;
    println!("{} of {} partitions have a leader", orders.led.len(), orders.partitions.len());
    Ok(()) }
}

fn client_cluster_4() {
    async fn example(cluster: semel_client::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    use semel_client::PartitionView;
    let PartitionView { leader, leader_epoch } = cluster.topic("orders").await?.partitions[0];
    Ok(()) }
}

fn client_cluster_5() {
    async fn example() -> Result<(), Box<dyn std::error::Error>> {
    use semel_client::{Cluster, Config};
    let cluster = Cluster::connect(&["broker-1:9190", "broker-2:9190"], Config::default()).await?;
    Ok(()) }
}

fn client_cluster_6() {
    async fn example() -> Result<(), Box<dyn std::error::Error>> {
    use semel_client::{Cluster, Config};
    let (clock, entropy) = (std::sync::Arc::new(semel_env::RealClock::new()), std::sync::Arc::new(semel_env::RealEntropy));
    let cluster = Cluster::connect_with(&["127.0.0.1:9190"], Config::default(), clock, entropy).await?;
    Ok(()) }
}

fn client_cluster_7() {
    async fn example(cluster: semel_client::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    cluster.admin().delete_topic("scratch").await?;
    Ok(()) }
}

fn client_cluster_8() {
    fn example(cluster: semel_client::Cluster) {
    use semel_client::Timestamp;
    let an_hour_ago = Timestamp(cluster.now().get() - 3_600_000);
    }
}

fn client_cluster_9() {
    fn example(cluster: semel_client::Cluster) {
    let addresses: Vec<String> = cluster.brokers().into_iter().map(|broker| broker.address).collect();
    }
}

fn client_cluster_10() {
    async fn example(cluster: semel_client::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    let partitions = cluster.topic("orders").await?.partitions.len();
    Ok(()) }
}

fn client_cluster_11() {
    async fn example(cluster: semel_client::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    let mut changes = cluster.watch(0).await?;
    while let Some(change) = changes.message().await? {
        println!("{change:?}");
    }
    Ok(()) }
}

fn client_config_1() {
    use semel_client::Config;
    let patient = Config { operation_timeout: std::time::Duration::from_secs(300), attempts: u32::MAX, ..Config::default() };
}

fn client_config_2() -> Result<(), impl std::fmt::Debug> {
    use semel_client::{Config, Tls, TlsSettings};
    let tls = Tls::load(&TlsSettings { dir: "/etc/billing/tls".into(), server_name: None })?;
    let config = Config { tls: Some(tls), ..Config::default() };
    Ok::<_, semel_client::TlsError>(())
}

fn client_consumer_config_1() {
    use semel_client::{ConsumerConfig, Isolation};
    use std::time::Duration;

    let config = ConsumerConfig {
        isolation: Isolation::ReadCommitted,
        max_poll_interval: Duration::from_secs(30),
        ..ConsumerConfig::group("billing")
    };
    assert_eq!(config.group_id.as_deref(), Some("billing"));
}

fn client_consumer_config_2() {
    assert!(semel_client::ConsumerConfig::group("billing").auto_commit.is_some());
}

fn client_consumer_handle_1() {
    async fn example(mut consumer: semel_client::Consumer) -> Result<(), semel_client::ConsumerError> {
    let handle = consumer.handle();
    tokio::spawn(async move {
        println!("{} records behind", handle.lags().values().sum::<u64>());
    });
    consumer.next().await?;
    Ok(())
    }
}

fn client_consumer_handle_2() {
    fn example(consumer: semel_client::Consumer) {
    let handle: semel_client::ConsumerHandle = consumer.handle();
    }
}

fn client_consumer_handle_3() {
    fn example(consumer: semel_client::Consumer) -> Result<(), semel_client::ConsumerError> {
    consumer.subscribe(["orders", "returns"])
    }
}

fn client_consumer_handle_4() {
    fn example(consumer: semel_client::Consumer) -> Result<(), semel_client::ConsumerError> {
    consumer.subscribe_pattern("orders\\..*")
    }
}

fn client_consumer_handle_5() {
    fn example(consumer: semel_client::Consumer) -> Result<(), semel_client::ConsumerError> {
    consumer.assign([semel_client::TopicPartition::new("orders", 0)])
    }
}

fn client_consumer_handle_6() {
    fn example(consumer: semel_client::Consumer) -> Result<(), semel_client::ConsumerError> {
    consumer.unsubscribe()
    }
}

fn client_consumer_handle_7() {
    fn example(consumer: semel_client::Consumer) {
    println!("{:?}", consumer.assignment());
    }
}

fn client_consumer_handle_8() {
    fn example(consumer: semel_client::Consumer) {
    println!("{:?}", consumer.position(&semel_client::TopicPartition::new("orders", 0)));
    }
}

fn client_consumer_handle_9() {
    fn example(consumer: semel_client::Consumer) {
    println!("{:?}", consumer.lag(&semel_client::TopicPartition::new("orders", 0)));
    }
}

fn client_consumer_handle_10() {
    fn example(consumer: semel_client::Consumer) {
    println!("{} records behind", consumer.lags().values().sum::<u64>());
    }
}

fn client_consumer_handle_11() {
    fn example(consumer: semel_client::Consumer) -> Result<(), semel_client::ConsumerError> {
    use semel_client::{Offset, Seek, SeekAt, Timestamp, TopicPartition};

    let partition = TopicPartition::new("orders", 0);
    consumer.seek(&partition, Seek::Offset(Offset(42)))?;
    consumer.seek(&partition, Seek::To(SeekAt::Time(Timestamp(1_766_000_000_000))))?;
    consumer.seek(&partition, Seek::To(SeekAt::Beginning))
    }
}

fn client_consumer_handle_12() {
    fn example(consumer: semel_client::Consumer) -> Result<(), semel_client::ConsumerError> {
    consumer.pause([semel_client::TopicPartition::new("orders", 0)])
    }
}

fn client_consumer_handle_13() {
    fn example(consumer: semel_client::Consumer) -> Result<(), semel_client::ConsumerError> {
    consumer.resume(consumer.paused())
    }
}

fn client_consumer_handle_14() {
    fn example(consumer: semel_client::Consumer) {
    assert!(consumer.paused().is_empty());
    }
}

fn client_consumer_handle_15() {
    async fn example(mut consumer: semel_client::Consumer) -> Result<(), Box<dyn std::error::Error>> {
    let records = consumer.poll().await?;
    // … handle them …
    consumer.commit().await?;
    Ok(())
    }
}

fn client_consumer_handle_16() {
    async fn example(mut consumer: semel_client::Consumer) -> Result<(), Box<dyn std::error::Error>> {
    while let Some(record) = consumer.next().await? {
        // Goes on without waiting. A later commit never arrives before this one.
        drop(consumer.commit_positions([(record.partition, record.offset.next())]));
    }
    Ok(())
    }
}

fn client_consumer_handle_17() {
    async fn example(consumer: semel_client::Consumer) -> Result<(), semel_client::Error> {
    println!("{:?}", consumer.committed(&consumer.assignment()).await?);
    Ok(())
    }
}

fn client_consumer_handle_18() {
    fn example(consumer: semel_client::Consumer) {
    println!("{:?}", consumer.group_metadata());
    }
}

fn client_consumer_handle_19() {
    async fn example(consumer: semel_client::Consumer) -> Result<(), semel_client::CommitError> {
    let commit = consumer.commit();
    // … something else meanwhile …
    commit.await
    }
}

fn client_consumer_listener_1() {
    use semel_client::{Listening, Partitions};
    fn tell(partitions: &Partitions) -> Listening<'_> {
        Box::pin(async move { println!("now reading {partitions:?}") })
    }
}

fn client_consumer_listener_2() {
    use semel_client::{ConsumerHandle, Listening, Partitions, RebalanceListener};

    /// Writes down what was gathered before somebody else goes on.
    struct Totals;

    impl RebalanceListener for Totals {
        fn revoked<'a>(&'a mut self, consumer: &'a ConsumerHandle, partitions: &'a Partitions) -> Listening<'a> {
            Box::pin(async move {
                println!("writing the totals of {partitions:?}");
                if let Err(error) = consumer.commit().await {
                    println!("somebody does it again: {error}");
                }
            })
        }
    }
}

fn client_consumer_mod_1() {
    #[cfg(true)]
    #[tokio::main(flavor = "current_thread")]
    async fn main() -> Result<(), Box<dyn std::error::Error>> {
    use semel_client::{Cluster, Config, ConsumerConfig};

    let fake = semel_client::fake::FakeCluster::start(1).await;
    fake.create_topic("orders", 3);
    let paid = semel_client::v1::Record { value: Some("paid".into()), ..Default::default() };
    fake.put("orders", 0, [paid]);
    let servers = fake.addresses();
    let cluster = Cluster::connect(&servers, Config::default()).await?;
    let mut consumer = cluster.consumer(ConsumerConfig::group("billing"))?;
    consumer.subscribe(["orders"])?;
    while let Some(record) = consumer.next().await? {
        println!("{} at {}: {:?}", record.partition, record.offset, record.value);
        break;
    }
    consumer.close().await?;
    Ok(())
    }
    #[cfg(false)]
    fn main() {}
}

fn client_consumer_mod_2() {
    async fn example(cluster: semel_client::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    use semel_client::{ConsumerConfig, Subscription, TopicPartition};

    let mut consumer = cluster.consumer(ConsumerConfig::default())?;
    consumer.assign([TopicPartition::new("orders", 0)])?;
    Ok(())
    }
}

fn client_consumer_mod_3() {
    fn example(consumer: semel_client::Consumer) {
    struct Counts;
    impl semel_client::RebalanceListener for Counts {}

    let consumer = consumer.with_listener(Counts);
    }
}

fn client_consumer_mod_4() {
    async fn example(mut consumer: semel_client::Consumer) -> Result<(), semel_client::ConsumerError> {
    loop {
        for record in consumer.poll().await? {
            println!("{:?}", record.value);
        }
    }
    }
}

fn client_consumer_mod_5() {
    async fn example(mut consumer: semel_client::Consumer) -> Result<(), semel_client::ConsumerError> {
    while let Some(record) = consumer.next().await? {
        println!("{:?}", record.value);
    }
    Ok(())
    }
}

fn client_consumer_mod_6() {
    async fn example(mut consumer: semel_client::Consumer) -> Result<(), semel_client::ConsumerError> {
    use futures::TryStreamExt as _;

    let mut records = std::pin::pin!(consumer.records());
    while let Some(record) = records.try_next().await? {
        println!("{:?}", record.value);
    }
    Ok(())
    }
}

fn client_consumer_mod_7() {
    async fn example(mut consumer: semel_client::Consumer) -> Result<(), semel_client::ConsumerError> {
    fn handle(_: Vec<semel_client::Record>) -> Result<(), ()> { Ok(()) }
    let records = consumer.poll().await?;
    if handle(records).is_err() {
        consumer.rewind();
    }
    Ok(())
    }
}

fn client_consumer_mod_8() {
    async fn example(consumer: semel_client::Consumer) -> Result<(), semel_client::ConsumerError> {
    consumer.close().await
    }
}

fn client_consumer_process_config_1() {
    use semel_client::{DeadLetters, ProcessConfig};

    let config = ProcessConfig {
        dead_letters: Some(DeadLetters::to("orders.dead")),
        ..ProcessConfig::new("billing", ["orders"], "billing-1")
    };
    assert_eq!(config.topics, ["orders"]);
}

fn client_consumer_process_config_2() {
    let config = semel_client::ProcessConfig::new("billing", ["orders"], "billing-1");
}

fn client_consumer_process_failure_1() {
    use semel_client::ProcessError;
    fn a_restart_may_help<E>(ended: &ProcessError<E>) -> bool {
        matches!(ended, ProcessError::Stalled { .. })
    }
}

fn client_consumer_process_mod_1() {
    async fn example(cluster: semel_client::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    use semel_client::{DeadLetters, ProcessConfig, ProducerRecord, TransactionError};

    let config = ProcessConfig {
        dead_letters: Some(DeadLetters::to("orders.dead")),
        ..ProcessConfig::new("billing", ["orders"], "billing-1")
    };
    let mut billing = cluster.process(config).await?;
    billing
        .run(async |records, output| {
            for record in records {
                let invoice = format!("invoice for {:?}", record.value);
                output.send(ProducerRecord::to("invoices").value(&invoice)).await?;
            }
            Ok::<_, TransactionError>(())
        })
        .await?;
    Ok(())
    }
}

fn client_consumer_process_mod_2() {
    use semel_client::{ProcessOutput, ProducerRecord, Record, TransactionError};
    async fn count(orders: &[Record], output: &ProcessOutput<'_>) -> Result<(), TransactionError> {
        output.send(ProducerRecord::to("counts").value(&orders.len().to_string())).await
    }
}

fn client_consumer_process_mod_3() {
    async fn example(output: &semel_client::ProcessOutput<'_>) -> Result<(), semel_client::TransactionError> {
    output.send(semel_client::ProducerRecord::to("invoices").value("12")).await
    }
}

fn client_consumer_process_mod_4() {
    use semel_client::{ProcessOutput, Record};
    async fn rate() -> std::io::Result<f64> { Ok(1.0) }
    async fn handle(records: &[Record], output: &ProcessOutput<'_>) -> std::io::Result<()> {
        let rate = rate().await.inspect_err(|_| output.excuse())?;
        // …
      let _ = (records, rate);
        Ok(())
    }
}

fn client_consumer_process_mod_5() {
    async fn example(cluster: semel_client::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    let config = semel_client::ProcessConfig::new("billing", ["orders"], "billing-1");
    let mut billing = cluster.process(config).await?;
    Ok(())
    }
}

fn client_consumer_process_mod_6() {
    fn example(billing: semel_client::Process) {
    let billing = billing.with_listener(());
    }
}

fn client_consumer_process_mod_7() {
    async fn example(mut billing: semel_client::Process) -> Result<(), Box<dyn std::error::Error>> {
    let stopped = tokio::signal::ctrl_c();
    let handler = async |records: &[semel_client::Record], _: &semel_client::ProcessOutput<'_>| {
        println!("{} records", records.len());
        Ok::<_, semel_client::TransactionError>(())
    };
    tokio::select! {
        ended = billing.run(handler) => ended?,
        _ = stopped => {}
    }
    billing.close().await?;
    Ok(())
    }
}

fn client_consumer_process_mod_8() {
    async fn example(mut billing: semel_client::Process) -> Result<(), Box<dyn std::error::Error>> {
    let count = billing.step(async |_, _| Ok::<_, semel_client::TransactionError>(())).await?;
    Ok(())
    }
}

fn client_consumer_process_mod_9() {
    async fn example(billing: semel_client::Process) -> Result<(), semel_client::ConsumerError> {
    billing.close().await
    }
}

fn client_consumer_telemetry_1() {
    fn handle(record: &semel_client::Record) {
        use opentelemetry::{global, trace::{Link, Tracer as _}};

        let tracer = global::tracer("billing");
        let links = semel_client::span_context(record).map(|origin| Link::new(origin, Vec::new(), 0));
        let span = tracer.span_builder("handle an order").with_links(links.into_iter().collect()).start(&tracer);
    }
}

fn client_dead_letter_1() {
    fn example(letter: semel_client::Record) {
    use semel_client::DEAD_LETTER_TOPIC;
    let is_an_order = letter.header(DEAD_LETTER_TOPIC) == Some(b"orders");
    }
}

fn client_dead_letter_2() {
    fn example(letter: semel_client::Record) {
    use semel_client::DEAD_LETTER_PARTITION;
    let is_from_the_first = letter.header(DEAD_LETTER_PARTITION) == Some(b"0");
    }
}

fn client_dead_letter_3() {
    fn example(letter: semel_client::Record) {
    use semel_client::DEAD_LETTER_OFFSET;
    let was_in_a_log = letter.header(DEAD_LETTER_OFFSET).is_some();
    }
}

fn client_dead_letter_4() {
    fn example(letter: semel_client::Record) {
    use semel_client::DEAD_LETTER_TIMESTAMP;
    let millis = letter.header(DEAD_LETTER_TIMESTAMP).map(String::from_utf8_lossy);
    }
}

fn client_dead_letter_5() {
    fn example(letter: semel_client::Record) {
    use semel_client::DEAD_LETTER_GROUP;
    let is_ours = letter.header(DEAD_LETTER_GROUP) == Some(b"billing");
    }
}

fn client_dead_letter_6() {
    fn example(letter: semel_client::Record) {
    use semel_client::DEAD_LETTER_ERROR;
    let why = letter.header(DEAD_LETTER_ERROR).map(String::from_utf8_lossy);
    }
}

fn client_dead_letter_7() {
    fn example(letter: semel_client::Record) {
    use semel_client::DEAD_LETTER_CAUSE;
    let is_too_large = letter.header(DEAD_LETTER_CAUSE) == Some(b"MESSAGE_TOO_LARGE");
    }
}

fn client_dead_letter_8() {
    fn example(letter: semel_client::Record) {
    use semel_client::DEAD_LETTER_ATTEMPTS;
    let was_tried_once = letter.header(DEAD_LETTER_ATTEMPTS) == Some(b"1");
    }
}

fn client_dead_letter_9() {
    fn example(letter: semel_client::Record) {
    use semel_client::DEAD_LETTER_UNCERTAIN;
    let may_be_there = letter.header(DEAD_LETTER_UNCERTAIN) == Some(b"true");
    }
}

fn client_dead_letter_10() {
    async fn example(mut consumer: semel_client::Consumer) -> Result<(), semel_client::ConsumerError> {
    use semel_client::DeadLetter;

    consumer.subscribe(["orders.dead"])?;
    while let Some(record) = consumer.next().await? {
        if let Some(letter) = DeadLetter::read((&record).into()) {
            println!("{}-{:?} {:?}: {}", letter.topic, letter.partition, letter.offset, letter.error);
        }
    }
    Ok(())
    }
}

fn client_dead_letter_11() {
    use semel_client::{DeadLetter, Record};
    fn unreadable(order: &Record, why: &std::str::Utf8Error) -> DeadLetter {
        DeadLetter::of(order, "billing", 1, why)
    }
}

fn client_dead_letter_12() {
    use semel_client::{DeadLetter, NewRecord};

    assert_eq!(DeadLetter::read(NewRecord::default()), None);
}

fn client_dead_letter_13() {
    use semel_client::DeadLetter;
    let dead = DeadLetter { topic: "orders".into(), attempts: 5, ..DeadLetter::default() };
    assert_eq!(DeadLetter::read(dead.clone().write()), Some(dead));
}

fn client_error_1() {
    async fn example(producer: semel_client::Producer) -> Result<(), Box<dyn std::error::Error>> {
    use semel_client::{Error, ProducerRecord};
    if let Err(Error::BufferFull { waited, .. }) = producer.send(ProducerRecord::to("orders").value("paid")).await {
        println!("not taken after {waited:?}: shed load");
    }
    Ok(()) }
}

fn client_error_2() {
    async fn example() -> Result<(), Box<dyn std::error::Error>> {
    use semel_client::{Cluster, Config, Error};
    if let Err(Error::Unreachable { tried }) = Cluster::connect(&["127.0.0.1:9190"], Config::default()).await {
        tried.iter().for_each(|one| println!("{}: {}", one.address, one.reason));
    }
    Ok(()) }
}

fn client_error_3() {
    fn example(error: semel_client::Error) {
    let label = error.kafka().map_or("local", |said| &said.name);
    }
}

fn client_error_4() {
    fn example(error: semel_client::Error) {
    use semel_client::v1;
    let is_there = error.code() == Some(v1::ErrorCode::TopicAlreadyExists);
    }
}

fn client_error_5() {
    fn example(error: semel_client::Error) {
    let may_be_repeated = error.is_retriable() && !error.is_uncertain();
    }
}

fn client_error_6() {
    use semel_client::Error;
    assert!(!Error::Closed.is_uncertain());
}

fn client_groups_1() {
    async fn example(cluster: semel_client::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    let billing = cluster.group("billing");
    billing.commit(&cluster.group("old-billing").positions(Vec::new()).await?).await?;
    Ok(()) }
}

fn client_groups_2() {
    use semel_client::{GroupPosition, Offset, PartitionIndex};
    let noted = GroupPosition { metadata: "end of 2026".into(), ..GroupPosition::new("orders", PartitionIndex(0), Offset(42)) };
}

fn client_groups_3() {
    use semel_client::{GroupPosition, Offset, PartitionIndex};
    assert!(GroupPosition::new("orders", PartitionIndex(0), Offset(42)).metadata.is_empty());
}

fn client_groups_4() {
    async fn example(cluster: semel_client::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    let description = cluster.group("billing").describe().await?;
    Ok(()) }
}

fn client_groups_5() {
    async fn example(cluster: semel_client::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    let names: Vec<String> = cluster.list_groups().await?.into_iter().map(|one| one.group_id).collect();
    Ok(()) }
}

fn client_groups_6() {
    fn example(cluster: semel_client::Cluster) {
    assert_eq!(cluster.group("billing").id(), "billing");
    }
}

fn client_groups_7() {
    async fn example(group: semel_client::Group) -> Result<(), Box<dyn std::error::Error>> {
    use semel_client::{GroupPosition, Offset, PartitionIndex};
    group.commit(&[GroupPosition::new("orders", PartitionIndex(0), Offset(42))]).await?;
    Ok(()) }
}

fn client_groups_8() {
    async fn example(group: semel_client::Group) -> Result<(), Box<dyn std::error::Error>> {
    let all = group.positions(Vec::new()).await?;
    Ok(()) }
}

fn client_groups_9() {
    async fn example(group: semel_client::Group) -> Result<(), Box<dyn std::error::Error>> {
    use semel_client::{Offset, PartitionIndex};
    let next = group.position("orders", PartitionIndex(0)).await?.unwrap_or(Offset::ZERO);
    Ok(()) }
}

fn client_groups_10() {
    async fn example(group: semel_client::Group) -> Result<(), Box<dyn std::error::Error>> {
    println!("{} members", group.describe().await?.members.len());
    Ok(()) }
}

fn client_groups_11() {
    async fn example(cluster: semel_client::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    cluster.group("old-billing").delete().await?;
    Ok(()) }
}

fn client_groups_12() {
    async fn example(group: semel_client::Group) -> Result<(), Box<dyn std::error::Error>> {
    use semel_client::v1;
    group.delete_positions(vec![v1::GroupPartitions { topic: "returns".into(), partitions: vec![0, 1] }]).await?;
    Ok(()) }
}

fn client_offsets_1() {
    fn example(cluster: semel_client::Cluster) {
    use semel_client::{At, Timestamp};
    let an_hour_ago = At::Time(Timestamp(cluster.now().get() - 3_600_000));
    }
}

fn client_offsets_2() {
    use semel_client::{At, OffsetQuery, PartitionIndex};
    let newest = OffsetQuery { topic: "orders".into(), partition: PartitionIndex(0), at: At::MaxTimestamp };
}

fn client_offsets_3() {
    use semel_client::{FoundOffset, Offset};
    fn begin_at(found: FoundOffset, end: Offset) -> Offset {
        found.offset.unwrap_or(end)
    }
}

fn client_offsets_4() {
    async fn example(cluster: semel_client::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    use semel_client::PartitionIndex;
    let known = cluster.describe_producers("orders", PartitionIndex(0)).await?;
    let open = known.producers.iter().filter(|one| one.open_from_offset.is_some());
    Ok(()) }
}

fn client_offsets_5() {
    async fn example(cluster: semel_client::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    use semel_client::{Offset, PartitionIndex};
    let producer_id = 4001;
    cluster.abort_hanging("orders", PartitionIndex(0), producer_id, Offset(42)).await?;
    Ok(()) }
}

fn client_offsets_6() {
    async fn example(cluster: semel_client::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    use semel_client::{At, Isolation, OffsetQuery, PartitionIndex, Timestamp};
    let query = OffsetQuery { topic: "orders".into(), partition: PartitionIndex(0), at: At::Time(Timestamp(1_766_000_000_000)) };
    let first = cluster.find_offset(&query, Isolation::ReadCommitted).await?.offset;
    Ok(()) }
}

fn client_offsets_7() {
    async fn example(cluster: semel_client::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    use semel_client::{Isolation, Offset, PartitionIndex};
    let is_there = cluster.offsets("orders", PartitionIndex(0), Isolation::ReadCommitted).await?.contains(&Offset(42));
    Ok(()) }
}

fn client_offsets_8() {
    async fn example(cluster: semel_client::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    use semel_client::{Offset, PartitionIndex};
    let start = cluster.delete_records("orders", PartitionIndex(0), Some(Offset(1_000))).await?;
    Ok(()) }
}

fn client_partitioner_1() {
    use semel_client::{Partitioning, ProducerConfig};
    let config = ProducerConfig { partitioning: Partitioning::Sticky, ..ProducerConfig::default() };
}

fn client_partitioner_2() {
    use semel_client::{Partitioner, Partitioning, PartitionIndex, ProducerConfig, ProducerRecord, TopicView};

    /// Orders of the house go first.
    #[derive(Debug)]
    struct HouseFirst;

    impl Partitioner for HouseFirst {
        fn partition(&self, record: &ProducerRecord<'_>, _: &TopicView) -> Option<PartitionIndex> {
            (record.key.as_deref() == Some(b"house")).then_some(PartitionIndex(0))
        }
    }

    let partitioning = Partitioning::Custom(std::sync::Arc::new(HouseFirst));
    let config = ProducerConfig { partitioning, ..ProducerConfig::default() };
}

fn client_producer_config_1() {
    use semel_client::{Acks, ProducerConfig};
    assert_eq!(ProducerConfig::default().acks, Acks::All);
}

fn client_producer_config_2() {
    use semel_client::{Codec, ProducerConfig};
    use std::time::Duration;

    let config = ProducerConfig { codec: Codec::Zstd, linger: Duration::from_millis(20), ..ProducerConfig::default() };
}

fn client_producer_failure_log_1() {
    async fn example(producer: semel_client::Producer, log: semel_client::FailureLog) -> Result<(), Box<dyn std::error::Error>> {
    use semel_client::{Doubtful, FailureLogError};
    if let Err(FailureLogError::Send { cause, .. }) = log.replay(&producer, Doubtful::Skip).await {
        println!("the rest stays for later: {cause}");
    }
    Ok(()) }
}

fn client_producer_failure_log_2() {
    async fn example(producer: semel_client::Producer, log: semel_client::FailureLog) -> Result<(), Box<dyn std::error::Error>> {
    use semel_client::Doubtful;
    // Rather twice than never.
    log.replay(&producer, Doubtful::Send).await?;
    Ok(()) }
}

fn client_producer_failure_log_3() {
    async fn example(producer: semel_client::Producer, log: semel_client::FailureLog) -> Result<(), Box<dyn std::error::Error>> {
    use semel_client::{Doubtful, Replayed};
    let Replayed { sent, skipped, refused } = log.replay(&producer, Doubtful::Skip).await?;
    Ok(()) }
}

fn client_producer_failure_log_4() {
    async fn example(cluster: semel_client::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    use semel_client::{Doubtful, FailureLog, ProducerConfig};

    let log = FailureLog::open("orders.failed")?;
    let config = ProducerConfig { failure_log: Some(log.clone()), ..ProducerConfig::default() };
    let producer = cluster.producer(config).await?;
    // What an earlier run, or an outage, left behind:
    let replayed = log.replay(&producer, Doubtful::Skip).await?;
    println!("{} records made good", replayed.sent);
    Ok(())
    }
}

fn client_producer_failure_log_5() -> Result<(), impl std::fmt::Debug> {
    let log = semel_client::FailureLog::open("orders.failed")?;
    Ok::<(), semel_client::FailureLogError>(())
}

fn client_producer_failure_log_6() {
    fn example(log: semel_client::FailureLog) {
    println!("see {}", log.path().display());
    }
}

fn client_producer_failure_log_7() {
    fn example(log: semel_client::FailureLog) {
    assert!(log.is_empty(), "records of an earlier run are not delivered yet");
    }
}

fn client_producer_failure_log_8() {
    async fn example(log: semel_client::FailureLog, producer: semel_client::Producer)
    -> Result<(), semel_client::FailureLogError> {
    log.replay(&producer, semel_client::Doubtful::Skip).await?;
    Ok(())
    }
}

fn client_producer_interceptor_1() {
    use semel_client::Delivery;
    fn failed_records(delivery: Delivery<'_>) -> u32 {
        if delivery.outcome.is_err() { delivery.count } else { 0 }
    }
}

fn client_producer_interceptor_2() {
    use semel_client::{Delivery, Interceptor, ProducerConfig, ProducerRecord};
    use std::sync::{Arc, atomic::{AtomicU64, Ordering}};

    /// Signs records with the service's name and counts what arrived.
    #[derive(Debug, Default)]
    struct Signed(AtomicU64);

    impl Interceptor for Signed {
        fn on_send(&self, record: &mut ProducerRecord<'_>) {
            *record = std::mem::take(record).header("service", "shop");
        }
        fn on_delivery(&self, delivery: &Delivery<'_>) {
            if delivery.outcome.is_ok() {
                self.0.fetch_add(delivery.count.into(), Ordering::Relaxed);
            }
        }
    }

    let config = ProducerConfig { interceptors: vec![Arc::new(Signed::default())], ..ProducerConfig::default() };
}

fn client_producer_mod_1() {
    #[cfg(true)]
    #[tokio::main(flavor = "current_thread")]
    async fn main() -> Result<(), semel_client::Error> {
    use semel_client::{Cluster, Config, ProducerConfig, ProducerRecord};

    let fake = semel_client::fake::FakeCluster::start(1).await;
    fake.create_topic("orders", 3);
    let servers = fake.addresses();
    let cluster = Cluster::connect(&servers, Config::default()).await?;
    let producer = cluster.producer(ProducerConfig::default()).await?;
    let receipt = producer.send(ProducerRecord::to("orders").key("customer-7").value("paid")).await?;
    producer.flush().await?;
    assert!(receipt.await?.offset.is_some());
    Ok(())
    }
    #[cfg(false)]
    fn main() {}
}

fn client_producer_mod_2() {
    async fn example(cluster: semel_client::Cluster) -> Result<(), semel_client::Error> {
    let producer = cluster.producer(semel_client::ProducerConfig::default()).await?;
    Ok(())
    }
}

fn client_producer_mod_3() {
    async fn example(producer: semel_client::Producer) -> Result<(), semel_client::Error> {
    use semel_client::ProducerRecord;

    let placed = producer.send(ProducerRecord::to("orders").key("7").value("paid")).await?.await?;
    println!("partition {}", placed.partition);
    Ok(())
    }
}

fn client_producer_mod_4() {
    async fn example(producer: semel_client::Producer) -> Result<(), semel_client::Error> {
    use semel_client::ProducerRecord;

    let told = |fate| match fate {
        Ok(_) => {}
        Err(error) => eprintln!("not delivered: {error}"),
    };
    producer.send_then(ProducerRecord::to("orders").value("paid"), told).await?;
    Ok(())
    }
}

fn client_producer_mod_5() {
    async fn example(producer: semel_client::Producer) -> Result<(), semel_client::Error> {
    producer.flush().await?;
    Ok(())
    }
}

fn client_producer_mod_6() {
    async fn example(producer: semel_client::Producer) -> Result<(), semel_client::Error> {
    producer.close(std::time::Duration::from_secs(10)).await?;
    Ok(())
    }
}

fn client_producer_mod_7() {
    fn example(producer: semel_client::Producer) {
    println!("{} bytes are underway", producer.buffered_bytes());
    }
}

fn client_producer_mod_8() {
    async fn example(producer: semel_client::Producer) -> Result<(), semel_client::Error> {
    use semel_client::Raw;

    let orders = producer.typed("orders", Raw, Raw);
    orders.send(Some("customer-7"), "paid").await?.await?;
    Ok(())
    }
}

fn client_producer_receipt_1() {
    async fn example(receipt: semel_client::Receipt) -> Result<(), Box<dyn std::error::Error>> {
    use semel_client::Appended;
    let Appended { partition, offset, .. } = receipt.await?;
    Ok(()) }
}

fn client_producer_receipt_2() {
    async fn example(producer: semel_client::Producer) -> Result<(), semel_client::Error> {
    use semel_client::ProducerRecord;

    let receipt = producer.send(ProducerRecord::to("orders").value("paid")).await?;
    // Other records may be sent meanwhile.
    println!("stored at {:?}", receipt.await?.offset);
    Ok(())
    }
}

fn client_producer_record_1() {
    use semel_client::ProducerRecord;

    let record = ProducerRecord::to("orders").key("customer-7").value("{\"total\":12}").header("source", "shop");
    assert_eq!(record.value.as_deref(), Some(&b"{\"total\":12}"[..]));
}

fn client_producer_record_2() {
    use semel_client::ProducerRecord;
    assert_eq!(ProducerRecord::to("orders").value, None);
}

fn client_producer_record_3() {
    use semel_client::ProducerRecord;
    let tombstone = ProducerRecord::to("customers").key("customer-7");
}

fn client_producer_record_4() {
    use semel_client::ProducerRecord;
    let record = ProducerRecord::to("readings").value(&[0x01, 0xff]);
}

fn client_producer_record_5() {
    use semel_client::ProducerRecord;
    assert_eq!(ProducerRecord::to("orders").header("via", "shop").header("via", "gateway").headers.len(), 2);
}

fn client_producer_record_6() {
    use semel_client::{PartitionIndex, ProducerRecord};
    let record = ProducerRecord::to("orders").partition(PartitionIndex(3));
}

fn client_producer_record_7() {
    use semel_client::{ProducerRecord, Timestamp};
    let record = ProducerRecord::to("orders").timestamp(Timestamp(1_766_000_000_000));
}

fn client_producer_record_8() {
    use semel_client::NewRecord;

    let kept = NewRecord { value: Some("paid".into()), ..NewRecord::default() };
    assert_eq!(kept.to("orders").value.as_deref(), Some(&b"paid"[..]));
}

fn client_producer_record_9() {
    use semel_client::{NewRecord, ProducerRecord};
    assert_eq!(NewRecord::default().to("orders"), ProducerRecord::to("orders"));
}

fn client_producer_typed_1() {
    use semel_client::Serializer;
    use std::{borrow::Cow, error::Error};

    /// Amounts in cents, as eight bytes.
    struct Cents;

    impl Serializer<i64> for Cents {
        fn serialize<'a>(&self, _: &str, cents: &'a i64) -> Result<Cow<'a, [u8]>, Box<dyn Error + Send + Sync>> {
            Ok(Cow::Owned(cents.to_be_bytes().to_vec()))
        }
    }
}

fn client_producer_typed_2() {
    async fn example(producer: semel_client::Producer) -> Result<(), semel_client::Error> {
    use semel_client::Raw;

    producer.typed("orders", Raw, Raw).send(Some("customer-7"), "paid").await?.await?;
    Ok(())
    }
}

fn client_producer_typed_3() {
    async fn example(producer: semel_client::Producer) -> Result<(), semel_client::Error> {
    use semel_client::{Json, Raw};

    let totals = std::collections::BTreeMap::from([("total", 12)]);
    producer.typed("orders", Raw, Json).send(Some("customer-7"), &totals).await?.await?;
    Ok(())
    }
}

fn client_producer_typed_4() {
    fn example(producer: semel_client::Producer) {
    use semel_client::{Raw, Typed};

    let orders: Typed<Raw, Raw> = producer.typed("orders", Raw, Raw);
    }
}

fn client_producer_typed_5() {
    async fn example(producer: semel_client::Producer) -> Result<(), semel_client::Error> {
    use semel_client::Raw;

    let orders = producer.typed("orders", Raw, Raw);
    orders.send(None::<&str>, "a record without a key").await?.await?;
    Ok(())
    }
}

fn client_producer_undelivered_1() {
    async fn example(receipt: semel_client::Receipt) -> Result<(), Box<dyn std::error::Error>> {
    use semel_client::Error;
    if let Err(Error::Undelivered(lost)) = receipt.await {
        println!("{:?} after {} attempts; perhaps in the log: {}", lost.reason, lost.attempts, lost.uncertain);
    }
    Ok(()) }
}

fn client_producer_undelivered_2() {
    use semel_client::{Kept, Undelivered};
    fn needs_a_replay_here(lost: &Undelivered) -> bool {
        matches!(lost.kept, Some(Kept::File(_)))
    }
}

fn client_reader_1() {
    use semel_client::{ConsumerConfig, Isolation};
    let config = ConsumerConfig { isolation: Isolation::ReadCommitted, ..ConsumerConfig::group("billing") };
}

fn client_reader_2() {
    use semel_client::{Offset, PartitionIndex, ReadOptions};
    let all_so_far = ReadOptions { stop_at_end: true, ..ReadOptions::new("orders", PartitionIndex(0), Offset::ZERO) };
}

fn client_reader_3() {
    use semel_client::{Offset, PartitionIndex, ReadOptions};
    assert_eq!(ReadOptions::new("orders", PartitionIndex(0), Offset(42)).until, None);
}

fn client_reader_4() {
    async fn example(cluster: semel_client::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    use semel_client::{Offset, PartitionIndex, ReadOptions};
    let mut reader = cluster.read(ReadOptions::new("orders", PartitionIndex(0), Offset::ZERO));
    while let Some(answer) = reader.next().await {
        println!("{:?}", answer?.records);
    }
    Ok(()) }
}

fn client_reader_5() {
    async fn example(mut reader: semel_client::Reader) -> Result<(), Box<dyn std::error::Error>> {
    while let Some(answer) = reader.next().await {
        println!("read up to {}", answer?.next_offset);
    }
    Ok(()) }
}

fn client_reader_6() {
    fn example(mut reader: semel_client::Reader) {
    let arrived: Vec<_> = std::iter::from_fn(|| reader.try_next()).collect();
    }
}

fn client_reader_7() {
    fn example(cluster: semel_client::Cluster) {
    use semel_client::{Offset, PartitionIndex, ReadOptions};
    let reader = cluster.read(ReadOptions::new("orders", PartitionIndex(0), Offset(42)));
    }
}

fn client_transaction_1() {
    use semel_client::TransactionalConfig;
    use std::time::Duration;

    let config = TransactionalConfig { timeout: Duration::from_secs(20), ..TransactionalConfig::default() };
}

fn client_transaction_2() {
    async fn example(transaction: semel_client::Transaction<'_>) -> Result<(), Box<dyn std::error::Error>> {
    use semel_client::TransactionError;
    if let Err(TransactionError::Fenced(_)) = transaction.commit().await {
        std::process::exit(1);
    }
    Ok(()) }
}

fn client_transaction_3() {
    async fn example(transaction: semel_client::Transaction<'_>) -> Result<(), Box<dyn std::error::Error>> {
    use semel_client::TransactionError;
    let do_it_again = matches!(transaction.commit().await, Err(TransactionError::Aborted(_)));
    Ok(()) }
}

fn client_transaction_4() {
    async fn example(transaction: semel_client::Transaction<'_>) -> Result<(), Box<dyn std::error::Error>> {
    use semel_client::TransactionError;
    let ask_the_next_begin = matches!(transaction.commit().await, Err(TransactionError::Undecided(_)));
    Ok(()) }
}

fn client_transaction_5() {
    async fn example(mut transactional: semel_client::Transactional) -> Result<(), Box<dyn std::error::Error>> {
    use semel_client::TransactionError;
    let the_last_one_counts = matches!(transactional.begin().await, Err(TransactionError::Committed(_)));
    Ok(()) }
}

fn client_transaction_6() {
    async fn example(mut transactional: semel_client::Transactional) -> Result<(), Box<dyn std::error::Error>> {
    use semel_client::TransactionError;
    let wait_a_while = matches!(transactional.begin().await, Err(TransactionError::Unavailable(_)));
    Ok(()) }
}

fn client_transaction_7() {
    async fn example(transaction: semel_client::Transaction<'_>) -> Result<(), Box<dyn std::error::Error>> {
    use semel_client::{Fatal, TransactionError};
    if let Err(TransactionError::Fatal(Fatal(cause))) = transaction.commit().await {
        println!("to be mended: {cause}");
    }
    Ok(()) }
}

fn client_transaction_8() {
    use semel_client::TransactionError;

    fn again(error: &TransactionError) -> bool {
        match error {
            TransactionError::Aborted(_) | TransactionError::Unavailable(_) => true,
            // The transaction before is done, and this one has not begun.
            TransactionError::Committed(_) => false,
            TransactionError::Fenced(_) | TransactionError::Undecided(_) | TransactionError::Fatal(_) => false,
        }
    }
}

fn client_transaction_9() {
    use semel_client::GroupMetadata;

    // A consumer that assigns its partitions itself has a group, and is no member of it.
    let group = GroupMetadata::from("billing");
    assert_eq!((group.member_id.as_str(), group.member_epoch), ("", -1));
}

fn client_transaction_10() {
    async fn example(cluster: semel_client::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    use semel_client::{ProducerRecord, TransactionError, TransactionalConfig};

    let mut producer = cluster.transactional("billing-1", TransactionalConfig::default()).await?;
    loop {
        let transaction = producer.begin().await?;
        transaction.send(ProducerRecord::to("invoices").key("customer-7").value("12")).await?;
        transaction.send(ProducerRecord::to("ledger").key("customer-7").value("-12")).await?;
        match transaction.commit().await {
            Ok(()) => break,
            Err(TransactionError::Aborted(_)) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
    }
}

fn client_transaction_11() {
    async fn example(mut producer: semel_client::Transactional) -> Result<(), Box<dyn std::error::Error>> {
    use semel_client::{ProducerRecord, TransactionError};

    let mut invoice = 1;
    while invoice < 10 {
        let transaction = match producer.begin().await {
            Ok(transaction) => transaction,
            Err(TransactionError::Committed(_)) => {
                invoice += 1;
                continue;
            }
            Err(error) => return Err(error.into()),
        };
        transaction.send(ProducerRecord::to("invoices").value(&invoice.to_string())).await?;
        match tokio::time::timeout(std::time::Duration::from_secs(5), transaction.commit()).await {
            Ok(committed) => committed?,
            // Not known yet.
            Err(_) => continue,
        }
        invoice += 1;
    }
    Ok(())
    }
}

fn client_transaction_12() {
    async fn example(mut transactional: semel_client::Transactional) -> Result<(), Box<dyn std::error::Error>> {
    use semel_client::ProducerRecord;
    let transaction = transactional.begin().await?;
    transaction.send(ProducerRecord::to("invoices").value("12")).await?; // an error here aborts it
    transaction.commit().await?;
    Ok(()) }
}

fn client_transaction_13() {
    async fn example(cluster: semel_client::Cluster) -> Result<(), semel_client::TransactionError> {
    let producer = cluster.transactional("billing-1", semel_client::TransactionalConfig::default()).await?;
    Ok(())
    }
}

fn client_transaction_14() {
    async fn example(cluster: semel_client::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    let slow = cluster.list_transactions(std::time::Duration::from_secs(60)).await?;
    Ok(()) }
}

fn client_transaction_15() {
    async fn example(cluster: semel_client::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    println!("{:?}", cluster.describe_transaction("billing-1").await?);
    Ok(()) }
}

fn client_transaction_16() {
    async fn example(cluster: semel_client::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    let was_open = cluster.abort_transaction("billing-1").await?;
    Ok(()) }
}

fn client_transaction_17() {
    async fn example(mut producer: semel_client::Transactional) -> Result<(), semel_client::TransactionError> {
    let transaction = producer.begin().await?;
    transaction.commit().await?;
    Ok(())
    }
}

fn client_transaction_18() {
    async fn example(transaction: semel_client::Transaction<'_>) -> Result<(), semel_client::TransactionError> {
    transaction.send(semel_client::ProducerRecord::to("invoices").value("12")).await?;
    transaction.commit().await
    }
}

fn client_transaction_19() {
    async fn example(mut transaction: semel_client::Transaction<'_>) -> Result<(), semel_client::TransactionError> {
    use semel_client::{GroupPosition, Offset, PartitionIndex};

    transaction.send_offsets("billing", [GroupPosition::new("orders", PartitionIndex(0), Offset(42))]);
    transaction.commit().await
    }
}

fn client_transaction_20() {
    async fn example(transaction: semel_client::Transaction<'_>) -> Result<(), semel_client::TransactionError> {
    transaction.commit().await
    }
}

fn client_transaction_21() {
    async fn example(transaction: semel_client::Transaction<'_>) -> Result<(), semel_client::TransactionError> {
    transaction.abort().await
    }
}

fn sql_database_1() {
    async fn prepare<DB: semel_sql::Database>(pool: &sqlx::Pool<DB>) -> Result<(), semel_sql::Error> {
        semel_sql::create_tables(pool).await
    }
}

fn sql_database_2() {
    #[tokio::main(flavor = "current_thread")]
    async fn main() -> Result<(), semel_sql::Error> {
    let pool = sqlx::SqlitePool::connect("sqlite::memory:").await?;
    semel_sql::create_tables(&pool).await
    }
}

fn sql_error_1() {
    use semel_sql::Error;

    fn needs_a_person(error: &Error) -> bool {
        !matches!(error, Error::Stalled { .. })
    }
}

fn sql_outbox_mod_1() {
    use semel_sql::OutboxConfig;

    let config = OutboxConfig { rows_max: 100, ..OutboxConfig::new("shop-outbox") };
}

fn sql_outbox_mod_2() {
    assert_eq!(semel_sql::OutboxConfig::new("shop-outbox").rows_max, 1_000);
}

fn sql_outbox_mod_3() {
    async fn example(cluster: semel_client::Cluster, pool: sqlx::PgPool) -> Result<(), semel_sql::Error> {
    use semel_sql::{OutboxConfig, OutboxRelay};

    let mut relay = OutboxRelay::open(&cluster, pool, OutboxConfig::new("shop-outbox")).await?;
    let running = tokio::spawn(async move { relay.run().await });
    Ok(())
    }
}

fn sql_outbox_mod_4() {
    async fn example(cluster: semel_client::Cluster, pool: sqlx::SqlitePool) -> Result<(), semel_sql::Error> {
    let relay = semel_sql::OutboxRelay::open(&cluster, pool, semel_sql::OutboxConfig::new("shop-outbox")).await?;
    Ok(())
    }
}

fn sql_outbox_mod_5() {
    async fn example(mut relay: semel_sql::OutboxRelay<sqlx::Postgres>) -> Result<(), semel_sql::Error> {
    relay.run().await
    }
}

fn sql_outbox_mod_6() {
    async fn example(mut relay: semel_sql::OutboxRelay<sqlx::Postgres>) -> Result<(), semel_sql::Error> {
    println!("{} records sent", relay.drain().await?);
    Ok(())
    }
}

fn sql_outbox_table_1() {
    async fn example(pool: sqlx::PgPool) -> sqlx::Result<()> {
    use semel_client::ProducerRecord;

    let mut work = pool.begin().await?;
    sqlx::query("UPDATE orders SET paid = true WHERE id = 7").execute(&mut *work).await?;
    semel_sql::enqueue(&mut *work, ProducerRecord::to("orders").key("7").value("paid")).await?;
    work.commit().await
    }
}

fn sql_sink_config_1() {
    use semel_client::DeadLetters;
    use semel_sql::SinkConfig;

    let config = SinkConfig { dead_letters: Some(DeadLetters::to("payments.dead")), ..SinkConfig::new("ledger", ["payments"]) };
}

fn sql_sink_config_2() {
    let config = semel_sql::SinkConfig::new("ledger", ["payments"]);
    assert_eq!(config.consumer.group_id.as_deref(), Some("ledger"));
}

fn sql_sink_mod_1() {
    async fn example(cluster: semel_client::Cluster, pool: sqlx::PgPool) -> Result<(), semel_sql::Error> {
    use semel_sql::{ExactlyOnceSink, SinkConfig};

    let mut visits = ExactlyOnceSink::open(&cluster, pool, SinkConfig::new("visits", ["clicks"])).await?;
    let running = tokio::spawn(async move {
        visits
            .run(async |clicks, database| {
                for click in clicks {
                    let count = sqlx::query("UPDATE pages SET visits = visits + 1 WHERE page = $1");
                    count.bind(click.key.as_deref()).execute(&mut *database).await?;
                }
                Ok::<_, sqlx::Error>(())
            })
            .await
    });
    Ok(())
    }
}

fn sql_sink_mod_2() {
    async fn example(cluster: semel_client::Cluster) -> Result<(), semel_sql::Error> {
    use semel_sql::{ExactlyOnceSink, SinkConfig};

    let pool = sqlx::SqlitePool::connect("sqlite://ledger.db?mode=rwc").await?;
    let ledger = ExactlyOnceSink::open(&cluster, pool, SinkConfig::new("ledger", ["payments"])).await?;
    Ok(())
    }
}

fn sql_sink_mod_3() {
    async fn example(mut ledger: semel_sql::ExactlyOnceSink<sqlx::Postgres>) -> Result<(), semel_sql::Error> {
    async fn book(_: &[semel_client::Record], _: &mut sqlx::PgConnection) -> sqlx::Result<()> { Ok(()) }
    tokio::select! {
        ended = ledger.run(book) => ended?,
        _ = tokio::signal::ctrl_c() => {}
    }
    ledger.close().await
    }
}

fn sql_sink_mod_4() {
    async fn example(ledger: semel_sql::ExactlyOnceSink<sqlx::Sqlite>) -> Result<(), semel_sql::Error> {
    ledger.close().await
    }
}

fn sql_sink_table_1() {
    async fn example(pool: sqlx::PgPool) -> Result<(), semel_sql::Error> {
    for (partition, next) in semel_sql::positions(&pool, "ledger").await? {
        println!("{partition} is booked up to {next}");
    }
    Ok(())
    }
}

fn sql_verify_mod_1() {
    let evidence = semel_sql::Evidence::Rows("SELECT 'payments', source_partition, source_offset FROM postings".into());
}

fn sql_verify_mod_2() {
    async fn example(cluster: semel_client::Cluster, pool: sqlx::PgPool) -> Result<(), semel_sql::Error> {
    for found in semel_sql::verify(&cluster, &pool, "ledger", &semel_sql::Evidence::Journal).await? {
        assert!(found.is_exact(), "{found:?}");
    }
    Ok(())
    }
}

fn sql_verify_tally_1() {
    fn report(found: &semel_sql::Verified) {
        println!("{}: {} of {} records are missing", found.partition, found.gaps.records, found.records);
    }
}

fn sql_verify_tally_2() {
    fn first(gaps: &semel_sql::Finding) -> Option<semel_client::Offset> {
        gaps.places.first().map(|offsets| offsets.start)
    }
}

fn sql_verify_tally_3() {
    fn all_exact(found: &[semel_sql::Verified]) -> bool {
        found.iter().all(semel_sql::Verified::is_exact)
    }
}
