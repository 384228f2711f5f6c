//! What would keep a source's schemas from being copied. It changes nothing.

use std::time::Duration;

use semel_metadata::mirror::MirrorSpec;
use semel_mirror::catalog::some_of;
use semel_proto::mirror_v1::{Finding, finding::Severity};
use semel_registry_client::import::describe;
use tokio::time::{Instant, timeout_at};

use super::{
    changes::Change,
    connect::{Addresses, explain},
    owners::Owners,
    session::{Session, describe_conflicts},
};
use crate::{
    catalog::Side,
    kafka_client::{Cluster, Metadata},
    node::Node,
};

/// Longer than the timeout of one request, so that a silent registry is reported as unavailable.
const TIME_LIMIT: Duration = Duration::from_secs(12);

pub(crate) async fn check(
    node: &Node,
    cluster: &Cluster,
    spec: &MirrorSpec,
    metadata: &Metadata,
) -> Vec<Finding> {
    if spec.schema_registry_url.is_empty() {
        let message = "the source has a _schemas topic, but no schemas will be copied; add --schema-registry URL, unless applications keep using that registry";
        let has_registry = metadata.topics.contains_key("_schemas");
        return Vec::from_iter(
            has_registry.then(|| finding(Severity::Warning, "schemas_not_copied", message)),
        );
    }
    Box::pin(compare(node, cluster, spec))
        .await
        .unwrap_or_else(|message| vec![finding(Severity::Blocker, "schema_registry", &message)])
}

async fn compare(node: &Node, cluster: &Cluster, spec: &MirrorSpec) -> Result<Vec<Finding>, String> {
    let deadline = Instant::now() + TIME_LIMIT;
    let mut session = Session::new(&Addresses::read(node, cluster, spec).await?, Side::Here)?;
    session.owners = Owners::of(&node.image());
    let read = async {
        session.read_versions().await?;
        // This changes nothing, and needs the right to import.
        session
            .here
            .registry
            .importing()
            .raise_highest_id(0)
            .await
            .map_err(|error| explain(Side::Here, &error))?;
        session.read_configs(false).await
    };
    let is_complete = timeout_at(deadline, read).await.ok().transpose()?.is_some();
    let changes = session.compare().await?;
    let mut findings = Vec::new();
    if !changes.conflicts.is_empty() {
        findings.push(finding(
            Severity::Blocker,
            "schema_conflict",
            &describe_conflicts(&changes.conflicts, false),
        ));
    }
    let mut warn = |kind, message: &str| findings.push(finding(Severity::Warning, kind, message));
    if !changes.unsupported.is_empty() {
        warn(
            "schema_features",
            &format!("not copied from the source's schema registry: {}", some_of(changes.unsupported.iter())),
        );
    }
    let in_use = session.here.subjects();
    let mut replaced = Vec::from_iter(changes.writes.iter().filter_map(|change| match change {
        Change::SetConfig(scope, _) | Change::ResetConfig(scope) => {
            scope.as_ref().map_or(!in_use.is_empty(), |name| in_use.contains(name)).then(|| describe(scope))
        }
        _ => None,
    }));
    replaced.dedup();
    if !is_complete {
        warn(
            "schemas_unchecked",
            "the schema registries could not be read completely in time; the mirror reports any conflict that it finds later",
        );
    } else if !replaced.is_empty() {
        warn(
            "schema_settings",
            &format!(
                "the source's compatibility settings will replace this cluster's for {}",
                some_of(replaced.iter())
            ),
        );
    }
    Ok(findings)
}

fn finding(severity: Severity, kind: &str, message: &str) -> Finding {
    Finding { severity: severity.into(), kind: kind.to_owned(), message: message.to_owned() }
}
