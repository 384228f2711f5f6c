//! Every metric and label that a dashboard, an alert or the chart names is one that a node serves.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use semel_tests::batch::Batch;
use semel_tests::node::Dev;
use semel_tests::tools::{self, python_groups};
use semel_tests::wait;
use semel_tests::wire::{Conn, code};
use serde_json::Value;

const LIMIT: Duration = Duration::from_secs(60);
/// What Prometheus adds to each series, and `le` of histograms.
const ADDED: [&str; 5] = ["namespace", "pod", "instance", "job", "le"];
/// A node without logins, ACLs, dead letters, schemas, queues, mirrors and an object store has no series of these, so their labels are taken from its catalog.
const FROM_CATALOG: [&str; 9] = [
    "semel_broker_object_store_requests_total",
    "semel_broker_object_store_request_seconds",
    "semel_share_dead_letters_waiting",
    "semel_share_dead_letter_failures_total",
    "semel_kafka_logins_total",
    "semel_acl_denials_total",
    "semel_oauthbearer_jwks_keys",
    "semel_registry_requests_total",
    "semel_registry_request_seconds",
];

/// Labels by metric.
type Served = BTreeMap<String, BTreeSet<String>>;

fn scrape(http: SocketAddr) -> Result<Served> {
    let (_, text) = semel_tests::http::get(http, "/metrics")?;
    let mut served = Served::new();
    for line in text.lines().filter(|line| line.starts_with("semel_") || line.starts_with("process_")) {
        served.extend(named(line));
    }
    let (_, catalog) = semel_tests::http::get(http, "/metrics/catalog")?;
    for line in catalog.lines() {
        if let [name, kind, labels, _] = line.split('\t').collect::<Vec<_>>()[..]
            && (FROM_CATALOG.contains(&name)
                || ["semel_broker_mirror_", "semel_queue_"].iter().any(|prefix| name.starts_with(prefix)))
        {
            let series = if kind == "histogram" { format!("{name}_bucket") } else { name.to_owned() };
            served.insert(series, labels.split(',').map(str::to_owned).collect());
        }
    }
    Ok(served)
}

/// The metrics in a query or a line of a scrape, with the labels in the braces behind each.
fn named(text: &str) -> Served {
    let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let mut found = Served::new();
    for (at, word) in words(text) {
        if !word.starts_with("semel_") && !word.starts_with("process_") {
            continue;
        }
        let labels = found.entry(word.to_owned()).or_default();
        let Some(inner) = text[at + word.len()..].strip_prefix('{') else { continue };
        // A label stands at the beginning or behind a comma, outside of quotes.
        let mut quoted = false;
        let mut label = String::new();
        for c in inner.chars() {
            match c {
                '"' => quoted = !quoted,
                _ if quoted => {}
                '}' => break,
                '=' | '!' if !label.is_empty() => drop(labels.insert(std::mem::take(&mut label))),
                c if is_word(c) => label.push(c),
                _ => {}
            }
        }
    }
    found
}

/// Each run of letters, digits and underscores, and where it begins.
fn words(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let mut rest = 0;
    std::iter::from_fn(move || {
        let start = rest + text[rest..].find(is_word)?;
        let end = text[start..].find(|c| !is_word(c)).map_or(text.len(), |length| start + length);
        rest = end;
        Some((start, &text[start..end]))
    })
}

/// The labels of `by (…)` and `on (…)`.
fn grouped(query: &str) -> BTreeSet<&str> {
    let after = |word: &'static str| query.split(word).skip(1);
    let lists = after(" by (").chain(after(" on (")).filter_map(|rest| Some(rest.split_once(')')?.0));
    lists.flat_map(|list| list.split(',').map(str::trim)).filter(|label| !label.is_empty()).collect()
}

/// Each query with where it stands.
fn queries() -> Result<Vec<(String, String)>> {
    let chart = tools::root().join("helm/semel");
    let mut queries = Vec::new();
    for entry in fs::read_dir(chart.join("dashboards"))? {
        let path = entry?.path();
        let dashboard: Value = serde_json::from_slice(&fs::read(&path)?)?;
        let panels = dashboard["panels"].as_array().context("panels")?;
        for panel in panels {
            for target in panel["targets"].as_array().context("targets")? {
                let place = format!("{}: {}", path.display(), panel["title"]);
                queries.push((place, target["expr"].as_str().context("a query")?.to_owned()));
            }
        }
    }
    let text = fs::read_to_string(chart.join("alerts.yaml"))?;
    queries.extend(text.split("- alert: ").skip(1).map(|rule| {
        let query = rule.split_once("expr:").map_or(rule, |(_, query)| query);
        let end = query.find("labels:").unwrap_or(query.len());
        (rule.lines().next().unwrap_or_default().to_owned(), query[..end].to_owned())
    }));
    let coordinators = fs::read_to_string(chart.join("tests/golden/everything.yaml"))?;
    let scaling = coordinators.lines().filter(|line| line.contains("query: "));
    queries.extend(scaling.map(|line| ("the chart's KEDA query".to_owned(), line.to_owned())));
    Ok(queries)
}

#[test]
fn python_clients_bring_forth_every_metric_that_is_watched() -> Result<()> {
    let queries = queries()?;
    ensure!(queries.len() > 50, "only {} queries were found", queries.len());
    let mut node = Dev::start()?;
    let run = python_groups(&["transact", &node.kafka().to_string(), "200"]);
    tools::run(run, None, Duration::from_secs(240))?.ok()?;
    let refused = Batch::of(1_750_000_000_000, &[(None, Some(b"x"))]).encode();
    ensure!(Conn::open(node.kafka())?.produce("absent", 99, &refused)?.code != code::NONE);
    // Groups are counted every few seconds.
    let http = node.addresses().http;
    let served = wait::until("groups to be counted", LIMIT, || {
        let served = scrape(http)?;
        Ok(served.contains_key("semel_group_committed_offset").then_some(served))
    })?;
    let mut wrong = Vec::new();
    for (place, query) in &queries {
        let mut known: BTreeSet<&str> = ADDED.into();
        for (metric, labels) in named(query) {
            let Some(has) = served.get(&metric) else {
                wrong.push(format!("{place}: there is no metric {metric}"));
                continue;
            };
            known.extend(has.iter().map(String::as_str));
            let lacks =
                labels.iter().filter(|label| !has.contains(*label) && !ADDED.contains(&label.as_str()));
            wrong.extend(lacks.map(|label| format!("{place}: {metric} has no label {label}")));
        }
        wrong.extend(
            grouped(query)
                .difference(&known)
                .map(|label| format!("{place}: nothing in the query has the label {label}")),
        );
    }
    ensure!(wrong.is_empty(), "{}", wrong.join("\n"));
    node.check_alive()
}

#[test]
fn queries_are_taken_apart() {
    let query =
        r#"max by (topic, le) (rate(semel_a_bucket{namespace=~"$n,x=}",api="P"}[1m])) - on () semel_b"#;
    let labels = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<BTreeSet<_>>();
    let expected = [("semel_a_bucket", labels(&["namespace", "api"])), ("semel_b", labels(&[]))];
    assert_eq!(named(query), expected.map(|(name, labels)| (name.to_owned(), labels)).into());
    assert_eq!(grouped(query), ["topic", "le"].into());
}
