//! `semel dlq replay`.

use semel_client::Cluster;
use semel_model::input::escaped;
use semel_troubleshoot::dlq::{Replay, ReplayError, Report, Span, Tally};
use serde_json::json;

use super::{ReplayArgs, list::print_summary};
use crate::{
    failure::Failure,
    global::Global,
    output::{Io, many},
};

pub(super) async fn run(
    cluster: &Cluster,
    args: &ReplayArgs,
    global: &Global,
    io: &mut Io,
) -> Result<(), Failure> {
    let spans = Span::all(cluster, &args.topic).await?;
    let mut tally = Tally::default();
    let replay = Replay {
        topic: args.topic.clone(),
        filter: args.which.filter(),
        to: args.to.clone(),
        uncertain: args.uncertain,
        at_once: args.at_once as usize,
        dry_run: args.dry_run,
        timeout: global.timeout(),
    };
    let cause = match replay.run(cluster, &spans, args.force, &|| false, &mut tally).await {
        Ok(report) => {
            tell(&tally, &report, args, io)?;
            return left_out(&report, args, global);
        }
        Err(ReplayError::Client(error)) => error.into(),
        Err(ReplayError::TooScattered(cause)) => Failure::advised(
            cause.to_string(),
            "replay the skipped records too, or delete them: semel topic delete-records",
        ),
        Err(error @ (ReplayError::Transaction(_) | ReplayError::Fenced | ReplayError::Cancelled)) => {
            Failure::chain(&error)
        }
    };
    let done =
        format!("the replay is incomplete ({} replayed; run the command again for the rest)", tally.count());
    Err(Failure::Partly { done, cause: Box::new(cause) })
}

/// Fails if a check has kept records from being replayed. What a header claims is not put into a command that is ready to paste.
fn left_out(report: &Report, args: &ReplayArgs, global: &Global) -> Result<(), Failure> {
    let (topic, server) = (&args.topic, global.server_flag());
    let (mut whats, mut nexts) = (Vec::new(), Vec::new());
    if let Some(letters) = &report.unverified {
        whats.push(letters.to_string());
        nexts.push(format!(
            "inspect them with `semel dlq show`; if you trust them, specify their target: semel dlq replay {topic} --from TOPIC --to TOPIC{server}"
        ));
    }
    if report.withheld > 0 {
        whats.push(format!(
            "skipped {} whose replay would repeat or overwrite work",
            many(report.withheld, "record")
        ));
        nexts.push(format!(
            "add --force if that is harmless, or use a topic that only the failed group reads: semel dlq replay {topic} --group GROUP --to TOPIC{server}"
        ));
    }
    if whats.is_empty() { Ok(()) } else { Err(Failure::advised(whats.join("; "), nexts.join("; "))) }
}

fn tell(tally: &Tally, report: &Report, args: &ReplayArgs, io: &mut Io) -> Result<(), Failure> {
    let when = if report.withheld > 0 || args.dry_run { "if replayed" } else { "warning" };
    report.risks.iter().for_each(|risk| io.tell(&format!("{when}: {}\n", escaped(risk))));
    report.notes.iter().for_each(|note| io.tell(&format!("note: {}\n", escaped(note))));
    if io.is_json {
        return io.json(&json!({
            "dry_run": args.dry_run, "put_back": tally.count(), "topics": tally.topics, "uncertain": tally.uncertain,
            "without_copy": tally.without_copy, "withheld": report.withheld, "risks": report.risks, "notes": report.notes,
        }));
    }
    if args.dry_run && tally.count() > 0 {
        print_summary(&tally.summary, io)?;
    }
    let each =
        tally.topics.iter().map(|(topic, count)| format!("{} to {}", many(*count, "record"), escaped(topic)));
    let each: Vec<String> = each.collect();
    match (each.is_empty(), args.dry_run) {
        (true, _) if report.withheld > 0 || report.unverified.is_some() => {}
        (true, _) => io.tell(&format!("no matching records are waiting in {}\n", args.topic)),
        (false, true) => {
            io.tell(&format!("would replay: {}; nothing was changed (--dry-run)\n", each.join(", ")))
        }
        (false, false) => io.tell(&format!("replayed: {}\n", each.join(", "))),
    }
    if tally.without_copy > 0 {
        io.tell(&format!("skipped: {} without a copy of the record (see the group setting errors.deadletterqueue.copy.record.enable)\n", many(tally.without_copy, "record")));
    }
    if tally.uncertain > 0 {
        io.tell(&format!(
            "skipped: {} that may have been delivered (add --uncertain to replay them)\n",
            many(tally.uncertain, "record")
        ));
    }
    Ok(())
}
