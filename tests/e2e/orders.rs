//! An order is stored, its service is killed before it confirms it, and the next service sends it again: `semel demo orders`, and
//! the same with Kafka's clients as they are.
//!
//! The services in `tests/clients` take steps as arguments. A record is written `KEY=VALUE` or `KEY=VALUE@EXPECTED_OFFSET`, where
//! the idempotency key `-` is none.
//!
//! | step | does | prints |
//! |---|---|---|
//! | `send TOPIC RECORD...` | sends one batch | `stored RECORD OFFSET` or `refused RECORD ERROR` for each; `waiting RECORD` after a second |
//! | `unconfirmed TOPIC RECORD...` | the same | no outcome |
//! | `read TOPIC` | reads partition 0 | `read OFFSET:VALUE...` |
//! | `stall` | waits to be killed | |

use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use semel_client::{ProducerRecord, TransactionalConfig};
use semel_tests::node::{Process, binary};
use semel_tests::{tools, wait};

use crate::send_once::Stage;

const LIMIT: Duration = Duration::from_secs(120);

#[test]
fn the_demo_counts_duplicates_without_keys_and_none_with_them() -> Result<()> {
    let mut command = Command::new(binary("semel")?);
    command.args(["demo", "orders", "--orders", "12", "--kills", "3", "--output", "json"]);
    let counts: serde_json::Value = serde_json::from_str(&tools::run(command, None, LIMIT)?.ok()?)?;
    let expected = serde_json::json!({
        "result": "once", "orders": 12, "kills": 3, "duplicates_without_keys": 3, "duplicates_with_keys": 0,
        "recognised": 3, "lost": 0,
    });
    ensure!(counts == expected, "{counts}");
    Ok(())
}

#[test]
fn java_stores_an_order_once() -> Result<()> {
    let source = tools::root().join("tests/clients/java/Orders.java");
    let source = source.to_str().context("a UTF-8 path")?;
    Service { command: &|| tools::kafka_tool(source, &[]), tells_the_name: true }.check()
}

#[test]
fn python_on_librdkafka_stores_an_order_once() -> Result<()> {
    let command = || {
        let mut command = Command::new(tools::root().join(".tools/clients/bin/python"));
        command.arg("-u").arg(tools::root().join("tests/clients/python/orders.py"));
        command
    };
    Service { command: &command, tells_the_name: false }.check()
}

#[test]
fn go_stores_an_order_once() -> Result<()> {
    Service { command: &|| tools::go_client(&["orders"]), tells_the_name: false }.check()
}

struct Service<'a> {
    command: &'a dyn Fn() -> Command,
    /// Whether the client passes the broker's message on, and not only the error code.
    tells_the_name: bool,
}

impl Service<'_> {
    fn check(&self) -> Result<()> {
        let stage = Stage::start()?;
        stage.create("plain", 1, false)?;
        stage.create("keyed", 1, true)?;
        stage.create("holes", 1, true)?;
        self.is_killed_before_it_confirms(&stage)?;

        let mut other =
            stage.block_on(stage.client.transactional("other", TransactionalConfig::default()))?;
        let open = stage.block_on(async {
            let transaction = other.begin().await?;
            transaction.send_once("p", ProducerRecord::to("keyed").key("p").value("p")).await?.await?;
            anyhow::Ok(transaction)
        })?;
        let steps = [
            ["send plain -=123 -=124", "send keyed o123=123 o124=124", "read plain"].as_slice(),
            &["send holes a=a b=b c=c", "send holes b=b d=d d=d c=c", "send holes a=a"],
            &["send holes a=other n=n", "send holes =empty", "send holes -=late@3", "send holes -=e@8 n=n"],
            &["read holes", "send keyed p=p"],
        ];
        let mut service = self.start(&stage, &steps.concat())?;

        expect(
            &mut service,
            &["stored -=123 2", "stored -=124 3", "stored o123=123 3", "stored o124=124 4"],
        )?;
        expect(&mut service, &["read 0:122 1:123 2:123 3:124"])?;

        // A Kafka client is told the offset of the hole, as if the record were there.
        expect(&mut service, &["stored a=a 0", "stored b=b 1", "stored c=c 2"])?;
        expect(
            &mut service,
            &["stored b=b 3", "stored d=d 4", "stored d=d 5", "stored c=c 6", "stored a=a 7"],
        )?;
        self.expect_refusal(&mut service, "a=other", "IDEMPOTENCY_KEY_REUSED")?;
        ensure!(outcome(&mut service)?.starts_with("refused n=n "), "a batch is refused as a whole");
        self.expect_refusal(&mut service, "=empty", "IDEMPOTENCY_KEY_INVALID")?;
        self.expect_refusal(&mut service, "-=late@3", "UNEXPECTED_OFFSET")?;
        expect(&mut service, &["stored -=e@8 8", "stored n=n 9", "read 0:a 1:b 2:c 4:d 8:e 9:n"])?;

        // The client tries again by itself while the key is in another's transaction. The abort frees it.
        let line = service
            .line("the key to be pending", LIMIT, |line| line.contains(" p=p").then(|| line.to_owned()))?;
        ensure!(line == "waiting p=p", "{line}");
        stage.block_on(open.abort())?;
        expect(&mut service, &["stored p=p 6"])?;
        ensure!(service.wait("its end", LIMIT)?.success(), "{}", service.tail());
        let stored = stage.values("keyed")?;
        ensure!(stored == ["122", "123", "124", "p"], "{stored:?}");
        Ok(())
    }

    fn is_killed_before_it_confirms(&self, stage: &Stage) -> Result<()> {
        let steps = [
            "send plain -=122",
            "send keyed o122=122",
            "unconfirmed plain -=123",
            "unconfirmed keyed o123=123",
            "stall",
        ];
        let mut service = self.start(stage, &steps)?;
        expect(&mut service, &["stored -=122 0", "stored o122=122 0"])?;
        wait::until("order 123 in the log", LIMIT, || Ok((stage.values("keyed")?.len() == 2).then_some(())))?;
        service.kill()
    }

    fn start(&self, stage: &Stage, steps: &[&str]) -> Result<Process> {
        let mut command = (self.command)();
        command.arg(stage.node.kafka().to_string()).args(steps);
        Process::spawn("the service", command, &stage.node.scratch().join("service.log"))
    }

    fn expect_refusal(&self, service: &mut Process, record: &str, name: &str) -> Result<()> {
        let line = outcome(service)?;
        let told = if self.tells_the_name { name } else { "INVALID_RECORD" };
        ensure!(line.starts_with(&format!("refused {record} ")) && line.contains(told), "{line}");
        Ok(())
    }
}

/// The next line that tells of a record's outcome or of a read.
fn outcome(service: &mut Process) -> Result<String> {
    let is_outcome =
        |line: &str| ["stored ", "refused ", "read ", "undecided "].iter().any(|word| line.starts_with(word));
    service.line("an outcome", LIMIT, |line| is_outcome(line).then(|| line.to_owned()))
}

fn expect(service: &mut Process, lines: &[&str]) -> Result<()> {
    for expected in lines {
        let line = outcome(service)?;
        ensure!(line == *expected, "{line:?} where {expected:?} belongs:\n{}", service.tail());
    }
    Ok(())
}
