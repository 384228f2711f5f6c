//! `metrics.md`, from `/metrics/catalog` of a node of each role.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use semel_tests::cluster::{Cluster, Node};
use semel_tests::programs::Programs;
use semel_tests::{http, wait};

use super::{Markdown, client_metrics, code_list, escaped, link};
use crate::manual::pages;

const INTRODUCTION: &str = "\
Each node serves its metrics in Prometheus's text format at `/metrics` of its HTTP port, and `semel dev` serves the metrics of all roles. A metric
with labels appears there with its first series, some only after an error; `/metrics/catalog` lists them all from the start. A histogram has
the series `_bucket`, `_sum` and `_count`. [Runbooks](../how-to/runbooks.md) explains the alerts that are built on them.";

/// Each section has the metrics that these roles serve and that no earlier section has.
const SECTIONS: &[(&str, &[&str])] = &[
    ("Every node", &["broker", "controller", "group", "transaction"]),
    ("Brokers", &["broker"]),
    ("Controllers", &["controller"]),
    ("Both kinds of coordinator", &["group", "transaction"]),
    ("Transaction coordinators", &["transaction"]),
    ("Group coordinators", &["group"]),
    ("Schema registries", &["registry"]),
];

#[test]
fn is_current_and_has_every_metric_that_the_manual_names() -> Result<()> {
    let mut cluster = Cluster::planned(Programs::default(), [1, 1, 1], &[])?;
    cluster.start_nodes(&cluster.nodes())?;
    let mut roles_of = BTreeMap::<(String, [String; 4]), BTreeSet<String>>::new();
    let mut catalogs = vec![("registry".to_owned(), registry_catalog()?)];
    for node in cluster.nodes() {
        // The gRPC server registers its metrics in a task of its own, which may run after the ready line.
        let catalog = wait::until("the gRPC server's metrics", Duration::from_secs(60), || {
            let (_, catalog) = http::get(cluster.http_of(node), "/metrics/catalog")?;
            Ok(catalog.contains("semel_grpc_requests_in_flight").then_some(catalog))
        })?;
        let role = match node {
            Node::Controller(_) => "controller".to_owned(),
            Node::Broker(_) => "broker".to_owned(),
            Node::Coordinator(_) => cluster.name(node).split('-').next().unwrap_or_default().to_owned(),
        };
        catalogs.push((role, catalog));
    }
    for (role, catalog) in catalogs {
        for line in catalog.lines() {
            let [name, kind, labels, help] = line.split('\t').collect::<Vec<_>>()[..] else {
                bail!("{line}")
            };
            let help = format!("{}.", escaped(help.trim_end_matches('.')));
            let row = [format!("`{name}`"), kind.to_owned(), code_list(labels.split(',')), help];
            roles_of.entry((name.to_owned(), row)).or_default().insert(role.clone());
        }
    }
    let mut page = Markdown::new("Metrics reference", INTRODUCTION);
    let titles = SECTIONS.iter().map(|(title, _)| *title).chain(["The Rust client"]);
    page.paragraph(&titles.map(link).collect::<Vec<_>>().join(" · "));
    for (at, (title, roles)) in SECTIONS.iter().enumerate() {
        let is_new = |serving: &BTreeSet<String>, role: &str| {
            let listed = |(_, earlier): &(&str, &[&str])| {
                earlier.contains(&role) && earlier.iter().all(|role| serving.contains(*role))
            };
            serving.contains(role) && !SECTIONS[..at].iter().any(listed)
        };
        let rows = roles_of.iter().filter(|(_, serving)| roles.iter().all(|role| is_new(serving, role)));
        page.heading(2, title);
        page.table(["Name", "Type", "Labels", "Description"], rows.map(|((_, row), _)| row.clone()));
    }
    page.heading(2, "The Rust client");
    page.paragraph("With its feature `opentelemetry`, `semel-client` records these with the program's global meter provider.");
    page.table(["Name", "Type", "Unit", "Attributes", "Description"], client_metrics::rows(&cluster)?);
    page.check("metrics.md");

    for guide in pages::all()?.iter().filter(|page| page.path.starts_with("docs/") && !page.is_generated()) {
        for span in guide.spans().iter().filter(|span| is_metric(span)) {
            let name = span.split(['{', ' ']).next().unwrap_or_default();
            ensure!(page.0.contains(&format!("| `{name}` |")), "{}: there is no metric {name}", guide.path);
        }
    }
    Ok(())
}

/// Rust paths, files and the SQL sink's table begin in the same way.
fn is_metric(span: &str) -> bool {
    span.starts_with("semel_")
        && !span.contains([':', '.'])
        && !["semel_outbox", "semel_sink_positions"].contains(&span)
}

/// Only the registry's own metrics: it has no gRPC server, and so lacks some of those of other nodes.
fn registry_catalog() -> Result<String> {
    let (node, registry) = crate::schemas::dev(&[])?;
    registry.get("/subjects")?;
    let (_, catalog) = http::get(node.addresses().http, "/metrics/catalog")?;
    Ok(catalog.split_inclusive('\n').filter(|line| line.starts_with("semel_registry_")).collect())
}
