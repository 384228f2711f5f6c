//! Brokers notice when their prefix in the object store is not theirs alone.

use std::path::Path;

use super::*;

const MISMATCH: &str = "object_store_mismatch";
const CREATE: &str =
    "topic create t --assign 0=1 --set remote.storage.enable=true --set local.retention.ms=1";
const CLAIMED: &str = "semel_broker_object_store_claimed 1";
const UNCLAIMED: &str = "semel_broker_object_store_claimed 0";

/// One broker for each directory.
fn planned(stores: &[&Path]) -> Result<Cluster> {
    let settings = [("remote.log.manager.task.interval.ms", "250")];
    let mut cluster = Cluster::planned(Programs::default(), [1, stores.len(), 0], &settings)?;
    for (index, store) in stores.iter().enumerate() {
        let url = format!("file://{}", store.display());
        cluster.set_file(Node::Broker(index), &[("semel.object.store.url", &url)]);
    }
    Ok(cluster)
}

fn start(cluster: &mut Cluster) -> Result<Cli> {
    cluster.start_nodes(&cluster.nodes())?;
    Ok(Cli::of(cluster))
}

fn await_metric(cluster: &Cluster, line: &str) -> Result<()> {
    await_page(cluster, Node::Broker(0), "/metrics", line)
}

/// Appends a record to the tiered topic `t` on broker 1, and returns a client that finds it in the store.
fn uploads<'a>(cluster: &Cluster, cli: &'a Cli) -> Result<impl Fn() -> Result<()> + use<'a>> {
    let offset = semel_tests::wire::append_once(|| Ok(cluster.kafka()), "t", 0, "x")?;
    Ok(move || {
        let tiered = &cli.json("topic describe t")?[0]["partitions"][0]["tiered"];
        ensure!(tiered["end_offset"].as_i64() > Some(offset), "{tiered}");
        Ok(())
    })
}

#[test]
fn a_store_that_is_not_shared_or_is_unmounted() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let [first, second, away] = ["first", "second", "away"].map(|name| dir.path().join(name));
    fs::create_dir(&first)?;
    fs::create_dir(&second)?;
    let mut cluster = planned(&[&first, &second])?;
    let cli = start(&mut cluster)?;
    cli.names(MISMATCH, "broker 1")?;
    cli.names(MISMATCH, "broker 2")?;
    await_metric(&cluster, UNCLAIMED)?;
    cli.text(CREATE)?;
    let client = uploads(&cluster, &cli)?;
    rehearse("object_store_mismatch", &cli, "the same semel.object.store.url", client, |_| {
        let url = format!("file://{}", first.display());
        cluster.set_file(Node::Broker(1), &[("semel.object.store.url", &url)]);
        cluster.stop_broker(1)?;
        cluster.start_broker(1)
    })?;
    cluster.stop_broker(1)?;
    await_metric(&cluster, CLAIMED)?;

    fs::rename(&first, &away)?;
    cli.names("object_store_failing", "broker 1")?;
    fs::create_dir(&first).context("the broker must not recreate the directory")?;
    cli.names(MISMATCH, "broker 1")?;
    await_metric(&cluster, UNCLAIMED)?;
    await_page(&cluster, Node::Broker(0), "/readyz", "")?;
    let mount =
        |_: &Value| fs::rename(&away, &first).context("the broker must not write into the mount point");
    rehearse("object_store_mismatch", &cli, "mount a file:// directory", uploads(&cluster, &cli)?, mount)?;
    await_metric(&cluster, CLAIMED)
}

#[test]
fn a_copy_of_a_cluster_under_the_same_prefix() -> Result<()> {
    let store = tempfile::tempdir()?;
    let (mut original, mut copy) = (planned(&[store.path()])?, planned(&[store.path()])?);
    start(&mut original)?;
    await_metric(&original, CLAIMED)?;
    original.halt()?;
    let mut command = Command::new("cp");
    command.arg("-a").arg(original.path("c1")).arg(&original.log_dirs(0)[0]).arg(copy.path(""));
    tools::run(command, None, LIMIT)?.ok()?;

    // The copy is first, so that it replaces the original's addresses in its metadata.
    let second = start(&mut copy)?;
    await_metric(&copy, CLAIMED)?;
    let first = start(&mut original)?;
    for (cli, cluster) in [(&first, &original), (&second, &copy)] {
        cli.names("object_store_conflict", "broker 1")?;
        await_metric(cluster, UNCLAIMED)?;
    }
    first.text(CREATE)?;
    rehearse("object_store_conflict", &first, "stop the copy", uploads(&original, &first)?, |_| copy.stop())?;
    await_metric(&original, CLAIMED)?;
    first.await_healthy()
}
