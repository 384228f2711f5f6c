//! A queue that the metadata has lost.

use std::fs;

use anyhow::{Result, ensure};
use semel_tests::cluster::Cluster;
use semel_tests::programs::Programs;
use semel_tests::{tools, wait};

use super::{LIMIT, Queue, check_outputs, publish, reading, start};
use crate::lost_metadata::{recover, restore};
use crate::messaging::stubs::Stubs;

#[test]
fn a_queue_that_is_created_again_after_an_import_keeps_its_jobs() -> Result<()> {
    let (mut node, stubs) = start(&[])?;
    let queue = Queue::create(&stubs, "q", reading("in"))?;
    publish(&stubs, "in", 0..3)?;
    queue.finish(&queue.take(1)?)?;
    queue.kill(&queue.take(1)?, "dead")?;
    node.stop()?;
    fs::remove_dir_all(node.data().join("controller"))?;
    let mut import = Programs::default().command("semel")?;
    import.arg("import").arg(node.data().join("log")).args(["--in-place", "--yes", "--to"]).arg(node.data());
    tools::run(import, None, LIMIT)?.ok()?;
    node.launch()?;
    let stubs = Stubs::new(node.addresses().grpc, None)?;
    let queue = wait::until("the queue", LIMIT, || Ok(Queue::create(&stubs, "q", reading("in")).ok()))?;
    ensure!(queue.redrive(&[])? == 1);
    queue.finish(&queue.take(2)?)?;
    ensure!(queue.counts()? == [0; 5]);
    check_outputs(&stubs, "out", 0..3)
}

#[test]
fn a_deleted_queue_that_older_metadata_brings_back_does_not_repeat_its_successors_jobs() -> Result<()> {
    let mut cluster = Cluster::of(1, 2, &[])?;
    let stubs = Stubs::new(cluster.grpc_of(0), None)?;
    stubs.create("in", (1, 1), &[])?;
    let (queue, backup) = (Queue::create(&stubs, "q", reading("in"))?, cluster.path("backup.log"));
    let move_to = |cluster: &Cluster, broker: usize| {
        cluster
            .semel(
                60,
                &[
                    "topic",
                    "reassign",
                    "--yes",
                    "__queue.q",
                    "--partition",
                    "0",
                    "--replicas",
                    &broker.to_string(),
                ],
            )?
            .ok()?;
        wait::until("the move", LIMIT, || {
            Ok((cluster.partitions("__queue.q")?[0]["replicas"] == serde_json::json!([broker])).then_some(()))
        })
    };
    move_to(&cluster, 1)?;
    fs::copy(cluster.path("c1/raft.log"), &backup)?;
    cluster.semel(30, &["queue", "delete", "q", "--yes"])?.ok()?;
    queue.put(semel_proto::jobs_v1::Policy { skip_existing: Some(false), ..reading("in") })?;
    move_to(&cluster, 2)?;
    publish(&stubs, "in", 0..1)?;
    queue.ack_with(&queue.take(1)?, |_| Vec::new())?;
    (0..2).try_for_each(|broker| cluster.stop_broker(broker))?;
    restore(&mut cluster, &backup)?;
    recover(&cluster, 1, &["--accept-loss"])?.ok()?;
    cluster.start_controller(0)?;
    (0..2).rev().try_for_each(|broker| cluster.start_broker(broker))?;
    wait::until("the refusal", LIMIT, || {
        let error = queue.describe().ok().and_then(|described| described.error);
        Ok(error.filter(|error| error.message.contains("-stray of broker 2")).map(drop))
    })
}
