//! An upgrade closes no port.

use std::fs;
use std::net::TcpStream;

use anyhow::{Context as _, Result, ensure};
use semel_tests::cluster::Node;
use semel_tests::node::{Process, free_port};
use semel_tests::programs::{Programs, semel};
use semel_tests::site::{Shape, Site};
use semel_tests::wait;

use crate::{LAST_RELEASE, LIMIT, archive, released};

#[test]
fn an_open_cluster_keeps_its_ports_and_is_unhealthy_until_its_owner_chooses() -> Result<()> {
    let mut site = Site::planned(Shape::Cluster, Programs::default(), &[])?;
    archive::unpack(&released(&format!("{LAST_RELEASE}/cluster-stopped.tar.gz")), &site)?;
    let cluster = site.cluster().context("a cluster")?;
    cluster.start_nodes(&cluster.nodes())?;
    let grpc = cluster.grpc_of(0);
    semel(grpc, "cluster upgrade --yes")?.ok()?;

    // A node without any state, on all addresses.
    let (file, port, controller) = (cluster.path("added.toml"), free_port()?, cluster.controller_address(0));
    fs::write(
        &file,
        format!(
            "controllers = ['{controller}']\nhttp.listen = '127.0.0.1:0'\ngrpc.listen = '0.0.0.0:{port}'"
        ),
    )?;
    let mut command = Programs::default().command("semel-group-coordinator")?;
    command.arg("--config").arg(file);
    let mut added = Process::spawn("coordinator", command, &cluster.path("added.log"))?;
    added.line("the ready line", LIMIT, |line| line.contains(" ready ").then_some(()))?;
    TcpStream::connect(("127.0.0.2", port))?;

    let await_health = |is_reported: bool| {
        wait::until(format!("listener_open to be reported: {is_reported}"), LIMIT, || {
            let said = semel(grpc, "cluster health --min-free-disk 0")?.stdout;
            Ok((!said.is_empty() && said.contains("listener_open") == is_reported).then_some(said))
        })
    };
    let said = await_health(true)?;
    ensure!(said.contains("semel config set 'semel.open.listeners=*'"), "{said}");
    semel(grpc, "config set semel.open.listeners=*")?.ok()?;
    await_health(false)?;

    // Having chosen, it is as closed as a new one.
    cluster.stop_broker(0)?;
    cluster.set_file(Node::Broker(0), &[("sasl.enabled.mechanisms", "SCRAM-SHA-512")]);
    super::refused(cluster, Node::Broker(0), &Programs::default(), "listener GRPC is a way around that")
}
