//! A cluster of the last release becomes one of today's while it serves. An older one has to stop first.

use std::fs;

use anyhow::{Context as _, Result, ensure};
use semel_proto::internal::v1::RegisterBrokerRequest;
use semel_proto::internal::v1::controller_service_client::ControllerServiceClient;
use semel_tests::cluster::{Cluster, Node};
use semel_tests::load::{append, set};
use semel_tests::node::Process;
use semel_tests::programs::Programs;
use semel_tests::site::{Shape, Site};
use semel_tests::typed::READ_COMMITTED;
use semel_tests::wait;
use tokio::runtime::Runtime;

use self::side_work::SideWork;
use crate::{LAST_RELEASE, LIMIT, RELEASES, archive, released};

mod exposure;
mod side_work;

/// The levels of `metadata.version` of today's programs.
const OLDEST_LEVEL: i32 = 31;
const NEWEST_LEVEL: i32 = 32;
const ADVICE: &str = "stop all nodes and then start them with this release";

/// Today's programs raise the data of 0.1.1 to the last release's level, and then stand in for that release.
#[test]
fn a_stopped_cluster_of_the_second_release_is_raised_and_rolled() -> Result<()> {
    let mut site = Site::planned(Shape::Cluster, Programs::default(), &[])?;
    archive::unpack(&released("831b725/cluster-stopped.tar.gz"), &site)?;
    let cluster = site.cluster().context("a cluster")?;
    roll(cluster, &[(Programs::default(), |_| {})], |_| Ok(None))?;
    site.stop()
}

/// A broker of 0.1.0 tells no build.
#[test]
fn a_controller_that_hears_an_older_node_exits_and_keeps_its_store() -> Result<()> {
    let mut site = Site::planned(Shape::Cluster, Programs::default(), &[])?;
    archive::unpack(&released("c12d60a/cluster-stopped.tar.gz"), &site)?;
    let (cluster, runtime) = (site.cluster().context("a cluster")?, Runtime::new()?);
    let (node, address) = (Node::Controller(0), cluster.controller_address(0));
    let dir = cluster.path(&cluster.name(node));
    let store = || ["db", "conf"].map(|file| fs::read(dir.join(file)).ok());
    let before = store();
    cluster.start_controller(0)?;
    let controller = cluster.process(node)?;
    let request =
        RegisterBrokerRequest { broker_id: 1, incarnation_id: vec![1; 16].into(), ..Default::default() };
    wait::until("its exit", LIMIT, || {
        drop(runtime.block_on(async {
            let mut client = ControllerServiceClient::connect(format!("http://{address}")).await?;
            anyhow::Ok(client.register_broker(request.clone()).await?)
        }));
        Ok((!controller.alive()?).then_some(()))
    })?;
    ensure!(controller.tail().contains(ADVICE), "{}", controller.tail());
    ensure!(before[0].is_some() && store() == before);
    Ok(())
}

#[test]
fn long_rolling_upgrade_from_the_last_release() -> Result<()> {
    let (old, new) = (Programs::released(LAST_RELEASE), Programs::default());
    // Helm rolls every kind of process at the same time, so no order may matter.
    let (forward, backward): (Order, Order) = (|_| {}, <[Node]>::reverse);
    for passes in
        [vec![(new.clone(), forward)], vec![(new.clone(), backward), (old.clone(), forward), (new, backward)]]
    {
        let mut cluster = Cluster::planned(old.clone(), [3, 4, 2], &SETTINGS)?;
        roll(&mut cluster, &passes, |cluster| SideWork::start(cluster).map(Some))?;
        cluster.stop_broker(2)?;
        refused(
            &mut cluster,
            Node::Broker(2),
            &old,
            &format!("the cluster is at metadata.version {NEWEST_LEVEL}"),
        )?;
        cluster.use_programs(Programs::default());
        cluster.start_broker(2)?;
        cluster.stop()?;
    }
    Ok(())
}

#[test]
fn long_older_releases_refuse_a_rolling_upgrade_and_open_after_a_full_stop() -> Result<()> {
    for commit in &RELEASES[..RELEASES.len() - 1] {
        let mut cluster = Cluster::planned(Programs::released(commit), [3, 3, 2], &[])?;
        let nodes = cluster.nodes();
        cluster.start_nodes(&nodes)?;
        cluster.create_topic("plain", 3, 3)?;
        let writers = set::Load::start(&cluster.addresses(), "plain", 3);
        for node in [Node::Controller(0), Node::Broker(0), Node::Coordinator(0), Node::Coordinator(2)] {
            cluster.stop_node(node)?;
            refused(&mut cluster, node, &Programs::default(), ADVICE).context(*commit)?;
            cluster.use_programs(Programs::released(commit));
            cluster.start_node(node)?;
            cluster.await_in_sync("plain", 3)?;
            writers.await_more(50, LIMIT)?;
        }
        let written = writers.finish()?;
        nodes.iter().rev().try_for_each(|node| cluster.stop_node(*node))?;
        cluster.use_programs(Programs::default());
        cluster.start_nodes(&nodes)?;
        cluster.await_in_sync("plain", 3)?;
        println!("{commit}: {} records", written.check(&cluster.addresses())?);
        raise(&cluster)?;
        cluster.stop()?;
    }
    Ok(())
}

/// Arranges the nodes in the order in which they are replaced.
type Order = fn(&mut [Node]);

const SETTINGS: [(&str, &str); 2] =
    [("offsets.topic.num.partitions", "3"), ("transaction.state.log.num.partitions", "3")];

/// Starts a node that is not expected to stay, and waits for these words in its log.
fn refused(cluster: &mut Cluster, node: Node, programs: &Programs, words: &str) -> Result<()> {
    cluster.use_programs(programs.clone());
    drop(cluster.start_node(node));
    let log = cluster.path(&format!("{}.log", cluster.name(node)));
    wait::until(words, LIMIT, || {
        let is_running = cluster.process(node).map_or(Ok(false), Process::alive)?;
        Ok((!is_running && fs::read_to_string(&log)?.contains(words)).then_some(()))
    })
}

fn raise(cluster: &Cluster) -> Result<()> {
    let raised = wait::until("every node's version to be known", LIMIT, || {
        Ok(cluster.json(&["cluster", "upgrade", "--yes"]).ok())
    })?;
    ensure!(raised["from"] == OLDEST_LEVEL && raised["metadata_version"] == NEWEST_LEVEL, "{raised}");
    Ok(())
}

/// Starts the cluster, replaces each process under load once for each pass, and raises `metadata.version`.
fn roll(
    cluster: &mut Cluster,
    passes: &[(Programs, Order)],
    side_work: fn(&Cluster) -> Result<Option<SideWork>>,
) -> Result<()> {
    cluster.start_nodes(&cluster.nodes())?;
    let mut side_work = side_work(cluster)?;
    // One client for each id: on a slow machine two would fence each other before either commits.
    let plan = append::Plan { databases: 2, clients: 1, partitions: 3, isolation: READ_COMMITTED, seed: 1 };
    for topic in plan.topics("lists").iter().map(String::as_str).chain(["plain"]) {
        cluster.create_topic(topic, plan.partitions, 3)?;
    }
    let writers = set::Load::start(&cluster.addresses(), "plain", plan.partitions);
    let transactions = append::Load::start(&cluster.addresses(), "lists", plan);
    transactions.await_more(20, LIMIT)?;
    for (pass, (programs, arrange)) in passes.iter().enumerate() {
        let mut nodes = cluster.nodes();
        arrange(&mut nodes);
        cluster.use_programs(programs.clone());
        for node in nodes {
            let name = format!("after-{pass}-{}", cluster.name(node));
            let mut replace = || {
                if pass == 0 && side_work.is_some() {
                    let early = cluster.semel(30, &["cluster", "upgrade", "--yes"])?;
                    ensure!(early.code == Some(1), "metadata.version rose too early: {}", early.stdout);
                }
                cluster.stop_node(node)?;
                cluster.start_node(node)?;
                cluster.await_in_sync("plain", 3)?;
                // Metadata that is written now must reach the processes of both builds.
                cluster.create_topic(&name, 1, 3)?;
                cluster.await_in_sync(&name, 3)?;
                side_work.iter_mut().try_for_each(|work| work.step(cluster))?;
                writers.await_more(50, LIMIT)?;
                transactions.await_more(10, LIMIT)
            };
            replace().with_context(|| name.clone())?;
        }
    }
    raise(cluster)?;
    side_work.map_or(Ok(()), |work| work.finish(cluster))?;
    for verb in ["delete", "restore"] {
        cluster.semel(30, &["topic", verb, "--yes", "after-0-b1"])?.ok()?;
    }
    transactions.await_more(10, LIMIT)?;
    let (written, transacted) = (writers.finish()?, transactions.finish()?);
    println!(
        "{} records; {:?}",
        written.check(&cluster.addresses())?,
        transacted.check(&cluster.addresses())?
    );
    (0..3).try_for_each(|partition| cluster.await_same_bytes_on(3, "plain", partition))
}
