//! `semel mirror cutover` and `semel mirror rollback`: one call, repeated until it returns evidence.

use std::time::Duration;

use clap::Args;
use semel_client::{
    Admin, Error,
    mirror_v1::{CutoverRequest, CutoverResponse},
};
use semel_model::causes::one_line;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::{MirrorName, evidence, find, labelled};
use crate::{failure::Failure, global::Global, output::Io};

/// Short, because the applications are stopped meanwhile.
const RETRY_AFTER: Duration = Duration::from_millis(100);
const DRY_RUN_WAIT: Duration = Duration::from_secs(30);
/// The least time between two reports, and between two that differ only in their numbers.
const REPORT_INTERVAL: Duration = Duration::from_secs(2);
const REPEAT_INTERVAL: Duration = Duration::from_secs(30);
const REPORTED_MAX: usize = 10;

#[derive(Args, Debug)]
pub(super) struct CutoverArgs {
    #[command(flatten)]
    mirror: MirrorName,
    /// Run the checks and print the evidence, but do not move the topics
    #[arg(long)]
    dry_run: bool,
    /// How long end offsets and group offsets must stay unchanged, at most 60s [default: 2s; a cutover also waits for three times the producers' longest pause]
    #[arg(long, value_name = "DURATION", value_parser = quiet_ms)]
    quiet_for: Option<u32>,
    /// Start no new attempt after this time, and exit with 1 [default: no limit; 30s with --dry-run]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    wait: Option<Duration>,
}

impl CutoverArgs {
    pub(super) async fn cut_over(
        self,
        force: bool,
        admin: &Admin,
        global: &Global,
        io: &mut Io,
    ) -> Result<(), Failure> {
        if force && !self.dry_run && io.needs_consent() {
            let name = find(admin, &self.mirror.name, false).await?.name;
            io.confirm(&[
                format!("promote the topics of mirror {name} without the records and offsets that are not copied yet"),
                "abort the transactions that are open in them, even if the source has committed them".to_owned(),
                "make a rollback impossible".to_owned(),
            ])?;
        }
        self.run(CutoverRequest { force, ..Default::default() }, admin, global, io).await
    }

    pub(super) async fn roll_back(self, admin: &Admin, global: &Global, io: &mut Io) -> Result<(), Failure> {
        self.run(CutoverRequest { rollback: true, ..Default::default() }, admin, global, io).await
    }

    async fn run(
        self,
        kind: CutoverRequest,
        admin: &Admin,
        global: &Global,
        io: &mut Io,
    ) -> Result<(), Failure> {
        let Self { mirror: MirrorName { name }, dry_run, quiet_for, wait } = self;
        let request = CutoverRequest { name: name.clone(), dry_run, quiet_ms: quiet_for, ..kind };
        let wait = wait.or(dry_run.then_some(DRY_RUN_WAIT));
        let CutoverResponse { waiting_for, evidence: found } =
            repeat(|| admin.cut_over(&request), wait, io).await?;
        let printed = if io.is_json {
            io.json(&json!({"name": name, "waiting_for": waiting_for, "evidence": found.as_ref().map(evidence::json)}))
        } else {
            io.print(&found.as_ref().map(evidence::render).unwrap_or_default())
        };
        let printed = printed.and_then(|()| io.flush());
        let Some(found) = found else {
            let action = if request.rollback { "rollback" } else { "cutover" };
            let what = match dry_run {
                true => format!("mirror {name} is not ready for a {action}; it is waiting for:"),
                false => format!(
                    "the {action} of mirror {name} was not confirmed within --wait, and can be run again; it was waiting for:"
                ),
            };
            return Err(Failure::List { what, items: waiting_for });
        };
        if !io.is_json {
            io.tell(&evidence::next_steps(&found, &format!("{name}{}", global.server_flag())));
        }
        printed
    }
}

/// The first response with evidence, or the last one. An attempt is never abandoned, because it may move the topics.
pub(super) async fn repeat<Attempt: Future<Output = Result<CutoverResponse, Error>>>(
    mut attempt: impl FnMut() -> Attempt,
    wait: Option<Duration>,
    io: &mut Io,
) -> Result<CutoverResponse, Error> {
    let (started, mut reported) = (Instant::now(), None::<(Instant, String)>);
    loop {
        let response = match attempt().await {
            Err(error) if error.is_retriable() => CutoverResponse {
                waiting_for: vec![format!("a broker to respond: {}", one_line(&error))],
                evidence: None,
            },
            response => response?,
        };
        if response.evidence.is_some() || wait.is_some_and(|wait| started.elapsed() >= wait) {
            return Ok(response);
        }
        let reasons = &response.waiting_for;
        let words: String = reasons.concat().chars().filter(|c| c.is_alphabetic()).collect();
        let is_due = |(at, before): &(Instant, String)| {
            at.elapsed() >= if *before == words { REPEAT_INTERVAL } else { REPORT_INTERVAL }
        };
        if reported.as_ref().is_none_or(is_due) {
            let more =
                (reasons.len() > REPORTED_MAX).then(|| format!("and {} more", reasons.len() - REPORTED_MAX));
            io.tell(&labelled("waiting for", reasons.iter().take(REPORTED_MAX).chain(&more)));
            reported = Some((Instant::now(), words));
        }
        sleep(RETRY_AFTER).await;
    }
}

fn duration(text: &str) -> Result<Duration, String> {
    semel_model::input::duration(text, Duration::from_secs(1)).map_err(|error| error.to_string())
}

fn quiet_ms(text: &str) -> Result<u32, String> {
    let ms = u32::try_from(duration(text)?.as_millis()).ok().filter(|ms| *ms <= 60_000);
    ms.ok_or_else(|| "expected at most 60s; a bare number is seconds".to_owned())
}
