//! Settings of a broker's membership: heartbeats, sessions, shutdown, and the return of leadership.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use semel_kafka_wire::messages as m;
use semel_tests::cluster::{Cluster, Node};
use semel_tests::typed::Client;
use semel_tests::{clock, wire};

use super::cases::{at_once, becomes, each, same, stays, takes_at_least};
use super::replication::{create, partition};

/// The timeout is above the built-in 9 s.
#[test]
fn a_silent_broker_is_fenced_after_the_session_timeout() -> Result<()> {
    let settings = [("broker.session.timeout.ms", "12000"), ("broker.heartbeat.interval.ms", "200")];
    let mut cluster = Cluster::of(1, 2, &settings)?;
    let mut client = Client::open(cluster.kafka_of(0))?;
    let mut unfenced = || Ok(client.ask(12, m::MetadataRequest::default())?.brokers.len());
    becomes(2, &mut unfenced)?;
    // The session began with the last heartbeat, which may be a while ago.
    takes_at_least(10_500, || cluster.broker(1)?.pause().and_then(|()| becomes(1, unfenced)))
}

/// A broker that is fenced, however briefly, loses its leaderships.
#[test]
fn heartbeats_further_apart_than_the_session_do_not_keep_it() -> Result<()> {
    let cluster = Cluster::of(1, 1, &[("broker.heartbeat.interval.ms", "60000")])?;
    create(&cluster, "t", 1, &[1], &[])?;
    let mut client = Client::open(cluster.kafka())?;
    let first = partition(&mut client, "t")?.leader_epoch;
    becomes(true, || Ok(partition(&mut client, "t")?.leader_epoch > first))
}

/// The controller stands still, so a broker that wants its leaderships moved has to wait.
#[test]
fn a_controlled_shutdown_waits_for_the_controller() -> Result<()> {
    each(&[true, false], |is_controlled| {
        let mut cluster = Cluster::of(1, 1, &[("controlled.shutdown.enable", &is_controlled.to_string())])?;
        create(&cluster, "t", 1, &[1], &[])?;
        cluster.process(Node::Controller(0))?.pause()?;
        let pid = Pid::from_raw(cluster.broker(0)?.pid().try_into()?).context("a process id")?;
        kill_process(pid, Signal::TERM)?;
        let address = cluster.kafka();
        let is_serving =
            || Ok(Client::open(address).and_then(|mut client| partition(&mut client, "t")).is_ok());
        if is_controlled {
            stays(true, Duration::from_secs(2), is_serving)?;
        } else {
            let began = clock::now();
            becomes(false, is_serving)?;
            // A broker waits 5 s for the controller.
            ensure!(began.elapsed() < Duration::from_millis(4500), "it served for {:?}", began.elapsed());
        }
        cluster.process(Node::Controller(0))?.resume()?;
        same(cluster.broker(0)?.wait("end", wire::LIMIT)?.success(), true)
    })
}

#[test]
fn leadership_returns_to_the_preferred_replica_only_if_enabled() -> Result<()> {
    at_once(&[true, false], |is_enabled| {
        let enabled = is_enabled.to_string();
        let settings =
            [("auto.leader.rebalance.enable", &*enabled), ("leader.imbalance.check.interval.seconds", "1")];
        let mut cluster = Cluster::of(1, 2, &settings)?;
        create(&cluster, "t", 1, &[1, 2], &[])?;
        let mut client = Client::open(cluster.kafka_of(1))?;
        let mut state = || partition(&mut client, "t").map(|one| (one.leader_id, one.isr_nodes.len()));
        cluster.stop_broker(0)?;
        becomes((2, 1), &mut state)?;
        cluster.start_broker(0)?;
        if is_enabled {
            return becomes((1, 2), state);
        }
        becomes((2, 2), &mut state)?;
        stays((2, 2), Duration::from_secs(3), state)
    })
}
