//! Topic settings and their broker defaults that Kafka 4 has replaced or restricted, converted to their nearest equivalent.

use std::collections::BTreeMap;

use crate::import::plan::Plan;

/// Kafka 3 accepted 14 bytes.
const SEGMENT_BYTES_MIN: i64 = 1 << 20;

/// Converts the settings of a topic, a broker or a file. Returns a description of each change that the operator should know of.
pub(crate) fn convert(entries: &mut BTreeMap<String, String>, may_be_kafka_3: bool) -> Vec<String> {
    let number = |value: &str| value.trim().parse::<i64>().ok();
    let mut changes = Vec::new();
    for (name, value) in entries.iter_mut() {
        match (name.strip_prefix("log.").unwrap_or(name), number(value)) {
            ("segment.bytes", Some(14..SEGMENT_BYTES_MIN)) => {
                *value = SEGMENT_BYTES_MIN.to_string();
                changes.push(format!("{name} is raised to its minimum of {value}"));
            }
            // To Kafka, every negative number means no limit.
            ("retention.bytes" | "retention.ms" | "retention.minutes" | "retention.hours", Some(..-1)) => {
                "-1".clone_into(value)
            }
            _ => {}
        }
    }
    // Kafka 4 ignores a value that is left over from before its upgrade.
    for prefix in ["", "log."].into_iter().filter(|_| may_be_kafka_3) {
        let [old, before, after] =
            ["difference", "before", "after"].map(|part| format!("{prefix}message.timestamp.{part}.max.ms"));
        let Some(limit) = entries.remove(&old) else { continue };
        changes.push(format!("{old} is replaced by {before} and {after}"));
        // From 3.6 on, the old setting applies where a new one has its default (KIP-937).
        for name in [before, after] {
            if entries.get(&name).is_none_or(|value| number(value) == Some(i64::MAX)) {
                entries.insert(name, limit.clone());
            }
        }
    }
    changes
}

/// Reports the changed default by which Semel would reject records that Kafka 3 accepted.
pub(crate) fn note_changed_default(plan: &mut Plan) {
    const NAME: &str = "log.message.timestamp.after.max.ms";
    if plan.may_be_kafka_3 && !plan.image().cluster_configs().contains_key(NAME) {
        plan.notes.push(format!(
            "unlike Kafka 3, Semel by default rejects new records with a timestamp more than one hour ahead: to allow them, raise {NAME}"
        ));
    }
}
