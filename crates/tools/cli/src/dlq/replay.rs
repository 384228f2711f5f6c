//! `semel dlq replay`.

use semel_client::Cluster;
use semel_dlq::{Replay, ReplayError, Span, Tally};
use semel_input::escaped;
use serde_json::json;

use super::{ReplayArgs, list::print_summary};
use crate::{
    Global,
    failure::Failure,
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
    let cause = match replay.run_verified(cluster, &spans, &|| false, &mut tally).await {
        Ok(None) => return tell(&tally, args, io),
        Ok(Some(letters)) => {
            if tally.count() > 0 || io.is_json {
                tell(&tally, args, io)?;
            }
            // What a header claims is not put into a command that is ready to paste.
            let next = format!(
                "inspect them with `semel dlq show`; if you trust them, specify their target: semel dlq replay {} --from TOPIC --to TOPIC{}",
                args.topic,
                global.server_flag()
            );
            return Err(Failure::advised(letters.to_string(), next));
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

fn tell(tally: &Tally, args: &ReplayArgs, io: &mut Io) -> Result<(), Failure> {
    if io.is_json {
        return io.json(&json!({
            "dry_run": args.dry_run, "put_back": tally.count(), "topics": tally.topics, "uncertain": tally.uncertain,
            "without_copy": tally.without_copy,
        }));
    }
    if args.dry_run && tally.count() > 0 {
        print_summary(&tally.summary, io)?;
    }
    let each =
        tally.topics.iter().map(|(topic, count)| format!("{} to {}", many(*count, "record"), escaped(topic)));
    let each: Vec<String> = each.collect();
    match (each.is_empty(), args.dry_run) {
        (true, _) => io.tell(&format!("no matching records are waiting in {}\n", args.topic)),
        (false, true) => {
            io.tell(&format!("would replay: {}; nothing was changed (--dry-run)\n", each.join(", ")))
        }
        (false, false) => io.tell(&format!("replayed: {}\n", each.join(", "))),
    }
    if !tally.groups.is_empty() && args.dry_run {
        let groups: Vec<&str> = tally.groups.iter().map(String::as_str).collect();
        io.tell(&format!(
            "every group that reads these topics gets the records again, not only {}; use --to TOPIC to replay them elsewhere\n",
            escaped(&groups.join(", "))
        ));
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
