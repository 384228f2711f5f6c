//! `semel mirror list` and `semel mirror describe`.

use semel_client::{
    Admin,
    mirror_v1::{MirrorSpec, MirrorStatus, PartitionStatus, Phase, TopicStatus},
};
use semel_model::input::escaped;
use semel_troubleshoot::explain::mirror::{is_writable, lag, phase_name, state};
use serde_json::{Value, json};

use super::{evidence, labelled};
use crate::{
    failure::Failure,
    global::Global,
    output::{Io, Table, count, size},
};

pub(super) async fn list(admin: &Admin, io: &mut Io) -> Result<(), Failure> {
    let mirrors = admin.describe_mirrors("", false).await?;
    if io.is_json {
        return io.json(&mirrors.iter().map(mirror_json).collect());
    }
    if mirrors.is_empty() {
        io.tell_line("no mirrors; create one: semel mirror create NAME --from HOST:PORT --topics REGEX");
        return Ok(());
    }
    let mut table = Table::new(&["MIRROR", "PHASE", "STATE", ">TOPICS", ">LAG", "SOURCE"]);
    for mirror in &mirrors {
        table.row([
            mirror.name.clone(),
            phase_name(mirror.phase()),
            state(mirror).to_owned(),
            count(mirror.topics.len() as i64),
            number(lag(mirror)),
            mirror.spec.as_ref().map(|spec| spec.bootstrap_servers.join(",")).unwrap_or_default(),
        ]);
    }
    io.print(&table.render())
}

pub(super) fn describe(mirror: &MirrorStatus, global: &Global, io: &mut Io) -> Result<(), Failure> {
    if io.is_json {
        return io.json(&mirror_json(mirror));
    }
    io.print(&render(mirror))?;
    io.flush()?;
    let (name, server) = (&mirror.name, global.server_flag());
    if mirror.phase() == Phase::Forcing {
        io.tell_line(&format!("to finish the forced cutover: semel mirror cutover {name} --force{server}"));
    } else if state(mirror) == "stopped" {
        io.tell_line(&format!("to compare the stopped topics again: semel mirror resume {name}{server}"));
        if mirror.phase() == Phase::Copying {
            io.tell_line(&format!("to discard a copy and copy it again: semel topic delete TOPIC{server}"));
        }
    }
    Ok(())
}

pub(super) fn render(mirror: &MirrorStatus) -> String {
    let stopped = mirror.topics.iter().filter(|topic| !topic.stopped.is_empty());
    let problems = [
        labelled("alarm", Some(&mirror.alarm).filter(|alarm| !alarm.is_empty())),
        labelled("stopped", stopped.map(|topic| format!("{}: {}", topic.name, topic.stopped))),
        labelled("problem", &mirror.problems),
    ];
    let evidence = mirror.evidence.as_ref().map(evidence::render).unwrap_or_default();
    let mut sections = vec![
        summary(mirror),
        topics(&mirror.topics),
        partitions(&mirror.topics),
        evidence,
        problems.concat(),
    ];
    sections.retain(|section| !section.is_empty());
    sections.join("\n")
}

fn summary(mirror: &MirrorStatus) -> String {
    let spec = mirror.spec.clone().unwrap_or_default();
    let access = if is_writable(mirror.phase()) { "writable" } else { "read-only" };
    let only_if = |is_set: bool, text: String| if is_set { text } else { String::new() };
    let rate = size(spec.bytes_per_second.try_into().unwrap_or(i64::MAX));
    let rows = [
        ("mirror", mirror.name.clone()),
        ("phase", format!("{} (the topics are {access} here)", phase_name(mirror.phase()))),
        ("state", state(mirror).to_owned()),
        ("source", format!("{} (cluster {})", spec.bootstrap_servers.join(","), mirror.source_cluster_id)),
        ("credentials", spec.credentials),
        ("topics", spec.topics),
        ("groups", spec.groups),
        ("registry", spec.schema_registry_url),
        ("ACLs", only_if(spec.skip_acls, "not copied".to_owned())),
        ("replicas", only_if(spec.replication_factor > 0, spec.replication_factor.to_string())),
        ("throttle", only_if(spec.bytes_per_second > 0, format!("{rate}/s per broker"))),
        ("lag", lag(mirror).map(count).unwrap_or_default()),
        ("in sync", mirror.copied.map(evidence::copied).unwrap_or_default()),
    ];
    let given = rows.iter().filter(|(_, value)| !value.is_empty());
    given.map(|(label, value)| format!("{label:<13}{}\n", escaped(value))).collect::<Vec<_>>().concat()
}

fn topics(topics: &[TopicStatus]) -> String {
    if topics.is_empty() {
        return "no topic is mirrored\n".to_owned();
    }
    let mut table = Table::new(&["TOPIC", ">PARTITIONS", ">LAG", ">UNCOMPARED", ""]);
    for topic in topics {
        let stopped = if topic.stopped.is_empty() { "" } else { "stopped" };
        table.row([
            topic.name.clone(),
            count(topic.partition_count.into()),
            number(topic.lag),
            count(topic.uncompared),
            stopped.to_owned(),
        ]);
    }
    table.render()
}

fn partitions(topics: &[TopicStatus]) -> String {
    if topics.iter().all(|topic| topic.partitions.is_empty()) {
        return String::new();
    }
    let mut table =
        Table::new(&["TOPIC", ">PARTITION", ">SOURCE END", ">END HERE", ">COMPARED TO", ">SKIPPED", "ERROR"]);
    for topic in topics {
        for one in &topic.partitions {
            table.row([
                topic.name.clone(),
                one.partition.to_string(),
                number(one.source_end_offset),
                number(one.end_offset),
                count(one.compared_offset),
                count(one.skipped),
                one.error.clone(),
            ]);
        }
    }
    table.render()
}

fn number(value: Option<i64>) -> String {
    value.map_or_else(|| "-".to_owned(), count)
}

fn mirror_json(mirror: &MirrorStatus) -> Value {
    let spec = |spec: &MirrorSpec| {
        json!({
            "bootstrap_servers": spec.bootstrap_servers, "credentials": spec.credentials, "topics": spec.topics, "groups": spec.groups,
            "bytes_per_second": spec.bytes_per_second, "replication_factor": spec.replication_factor, "skip_acls": spec.skip_acls,
            "schema_registry_url": spec.schema_registry_url, "paused": spec.paused,
        })
    };
    let partition = |one: &PartitionStatus| {
        json!({
            "partition": one.partition, "source_end_offset": one.source_end_offset, "end_offset": one.end_offset,
            "compared_offset": one.compared_offset, "skipped": one.skipped, "error": one.error,
        })
    };
    let topic = |one: &TopicStatus| {
        json!({
            "name": one.name, "partition_count": one.partition_count, "lag": one.lag, "uncompared": one.uncompared,
            "stopped": one.stopped, "partitions": one.partitions.iter().map(partition).collect::<Value>(),
        })
    };
    json!({
        "name": mirror.name, "phase": phase_name(mirror.phase()), "state": state(mirror), "spec": mirror.spec.as_ref().map(spec),
        "source_cluster_id": mirror.source_cluster_id, "lag": lag(mirror), "topics": mirror.topics.iter().map(topic).collect::<Value>(),
        "problems": mirror.problems, "alarm": mirror.alarm, "evidence": mirror.evidence.as_ref().map(evidence::json),
        "copied": mirror.copied.map(evidence::copied_json),
    })
}
