//! What an import says, to people and to programs.

use semel_metadata::Topic;
use serde_json::{Value, json};

use crate::import::{Arguments, plan::Plan, source::Source, target::Target};

/// What was found.
pub(crate) fn found(source: &Source, plan: &Plan) -> String {
    let brokers: Vec<String> = source.brokers().iter().map(ToString::to_string).collect();
    let mut lines = vec![
        format!(
            "cluster   {}, from {}",
            source.cluster_id(),
            if source.is_kafkas() { "Apache Kafka" } else { "Semel" }
        ),
        format!(
            "brokers   {}",
            if brokers.is_empty() { "none given".to_owned() } else { brokers.join(", ") }
        ),
        format!("logs      {}, {:.1} MiB", source.replicas.len(), source.bytes() as f64 / f64::from(1 << 20)),
    ];
    if let Some(image) = &plan.image {
        lines.push(format!("users     {}", image.users().count()));
        let width = image.topics().map(|topic| topic.name.as_str().len()).fold("TOPIC".len(), usize::max);
        lines.push(format!("\n{:width$}  PARTITIONS  REPLICAS  SETTINGS", "TOPIC"));
        for topic in image.topics() {
            let settings: Vec<String> =
                topic.configs.iter().map(|(name, value)| format!("{name}={value}")).collect();
            let (name, partitions) = (topic.name.as_str(), topic.partition_count());
            let line =
                format!("{name:width$}  {partitions:>10}  {:>8}  {}", replicas(topic), settings.join(" "));
            lines.push(line.trim_end().to_owned());
        }
    }
    lines.push(String::new());
    lines.extend(plan.notes.iter().map(|note| format!("note: {note}")));
    lines.extend(plan.losses.iter().map(|loss| format!("LOSS: {loss}")));
    lines.join("\n") + "\n"
}

/// Of the partition that has the fewest.
fn replicas(topic: &Topic) -> usize {
    topic.iter().map(|(_, partition)| partition.replicas.len()).min().unwrap_or(0)
}

/// What was made, or would be, and how to start it.
pub(crate) fn outcome(target: &Target<'_>, arguments: &Arguments) -> String {
    let mut lines = vec![
        if arguments.dry_run { "Nothing was changed. An import would give:" } else { "Imported:" }.to_owned(),
    ];
    lines.extend(
        target
            .controller
            .iter()
            .map(|path| format!("  controller {}: {}", arguments.controller_id, path.display())),
    );
    lines.extend(
        target.logs.iter().map(|(dir, path)| format!("  broker {}: {}", dir.meta.node_id, path.display())),
    );
    match (&target.logs[..], &arguments.to) {
        _ if arguments.dry_run || target.controller.is_none() => {}
        ([(dir, _)], Some(to)) if arguments.controller_id == 1 => {
            lines.push(format!("To try it: semel dev --data {} --broker-id {}", to.display(), dir.meta.node_id));
        }
        _ => lines.push(
            "Start the controller on its directory, then each broker with its id and its log directories, then the coordinators.\nStart additional controllers with an empty directory and --join."
                .to_owned(),
        ),
    }
    lines.join("\n") + "\n"
}

pub(crate) fn json(source: &Source, plan: &Plan, target: &Target<'_>, is_done: bool) -> Value {
    let topic = |topic: &Topic| {
        let configs = topic.configs.iter().map(|(name, value)| (name.to_string(), Value::from(&**value)));
        json!({
            "name": topic.name.as_str(), "topic_id": topic.id.to_string(), "partitions": topic.partition_count(),
            "replicas": replicas(topic), "configs": Value::Object(configs.collect()),
        })
    };
    let logs = target
        .logs
        .iter()
        .map(|(dir, path)| json!({"broker": dir.meta.node_id.get(), "path": path.to_string_lossy()}));
    json!({
        "imported": is_done,
        "cluster_id": source.cluster_id(),
        "from": if source.is_kafkas() { "kafka" } else { "semel" },
        "size_bytes": source.bytes(),
        "topics": plan.image().topics().map(topic).collect::<Value>(),
        "controller": target.controller.as_ref().map(|path| path.to_string_lossy()),
        "log_directories": logs.collect::<Value>(),
        "notes": plan.notes,
        "losses": plan.losses,
    })
}
