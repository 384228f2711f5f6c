//! The evidence of a cutover or a rollback, as text and JSON.

use semel_client::mirror_v1::{Copied, Evidence, evidence::Topic};
use semel_model::Timestamp;
use semel_troubleshoot::explain::mirror::{compared, total};
use serde_json::{Value, json};

use super::labelled;
use crate::{
    output::{Table, count, many, span},
    time,
};

pub(super) fn render(evidence: &Evidence) -> String {
    let action = match (evidence.rollback, evidence.forced) {
        (true, _) => "rollback",
        (false, true) => "forced cutover",
        (false, false) => "cutover",
    };
    let dry_run = if evidence.dry_run { "dry run of a " } else { "" };
    let proof = match evidence.forced {
        true => "records may be missing; the source's end offsets are the last ones seen".to_owned(),
        false => {
            format!("no offset moved for {}, and no transaction was open", span(evidence.quiet_ms.into()))
        }
    };
    let mut table =
        Table::new(&["TOPIC", ">PARTITIONS", ">SOURCE END", ">END HERE", ">OFFSETS COMPARED", "COMPARISON"]);
    let sum = |offsets: &[i64]| total(offsets).map_or_else(|| "unknown".to_owned(), count);
    for topic in &evidence.topics {
        table.row([
            topic.name.clone(),
            count(topic.end_offsets.len() as i64),
            sum(&topic.source_end_offsets),
            sum(&topic.end_offsets),
            count(compared(topic)),
            if topic.compacted { "last value of each key" } else { "committed records" }.to_owned(),
        ]);
    }
    format!(
        "{dry_run}{action} at {}: {proof}\n\n{}\noffsets are sums over the partitions; --output json shows each\n{}{}{}",
        time::format(Timestamp(evidence.time_ms)),
        table.render(),
        labelled(if evidence.forced { "copied earlier" } else { "in sync" }, evidence.copied.map(copied)),
        labelled("at the source", (!evidence.rollback && !evidence.forced).then(|| fence(evidence))),
        labelled("warning", &evidence.warnings),
    )
}

fn fence(evidence: &Evidence) -> String {
    match evidence.topics.iter().filter(|topic| !topic.source_fenced).count() {
        0 if evidence.dry_run => "ACLs would shut producers out".to_owned(),
        0 => "ACLs shut producers out".to_owned(),
        open => format!(
            "producers can still write to {}, and what they write is not copied",
            many(open as i64, "topic")
        ),
    }
}

/// `target` is the mirror's name with the flags that reach its cluster.
pub(super) fn next_steps(evidence: &Evidence, target: &str) -> String {
    let promoted = "\nthe topics are writable here: start the applications against this cluster";
    if evidence.dry_run {
        "\nthe topics were not moved (--dry-run)\n".to_owned()
    } else if evidence.rollback {
        let copies = match evidence.warnings.is_empty() {
            true => format!("to remove the copies: semel mirror delete {target} --delete-topics"),
            false => "keep the topics here until you have checked the warnings".to_owned(),
        };
        format!("\nthe topics are read-only here: start the applications against the source\n{copies}\n")
    } else if evidence.forced {
        format!("{promoted}\nif the source comes back, keep producers away from it\n")
    } else {
        format!(
            "{promoted}\nto prepare for a rollback: semel mirror copy-back {target}\nwhen you no longer need the source: semel mirror delete {target}\n"
        )
    }
}

pub(super) fn json(evidence: &Evidence) -> Value {
    let topic = |one: &Topic| {
        json!({
            "name": one.name, "start_offsets": one.start_offsets, "compared_offsets": one.compared_offsets,
            "end_offsets": one.end_offsets, "source_end_offsets": one.source_end_offsets, "compacted": one.compacted,
            "source_fenced": one.source_fenced,
        })
    };
    json!({
        "time_ms": evidence.time_ms, "rollback": evidence.rollback, "dry_run": evidence.dry_run, "forced": evidence.forced,
        "quiet_ms": evidence.quiet_ms, "topics": evidence.topics.iter().map(topic).collect::<Value>(),
        "copied": evidence.copied.map(copied_json), "warnings": evidence.warnings,
    })
}

pub(super) fn copied(Copied { groups, acls, schemas }: Copied) -> String {
    [(groups, "group"), (acls, "ACL"), (schemas, "schema version")]
        .map(|(number, noun)| many(number.into(), noun))
        .join(", ")
}

pub(super) fn copied_json(Copied { groups, acls, schemas }: Copied) -> Value {
    json!({"groups": groups, "acls": acls, "schemas": schemas})
}
