//! Mirrors of other clusters. The console only shows them.

use axum::Json;
use semel_client::{
    mirror_v1::{Copied, Evidence, MirrorStatus, PartitionStatus, TopicStatus},
    waves_v1::PlanMoveRequest,
};
use semel_troubleshoot::explain::mirror::{compared, is_writable, lag, phase_name, state, total};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::{
    error::{Failure, Reply},
    extract::{Caller, Params},
    page::{Paging, ROWS_MAX, given, merged},
};

#[derive(Debug, Deserialize)]
pub(crate) struct MirrorQuery {
    id: String,
    /// The offsets of the pages of partitions and of evidence.
    partitions: Option<usize>,
    evidence: Option<usize>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct PlanQuery {
    id: String,
    /// The offset of the page of applications.
    applications: Option<usize>,
}

pub(crate) async fn list(Caller(session): Caller, Params(paging): Params<Paging>) -> Reply {
    let mirrors = session.cluster.admin().describe_mirrors("", false).await?;
    Ok(Json(paging.of(mirrors, |mirror| &mirror.name, row)))
}

pub(crate) async fn describe(
    Caller(session): Caller,
    Params(query): Params<MirrorQuery>,
    Params(paging): Params<Paging>,
) -> Reply {
    let found = session
        .cluster
        .admin()
        .describe_mirrors(&query.id, true)
        .await?
        .into_iter()
        .find(|one| one.name == query.id);
    let mut mirror = found.ok_or_else(|| Failure::not_found(format!("there is no mirror {:?}", query.id)))?;
    mirror.problems.truncate(ROWS_MAX);
    // Whatever needs attention is on the first page.
    mirror.topics.sort_by_key(|topic| topic.stopped.is_empty());
    let mut partitions: Vec<_> = mirror
        .topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(move |one| (topic.name.as_str(), one)))
        .collect();
    partitions.sort_by_key(|(_, one)| one.error.is_empty());
    let partitions =
        paging.at(query.partitions).of(partitions, |one| one.0, |(topic, one)| partition(topic, one));
    let topics = paging.of(mirror.topics.iter().collect::<Vec<_>>(), |one| &one.name, |one| topic(one));
    let spec = mirror.spec.clone().unwrap_or_default();
    let details = json!({
        "sourceClusterId": mirror.source_cluster_id,
        "topicPattern": spec.topics,
        "groupPattern": given(&spec.groups),
        "credentials": given(&spec.credentials),
        "schemaRegistry": given(&spec.schema_registry_url),
        "bytesPerSecond": spec.bytes_per_second,
        "copiesAcls": !spec.skip_acls,
        "writable": is_writable(mirror.phase()),
        "alarm": given(&mirror.alarm),
        "problems": mirror.problems,
        "copied": mirror.copied.map(copied),
        "topicPage": topics,
        "partitionPage": partitions,
        "evidence": mirror.evidence.take().map(|found| evidence(found, &paging.at(query.evidence))),
    });
    Ok(Json(merged(row(&mirror), details)))
}

pub(crate) async fn plan(
    Caller(session): Caller,
    Params(query): Params<PlanQuery>,
    Params(paging): Params<Paging>,
) -> Reply {
    if query.id.is_empty() {
        return Err(Failure::not_found("there is no mirror without a name"));
    }
    let plan = session.cluster.admin().plan_move(&PlanMoveRequest { name: query.id, spec: None }).await?;
    let moved = plan.topics.iter().filter(|one| one.moved).count();
    let applications = paging.at(query.applications).of(
        plan.applications,
        |one| &one.name,
        |one| json!({"name": one.name, "producer": one.producer, "moved": one.moved, "topics": one.topics}),
    );
    let topics = paging.of(
        plan.topics,
        |one| &one.name,
        |one| json!({"name": one.name, "moved": one.moved, "mirror": given(&one.mirror)}),
    );
    Ok(Json(
        json!({"moved": moved, "topicPage": topics, "applicationPage": applications, "unknown": plan.unknown}),
    ))
}

fn row(mirror: &MirrorStatus) -> Value {
    json!({
        "id": mirror.name,
        "phase": phase_name(mirror.phase()),
        "state": state(mirror),
        "source": mirror.spec.iter().flat_map(|spec| &spec.bootstrap_servers).collect::<Vec<_>>(),
        "topics": mirror.topics.len(),
        "lag": lag(mirror),
    })
}

fn topic(one: &TopicStatus) -> Value {
    json!({"name": one.name, "partitions": one.partition_count, "lag": one.lag, "uncompared": one.uncompared, "stopped": given(&one.stopped)})
}

fn partition(topic: &str, one: &PartitionStatus) -> Value {
    json!({
        "topic": topic,
        "partition": one.partition,
        "sourceEnd": one.source_end_offset,
        "end": one.end_offset,
        "comparedTo": one.compared_offset,
        "skipped": one.skipped,
        "error": given(&one.error),
    })
}

fn evidence(mut found: Evidence, paging: &Paging) -> Value {
    found.warnings.truncate(ROWS_MAX);
    let topics = paging.of(
        found.topics,
        |one| &one.name,
        |one| {
            json!({
                "name": one.name,
                "partitions": one.end_offsets.len(),
                "sourceEnd": total(&one.source_end_offsets),
                "end": total(&one.end_offsets),
                "compared": compared(one),
                "compacted": one.compacted,
            })
        },
    );
    json!({
        "time": found.time_ms,
        "rollback": found.rollback,
        "forced": found.forced,
        "quietMs": found.quiet_ms,
        "copied": found.copied.map(copied),
        "warnings": found.warnings,
        "topicPage": topics,
    })
}

fn copied(Copied { groups, acls, schemas }: Copied) -> Value {
    json!({"groups": groups, "acls": acls, "schemas": schemas})
}
