//! `semel dlq` among tenants: the rights that it needs, and the headers that it believes.

use std::{fs, process::Command, thread};

use anyhow::{Result, bail, ensure};
use semel_kafka_wire::ErrorCode;
use semel_kafka_wire::messages::ShareGroupHeartbeatRequest;
use semel_tests::programs::Programs;
use semel_tests::tools::{self, Output};
use semel_tests::wait;
use semel_tests::wire::LIMIT;
use serde_json::{Value, json};
use tempfile::{NamedTempFile, TempDir};

use super::login::NODE_SECRET;
use super::secured::{Nodes, Secured};
use crate::settings::members::patiently;
use crate::shares::Worker;

const OPERATOR: &str = "operator";

/// The tenant `a` owns the names that begin with `a-`. The user `old` has its topics, and the names that earlier releases replay under.
struct Tenants {
    server: String,
    files: TempDir,
}

impl Tenants {
    fn start() -> Result<(Secured, Self)> {
        let secured = Secured::start(&[("sasl.enabled.mechanisms", "SCRAM-SHA-256,SCRAM-SHA-512")])?;
        let Nodes::One(node) = &secured.nodes else { bail!("one node") };
        let tenants = Self { server: node.addresses().grpc.to_string(), files: TempDir::new()? };
        fs::write(tenants.files.path().join("secret"), NODE_SECRET)?;
        fs::write(tenants.files.path().join("password"), "pencil")?;
        for words in [
            "user set a --password-file password",
            "user set old --password-file password",
            "acl add a all --topic a- --prefixed",
            "acl add a all --group a- --prefixed",
            "acl add a all --transactional-id a- --prefixed",
            "acl add old read --topic a-dead",
            "acl add old write --topic a-in",
            "acl add old read --group semel-dlq",
            "acl add old write --transactional-id semel-dlq-a-dead",
            "topic create a-in --partitions 1",
            "topic create a-dead --partitions 1",
            "topic create b-in --partitions 1",
        ] {
            tenants.run(OPERATOR, words)?.ok()?;
        }
        Ok((secured, tenants))
    }

    fn command(&self, user: &str, words: &str) -> Result<Command> {
        let mut command = Programs::default().command("semel")?;
        command.current_dir(&self.files).args(["--server", &self.server]);
        match user {
            OPERATOR => command.args(["--node-secret-file", "secret"]),
            user => command.args(["--user", user, "--password-file", "password"]),
        };
        command.args(words.split(' '));
        Ok(command)
    }

    fn run(&self, user: &str, words: &str) -> Result<Output> {
        tools::run(self.command(user, words)?, None, LIMIT)
    }

    fn produce(&self, topic: &str, records: impl IntoIterator<Item = Value>) -> Result<()> {
        let file = NamedTempFile::new()?;
        fs::write(&file, records.into_iter().map(|record| record.to_string() + "\n").collect::<String>())?;
        let command = self.command(OPERATOR, &format!("produce {topic} --json"))?;
        tools::run(command, Some(file.path()), LIMIT)?.ok().map(drop)
    }

    /// The exit code, and how many were replayed.
    fn replay(&self, user: &str, flags: &str) -> Result<(i32, i64)> {
        let output = self.run(user, format!("dlq replay a-dead --output json {flags}").trim_end())?;
        let count =
            serde_json::from_str::<Value>(&output.stdout).ok().and_then(|done| done["put_back"].as_i64());
        output.code.zip(count).ok_or_else(|| anyhow::anyhow!("{user}: {}", output.stderr))
    }

    fn count(&self, topic: &str) -> Result<usize> {
        let words = format!("consume {topic} --from earliest --exit-at-end --isolation committed");
        Ok(self.run(OPERATOR, &words)?.ok()?.lines().count())
    }
}

fn letter(topic: &str, partition: i32, offset: i64, value: &str) -> Value {
    let headers =
        [("topic", topic.to_owned()), ("partition", partition.to_string()), ("offset", offset.to_string())]
            .map(|(name, value)| json!({"key": format!("__dlq.errors.{name}"), "value": value}));
    json!({"value": value, "headers": headers})
}

#[test]
fn semel_replays_each_letter_once_under_either_pair_of_names() -> Result<()> {
    let (_secured, tenants) = Tenants::start()?;
    tenants.produce("a-dead", (0..60).map(|offset| letter("a-in", 0, offset, "v")))?;
    assert_eq!(tenants.replay("old", "--letter 0/1")?, (0, 1));
    let unchecked = tenants.run("old", "dlq replay a-dead --dry-run")?.stderr;
    ensure!(
        unchecked.contains("you may not describe") && unchecked.contains("DESCRIBE_CONFIGS"),
        "{unchecked}"
    );
    ensure!(tenants.run("a", "dlq show a-dead 0/1")?.ok()?.contains("replayed"));
    assert_eq!(tenants.replay("a", "--letter 0/1,0/3")?, (0, 1));
    assert_eq!(tenants.replay(OPERATOR, "--letter 0/1,0/3,0/5")?, (0, 1));
    assert_eq!(tenants.replay("old", "--letter 0/1,0/3,0/5")?, (0, 0));
    tenants.run("a", "dlq list a-dead")?.ok()?;
    // Earlier releases know only the shared group, and the id that a tenant has no ACL for.
    assert_eq!(tenants.replay("a", "--letter 0/7")?, (0, 1));
    ensure!(!tenants.run(OPERATOR, "txn list")?.ok()?.contains(":semel-dlq"));
    wait::until("the marker", LIMIT, || {
        Ok(tenants.run(OPERATOR, "group delete --yes a-dead:semel-dlq")?.ok().ok())
    })?;
    assert_eq!(tenants.replay("old", "--letter 0/7")?, (0, 0));

    // Either may give way.
    thread::scope(|scope| {
        scope.spawn(|| tenants.run("old", "dlq replay a-dead --at-once 1"));
        scope.spawn(|| tenants.run("a", "dlq replay a-dead --at-once 1"));
    });
    tenants.replay("a", "")?;
    wait::until("the last marker", LIMIT, || Ok((tenants.count("a-in")? >= 60).then_some(())))?;
    assert_eq!(tenants.count("a-in")?, 60);
    Ok(())
}

#[test]
fn no_tenant_can_block_or_see_the_replays_of_another() -> Result<()> {
    let (mut secured, tenants) = Tenants::start()?;
    secured.admin.find_group("semel-dlq")?;
    let join = || ShareGroupHeartbeatRequest { group_id: "semel-dlq".into(), ..Worker::joining("m") };
    ensure!(patiently(|| Ok((secured.admin.ask(1, join())?.error_code, ())))?.0 == ErrorCode::InvalidRequest);
    for user in ["a", OPERATOR] {
        tenants.produce("a-dead", [letter("a-in", 0, 0, "v")])?;
        assert_eq!(tenants.replay(user, "")?, (0, 1));
    }
    tenants.run(OPERATOR, "acl explain a write --transactional-id semel-dlq-a-dead")?.ok()?;

    secured.add_users(&["c"])?;
    secured.grant("c", &["DESCRIBE topic:a-dead", "READ topic:b-in"])?;
    let (coordinator, user) = (secured.coordinator("GROUP")?, secured.identity("c")?);
    let is_shown = |group: &str, topics: &[&str]| {
        let partitions: Value =
            topics.iter().map(|topic| json!({"topic": topic, "partitions": [0]})).collect();
        let request = json!({"group_id": group, "partitions": partitions});
        coordinator.ask(&user, "GroupService/FetchOffsets", &request).is_ok()
    };
    wait::until("c's rights at the coordinator", LIMIT, || {
        Ok(is_shown("semel-dlq", &["b-in"]).then_some(()))
    })?;
    ensure!(!is_shown("semel-dlq", &[]) && !is_shown("semel-dlq", &["b-in", "a-dead"]));
    ensure!(!is_shown("a-dead:semel-dlq", &["b-in"]) && !is_shown("semel-dlq-b-in", &["b-in"]));

    tenants.run(OPERATOR, "acl add c write --transactional-id semel-dlq- --prefixed")?.ok()?;
    let coordinator = secured.coordinator("TRANSACTION")?;
    let fence = |topic: &str| {
        let request = json!({"transactional_id": format!("semel-dlq-{topic}")});
        coordinator.ask(&user, "TransactionService/Init", &request)
    };
    wait::until("the new ACL", LIMIT, || Ok(fence("b-in").ok()))?;
    ensure!(fence("a-in").is_err());
    tenants.run(OPERATOR, "acl add a all --group se --prefixed")?.ok()?;
    tenants.run(OPERATOR, "acl add a all --transactional-id se --prefixed")?.ok()?;
    for words in ["group delete --yes semel-dlq", "txn describe semel-messaging.1.1.0"] {
        ensure!(tenants.run("a", words)?.stderr.contains("AUTHORIZATION_FAILED"), "{words}");
    }

    tenants.run(OPERATOR, "acl add a write --transactional-id semel-dlq-a-dead --deny")?.ok()?;
    wait::for_text("semel-dlq-a-dead", LIMIT, || Ok(tenants.run("a", "dlq replay a-dead")?.stderr))?;

    // `acl explain` must agree with what was enforced above.
    for (request, code, words) in [
        ("c write --transactional-id semel-dlq-b-in", 0, "by the rule"),
        ("c write --transactional-id semel-dlq-a-in", 1, "describe --topic a-in"),
        ("a delete --group semel-dlq", 1, "too short"),
        ("a describe --transactional-id semel-messaging.1.1.0", 1, "too short"),
        ("a write --transactional-id semel-dlq-a-dead", 1, "takes precedence"),
    ] {
        let explained = tenants.run(OPERATOR, &format!("acl explain {request}"))?;
        ensure!(explained.code == Some(code) && explained.stdout.contains(words), "{request}: {explained:?}");
    }
    Ok(())
}

#[test]
fn semel_replays_only_what_the_writers_of_the_letters_may_claim() -> Result<()> {
    let (_secured, tenants) = Tenants::start()?;
    tenants.produce("b-in", [json!({"value": "real"})])?;
    let claims = [(0, 0, "forged"), (7, 0, "real"), (0, 99, "real"), (0, i64::MAX, "real"), (0, 0, "real")];
    tenants.produce(
        "a-dead",
        claims.map(|(partition, offset, value)| letter("b-in", partition, offset, value)),
    )?;
    tenants.produce("a-dead", [letter("a-in", 0, 0, "own")])?;
    assert_eq!(tenants.replay(OPERATOR, "")?, (1, 1));
    let refusal = tenants.run(OPERATOR, "dlq replay a-dead")?.stderr;
    ensure!(refusal.contains("skipped 5") && refusal.contains("--to TOPIC"), "{refusal}");
    // The same holds for an operator who may not list ACLs.
    tenants.run(OPERATOR, "acl add old all --topic b-in")?.ok()?;
    assert_eq!(tenants.replay("old", "")?, (1, 0));
    assert_eq!(tenants.count("b-in")?, 1);

    // A consumer's true copy goes back.
    tenants.run(OPERATOR, "acl add a read --topic b-in")?.ok()?;
    assert_eq!(tenants.replay(OPERATOR, "")?, (1, 1));
    tenants.run(OPERATOR, "acl add a write --topic b-in")?.ok()?;
    assert_eq!(tenants.replay(OPERATOR, "--dry-run")?, (0, 4));
    tenants.run(OPERATOR, "acl add User:* write --topic a-dead --host 127.8.0.0/16")?.ok()?;
    assert_eq!(tenants.replay(OPERATOR, "")?, (1, 0));
    assert_eq!(tenants.replay(OPERATOR, "--from b-in --to b-in")?, (0, 4));
    Ok(())
}
