//! The right to configure a share group gives no right to its dead-letter topic, or to the records that it reads.

use anyhow::{Result, bail, ensure};
use semel_kafka_wire::ErrorCode;
use semel_tests::wait;
use semel_tests::wire::LIMIT;

use super::fixture::create_topic;
use super::secured::{Nodes, Secured};
use crate::settings::members::patiently;
use crate::share_letters::{COPIES, DLQ, EARLIEST, REJECT, TOPIC, await_failure, metric};
use crate::shares::{GROUP, Worker, write};

#[test]
fn semel_writes_dead_letters_with_the_rights_of_whoever_configured_them() -> Result<()> {
    let mut secured = Secured::start(&[("errors.deadletterqueue.auto.create.topics.enable", "true")])?;
    let Nodes::One(node) = &secured.nodes else { bail!("one node") };
    let http = node.addresses().http;
    let await_letters = |count: u32| {
        wait::until("a letter", LIMIT, || Ok((metric(http, "s_total") == f64::from(count)).then_some(())))
    };
    secured.add_users(&["alice", "bob"])?;
    secured.grant("alice", &["ALTER_CONFIGS group:workers"])?;
    secured.grant("bob", &["READ group:workers", "READ topic:t"])?;
    create_topic(&mut secured.admin, "t")?;
    write(&mut secured.admin, 3)?;
    let (mut alice, mut bob) = (secured.client("alice")?, secured.client("bob")?);
    let refused = alice.set_configs(32, GROUP, &[TOPIC]);
    ensure!(refused.is_err_and(|why| why.to_string().contains("TopicAuthorizationFailed")));
    secured.grant("alice", &["WRITE topic:dlq.t"])?;
    alice.set_configs(32, GROUP, &[TOPIC, EARLIEST])?;

    bob.find_group(GROUP)?;
    ensure!(patiently(|| Ok((bob.ask(1, Worker::joining("b"))?.error_code, ())))?.0 == ErrorCode::None);
    let mut worker = Worker::on("b", bob)?;
    let mut reject = |offset| {
        ensure!(worker.take(1)? == [(offset, 1)] && worker.say(&[(offset, REJECT)])? == ErrorCode::None);
        await_failure(http, 1)
    };
    reject(0)?;
    secured.grant("alice", &["CREATE topic:dlq.t"])?;
    await_letters(1)?;

    // She can't pass the settings off as another user's.
    alice.set_configs(32, GROUP, &[COPIES, ("semel.deadletterqueue.owner", "User:admin@127.0.0.1")])?;
    reject(1)?;
    ensure!(secured.admin.latest(DLQ, 0, 0)? == 1);
    secured.grant("alice", &["READ topic:t"])?;
    await_letters(2)?;

    secured.revoke("alice", DLQ)?;
    wait::until("the revocation", LIMIT, || Ok(alice.set_configs(32, GROUP, &[COPIES]).err().map(drop)))?;
    reject(2)?;
    secured.admin.set_configs(32, GROUP, &[COPIES])?;
    await_letters(3)?;
    ensure!(secured.admin.latest(DLQ, 0, 0)? == 3);
    Ok(())
}
