//! The table of Kafka's requests, and what a regular expression may match.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use anyhow::{Context as _, Result, ensure};
use semel_kafka_wire::{ApiKey, ErrorCode, Request, messages as m};
use semel_tests::typed::{Client, is_early};
use semel_tests::wait;
use semel_tests::wire::LIMIT;

use super::fixture::{self, Fixture};
use super::requests::requests;
use super::secured::Secured;
use super::table::{Case, OPERATIONS, Table};

/// These come before there is a principal; every case's login sends them.
const LOGIN: [ApiKey; 2] = [ApiKey::SaslHandshake, ApiKey::SaslAuthenticate];

#[test]
fn every_request_needs_its_rights() -> Result<()> {
    judge(Secured::start(&[])?)
}

#[test]
fn semel_in_separate_roles_asks_the_same_of_requests() -> Result<()> {
    judge(Secured::start_separate()?)
}

fn judge(mut secured: Secured) -> Result<()> {
    let table = Table::read("kafka.txt")?;
    let mut served = BTreeMap::new();
    for api in secured.admin.ask(0, m::ApiVersionsRequest::default())?.api_keys {
        let known =
            ApiKey::from_code(api.api_key).and_then(|key| Some((key, semel_kafka_wire::versions(key)?)));
        let has_case = |key: ApiKey| {
            LOGIN.contains(&key) || table.cases.iter().any(|case| case.name == format!("{key:?}"))
        };
        ensure!(
            secured.is_peer() || known.as_ref().is_some_and(|(key, _)| has_case(*key)),
            "kafka.txt has no case of {api:?}"
        );
        if let Some((key, versions)) = known {
            let versions = api.min_version.max(*versions.start())..=api.max_version.min(*versions.end());
            served.insert(format!("{key:?}"), (key, versions));
        }
    }
    let mut clients = BTreeMap::new();
    table.run(&mut secured, &mut |secured, fixture, case, user, is_granted| {
        let (key, versions) = served.get(&case.name).context("it is not served")?;
        let mut outcomes: Vec<(i16, String)> = Vec::new();
        for version in chosen(case, versions, is_granted)? {
            let mut client = clients.remove(user).map_or_else(|| secured.client(user), Ok)?;
            let outcome = match send(&mut client, fixture, case, *key, version) {
                Err(error) if error.downcast_ref::<std::io::Error>().is_some_and(is_closed) => {
                    "closed".to_owned()
                }
                outcome => {
                    clients.insert(user.to_owned(), client);
                    outcome.with_context(|| format!("version {version}"))?
                }
            };
            if outcomes.last().is_none_or(|(_, last)| *last != outcome) {
                outcomes.push((version, outcome));
            }
        }
        let first = outcomes.first().context("no version is served")?.1.clone();
        Ok(outcomes[1..]
            .iter()
            .fold(first, |text, (version, outcome)| format!("{text}; v{version}: {outcome}")))
    })
}

fn is_closed(error: &std::io::Error) -> bool {
    matches!(error.kind(), std::io::ErrorKind::UnexpectedEof | std::io::ErrorKind::ConnectionReset)
}

fn chosen(case: &Case, served: &RangeInclusive<i16>, is_granted: bool) -> Result<RangeInclusive<i16>> {
    let first = case.value("from").map_or(Ok(*served.start()), str::parse)?;
    let last = case.value("to").map_or(Ok(*served.end()), str::parse)?;
    Ok(if is_granted && case.has("once") { last..=last } else { first..=last })
}

fn send(client: &mut Client, fixture: &Fixture, case: &Case, key: ApiKey, version: i16) -> Result<String> {
    let mut requests = requests(fixture, case, key, version)?;
    let mut request = requests.pop().context("a request")?;
    if case.value("of") == Some("loggers") {
        let no_topics = m::MetadataRequest { topics: Some(Vec::new()), ..Default::default() };
        let broker = client.ask(1, no_topics)?.brokers[0].node_id.to_string();
        match &mut request {
            Request::DescribeConfigs(request) => request.resources[0].resource_name = broker.into(),
            Request::IncrementalAlterConfigs(request) => request.resources[0].resource_name = broker.into(),
            _ => {}
        }
    }
    for earlier in &requests {
        settled(client, version, earlier)?;
    }
    let response = settled(client, version, &request)?;
    let mut words = codes(&response);
    let topic_id = format!("{:#?}", fixture.topic_id(case.topic()));
    words.extend(fixture::disclosed(case, &topic_id, &format!("{request:#?}"), &response));
    words.extend(operations(&response));
    words.dedup();
    Ok(if words.is_empty() { "ok".to_owned() } else { words.join(" ") })
}

/// The response as `{:#?}` prints it, once the coordinators are ready for the request.
pub(super) fn settled(client: &mut Client, version: i16, request: &Request) -> Result<String> {
    wait::until("a coordinator that is ready", LIMIT, || {
        let response = format!("{:#?}", client.call(version, request)?);
        let is_settled = !errors(&response).any(|(_, code)| is_early(code));
        Ok(is_settled.then_some(response))
    })
}

/// Each error code of a response, behind a dot for each list that it lies in.
pub(super) fn codes(response: &str) -> Vec<String> {
    let mut codes: Vec<_> = errors(response).map(|(place, code)| format!("{place}{}", code.name())).collect();
    codes.dedup();
    codes
}

fn errors(response: &str) -> impl Iterator<Item = (String, ErrorCode)> {
    fields(response, "error_code").filter(|(_, value)| *value != "None").map(|(name, value)| {
        let mut place = ".".repeat((name.len() - name.trim_start().len()) / 8 - 1);
        if name.ends_with("topic_config_error_code") {
            place.push_str("configs:");
        }
        let code = ErrorCode::ALL.iter().find(|code| format!("{code:?}") == value);
        (place, *code.expect("an error code"))
    })
}

fn operations(response: &str) -> impl Iterator<Item = String> {
    let filled = fields(response, "authorized_operations").filter_map(|(_, value)| value.parse::<u32>().ok());
    filled.map(|bits| {
        let names: Vec<_> = (0..32)
            .filter(|bit| bits >> bit & 1 == 1)
            .map(|bit| *OPERATIONS.get(bit).unwrap_or(&"?"))
            .collect();
        format!("may({})", names.join(","))
    })
}

/// The indented names and the values of the fields whose names end so.
fn fields<'a>(response: &'a str, suffix: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
    response.lines().filter_map(move |line| {
        let (name, value) = line.split_once(": ").filter(|(name, _)| name.ends_with(suffix))?;
        Some((name, value.trim_end_matches(',')))
    })
}

#[test]
fn a_regular_expression_matches_only_topics_that_the_member_may_describe() -> Result<()> {
    let mut secured = Secured::start(&[])?;
    secured.add_users(&["alice"])?;
    secured.grant("alice", &["READ group:matchers", "DESCRIBE topic:match-open"])?;
    fixture::create_topic(&mut secured.admin, "match-hidden")?;
    let open = fixture::create_topic(&mut secured.admin, "match-open")?;
    let mut alice = secured.client("alice")?;
    alice.find_group("matchers")?;
    let mut request = m::ConsumerGroupHeartbeatRequest {
        group_id: "matchers".into(),
        member_id: "member".into(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_regex: Some("match-.*".into()),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    let assigned = wait::until("an assignment", LIMIT, || {
        let response = alice.ask(1, request.clone())?;
        ensure!(response.error_code.is_none() || is_early(response.error_code), "{response:?}");
        request.member_epoch = response.member_epoch;
        Ok(response
            .assignment
            .map(|assignment| assignment.topic_partitions)
            .filter(|topics| !topics.is_empty()))
    })?;
    ensure!(assigned.iter().map(|topic| topic.topic_id).eq([open]), "{assigned:?}");
    Ok(())
}
