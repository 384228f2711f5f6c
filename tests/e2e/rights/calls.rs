//! The table of gRPC calls, and who may call at all.

use std::collections::BTreeMap;
use std::thread;

use anyhow::{Context as _, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use semel_kafka_wire::ErrorCode;
use semel_tests::typed::is_early;
use semel_tests::wait;
use semel_tests::wire::LIMIT;
use serde_json::{Value, json};
use tonic::Code;

use super::fixture::{self, Fixture};
use super::grpc::{self, Connection, Failure, Identity};
use super::login;
use super::secured::{ADMIN, Nodes, Secured};
use super::table::{Case, Table};

/// A public method as the table names it: only those of `semel.v1` lack their package. `None` for an internal one.
fn public(method: &str) -> Option<&str> {
    method.strip_prefix("semel.v1.").or_else(|| {
        [
            "semel.diagnosis.v1.",
            "semel.jobs.v1.",
            "semel.keys.v1.",
            "semel.mirror.v1.",
            "semel.reassign.v1.",
            "semel.recovery.v1.",
            "semel.storage.v1.",
            "semel.waves.v1.",
        ]
        .iter()
        .any(|package| method.starts_with(package))
        .then_some(method)
    })
}

#[test]
fn semel_asks_every_call_for_its_rights() -> Result<()> {
    judge(Secured::start(&[])?)
}

#[test]
fn semel_in_separate_roles_asks_the_same_of_calls() -> Result<()> {
    judge(Secured::start_separate()?)
}

/// Connections to the nodes that serve the public calls.
struct Servers {
    broker: Connection,
    groups: Connection,
    transactions: Connection,
}

impl Servers {
    fn of(&self, method: &str) -> &Connection {
        match method.split('/').next() {
            Some("GroupService" | "GroupInspectionService") => &self.groups,
            Some("TransactionService" | "TransactionInspectionService") => &self.transactions,
            _ => &self.broker,
        }
    }
}

fn judge(mut secured: Secured) -> Result<()> {
    let table = Table::read("grpc.txt")?;
    for method in grpc::methods().filter_map(public) {
        ensure!(table.cases.iter().any(|case| case.name == method), "grpc.txt has no case of {method}");
    }
    let (groups, transactions) = (secured.coordinator("GROUP")?, secured.coordinator("TRANSACTION")?);
    let servers = Servers { broker: secured.broker()?, groups, transactions };
    let mut identities = BTreeMap::new();
    table.run(&mut secured, &mut |secured, fixture, case, user, _| {
        if !identities.contains_key(user) {
            identities.insert(user.to_owned(), secured.identity(user)?);
        }
        send(servers.of(&case.name), &identities[user], fixture, case)
    })?;
    refuses_callers_without_a_login(&secured, &servers)?;
    keeps_internal_calls_to_nodes(&secured, servers)
}

fn send(server: &Connection, who: &Identity, fixture: &Fixture, case: &Case) -> Result<String> {
    let topic_id = fixture.topic_id(case.topic()).to_string();
    let producer = json!({"producer_id": fixture.producer.id, "producer_epoch": fixture.producer.epoch});
    let fillings = [
        ("$topic_id", topic_id.as_str()),
        ("$topic", case.topic()),
        ("$group", case.group()),
        ("$id", case.id()),
        ("$producer", &producer.to_string()),
        ("$batch", &json!({"base64": STANDARD.encode(fixture.transactional_batch())}).to_string()),
        ("$credential", &login::credential()),
    ];
    let request = fillings.iter().fold(case.body.clone(), |text, (name, value)| text.replace(name, value));
    let (mut words, response) = wait::until("a coordinator that is ready", LIMIT, || {
        let (errors, response) = outcome(server.ask(who, &case.name, &serde_json::from_str(&request)?))?;
        let is_settled = !errors.iter().any(|name| ErrorCode::from_name(name).is_some_and(is_early));
        Ok(is_settled.then_some((errors, response)))
    })?;
    words.extend(fixture::disclosed(case, &topic_id, &request, &response));
    Ok(if words.is_empty() { "ok".to_owned() } else { words.join(" ") })
}

/// The names of the errors in a call's status or response, and all that it says.
pub(crate) fn outcome(result: Result<Value>) -> Result<(Vec<String>, String)> {
    fn collect(value: &Value, names: &mut Vec<String>) {
        names.extend(value["error"]["name"].as_str().map(str::to_owned));
        let inner = value.as_object().into_iter().flat_map(|object| object.values());
        inner.chain(value.as_array().into_iter().flatten()).for_each(|inner| collect(inner, names));
    }
    match result {
        Ok(response) => {
            let mut names = Vec::new();
            collect(&response, &mut names);
            names.dedup();
            Ok((names, response.to_string()))
        }
        Err(error) => {
            let failure: Failure = error.downcast()?;
            let is_denial = failure.name.ends_with("_AUTHORIZATION_FAILED");
            ensure!(
                !failure.name.is_empty() && is_denial == (failure.code == Code::PermissionDenied),
                failure
            );
            Ok((vec![failure.name], failure.message))
        }
    }
}

/// The status of a call with an empty request.
fn status(server: &Connection, who: &Identity, method: &str) -> Result<Code> {
    match server.ask(who, method, &json!({})) {
        Ok(_) => Ok(Code::Ok),
        Err(error) => Ok(error.downcast::<Failure>().with_context(|| format!("{method} by {who:?}"))?.code),
    }
}

/// Each in a thread of its own, since a refusal is sent late.
fn check_each<T: Send>(
    items: impl IntoIterator<Item = T>,
    check: impl Fn(T) -> Result<()> + Sync,
) -> Result<()> {
    thread::scope(|scope| {
        let check = &check;
        let threads: Vec<_> = items.into_iter().map(|item| scope.spawn(move || check(item))).collect();
        threads.into_iter().try_for_each(|thread| thread.join().expect("a check does not panic"))
    })
}

fn refuses_callers_without_a_login(secured: &Secured, servers: &Servers) -> Result<()> {
    let impostor = Identity::Node(login::node_proof("another-clusters-secret"));
    let callers = [Identity::Unauthenticated, impostor, secured.identity("nobody")?];
    check_each(
        grpc::methods().filter_map(public).filter(|method| !method.ends_with("/Challenge")),
        |method| {
            for who in &callers {
                let code = status(servers.of(method), who, method)?;
                ensure!(code == Code::Unauthenticated, "{method} by {who:?}: {code:?}");
            }
            Ok(())
        },
    )
}

fn keeps_internal_calls_to_nodes(secured: &Secured, servers: Servers) -> Result<()> {
    let mut servers = vec![servers.broker, servers.groups, servers.transactions];
    if let Nodes::Separate(cluster) = &secured.nodes {
        servers.push(Connection::open(cluster.controller_address(0))?);
    }
    let callers = [secured.identity(ADMIN)?, Identity::Unauthenticated];
    let internal = grpc::methods().filter(|method| public(method).is_none());
    check_each(internal.flat_map(|method| callers.iter().map(move |who| (method, who))), |(method, who)| {
        let mut codes =
            servers.iter().map(|server| status(server, who, method)).collect::<Result<Vec<_>>>()?;
        codes.retain(|code| *code != Code::Unimplemented);
        let is_refusal = |code: &Code| matches!(code, Code::PermissionDenied | Code::Unauthenticated);
        ensure!(!codes.is_empty() && codes.iter().all(is_refusal), "{method} by {who:?}: {codes:?}");
        Ok(())
    })?;
    for server in &servers {
        server.ask(&Secured::node(), "semel.internal.v1.ProcessProbeService/ProbeProcess", &json!({}))?;
    }
    Ok(())
}
