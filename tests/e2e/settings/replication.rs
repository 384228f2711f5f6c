//! Settings of replication between brokers. Broker 1 leads unless a test says otherwise.

use std::fs;

use anyhow::{Context as _, Result};
use semel_kafka_wire::{ErrorCode as E, messages as m};
use semel_tests::cluster::{Cluster, Node};
use semel_tests::typed::Client;
use semel_tests::wire::Conn;
use semel_tests::{clock, http, requests};

use super::cases::{QUIET, all, becomes, each, same, stays, takes_at_least};
use super::node::{BROKER, Configs, LONG_MAX, alter, metadata, sized};

/// Creates a topic whose partitions all have these replicas, and waits until the first of them leads.
pub(super) fn create(
    cluster: &Cluster,
    topic: &str,
    partitions: i32,
    replicas: &[i32],
    configs: Configs<'_>,
) -> Result<()> {
    use m::create_topics::{CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig};
    let assignment =
        |partition_index| CreatableReplicaAssignment { partition_index, broker_ids: replicas.to_vec() };
    let config = |(name, value): &(&str, &str)| CreatableTopicConfig {
        name: (*name).into(),
        value: Some((*value).into()),
    };
    let topics = vec![CreatableTopic {
        name: topic.into(),
        num_partitions: -1,
        replication_factor: -1,
        assignments: (0..partitions).map(assignment).collect(),
        configs: configs.iter().map(config).collect(),
    }];
    let leader = cluster.kafka_of(usize::try_from(replicas[0] - 1)?);
    let answer = Client::open(leader)?.ask(5, m::CreateTopicsRequest { topics, ..Default::default() })?;
    same(answer.topics[0].error_code, E::None).context("CreateTopics")?;
    Conn::open(leader)?.await_topic(topic, partitions)
}

pub(super) fn partition(client: &mut Client, topic: &str) -> Result<m::metadata::MetadataResponsePartition> {
    metadata(client, topic, false)?.partitions.pop().context("a partition")
}

fn in_sync(client: &mut Client, topic: &str) -> Result<usize> {
    Ok(partition(client, topic)?.isr_nodes.len())
}

fn produce(client: &mut Client, acks: i16, topic: &str, bytes: usize) -> Result<E> {
    Ok(client.produce_acked(9, acks, None, topic, 0, &sized(clock::unix_ms(), bytes))?.0)
}

#[test]
fn a_lone_replica_takes_writes_and_a_stale_one_leads_as_set() -> Result<()> {
    const MINIMUM: &str = "min.insync.replicas";
    const UNCLEAN: &str = "unclean.leader.election.enable";
    let mut cluster = Cluster::of(1, 2, &[])?;
    let topics: [(&str, Configs<'_>); 4] = [
        ("default", &[]),
        ("two", &[(MINIMUM, "2")]),
        ("unclean", &[(MINIMUM, "1"), (UNCLEAN, "true")]),
        ("clean", &[(MINIMUM, "1"), (UNCLEAN, "false")]),
    ];
    topics.iter().try_for_each(|(topic, configs)| create(&cluster, topic, 1, &[1, 2], configs))?;
    cluster.kill_broker(1)?;
    let mut client = Client::open(cluster.kafka_of(0))?;
    topics.iter().try_for_each(|(topic, _)| becomes(1, || in_sync(&mut client, topic)))?;
    for (default, expected) in [("2", E::NotEnoughReplicas), ("1", E::None)] {
        alter(&mut client, BROKER, "", MINIMUM, Some(default))?;
        becomes(expected, || produce(&mut client, -1, "default", 1))?;
        same(produce(&mut client, -1, "two", 1)?, E::NotEnoughReplicas)?;
        same(produce(&mut client, -1, "clean", 1)?, E::None)?;
    }

    cluster.kill_broker(0)?;
    cluster.start_broker(1)?;
    let mut client = Client::open(cluster.kafka_of(1))?;
    let leaders = |client: &mut Client| -> Result<Vec<i32>> {
        ["unclean", "default", "clean"].iter().map(|topic| Ok(partition(client, topic)?.leader_id)).collect()
    };
    becomes(vec![2, -1, -1], || leaders(&mut client))?;
    alter(&mut client, BROKER, "", UNCLEAN, Some("true"))?;
    becomes(vec![2, 2, -1], || leaders(&mut client))
}

/// The follower stands still. It leaves the in-sync replicas for its lag, long before its session ends.
#[test]
fn a_follower_that_lags_leaves_the_in_sync_replicas() -> Result<()> {
    let mut cluster = Cluster::of(1, 2, &[("replica.lag.time.max.ms", "2000")])?;
    create(&cluster, "t", 1, &[1, 2], &[])?;
    let mut client = Client::open(cluster.kafka_of(0))?;
    // Its lag counts from when it last had everything.
    takes_at_least(2000, || {
        same(produce(&mut client, -1, "t", 1)?, E::None)?;
        cluster.broker(1)?.pause()?;
        same(produce(&mut client, 1, "t", 1)?, E::None)?;
        becomes(1, || in_sync(&mut client, "t"))
    })?;
    same(client.ask(12, m::MetadataRequest::default())?.brokers.len(), 2).context("unfenced brokers")
}

#[test]
fn listed_replicas_are_copied_at_the_throttled_rate() -> Result<()> {
    let sides = [
        ("leader.replication.throttled.rate", "leader.replication.throttled.replicas", "0:1", "0:2"),
        ("follower.replication.throttled.rate", "follower.replication.throttled.replicas", "0:2", "0:1"),
    ];
    let cluster = Cluster::of(1, 2, &[])?;
    let (mut client, mut follower) = (Client::open(cluster.kafka_of(0))?, Client::open(cluster.kafka_of(1))?);
    let mut count = 0;
    each(&sides, |(rate, replicas, this_side, other_side)| {
        each(&["0", "1"], |bytes_per_second| {
            let mut set_rate = |client: &mut Client, value| {
                alter(client, BROKER, "1", rate, Some(value))?;
                alter(&mut follower, BROKER, "2", rate, Some(value))
            };
            set_rate(&mut client, bytes_per_second)?;
            let mut topics = Vec::new();
            for list in ["*", this_side, other_side, ""] {
                count += 1;
                let topic = format!("t{count}");
                create(&cluster, &topic, 1, &[1], &[(replicas, list)])?;
                (0..3).try_for_each(|_| same(produce(&mut client, -1, &topic, 10_000)?, E::None))?;
                add_follower(&mut client, &topic)?;
                topics.push(topic);
            }
            let copied = |client: &mut Client| -> Result<Vec<bool>> {
                topics.iter().map(|topic| Ok(in_sync(client, topic)? == 2)).collect()
            };
            let unlisted_only = vec![false, false, true, true];
            let throttled = becomes(true, || Ok(copied(&mut client)?[2..] == [true; 2]))
                .and_then(|()| stays(unlisted_only, QUIET, || copied(&mut client)));
            set_rate(&mut client, LONG_MAX)?;
            all([throttled, becomes(vec![true; 4], || copied(&mut client))])
        })
    })
}

fn add_follower(client: &mut Client, topic: &str) -> Result<()> {
    use m::alter_partition_reassignments::{ReassignablePartition, ReassignableTopic};
    let partitions = vec![ReassignablePartition { partition_index: 0, replicas: Some(vec![1, 2]) }];
    let topics = vec![ReassignableTopic { name: topic.into(), partitions }];
    let answer = client.ask(0, m::AlterPartitionReassignmentsRequest { topics, ..Default::default() })?;
    same(answer.responses[0].partitions[0].error_code, E::None)
}

/// The gRPC streams that the leader serves; without coordinators they are the follower's.
fn streams(cluster: &Cluster) -> Result<u32> {
    let (_, metrics) = http::get(cluster.http_of(Node::Broker(0)), "/metrics")?;
    let value = metrics.lines().find_map(|line| line.strip_prefix("semel_grpc_requests_in_flight "));
    Ok(value.context("the metric of gRPC streams")?.parse()?)
}

#[test]
fn a_follower_uses_as_many_streams_as_it_has_fetchers() -> Result<()> {
    let cluster = Cluster::of(1, 2, &[("num.replica.fetchers", "3")])?;
    create(&cluster, "t", 6, &[1, 2], &[])?;
    becomes(3, || streams(&cluster))
}

#[test]
fn the_number_of_fetchers_changes_while_the_broker_runs() -> Result<()> {
    let cluster = Cluster::of(1, 2, &[])?;
    create(&cluster, "t", 4, &[1, 2], &[("min.insync.replicas", "2")])?;
    becomes(1, || streams(&cluster))?;
    let mut client = Client::open(cluster.kafka_of(0))?;
    each(&[2, 1], |fetchers| {
        alter(&mut client, BROKER, "", "num.replica.fetchers", Some(&u32::to_string(&fetchers)))?;
        becomes(fetchers, || streams(&cluster))?;
        same(produce(&mut client, -1, "t", 1)?, E::None)
    })
}

/// The only copy of a batch is damaged, so each attempt to copy it fails.
#[test]
fn a_follower_that_failed_waits_for_the_backoff() -> Result<()> {
    each(&[0, 2500], |backoff_ms| {
        let mut cluster = Cluster::of(1, 2, &[("replica.fetch.backoff.ms", &u64::to_string(&backoff_ms))])?;
        create(&cluster, "t", 1, &[1, 2], &[])?;
        cluster.stop_broker(1)?;
        same(produce(&mut Client::open(cluster.kafka_of(0))?, -1, "t", 1000)?, E::None)?;
        let leader = cluster.http_of(semel_tests::cluster::Node::Broker(0));
        crate::rot::flip_in_tail(leader, &cluster.path("b1").join("t-0"), 500)?;
        takes_at_least(backoff_ms, || {
            cluster.start_broker(1)?;
            becomes(true, || {
                Ok(fs::read_to_string(cluster.path("b2.log"))?.matches("cannot fetch from").count() > 2)
            })
        })
    })
}

#[test]
fn only_the_rack_aware_selector_sends_consumers_to_a_follower() -> Result<()> {
    let cases = [
        ("", -1),
        ("org.apache.kafka.common.replica.LeaderSelector", -1),
        ("org.apache.kafka.common.replica.RackAwareReplicaSelector", 2),
    ];
    each(&cases, |(selector, expected)| {
        let cluster = Cluster::of(1, 2, &[("replica.selector.class", selector)])?;
        create(&cluster, "t", 1, &[1, 2], &[])?;
        let mut client = Client::open(cluster.kafka_of(0))?;
        same(produce(&mut client, -1, "t", 1)?, E::None)?;
        let request = m::FetchRequest { rack_id: "r2".into(), ..requests::fetch("t", 0, 0, 1 << 20) };
        same(client.ask(11, request)?.responses[0].partitions[0].preferred_read_replica, expected)
    })
}

/// Without these settings, both topics would have a replica on each broker.
#[test]
fn the_coordinators_topics_have_the_replicas_that_are_set() -> Result<()> {
    let settings = [
        ("offsets.topic.replication.factor", "1"),
        ("transaction.state.log.replication.factor", "2"),
        ("offsets.topic.num.partitions", "1"),
        ("transaction.state.log.num.partitions", "1"),
    ];
    let cluster = Cluster::of(1, 3, &settings)?;
    let mut client = Client::open(cluster.kafka())?;
    each(&[(0, "__consumer_offsets", 1), (1, "__transaction_state", 2)], |(key_type, topic, replicas)| {
        becomes(Some(replicas), || {
            client.ask(3, m::FindCoordinatorRequest { key: "any".into(), key_type, ..Default::default() })?;
            Ok(metadata(&mut client, topic, false)?.partitions.first().map(|one| one.replica_nodes.len()))
        })
    })
}

/// With one of its two replicas gone, the topic of transactions takes records only under a minimum of 1.
#[test]
fn the_topic_of_transactions_has_the_minimum_in_sync_that_is_set() -> Result<()> {
    each(&[("1", false), ("2", true)], |(minimum, refuses)| {
        let settings = [
            ("transaction.state.log.min.isr", minimum),
            ("transaction.state.log.replication.factor", "2"),
            ("transaction.state.log.num.partitions", "2"),
        ];
        let mut cluster = Cluster::of(1, 2, &settings)?;
        let request = m::FindCoordinatorRequest { key: "any".into(), key_type: 1, ..Default::default() };
        Client::open(cluster.kafka())?.ask(3, request)?;
        cluster.await_in_sync("__transaction_state", 2)?;
        cluster.kill_broker(1)?;
        let causes = || anyhow::Ok(cluster.semel(30, &["cluster", "health"])?.stdout);
        becomes(true, || causes().map(|causes| causes.contains("partitions_under_replicated")))?;
        becomes(refuses, || causes().map(|causes| causes.contains("partitions_under_min_isr")))
    })
}
