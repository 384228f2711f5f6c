//! What the commands print, for people and for programs.

use anyhow::Result;
use futures::executor::block_on;
use indicatif::HumanBytes;
use semel_bucket::backup::{CutName, restore_bytes};
use semel_metadata::Topic;
use semel_model::Timestamp;
use serde_json::{Value, json};

use crate::restore::{
    RestoreArgs, Terminal,
    plan::{Plan, joined},
    source::{SavedPartition, Source},
    store,
    write::{Written, target::Target},
};

/// A size takes two downloads, and a store can have many thousand cuts. So a list has it only for each cluster's newest cuts.
const SIZED_CUTS: usize = 5;

pub(crate) fn time(time: Timestamp) -> String {
    jiff::Timestamp::from_millisecond(time.0)
        .map_or_else(|_| format!("{} ms", time.0), |time| format!("{time:.3}"))
}

pub(crate) fn cut_json(source: &Source, name: CutName) -> Value {
    json!({"cluster_id": source.cluster_id, "cut": name.number, "time_ms": name.time.0, "time": time(name.time)})
}

pub(crate) fn cuts(sources: &[Source], terminal: &Terminal<'_>) -> Result<()> {
    let (mut sources, mut cuts) = (sources.iter().collect::<Vec<_>>(), Vec::new());
    sources.sort_by_key(|source| source.newest.time);
    for source in &sources {
        let names = source.cuts()?;
        let first_sized = names.len().saturating_sub(SIZED_CUTS);
        for (at, name) in names.into_iter().enumerate() {
            // A damaged cut is still listed; `verify` says what is wrong with it.
            let size = || block_on(restore_bytes(&source.bucket, name)).ok();
            cuts.push((*source, name, if at < first_sized { None } else { size() }));
        }
    }
    let width = sources.iter().map(|source| source.cluster_id.len()).fold("CLUSTER".len(), usize::max);
    if terminal.json {
        let row = |(source, name, bytes): (&Source, CutName, Option<u64>)| {
            let mut row = cut_json(source, name);
            row["size_bytes"] = json!(bytes);
            row
        };
        let rows: Value = cuts.into_iter().map(row).collect();
        (terminal.print)(&format!("{rows}\n"));
    } else if cuts.is_empty() {
        (terminal.print)("No backups.\n");
    } else {
        let digits =
            cuts.iter().map(|(_, name, _)| name.number.to_string().len()).fold("CUT".len(), usize::max);
        (terminal.print)(&format!("{:width$}  {:24}  {:digits$}  SIZE\n", "CLUSTER", "TIME", "CUT"));
        for (source, name, bytes) in cuts {
            (terminal.print)(&format!(
                "{:width$}  {}  {:<digits$}  {}\n",
                source.cluster_id,
                time(name.time),
                name.number,
                bytes.map_or_else(|| "-".to_owned(), |bytes| HumanBytes(bytes).to_string())
            ));
        }
    }
    Ok(())
}

pub(crate) fn already_restored(cluster_id: &str, terminal: &Terminal<'_>) {
    (terminal.print)(&if terminal.json {
        format!("{}\n", json!({"restored": false, "already_restored": true, "cluster_id": cluster_id}))
    } else {
        format!("This directory is already restored, for cluster {cluster_id}. Its data was not changed.\n")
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
                "suspended_min_compaction_lag_ms": suspended("min.compaction.lag.ms"),
                "suspended_max_compaction_lag_ms": suspended("max.compaction.lag.ms"),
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
    lines.extend(written.map(|_| how_to_start(arguments)));
    (terminal.print)(&(lines.join("\n") + "\n"));
}

fn how_to_start(arguments: &RestoreArgs) -> String {
    let (url, given) = match &arguments.new_store {
        Some(url) => (url, &arguments.new_settings),
        None => (&arguments.store.from, &arguments.store.settings),
    };
    if !arguments.brokers.is_empty() {
        return format!(
            "Start each node on its directory. Give the brokers the semel.object.store settings of {url}."
        );
    }
    let settings =
        [("semel.object.store.url".to_owned(), url.clone())].into_iter().chain(store::settings(given));
    let flags = settings.map(|(name, value)| format!("--set {}", quoted(&format!("{name}={value}"))));
    let caution = if arguments.new_store.is_none() {
        "\nThat node writes to the backup's store, under its new cluster id. For a rehearsal, restore with --new-store instead."
    } else {
        ""
    };
    format!(
        "To start it: semel dev --data {} {}{caution}",
        quoted(&arguments.to.to_string_lossy()),
        joined(flags, " ")
    )
}

/// As one word for a shell.
fn quoted(text: &str) -> String {
    let is_plain = text.chars().all(|c| c.is_ascii_alphanumeric() || "-_./:=@%+,".contains(c));
    if is_plain { text.to_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

fn replicas(topic: &Topic) -> usize {
    topic.iter().map(|(_, partition)| partition.replicas.len()).min().unwrap_or(0)
}
