//! The jobs of a work queue that fail, are dead, or hold up their keys, from a sample of the oldest in each state.

use std::cmp::Reverse;

use semel_client::jobs_v1::{JobDescription, JobState, QueueStatus};

use super::{Case, Draft, grouped};
use crate::explain::{
    evidence::Queue,
    finding::{Cause, Severity},
    words::{many, span},
};

/// The characters of an error or a key that are shown.
const SHOWN_MAX: usize = 200;
/// Begins the error that a queue gives such a job.
const UNSTORED: &str = "an output cannot be stored yet";

pub(super) fn all(case: &Case<'_>, queue: &Queue, status: &QueueStatus) -> Vec<Draft> {
    held_keys(case, queue)
        .into_iter()
        .chain(unstored(case, queue))
        .chain(failing(case, queue, status))
        .chain(dead(case, queue, status))
        .collect()
}

/// Jobs that have succeeded, and whose outputs wait for a partition or a coordinator.
fn unstored(case: &Case<'_>, queue: &Queue) -> Option<Draft> {
    let is_waiting =
        |job: &&JobDescription| job.state() == JobState::Running && job.last_error.starts_with(UNSTORED);
    let errors = by_error(&queue.sample.iter().filter(is_waiting).collect::<Vec<_>>());
    let message = format!("Jobs of queue {} cannot finish: {}.", case.name, errors.first()?.0);
    let remedy = "Bring that partition or coordinator back. The workers then store their results, and no attempt is lost.";
    let draft = Draft::new(Cause::JobsFailing, Severity::Critical, message)
        .evidence(errors.iter().map(|(error, jobs)| format!("{} with \"{error}\"", many(jobs.len(), "job"))));
    Some(draft.remedy(remedy, [case.command("cluster health").finish()]))
}

fn failing(case: &Case<'_>, queue: &Queue, status: &QueueStatus) -> Option<Draft> {
    let jobs: Vec<_> =
        queue.sample.iter().filter(|job| job.failures > 0 && job.state() != JobState::Dead).collect();
    let errors = by_error(&jobs);
    let (commonest, examples) = errors.first()?;
    // One failure that is retried at once is ordinary.
    let is_lasting = |job: &&JobDescription| {
        job.failures > 1
            || job.state() == JobState::Delayed && case.is_long(job.time_ms - case.evidence.now_ms)
    };
    let which = if errors.len() > 1 { ", most often" } else { "" };
    let message = format!("Jobs of queue {} are failing{which} with \"{commonest}\".", case.name);
    let remedy = format!(
        "Fix the handler, or the system that it calls. The jobs are retried automatically, and are dead after {}. The command lists them.",
        many(queue.policy.max_attempts(), "failed attempt")
    );
    let state = examples[0].state().as_str_name().trim_start_matches("JOB_STATE_").to_ascii_lowercase();
    let draft = Draft::new(Cause::JobsFailing, Severity::warning_if(jobs.iter().any(is_lasting)), message)
        .evidence(errors.iter().map(|(error, jobs)| error_line(case, queue, error, jobs)))
        .evidence(sampled(queue, JobState::Delayed, status.delayed, "delayed"));
    Some(draft.remedy(remedy, [case.command("queue jobs").argument(case.name).flag("state", state).finish()]))
}

fn dead(case: &Case<'_>, queue: &Queue, status: &QueueStatus) -> Option<Draft> {
    let jobs: Vec<_> = queue.sample.iter().filter(|job| job.state() == JobState::Dead).collect();
    (status.dead > 0).then(|| {
        let message = format!("Queue {} has {}, which no worker will retry.", case.name, many(status.dead, "dead job"));
        let remedy = "List them with the first command. When the cause is fixed, run them again with the second. Discard those that cannot succeed.";
        let commands = [
            case.command("queue jobs").argument(case.name).literal("--state dead").finish(),
            case.command("queue redrive").argument(case.name).literal("--all").finish(),
        ];
        Draft::new(Cause::DeadJobs, Severity::Critical, message)
            .evidence(by_error(&jobs).iter().map(|(error, jobs)| error_line(case, queue, error, jobs)))
            .evidence(sampled(queue, JobState::Dead, status.dead, "dead"))
            .remedy(remedy, commands)
    })
}

/// One finding for each key whose waiting jobs are behind a job that fails or is dead.
fn held_keys(case: &Case<'_>, queue: &Queue) -> Vec<Draft> {
    let waiting = queue.sample.iter().filter(|job| job.state() == JobState::Waiting);
    let mut waiting = grouped(waiting.filter_map(|job| Some((key(job)?, job))));
    let holders = queue.sample.iter().filter(|job| match job.state() {
        JobState::Dead => queue.policy.dead_blocks_key(),
        JobState::Waiting | JobState::Unspecified => false,
        JobState::Delayed | JobState::Ready | JobState::Running => job.failures > 0,
    });
    let held = holders.filter_map(|job| {
        let (key, behind) = waiting.remove_entry(&key(job)?)?;
        let (key, is_dead) = (shortened(&String::from_utf8_lossy(key.1)), job.state() == JobState::Dead);
        let message = format!(
            "In queue {}, key \"{key}\" is held up by job {}, which is {}.",
            case.name,
            job.id,
            if is_dead { "dead" } else { "failing" }
        );
        let draft = Draft::new(Cause::KeyBlocked, if is_dead { Severity::Critical } else { Severity::Warning }, message)
            .evidence([
                format!("{}: {}", attempts(case, queue, job), summary(job)),
                format!("waiting behind it: at least {}, beginning with {}", many(behind.len(), "job"), behind[0].id),
            ]);
        let command = |subcommand| case.command(subcommand).argument(case.name).argument(&job.id).finish();
        Some(match is_dead {
            true => draft
                .remedy("When the cause is fixed, redrive the job.", [command("queue redrive")])
                .destructive("If it cannot succeed, the second command discards it, and the later jobs run without it.", command("queue discard")),
            false if queue.policy.dead_blocks_key() => draft.remedy("Fix what makes the job fail. Its key continues when it succeeds.", []),
            false => draft.remedy("Fix what makes the job fail. Its key continues when it succeeds or is dead.", []),
        })
    });
    held.collect()
}

/// The topic and the record key, by which jobs are ordered.
fn key(job: &JobDescription) -> Option<(&str, &[u8])> {
    let record = job.record.as_ref()?;
    Some((&record.position.as_ref()?.topic, record.key.as_deref()?))
}

/// The commonest error first, and for each the job with the most failures first.
fn by_error<'a>(jobs: &[&'a JobDescription]) -> Vec<(String, Vec<&'a JobDescription>)> {
    let mut errors: Vec<_> = grouped(jobs.iter().map(|job| (summary(job), *job))).into_iter().collect();
    errors.iter_mut().for_each(|(_, jobs)| jobs.sort_by_key(|job| Reverse(job.failures)));
    errors.sort_by_key(|(_, jobs)| Reverse(jobs.len()));
    errors
}

fn error_line(case: &Case<'_>, queue: &Queue, error: &str, jobs: &[&JobDescription]) -> String {
    format!("{} with \"{error}\"; {}", many(jobs.len(), "job"), attempts(case, queue, jobs[0]))
}

/// `orders/0/7 has failed 3 of 20 attempts, and is retried in 4 s`
fn attempts(case: &Case<'_>, queue: &Queue, job: &JobDescription) -> String {
    let (id, left) = (&job.id, job.time_ms - case.evidence.now_ms);
    let next = match job.state() {
        JobState::Dead => {
            return format!("{id} died {} ago, after {}", span(-left), many(job.failures, "attempt"));
        }
        JobState::Delayed if left > 0 => format!("is retried in {}", span(left)),
        JobState::Running => "is running again".to_owned(),
        _ => "is due to be retried".to_owned(),
    };
    format!("{id} has failed {} of {} attempts, and {next}", job.failures, queue.policy.max_attempts())
}

/// The first line of a job's last error.
fn summary(job: &JobDescription) -> String {
    let line = job.last_error.lines().map(str::trim).find(|line| !line.is_empty());
    shortened(line.unwrap_or("no error was given"))
}

fn shortened(text: &str) -> String {
    text.char_indices()
        .nth(SHOWN_MAX)
        .map_or_else(|| text.to_owned(), |(end, _)| format!("{}…", &text[..end]))
}

/// Says so if the sample has only some of the jobs in a state.
fn sampled(queue: &Queue, state: JobState, total: i64, name: &str) -> Option<String> {
    let seen = queue.sample.iter().filter(|job| job.state() == state).count();
    (seen > 0 && i64::try_from(seen).is_ok_and(|seen| seen < total))
        .then(|| format!("only the oldest {seen} of {total} {name} jobs were examined"))
}
