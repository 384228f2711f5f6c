//! What the commands print, for people and for programs.

use indicatif::HumanBytes;
use semel_backup::CutName;
use semel_metadata::Topic;
use semel_model::Timestamp;
use serde_json::{Value, json};

use crate::{
    RestoreArgs, Terminal,
    plan::{Plan, joined},
    source::{SavedPartition, Source},
    write::{Written, target::Target},
};

pub(crate) fn time(time: Timestamp) -> String {
    jiff::Timestamp::from_millisecond(time.0)
        .map_or_else(|_| format!("{} ms", time.0), |time| format!("{time:.3}"))
}

pub(crate) fn cut_json(source: &Source, name: CutName) -> Value {
    json!({"cluster_id": source.cluster_id, "cut": name.number, "time_ms": name.time.0, "time": time(name.time)})
}

pub(crate) fn cuts(sources: &[Source], terminal: &Terminal<'_>) {
    let mut sources: Vec<_> = sources.iter().collect();
    sources.sort_by_key(|source| source.newest().time);
    let cuts = sources.iter().flat_map(|source| source.cuts.iter().map(move |name| (*source, *name)));
    if terminal.json {
        return (terminal.print)(&format!(
            "{}\n",
            cuts.map(|(source, name)| cut_json(source, name)).collect::<Value>()
        ));
    }
    let Some(width) = sources.iter().map(|source| source.cluster_id.len().max("CLUSTER".len())).max() else {
        return (terminal.print)("No backups.\n");
    };
    (terminal.print)(&format!("{:width$}  {:24}  CUT\n", "CLUSTER", "TIME"));
    for (source, name) in cuts {
        (terminal.print)(&format!("{:width$}  {}  {}\n", source.cluster_id, time(name.time), name.number));
    }
}

pub(crate) fn already_restored(cluster_id: &str, terminal: &Terminal<'_>) {
    (terminal.print)(&if terminal.json {
        format!("{}\n", json!({"restored": false, "already_restored": true, "cluster_id": cluster_id}))
    } else {
        format!("This directory is already restored, for cluster {cluster_id}. Nothing was changed.\n")
    });
}

/// `written` is `None` in a dry run.
pub(crate) fn restored(
    arguments: &RestoreArgs,
    source: &Source,
    plan: &Plan,
    target: &Target,
    written: Option<&Written>,
    terminal: &Terminal<'_>,
) {
    let bytes: u64 = plan.partitions.iter().map(SavedPartition::bytes).sum();
    if terminal.json {
        let topic = |topic: &Topic| {
            let suspended = |name: &str| plan.suspended.get(&topic.name)?.get(name).copied();
            json!({
                "name": topic.name.as_str(),
                "partitions": topic.partition_count(),
                "replicas": replicas(topic),
                "suspended_retention_ms": suspended("retention.ms"),
                "suspended_retention_bytes": suspended("retention.bytes"),
            })
        };
        let directories = target
            .directories
            .iter()
            .map(|(node, path)| json!({"node": node.to_string(), "path": path.to_string_lossy()}));
        let all = json!({
            "restored": written.is_some(),
            "cluster_id": written.map(|_| &plan.cluster_id),
            "source_cluster_id": source.cluster_id,
            "cut": plan.cut.number,
            "time_ms": plan.cut.time.0,
            "time": time(plan.cut.time),
            "users_cut": plan.users_cut.number,
            "size_bytes": bytes,
            "offset_gap": plan.offset_gap,
            "aborted_transactions": written.map(|written| written.aborted.len()),
            "first_aborted_offsets": written.map(|written| &written.first_aborted),
            "tiered_objects": written.map(|written| written.tiered_objects),
            "topics": plan.image.topics().map(topic).collect::<Value>(),
            "directories": directories.collect::<Value>(),
            "notes": plan.notes,
        });
        return (terminal.print)(&format!("{all}\n"));
    }
    let width = plan.image.topics().map(|topic| topic.name.as_str().len()).fold("TOPIC".len(), usize::max);
    let mut lines = vec![
        format!("source  cluster {}", source.cluster_id),
        format!("cut     {} of {}, {}", plan.cut.number, time(plan.cut.time), HumanBytes(bytes)),
        format!(
            "users   {}, with the ACLs and schemas of cut {}",
            plan.image.users().count(),
            plan.users_cut.number
        ),
        format!("\n{:width$}  PARTITIONS  REPLICAS  RETENTION", "TOPIC"),
    ];
    for topic in plan.image.topics() {
        let retention = plan.suspended.get(&topic.name).map_or_else(
            || "unchanged".to_owned(),
            |limits| {
                format!(
                    "suspended, was {}",
                    joined(limits.iter().map(|(name, value)| format!("{name}={value}")), " ")
                )
            },
        );
        lines.push(format!(
            "{:width$}  {:>10}  {:>8}  {retention}",
            topic.name.as_str(),
            topic.partition_count(),
            replicas(topic)
        ));
    }
    lines.push(String::new());
    lines.extend(plan.notes.iter().map(|note| format!("note: {note}")));
    for (partition, offset) in written.iter().flat_map(|written| &written.first_aborted) {
        lines.push(format!("note: {partition} had a transaction open from offset {offset}"));
    }
    lines.push(match written {
        Some(Written { aborted, tiered_objects, .. }) => format!(
            "Restored as cluster {} (open transactions aborted: {}, tiered objects: {tiered_objects}):",
            plan.cluster_id,
            aborted.len()
        ),
        None => "Nothing was written. A restore would create:".to_owned(),
    });
    lines.extend(target.directories.iter().map(|(node, path)| format!("  {node}: {}", path.display())));
    lines.extend(written.map(|_| if arguments.brokers.is_empty() {
        format!("To start it: semel dev --data {} --set semel.object.store.url={}", arguments.to.display(), source.root)
    } else {
        "Start each node on its directory. Give the brokers the same semel.object.store settings as before.".to_owned()
    }));
    (terminal.print)(&(lines.join("\n") + "\n"));
}

fn replicas(topic: &Topic) -> usize {
    topic.iter().map(|(_, partition)| partition.replicas.len()).min().unwrap_or(0)
}
