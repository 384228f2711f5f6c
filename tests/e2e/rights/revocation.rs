//! Streams, sessions and waiting fetches that were opened with a right that is then taken away.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use semel_kafka_wire::{ErrorCode, messages as m};
use semel_tests::wire::LIMIT;
use semel_tests::{requests, wait};
use serde_json::{Value, json};

use super::calls::outcome;
use super::fixture::{create_topic, write};
use super::grpc::Call;
use super::secured::Secured;

const DENIED: &str = "TOPIC_AUTHORIZATION_FAILED";
const LATE: &str = "after-the-revocation";

fn start(rights: &[&str]) -> Result<Secured> {
    let mut secured = Secured::start(&[])?;
    secured.add_users(&["alice"])?;
    secured.grant("alice", rights)?;
    create_topic(&mut secured.admin, "orders")?;
    Ok(secured)
}

/// Returns once the broker refuses new requests.
fn revoke(secured: &mut Secured) -> Result<()> {
    secured.revoke("alice", "orders")?;
    let mut alice = secured.client("alice")?;
    wait::until("the revocation", LIMIT, || Ok(alice.latest("orders", 0, 0).err().map(drop)))
}

fn fetch(offset: i64, max_wait_ms: i32, session_epoch: i32) -> m::FetchRequest {
    m::FetchRequest {
        max_wait_ms,
        min_bytes: 1,
        session_epoch,
        ..requests::fetch("orders", 0, offset, 1 << 20)
    }
}

#[test]
fn semel_gives_no_reader_or_writer_more_after_a_revocation() -> Result<()> {
    let mut secured = start(&["READ topic:orders", "WRITE topic:orders"])?;
    let (broker, alice) = (secured.broker()?, secured.identity("alice")?);
    let produce = json!({"request": {"topic": "orders", "records": {"records": [{"value": "early"}]}}});
    let mut producing = broker.start(&alice, "LogService/ProduceStream", &produce)?;
    ensure!(outcome(producing.receive())?.0.is_empty());
    let mut fetching = broker.start(&alice, "LogService/Fetch", &json!({"topic": "orders"}))?;
    let mut fetching_many =
        broker.start(&alice, "LogService/FetchMany", &json!({"request": {"topic": "orders"}}))?;
    for call in [&mut fetching, &mut fetching_many] {
        ensure!(outcome(call.receive())?.1.contains("early"));
    }
    fetching_many
        .send(&json!({"number": 1, "wait_ms": 20_000, "request": {"topic": "orders", "offset": 1}}))?;
    let (mut polling, mut in_session) = (secured.client("alice")?, secured.client("alice")?);
    polling.send(12, fetch(1, 20_000, -1))?;
    let session_id = in_session.ask(12, fetch(1, 100, 0))?.session_id;
    ensure!(session_id != 0, "no fetch session");

    revoke(&mut secured)?;
    write(&mut secured.admin, "orders", LATE)?;
    producing.send(&produce)?;
    for (name, call) in
        [("ProduceStream", &mut producing), ("Fetch", &mut fetching), ("FetchMany", &mut fetching_many)]
    {
        let errors = wait::until(format!("the refusal of {name}"), LIMIT, || {
            let (errors, response) = outcome(call.receive())?;
            ensure!(!response.contains(LATE), "{name}: {response}");
            Ok((!errors.is_empty()).then_some(errors))
        })?;
        ensure!(errors == [DENIED], "{name}: {errors:?}");
    }
    let incremental = m::FetchRequest { session_id, topics: Vec::new(), ..fetch(1, 100, 1) };
    for response in [polling.receive::<m::FetchRequest>(12)?, in_session.ask(12, incremental)?] {
        let codes: Vec<_> =
            response.responses.iter().flat_map(|topic| &topic.partitions).map(|one| one.error_code).collect();
        let text = format!("{response:?}");
        ensure!(codes == [ErrorCode::TopicAuthorizationFailed] && !text.contains(LATE), "{text}");
    }
    ensure!(secured.admin.latest("orders", 0, 0)? == 2, "the refused record was stored");
    Ok(())
}

/// The topics that a client of `WatchCluster` knows, by id.
struct View {
    call: Call,
    topics: BTreeMap<String, Value>,
}

impl View {
    /// Follows the stream until it knows this topic, and gives the names of all that it knows then.
    fn until(&mut self, name: &str) -> Result<Vec<String>> {
        while !self.topics.values().any(|topic| topic["name"] == name) {
            let update = self.call.receive()?;
            let list = |field: &str| update[field].as_array().cloned().unwrap_or_default();
            let (is_full, deleted) = (update["full"] == 1, list("deleted_topic_ids"));
            self.topics.retain(|_, topic| !is_full && !deleted.contains(&topic["topic_id"]));
            self.topics
                .extend(list("topics").into_iter().map(|topic| (topic["topic_id"].to_string(), topic)));
        }
        let mut names: Vec<_> =
            self.topics.values().filter_map(|topic| topic["name"].as_str().map(str::to_owned)).collect();
        names.sort();
        Ok(names)
    }
}

#[test]
fn semel_shows_a_watcher_the_topics_that_it_may_describe_now() -> Result<()> {
    let mut secured = start(&["DESCRIBE topic:orders", "DESCRIBE topic:later"])?;
    create_topic(&mut secured.admin, "hidden")?;
    let call =
        secured.broker()?.start(&secured.identity("alice")?, "ClusterService/WatchCluster", &json!({}))?;
    let mut view = View { call, topics: BTreeMap::new() };
    ensure!(view.until("orders")? == ["orders"]);
    revoke(&mut secured)?;
    for name in ["hidden-too", "later"] {
        create_topic(&mut secured.admin, name)?;
    }
    let known = view.until("later")?;
    ensure!(known == ["later"], "{known:?}");
    secured.grant("alice", &["READ topic:hidden"])?;
    let known = view.until("hidden")?;
    ensure!(known == ["hidden", "later"], "{known:?}");
    Ok(())
}
