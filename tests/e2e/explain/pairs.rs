//! Two causes at once, and causes beside an innocent bystander.

use semel_client::v1::{self, messaging_service_client::MessagingServiceClient};

use semel_tests::node::{Dev, free_port};

use super::*;

/// The causes that are more than a note, in order.
fn blocking(explanation: &Value) -> Vec<&str> {
    let all = explanation["findings"].as_array().into_iter().flatten();
    all.filter(|one| one["severity"] != "note").filter_map(|one| one["cause"].as_str()).collect()
}

#[test]
fn a_transaction_blocks_only_a_read_committed_member_that_has_reached_it() -> Result<()> {
    for (isolation, earlier, cause) in [
        ("committed", 1, "open_transaction"),
        ("committed", 2, "member_stalled"),
        ("uncommitted", 1, "member_stalled"),
    ] {
        let node = members::start(&SETTINGS)?;
        let (cli, mut client) = (Cli::of(&node), node.client()?);
        write(&mut client, INPUT, &vec![&b"x"[..]; earlier])?;
        let producer = client.init_transactions("till")?;
        open_transaction(&mut client, "till", producer, INPUT, 0)?;
        let mut member = Classic::new(&node, "first", 60_000)?;
        member.lead()?;
        cli.run(&format!(
            "--client-id semel-tests consume input --from 0 --count 1 --isolation {isolation}"
        ))?;
        cli.run("--client-id bystander consume input --from 0 --count 1 --isolation committed")?;
        let told = cli.explain("group first")?;
        ensure!(
            blocking(&told) == [cause]
                && told.to_string().contains("txn abort") == (cause == "open_transaction"),
            "{told:#}"
        );
    }
    Ok(())
}

#[test]
fn refusals_by_each_protocol_are_reported_for_their_own_topic() -> Result<()> {
    let node = members::start(&SETTINGS)?;
    let (cli, mut client) = (Cli::of(&node), node.client()?);
    node.conn()?.create_topic("small", 1, &[("max.message.bytes", "1000"), ("cleanup.policy", "compact")])?;
    ensure!(write(&mut client, "small", &[&[0; 5000]])? == E::MessageTooLarge);
    ensure!(cli.shell("echo keyless | semel produce small")?.code != Some(0));
    runtime()?.block_on(async {
        let records =
            vec![v1::PublishRecord { topic: "small".into(), partition: Some(9), ..Default::default() }];
        let mut stub = MessagingServiceClient::connect(format!("http://{}", cli.0)).await?;
        ensure!(stub.publish(v1::PublishRequest { records, atomic: false }).await.is_err());
        let mut stub = v1::log_service_client::LogServiceClient::connect(format!("http://{}", cli.0)).await?;
        let request = v1::FetchRequest { topic: "small".into(), offset: 99, ..Default::default() };
        ensure!(async { stub.fetch(request).await?.into_inner().message().await }.await.is_err());
        Ok(())
    })?;
    for error in ["MESSAGE_TOO_LARGE", "INVALID_RECORD", "has no partition 9"] {
        cli.names("topic small", "writes_refused", &[error])?;
    }
    cli.names("topic small", "reads_refused", &["OFFSET_OUT_OF_RANGE"])?;
    let summary = cli.clears("topic input", "writes_refused")?;
    ensure!(summary.starts_with("Nothing blocks") && summary.contains("refused reads"), "{summary}");
    Ok(())
}

#[test]
fn an_address_that_does_not_respond_is_reported_without_failing_the_health_check() -> Result<()> {
    let address = format!("127.0.0.1:{}", free_port()?);
    let dev = Dev::start_with(&[&format!("--advertised={address}")])?;
    let cli = Cli(dev.addresses().grpc, String::new());
    cli.run("topic create orders -p 1")?;
    let words = [&address, "tried from this host", "tried from broker 0"];
    ensure!(cli.names("topic orders", "address_unreachable", &words)?["severity"] == "warning");
    // A slow sync is a cause of its own for a while, and the addresses are not tried meanwhile.
    let health = wait::until("a health check that passes and reports the address", LIMIT, || {
        let passed = cli.run("cluster health --min-free-disk 0").ok();
        Ok(passed.filter(|health| words.iter().all(|word| health.contains(word))))
    })?;
    ensure!(!health.contains("healthy"), "{health}");
    // A client reaches the listener, as it would through a port mapping.
    write(&mut Client::open(dev.kafka())?, "orders", &[b"x"])?;
    ensure!(cli.names("topic orders", "address_unreachable", &words)?["severity"] == "note");
    Ok(())
}

#[test]
fn long_a_lost_quorum_comes_before_the_dead_follower_that_stays_in_the_isr() -> Result<()> {
    let mut cluster = Cluster::of(1, 2, &[])?;
    let cli = Cli(cluster.grpc_of(0), String::new());
    cli.run("topic create orders --assign 0=1,2")?;
    cluster.await_in_sync("orders", 2)?;
    cli.clears("topic orders", "leader_unavailable")?;
    cluster.kill_controller(0)?;
    cluster.kill_broker(1)?;
    let told = cli.explain("topic orders")?;
    ensure!(blocking(&told) == ["no_quorum", "broker_unreachable"], "{told:#}");
    Ok(())
}
