//! Each cause of `semel explain`, brought about on real processes: it is named, and the command that it gives fixes it.

mod pairs;
pub(crate) mod queues;

use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use semel_kafka_wire::{ErrorCode as E, messages as m};
use semel_tests::batch::{Batch, Producer};
use semel_tests::cluster::{Cluster, Kind};
use semel_tests::node::binary;
use semel_tests::tools::{self, Output};
use semel_tests::typed::Client;
use semel_tests::wire::LIMIT;
use semel_tests::{clock, requests, wait};
use serde_json::{Value, json};

use crate::rights::login::NODE_SECRET;
use crate::rights::secured::{Nodes, Secured};
use crate::settings::members::{self, Classic, INPUT, Member, Protocol, patiently};
use crate::settings::node::Node;

const SETTINGS: [&str; 4] = [
    "offsets.topic.num.partitions=2",
    "transaction.state.log.num.partitions=2",
    "group.initial.rebalance.delay.ms=0",
    "semel.topic.restore.window.ms=3600000",
];

/// The command line, with one broker to ask and the flags of a login.
struct Cli(SocketAddr, String);

impl Cli {
    fn of(node: &Node) -> Self {
        Self(node.grpc, String::new())
    }

    /// Runs a line in a shell, as a person who pastes it does.
    fn shell(&self, line: &str) -> Result<Output> {
        let mut command = Command::new("bash");
        command.args(["-c", &format!(r#"semel() {{ "$0" $LOGIN "$@"; }}; {line}"#)]).arg(binary("semel")?);
        command.env("SEMEL_SERVER", self.0.to_string()).env("LOGIN", &self.1);
        tools::run(command, None, LIMIT)
    }

    fn run(&self, words: &str) -> Result<String> {
        self.shell(&format!("semel {words}"))?.ok().context(words.to_owned())
    }

    fn json(&self, words: &str) -> Result<Value> {
        Ok(serde_json::from_str(&self.run(&format!("--output json {words}"))?)?)
    }

    /// Whatever stands counts as stuck, unless `subject` has a threshold of its own.
    fn explain(&self, subject: &str) -> Result<Value> {
        let threshold = if subject.contains("--stuck-after") { "" } else { "--stuck-after 0" };
        let (kind, name) = subject.split_once(' ').context("a kind and a name")?;
        self.json(&format!("explain {kind} {threshold} {name}"))
    }

    /// Waits for a finding of that cause which has all these `words`; `poke` is called before each look.
    fn names_after(
        &self,
        subject: &str,
        cause: &str,
        words: &[&str],
        mut poke: impl FnMut() -> Result<()>,
    ) -> Result<Value> {
        let mut last = Value::Null;
        let found =
            wait::until(format!("{cause} with {words:?} for {subject}"), Duration::from_secs(20), || {
                poke()?;
                last = self.explain(subject)?;
                Ok(findings(&last, cause)
                    .find(|finding| words.iter().all(|word| finding.to_string().contains(word)))
                    .cloned())
            });
        found.with_context(|| format!("{last:#}"))
    }

    fn names(&self, subject: &str, cause: &str, words: &[&str]) -> Result<Value> {
        self.names_after(subject, cause, words, || Ok(()))
    }

    /// Waits until no finding has that cause, and gives the summary.
    fn clears(&self, subject: &str, cause: &str) -> Result<String> {
        let mut last = Value::Null;
        let cleared = wait::until(format!("no {cause} for {subject}"), Duration::from_secs(20), || {
            last = self.explain(subject)?;
            Ok(findings(&last, cause)
                .next()
                .is_none()
                .then(|| last["summary"].as_str().unwrap_or_default().to_owned()))
        });
        cleared.with_context(|| format!("{last:#}"))
    }

    /// Runs one of a finding's commands.
    fn follow(&self, finding: &Value, index: usize) -> Result<String> {
        let line =
            finding["commands"][index].as_str().with_context(|| format!("command {index} of {finding}"))?;
        let is_destructive = ["reset-offsets ", "discard ", "abort ", "delete ", "--unclean"]
            .iter()
            .any(|word| line.contains(word));
        let line =
            if is_destructive { line.replacen(" --server ", " --yes --server ", 1) } else { line.to_owned() };
        self.shell(&line)?.ok().context(line)
    }
}

fn findings<'a>(explanation: &'a Value, cause: &'a str) -> impl Iterator<Item = &'a Value> {
    explanation["findings"].as_array().into_iter().flatten().filter(move |finding| finding["cause"] == cause)
}

fn write(client: &mut Client, topic: &str, values: &[&[u8]]) -> Result<E> {
    let records: Vec<_> = values.iter().map(|value| (None, Some(*value))).collect();
    Ok(client.produce_batch(9, None, topic, 0, &Batch::of(clock::unix_ms(), &records))?.0)
}

/// Writes one record in a transaction of `id`, and leaves that open.
fn open_transaction(
    client: &mut Client,
    id: &str,
    producer: Producer,
    topic: &str,
    sequence: i32,
) -> Result<()> {
    ensure!(patiently(|| Ok((client.add_partition(id, producer, topic, 0)?, ())))?.0 == E::None);
    ensure!(patiently(|| client.produce_in(9, id, producer, topic, 0, sequence))?.0 == E::None);
    Ok(())
}

fn end(client: &mut Client, id: &str, producer: Producer, commit: bool) -> Result<E> {
    Ok(patiently(|| client.end(3, id, producer, commit))?.0)
}

#[test]
fn transactions_that_are_open_and_producers_that_are_fenced() -> Result<()> {
    let node = members::start(&SETTINGS)?;
    let (cli, mut client) = (Cli::of(&node), node.client()?);
    write(&mut client, INPUT, &[b"read"])?;
    let producer = client.init_transactions("till")?;
    for (sequence, commit) in [(0, true), (1, false), (2, true)] {
        open_transaction(&mut client, "till", producer, INPUT, sequence)?;
        ensure!(end(&mut client, "till", producer, commit)? == E::None);
    }
    ensure!(client.await_stable(INPUT, 0)? == 7);
    // Six offsets: three markers, and one aborted record.
    let unread = cli.names("group first", "no_members", &["lag of 2 readable records"])?;
    ensure!(unread["commands"] == json!([]), "a group that commits without members may be in use: {unread}");
    ensure!(cli.clears("txn till", "fenced")?.contains("its last transaction was committed."));

    open_transaction(&mut client, "till", producer, INPUT, 3)?;
    cli.names("topic input", "open_transaction", &["by transaction till", "passed it: first"])?;
    let held =
        cli.names("txn till", "open_transaction", &["input-0", "passed it: first", "client semel-tests"])?;
    let young = cli.explain("topic input --stuck-after 1h")?;
    ensure!(
        young["findings"][0]["severity"] == "note" && young["summary"] != young["findings"][0]["message"],
        "{young}"
    );
    cli.names("group first", "open_transaction", &["not yet reached transaction till", "offset is 7"])?;
    cli.follow(&held, 0)?;
    ensure!(cli.clears("topic input", "open_transaction").is_ok() && client.await_stable(INPUT, 0)? == 9);
    cli.names("txn till", "fenced", &["Client semel-tests at 127.0.0.1 was fenced", "as an operator"])?;

    let earlier = client.init_transactions("copier")?;
    open_transaction(&mut client, "copier", earlier, INPUT, 0)?;
    runtime()?.block_on(async {
        let connector = semel_client::Connector::new(Default::default()).client_id("twin");
        let cluster = connector.connect(&[cli.0.to_string()]).await?;
        cluster.transactional("copier", Default::default()).await?;
        anyhow::Ok(())
    })?;
    ensure!(cli.names("txn copier", "fenced", &["by client twin"])?["severity"] == "note");
    ensure!(end(&mut client, "copier", earlier, true)? == E::ProducerFenced);
    let fenced =
        cli.names("txn copier", "fenced", &["Client semel-tests", "by client twin", "refused 1 request"])?;
    ensure!(fenced["severity"] == "warning");

    let init = requests::init_producer_id("slow", 100);
    let (_, slow) = patiently(|| {
        client
            .ask(4, init.clone())
            .map(|it| (it.error_code, Producer { id: it.producer_id, epoch: it.producer_epoch }))
    })?;
    ensure!(client.add_partition("slow", slow, INPUT, 0)? == E::None);
    cli.names("txn slow", "fenced", &["by its coordinator", "timeout of 100 ms"])?;

    holds_offsets(&cli, &mut client)?;
    let absent = cli.shell("semel explain txn nobody")?;
    ensure!(
        absent.code == Some(1) && absent.stderr.contains("transactional id nobody does not exist"),
        "{absent:?}"
    );
    Ok(())
}

fn runtime() -> Result<tokio::runtime::Runtime> {
    Ok(tokio::runtime::Builder::new_current_thread().enable_all().build()?)
}

/// A transaction with nothing but a group's first offset.
fn holds_offsets(cli: &Cli, client: &mut Client) -> Result<()> {
    let Producer { id: producer_id, epoch: producer_epoch } = client.init_transactions("clerk")?;
    let add = m::AddOffsetsToTxnRequest {
        transactional_id: "clerk".into(),
        producer_id,
        producer_epoch,
        group_id: "clerks".into(),
    };
    ensure!(client.ask(3, add)?.error_code == E::None);
    let partitions = vec![m::txn_offset_commit::TxnOffsetCommitRequestPartition {
        committed_offset: 3,
        ..Default::default()
    }];
    let topics = vec![m::txn_offset_commit::TxnOffsetCommitRequestTopic {
        name: INPUT.into(),
        partitions,
        ..Default::default()
    }];
    let commit = m::TxnOffsetCommitRequest {
        transactional_id: "clerk".into(),
        group_id: "clerks".into(),
        producer_id,
        producer_epoch,
        topics,
        ..Default::default()
    };
    ensure!(
        patiently(|| Ok((client.ask(3, commit.clone())?.topics[0].partitions[0].error_code, ())))?.0
            == E::None
    );
    cli.names(
        "group clerks",
        "open_transaction",
        &["Offsets of group clerks are pending in transaction clerk"],
    )?;
    cli.names("txn clerk", "open_transaction", &["offset 3 of group clerks"]).map(drop)
}

/// A transaction that ends while its topic is deleted gets no marker there.
#[test]
fn long_a_transaction_that_hangs() -> Result<()> {
    let node = members::start(&SETTINGS)?;
    let (cli, mut client) = (Cli::of(&node), node.client()?);
    node.conn()?.create_topic("ledger", 1, &[])?;
    let producer = client.init_transactions("lost")?;
    open_transaction(&mut client, "lost", producer, "ledger", 0)?;
    node.conn()?.delete_topic("ledger")?;
    ensure!(end(&mut client, "lost", producer, false)? == E::None);
    cli.clears("txn lost", "markers_pending")?;
    // `semel topic restore` would abort it.
    runtime()?.block_on(async {
        let admin = semel_client::Cluster::connect(&[cli.0.to_string()], Default::default()).await?.admin();
        let topic_id = admin.list_deleted_topics().await?.pop().context("the deleted topic")?.topic_id;
        let restore = semel_client::v1::RestoreTopicRequest { topic_id, replace: false };
        anyhow::Ok(admin.restore_topic("ledger", restore).await?)
    })?;
    node.conn()?.await_topic("ledger", 1)?;
    let hanging =
        cli.names("topic ledger", "hanging_transaction", &[&format!("producer {}", producer.id)])?;
    cli.follow(&hanging, 0)?;
    ensure!(cli.clears("topic ledger", "hanging_transaction")?.starts_with("Nothing blocks topic ledger"));
    Ok(())
}

#[test]
fn members_of_each_kind_that_stall_idle_rebalance_and_leave() -> Result<()> {
    let node = members::start(&SETTINGS)?;
    let cli = Cli::of(&node);
    write(&mut node.client()?, INPUT, &[b"read", b"poison", b"next"])?;
    classic_members(&cli, &node)?;
    for (protocol, group) in
        [(Protocol::Consumer, "consumers"), (Protocol::Streams, "streams"), (Protocol::Share, "sharers")]
    {
        let subject = &format!("group {group}");
        let mut first = Member::joined(&node, protocol, group, "one")?;
        let stalled = if protocol == Protocol::Share {
            "Group sharers has not"
        } else {
            "Member one (client semel-tests at 127.0.0.1) has not"
        };
        cli.names_after(subject, "member_stalled", &[stalled, "input-0", "3 readable records"], || {
            beat(&mut [&mut first])
        })?;
        ensure!(
            findings(&cli.explain(&format!("{subject} --stuck-after 1h"))?, "member_stalled")
                .next()
                .is_none()
        );
        let mut second = Member::joined(&node, protocol, group, "two")?;
        if protocol != Protocol::Share {
            cli.names(
                subject,
                "rebalancing",
                &["two joined", "member one (client semel-tests at 127.0.0.1) has yet to"],
            )?;
            cli.names_after(subject, "idle_members", &["2 members and only 1 partition"], || {
                beat(&mut [&mut first, &mut second])
            })?;
        }
        for member in [&mut first, &mut second] {
            member.epoch = -1;
            beat(&mut [member])?;
        }
        cli.names(subject, "no_members", &["two left"])?;
    }

    let mut steady = Member::joined(&node, Protocol::Consumer, "consumers", "steady")?;
    for id in ["crash-1", "crash-2", "crash-3"] {
        let mut crashing = Member::joined(&node, Protocol::Consumer, "consumers", id)?;
        crashing.epoch = -1;
        beat(&mut [&mut crashing, &mut steady])?;
    }
    cli.names("group consumers", "frequent_rebalances", &["because of client semel-tests", "crash-3 left"])?;

    let mut pair = [
        Member::joined(&node, Protocol::Consumer, "pair", "a")?,
        Member::joined(&node, Protocol::Consumer, "pair", "b")?,
    ];
    let idle = cli.names_after("group pair", "idle_members", &[], || beat(&mut pair.each_mut()))?;
    cli.follow(&idle, 0)?;
    // One member takes both partitions now, and never says that it has given one up.
    let mut greedy = Member::joined(&node, Protocol::Consumer, "greedy", "greedy")?;
    wait::until("the second partition's member", LIMIT, || {
        beat(&mut [&mut greedy])?;
        let group = cli.json("group describe greedy")?;
        Ok((group["partitions"][1]["member_id"] == "greedy").then_some(()))
    })?;
    cli.names_after("group greedy", "member_stalled", &[], || beat(&mut [&mut greedy]))?;
    let mut waiting = Member::joined(&node, Protocol::Consumer, "greedy", "waiting")?;
    let words = ["waits for member greedy", "to revoke partitions."];
    cli.names_after("group greedy", "rebalancing", &words, || beat(&mut [&mut greedy, &mut waiting]))?;

    let mut unfit = Member::joined(&node, Protocol::Streams, "unfit", "unfit")?;
    node.conn()?.delete_topic(INPUT)?;
    cli.names_after("group unfit", "missing_topic", &["do not match its topology"], || {
        beat(&mut [&mut unfit])
    })?;
    cli.names("group pair", "missing_topic", &["topic input, which does not exist"]).map(drop)
}

fn beat(members: &mut [&mut Member]) -> Result<()> {
    for member in members {
        ensure!(member.heartbeat()? == E::None);
    }
    Ok(())
}

/// The group `first` has committed offset 1.
fn classic_members(cli: &Cli, node: &Node) -> Result<()> {
    let mut leader = Classic::new(node, "first", 60_000)?;
    leader.lead()?;
    let stalled = cli.names(
        "group first",
        "member_stalled",
        &["Member semel-tests-", "at offset 1", "2 readable records"],
    )?;
    ensure!(cli.follow(&stalled, 0)? == "poison\n");
    let mut newcomer = Classic::new(node, "first", 60_000)?;
    std::thread::scope(|scope| {
        let joining = scope.spawn(|| newcomer.join());
        let named = cli.names(
            "group first",
            "rebalancing",
            &[" joined)", "waits for member semel-tests-", "to rejoin"],
        );
        leader.join()?;
        named.and(joining.join().expect("joining does not panic"))
    })?;
    cli.names("group first", "rebalancing", &["to send the assignment"])?;
    leader.lead()?;
    cli.names("group first", "idle_members", &["2 members and only 1 partition"])?;
    newcomer.leave()?;
    leader.leave()?;
    cli.run("group reset-offsets --yes first --topic input --partition 0 --to 2")?;
    cli.names("group first", "no_members", &["lag of 1 readable record."]).map(drop)
}

#[test]
fn offsets_out_of_range_and_throttled_clients() -> Result<()> {
    let node = members::start(&SETTINGS)?;
    let (cli, mut client) = (Cli::of(&node), node.client()?);
    // The commands must carry this name through a shell, and past the parser of flags.
    let (name, subject) = ("--yes '$(exit 9)\n", r#"group -- $'--yes \'$(exit 9)\n'"#);
    ensure!(members::commit(&mut client, name, INPUT, "")? == E::None);
    let beyond = cli.names(subject, "offset_out_of_range", &["beyond the end of input-0"])?;
    cli.follow(&beyond, 0)?;
    cli.clears(subject, "offset_out_of_range")?;
    write(&mut client, INPUT, &[b"a", b"b", b"c"])?;
    cli.run("topic delete-records --yes input -p 0 --before 2")?;
    let before = cli.names(
        subject,
        "offset_out_of_range",
        &["before the start of input-0", "at 0; the log starts at 2"],
    )?;
    cli.follow(&before, 0)?;
    ensure!(cli.clears(subject, "offset_out_of_range")?.contains("lag of 1 readable record"));
    let text = cli.run(&format!("explain {}", subject.replacen(' ', " --stuck-after 0 ", 1)))?;
    ensure!(
        text.starts_with(r"Group --yes '$(exit 9)\n has no members")
            && text.contains("\nwarning: no_members\n"),
        "{text}"
    );

    cli.run("quota set --client semel-tests --produce 100000 --consume 100000")?;
    let _member = Member::joined(&node, Protocol::Consumer, "slow", "m")?;
    let producer = client.init_transactions("bulk")?;
    open_transaction(&mut client, "bulk", producer, INPUT, 0)?;
    write(&mut client, INPUT, &[&[0; 60_000]])?;
    let words = ["Client semel-tests at 127.0.0.1 is throttled by its producer_byte_rate of 100000 "];
    cli.names("txn bulk", "throttled", &words)?;
    cli.names("group slow", "throttled", &words)?;
    ensure!(cli.clears("topic changelog", "throttled")?.starts_with("Nothing blocks"));
    cli.follow(&cli.names("topic input", "throttled", &words)?, 0)?;
    cli.names("topic input", "throttled", &["producer_byte_rate of 200000 "])?;
    cli.run("--client-id semel-tests consume input --from 3 --count 2 --isolation uncommitted")?;
    cli.names("group slow", "throttled", &["consumer_byte_rate of 100000 "])?;
    cli.run("quota unset --client semel-tests")?;
    cli.clears("topic input", "throttled").map(drop)
}

#[test]
fn denials_are_named_to_who_may_see_them() -> Result<()> {
    let mut secured = Secured::start(&[("sasl.enabled.mechanisms", "SCRAM-SHA-256,SCRAM-SHA-512")])?;
    let Nodes::One(node) = &secured.nodes else { anyhow::bail!("one node was started") };
    let (server, secret) = (node.addresses().grpc, node.scratch().join("secret").display().to_string());
    std::fs::write(&secret, NODE_SECRET)?;
    let admin = Cli(server, format!("--node-secret-file {secret}"));
    let as_user = |user: &str| Cli(server, format!("--user {user} --password-file {secret}"));
    for user in ["alice", "bob"] {
        admin.run(&format!("user set {user} --password-file {secret}"))?;
    }
    // Replaces only SCRAM-SHA-256, and before alice connects: a change of her password would close the connection.
    secured.add_users(&["alice"])?;
    admin.run("topic create orders -p 1")?;
    secured.grant("alice", &["DESCRIBE topic:orders"])?;
    secured.grant("bob", &["DESCRIBE topic:orders"])?;
    let mut alice = secured.client("alice")?;
    ensure!(write(&mut alice, "orders", &[b"x"])? == E::TopicAuthorizationFailed);
    ensure!(members::commit(&mut alice, "billing", "orders", "")? == E::GroupAuthorizationFailed);
    ensure!(alice.init_transactions("till").is_err());

    let words = ["User:alice is denied WRITE on topic orders.", "1 request from 127.0.0.1"];
    as_user("alice").names("topic orders", "denied", &words)?;
    ensure!(as_user("bob").explain("topic orders")?["findings"] == json!([]));
    let refused = as_user("bob").shell("semel explain group billing")?;
    ensure!(refused.code == Some(1) && refused.stderr.contains("GROUP_AUTHORIZATION_FAILED"), "{refused:?}");
    admin.follow(&admin.names("topic orders", "denied", &words)?, 1)?;
    admin.clears("topic orders", "denied")?;
    admin.names("group billing", "denied", &["User:alice is denied READ on group billing."])?;
    admin.follow(
        &admin.names("txn till", "denied", &["User:alice is denied WRITE on transactional id till."])?,
        1,
    )?;

    // Looking at a queue without the right to its jobs leaves no denial, which would be reported as its cause.
    admin.run("queue create mail --topic orders")?;
    admin.shell("echo x | semel produce orders")?.ok()?;
    secured.grant("bob", &["DESCRIBE group:mail"])?;
    as_user("bob").names("queue mail", "no_workers", &[])?;
    let queue = as_user("bob").explain("queue mail")?;
    ensure!(
        findings(&queue, "denied").count() == 0 && queue["gaps"].to_string().contains("you need READ"),
        "{queue}"
    );

    ensure!(write(&mut alice, "orders", &[&vec![0; 2 << 20]])? == E::MessageTooLarge);
    admin.names("topic orders", "writes_refused", &["of user alice"])?;
    as_user("alice").names("topic orders", "writes_refused", &["MESSAGE_TOO_LARGE"])?;
    let partial = as_user("bob").explain("topic orders")?.to_string();
    ensure!(
        !partial.contains("alice")
            && partial.contains("It is not known")
            && partial.contains("DESCRIBE on the cluster"),
        "{partial}"
    );

    // Bob cannot see this live transaction at its coordinator, and must not be told that it hangs.
    let producer = wait::until("alice's new right", LIMIT, || Ok(alice.init_transactions("till").ok()))?;
    open_transaction(&mut alice, "till", producer, "orders", 0)?;
    secured.grant("bob", &["READ topic:orders"])?;
    let hidden = as_user("bob").names(
        "topic orders",
        "open_transaction",
        &[&format!("of producer {}", producer.id)],
    )?;
    ensure!(!hidden.to_string().contains("till") && !hidden.to_string().contains("abort"), "{hidden}");
    Ok(())
}

#[test]
fn partitions_without_a_leader_or_under_their_minimum() -> Result<()> {
    let one_replica = [("offsets.topic.replication.factor", "1"), ("offsets.topic.num.partitions", "1")];
    let mut cluster = Cluster::of(1, 2, &one_replica)?;
    let cli = Cli(cluster.grpc_of(0), String::new());
    cli.run("topic create lone --assign 0=2")?;
    cli.run("topic create strict --assign 0=1,2 --set min.insync.replicas=2")?;
    cluster.await_in_sync("strict", 2)?;
    // This cluster has no coordinators, which is noted after a few seconds.
    let healthy = cli.explain("topic strict")?;
    let is_that_note = |one: &Value| one["cause"] == "no_coordinator" && one["severity"] == "note";
    ensure!(healthy["findings"].as_array().is_some_and(|all| all.iter().all(is_that_note)), "{healthy:#}");
    cluster.kill_broker(1)?;
    cli.names(
        "topic lone",
        "no_leader",
        &["no leader for lone-0", "out of service: broker 2", "Bring broker 2 back"],
    )?;
    let short = cli.names(
        "topic strict",
        "under_min_isr",
        &["strict-0", "1 of the 2 needed", "out of service: broker 2"],
    )?;
    cli.follow(&short, 1)?;
    cli.names("topic strict", "under_replicated", &["strict-0"])?;
    ensure!(write(&mut Client::open(cluster.kafka_of(0))?, "strict", &[b"x"])? == E::None);
    Ok(())
}

#[test]
fn long_a_leader_that_is_gone_and_that_no_controller_replaces() -> Result<()> {
    let mut cluster = Cluster::of(1, 2, &[])?;
    let cli = Cli(cluster.grpc_of(0), String::new());
    cli.run("topic create lone --assign 0=2")?;
    cluster.await_in_sync("lone", 1)?;
    cli.clears("topic lone", "leader_unavailable")?;
    cluster.kill_controller(0)?;
    cluster.kill_broker(1)?;
    cli.names("topic lone", "leader_unavailable", &["lone-0: broker 2 leads it"]).map(drop)
}

#[test]
fn long_a_marker_that_cannot_be_written_and_a_group_without_a_coordinator() -> Result<()> {
    let settings = [("offsets.topic.num.partitions", "1"), ("transaction.state.log.num.partitions", "1")];
    let mut cluster = Cluster::of(1, 4, &settings)?;
    cluster.add(Kind::Transaction)?;
    let (cli, mut client) = (Cli(cluster.grpc_of(0), String::new()), Client::open(cluster.kafka_of(0))?);
    let producer = client.init_transactions("till")?;
    // The internal topic keeps its minimum without any one broker.
    cli.run("topic create lone --assign 0=4")?;
    cluster.await_in_sync("lone", 1)?;
    open_transaction(&mut Client::open(cluster.kafka_of(3))?, "till", producer, "lone", 0)?;
    cluster.kill_broker(3)?;
    ensure!(end(&mut client, "till", producer, true)? == E::None);
    cli.names("txn till", "markers_pending", &["is committed", "written to lone-0"])?;
    cli.names("txn till", "no_leader", &["lone-0"])?;
    for number in cluster.running(Kind::Group) {
        cluster.kill(number)?;
    }
    cli.names("group billing", "no_coordinator", &["group billing"]).map(drop)
}
