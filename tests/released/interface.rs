//! What scripts and monitoring rely on: commands and flags, the names in JSON output, metrics and routes.

use std::net::SocketAddr;

use anyhow::{Context as _, Result, ensure};
use semel_tests::cluster::Node;
use semel_tests::node::{Dev, Process, free_port};
use semel_tests::programs::Programs;
use semel_tests::site::{Shape, Site};
use semel_tests::{http, tools, wait};
use serde_json::Value;

use crate::tables::Tables;
use crate::{LAST_RELEASE, LIMIT, Lines, contents, missing, released, still_offered};

#[test]
fn commands_and_flags_are_still_there() -> Result<()> {
    let mut lines = Lines::new();
    for role in ["", "-broker", "-controller", "-transaction-coordinator", "-group-coordinator", "-registry"]
    {
        read_help(&format!("semel{role}"), &mut lines)?;
    }
    still_offered("commands.txt", &lines)
}

/// Adds what the help of a command and of its subcommands offers.
fn read_help(words: &str, lines: &mut Lines) -> Result<()> {
    let (program, subcommands) = words.split_once(' ').unwrap_or((words, ""));
    let mut command = Programs::default().command(program)?;
    // Wide enough for one line an entry.
    command.args(subcommands.split_whitespace()).arg("-h").env("COLUMNS", "10000");
    let help = tools::run(command, None, LIMIT)?.ok()?;
    let (mut section, mut position) = ("", 0);
    for line in help.lines().filter(|line| !line.is_empty()) {
        if !line.starts_with(' ') {
            section = line;
            continue;
        }
        let (names, text) = line.trim().split_once("  ").unwrap_or((line.trim(), ""));
        let listed = |label: &str| {
            let list = text.split_once(label).and_then(|(_, rest)| rest.split_once(']'));
            list.into_iter().flat_map(|(list, _)| list.split(", "))
        };
        let entry = match section {
            "Commands:" if names == "help" => continue,
            "Commands:" => {
                read_help(&format!("{words} {names}"), lines)?;
                let aliases = listed("[aliases: ").chain(listed("[alias: "));
                lines.extend(aliases.chain([names]).map(|name| format!("{words} {name}")));
                continue;
            }
            "Arguments:" => {
                position += 1;
                format!("{words} argument {position}")
            }
            _ if names.starts_with('-') => {
                let (flags, value) =
                    names.split_once(" <").map_or((names, ""), |(flags, _)| (flags, " VALUE"));
                format!("{words} {flags}{value}")
            }
            _ => continue,
        };
        lines.extend(listed("[possible values: ").map(|value| format!("{entry} takes {value}")));
        lines.extend(
            listed("[env: ").filter_map(|set| Some(format!("{entry} reads {}", set.split_once('=')?.0))),
        );
        // A short form may be added to a flag that had none.
        if let Some((_, long)) = entry.split_once(", ") {
            lines.insert(format!("{words} {long}"));
        }
        lines.insert(entry);
    }
    Ok(())
}

/// Commands that print JSON, in an order in which each has something to say, with their standard input.
const TOUR: &[(&str, &str)] = &[
    ("topic create one --assign 0=1", ""),
    ("topic apply -", r#"[{"name": "dead", "partitions": 1}]"#),
    ("topic list", ""),
    ("topic describe orders", ""),
    ("topic configs orders -v", ""),
    ("topic alter one --set retention.ms=1000000 --yes", ""),
    ("topic add-partitions one --total 2", ""),
    ("produce one -p 0 -k : -H a=b", "k:v\nl:w\n"),
    ("consume one --from beginning -e --json", ""),
    ("topic offsets one", ""),
    ("topic offsets one --at @2020-01-01T00:00:00Z", ""),
    ("topic delete-records one -p 0 --before 1 --yes", ""),
    ("topic elect-leaders one", ""),
    ("topic alter dead -r 2 --yes", ""),
    ("group list", ""),
    ("group describe classic", ""),
    ("group describe consumer", ""),
    ("group reset-offsets no-members -t orders --to beginning --yes", ""),
    ("txn list", ""),
    ("txn describe open", ""),
    ("txn find-hanging --open-for 0", ""),
    ("explain txn open", ""),
    ("explain group classic", ""),
    ("txn abort open --yes", ""),
    ("user set clerk", "a long password\n"),
    ("user delete clerk --yes", ""),
    ("user list", ""),
    ("produce dead --json", DEAD_LETTER),
    ("dlq list dead", ""),
    ("dlq list dead --each", ""),
    ("dlq show dead 0/0", ""),
    ("dlq replay dead", ""),
    ("bench produce orders -n 100", ""),
    ("bench consume orders -n 100", ""),
    ("cluster status", ""),
    ("cluster brokers", ""),
    ("cluster quorum", ""),
    ("cluster features", ""),
    ("cluster log-dirs -v", ""),
    ("cluster watch -c 1", ""),
    ("cluster rebalance --dry-run", ""),
    ("topic delete dead --yes", ""),
    ("topic deleted", ""),
    ("topic restore dead", ""),
    ("topic delete dead --dry-run", ""),
    ("topic delete dead --yes", ""),
    ("topic purge dead --yes", ""),
    ("topic create keyed -p 1 --set semel.idempotency.keys=true", ""),
    ("produce keyed --idempotency-key k", "v\n"),
    ("produce keyed -p 0 --expect-offset 1", "w\n"),
    ("config set retention.ms=1d --topic keyed --yes", ""),
    ("config get retention.ms --topic keyed", ""),
    ("config list --topic keyed --verbose", ""),
    ("config unset retention.ms --topic keyed --yes", ""),
    ("quota set --user billing --produce 10MB", ""),
    ("quota list", ""),
    ("quota unset --user billing", ""),
    ("group delete no-members --yes", ""),
    ("queue create billing --topic keyed", ""),
    ("queue alter billing --max-attempts 3", ""),
    ("queue list", ""),
    ("queue describe billing", ""),
    ("queue jobs billing", ""),
    ("queue redrive billing --all", ""),
    ("queue discard billing --all --yes", ""),
    ("queue delete billing --yes", ""),
    ("auto-reassign pause", ""),
    ("auto-reassign status", ""),
    ("whoami", ""),
    ("cluster upgrade --dry-run", ""),
];

/// On a node with an authorizer.
const TOUR_OF_ACLS: &[&str] = &[
    "acl add alice read --topic orders",
    "acl grant shop --producer --topic orders",
    "acl list",
    "acl explain alice read --topic orders",
    "acl explain bob write --topic orders",
    "acl remove alice read --topic orders --yes",
];

/// With broker 3 stopped, so that a move to it lasts.
const TOUR_WITHOUT_A_BROKER: &[&str] = &[
    "cluster health",
    "explain topic keyed",
    "topic elect-leaders keyed --unclean --dry-run",
    "topic reassign one -p 0 --replicas 3 --yes",
    "topic reassignments",
    "cluster remove-controller 3 --yes",
    "cluster unregister 3 --force --yes",
];

const DEAD_LETTER: &str = r#"{"key": "k", "value": "v", "headers": [{"key": "own", "value": "header"},
{"key": "semel.dead-letter.topic", "value": "one"}, {"key": "semel.dead-letter.partition", "value": "0"},
{"key": "semel.dead-letter.offset", "value": "1"}, {"key": "semel.dead-letter.group", "value": "g"},
{"key": "semel.dead-letter.error", "value": "e"}, {"key": "semel.dead-letter.cause", "value": "c"},
{"key": "semel.dead-letter.attempts", "value": "1"}]}"#;

#[test]
fn json_names_metrics_and_routes_are_still_there() -> Result<()> {
    let mut site = Site::planned(Shape::Cluster, Programs::default(), &[])?;
    site.start()?;
    let tables = Tables::open(Shape::Node, &site.dir())?;
    tables.fill(&site)?;
    contents::fill(&site)?;
    let mut json = Lines::new();
    for (words, input) in TOUR {
        read_json(&site, words, &input.replace(",\n", ", "), &mut json)?;
    }
    read_json(&site, &format!("sink verify visits --database {}", tables.url), "", &mut json)?;

    let partition = site.log_dirs()[0].join("orders-1");
    read_json(&site, &format!("log read --json {}", partition.display()), "", &mut json)?;

    let cluster = site.cluster().context("a cluster")?;
    let mut served = Lines::new();
    // Groups are counted every few seconds.
    let complete = wait::until("every released metric", LIMIT, || {
        for node in cluster.nodes() {
            let name = cluster.name(node);
            let role = match node {
                Node::Controller(_) => "controller",
                Node::Broker(_) => "broker",
                Node::Coordinator(_) => name.split('-').next().unwrap_or_default(),
            };
            read_http(role, cluster.http_of(node), &mut served)?;
        }
        let has_groups = served.iter().any(|line| line.contains("semel_group_committed_offset"));
        Ok((has_groups && missing("metrics.txt", &served)?.is_empty()).then_some(()))
    });
    still_offered("metrics.txt", &served).and(complete)?;

    // So that there is something to explain, wherever it was placed.
    cluster.semel(60, &["topic", "reassign", "keyed", "-p", "0", "--replicas", "3", "--yes"])?.ok()?;
    wait::until("the move", LIMIT, || {
        Ok((cluster.partitions("keyed")?[0]["replicas"] == serde_json::json!([3])).then_some(()))
    })?;
    cluster.stop_broker(2)?;
    wait::until("no leader", LIMIT, || Ok((cluster.partitions("keyed")?[0]["leader"] != 3).then_some(())))?;
    for words in TOUR_WITHOUT_A_BROKER {
        read_json(&site, words, "", &mut json)?;
    }
    // These count brokers from 0, as the chart and `semel dev` do.
    let mut node = Site::planned(Shape::Node, Programs::default(), crate::stored::AUTHORIZER)?;
    node.start()?;
    for words in ["cluster make-way --brokers 1", "cluster settle --brokers 1"].iter().chain(TOUR_OF_ACLS) {
        read_json(&node, words, "", &mut json)?;
    }
    still_offered("json.txt", &json)
}

/// A route that takes no GET answers 405, and one that does not exist 404 or the start page.
#[test]
fn the_consoles_routes_are_still_there() -> Result<()> {
    let node = Dev::start()?;
    let address = SocketAddr::from(([127, 0, 0, 1], free_port()?));
    let mut command = Programs::default().command("semel")?;
    command.args([
        "console",
        "--listen",
        &address.to_string(),
        "--server",
        &node.addresses().grpc.to_string(),
    ]);
    let _console = Process::spawn("console", command, &node.scratch().join("console.log"))?;
    let start_page = wait::until("the console", LIMIT, || Ok(http::get(address, "/").ok()))?;
    let exists = |methods: &str, path: &str| {
        let answer = http::get(address, path)?;
        let is_routed = answer != start_page && !answer.1.contains("there is no GET");
        anyhow::Ok(is_routed && (answer.0 != 405 || !methods.contains("GET")))
    };
    ensure!(!exists("GET", "/api/none")? && !exists("GET", "/none")?);
    for line in std::fs::read_to_string(released(LAST_RELEASE).join("routes.txt"))?.lines() {
        let (methods, path) = line.rsplit_once(' ').context("a route")?;
        ensure!(exists(methods, path)?, "released, and gone: {line}");
    }
    Ok(())
}

pub(crate) fn read_json(site: &Site, words: &str, input: &str, lines: &mut Lines) -> Result<()> {
    read_output(words, &site.run(&format!("{words} --output json"), input)?, lines)
}

/// Adds the exit code of a command, and the names and types in its output.
pub(crate) fn read_output(words: &str, output: &tools::Output, lines: &mut Lines) -> Result<()> {
    let tools::Output { stdout: printed, stderr, code } = output;
    eprintln!("semel {words}: {code:?} {}", stderr.trim_end());
    // What follows these differs between runs.
    let places = [" --database", " --registry", " --from file:", " --from http:", " --from 127.", " /"];
    let command = &words[..places.iter().filter_map(|place| words.find(place)).min().unwrap_or(words.len())];
    lines.insert(format!("{command}: exit code {}", code.context("an exit code")?));
    for value in serde_json::Deserializer::from_str(printed).into_iter() {
        add_paths(&format!("{command}: "), &value.with_context(|| format!("{words}: {printed}"))?, lines);
    }
    Ok(())
}

/// Adds the status of a request such as `PUT /config {}`, and the names and types in its response.
pub(crate) fn read_response(address: SocketAddr, request: &str, lines: &mut Lines) -> Result<()> {
    let (request, body) = request.split_at(request.find(" {").unwrap_or(request.len()));
    let (status, text) = http::send(address, request, body)?;
    lines.insert(format!("{request}: status {status}"));
    if let Ok(value) = serde_json::from_str(&text) {
        add_paths(&format!("{request}: "), &value, lines);
    }
    Ok(())
}

/// The path of every name, and the type of every value that is not null.
fn add_paths(path: &str, value: &Value, lines: &mut Lines) {
    lines.insert(path.trim_end().to_owned());
    let kind = match value {
        Value::Object(fields) => {
            return fields
                .iter()
                .for_each(|(name, value)| add_paths(&format!("{path}.{name}"), value, lines));
        }
        Value::Array(items) => {
            return items.iter().for_each(|item| add_paths(&format!("{path}[]"), item, lines));
        }
        Value::Null => return,
        Value::Bool(_) => "boolean",
        Value::Number(_) => "number",
        Value::String(_) => "string",
    };
    lines.insert(format!("{path} is a {kind}"));
}

/// Adds a node's routes, and its metrics with their types and labels.
pub(crate) fn read_http(role: &str, address: SocketAddr, lines: &mut Lines) -> Result<()> {
    for route in ["/livez", "/readyz", "/startupz", "/metrics/catalog"] {
        if http::get(address, route)?.0 == 200 {
            lines.insert(format!("{role}: GET {route}"));
        }
    }
    for line in http::get(address, "/metrics/catalog")?.1.lines() {
        let [name, kind, labels, ..] = line.split('\t').collect::<Vec<_>>()[..] else { continue };
        lines.insert(format!("{role}: {name} is a {kind}"));
        lines.extend(
            labels.split_terminator(',').map(|label| format!("{role}: {name} has the label {label}")),
        );
    }
    let (status, text) = http::get(address, "/metrics")?;
    ensure!(status == 200, "/metrics of {role}: {status}");
    let mut family = "";
    for line in text.lines() {
        if let Some((name, kind)) = line.strip_prefix("# TYPE ").and_then(|rest| rest.split_once(' ')) {
            family = name;
            lines.insert(format!("{role}: {name} is a {kind}"));
        } else if let Some((_, labels)) = line.split_once('{').filter(|_| !line.starts_with('#')) {
            let names = labels.split("\",").filter_map(|label| Some(label.split_once("=\"")?.0));
            lines.extend(names.map(|label| format!("{role}: {family} has the label {label}")));
        }
    }
    Ok(())
}
