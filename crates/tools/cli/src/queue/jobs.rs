//! `semel queue jobs`.

use std::num::NonZeroUsize;

use clap::{Args, ValueEnum};
use semel_client::{
    Admin, Timestamp,
    jobs_v1::{JobDescription, JobState, ListJobsRequest},
};
use semel_model::input::escaped;
use serde_json::{Value, json};

use super::{QueueName, job_id};
use crate::{
    failure::Failure,
    flags,
    global::Global,
    json,
    output::{Io, Table, bytes_as_text, count},
    time,
};

const PAGE_JOBS: usize = 1000;
/// What a table shows of an error's first line.
const SUMMARY_CHARS: usize = 100;

#[derive(Args, Debug)]
pub(super) struct JobsArgs {
    #[command(flatten)]
    pub(super) queue: QueueName,
    /// Show this job with its record and its whole error: TOPIC/PARTITION/OFFSET
    #[arg(value_parser = job_id, conflicts_with_all = ["state", "limit"])]
    id: Option<String>,
    /// List only the jobs in this state
    #[arg(long, value_enum)]
    state: Option<StateFilter>,
    /// List at most this many jobs [default: all]
    #[arg(long, short = 'n', value_name = "COUNT", value_parser = limit)]
    limit: Option<NonZeroUsize>,
}

#[derive(ValueEnum, Clone, Copy, Debug)]
enum StateFilter {
    Ready,
    Running,
    Delayed,
    Waiting,
    Dead,
}

pub(super) async fn run(args: &JobsArgs, admin: &Admin, global: &Global, io: &mut Io) -> Result<(), Failure> {
    let name = &args.queue.name;
    let request = ListJobsRequest { queue: name.clone(), ..Default::default() };
    let Some(id) = &args.id else { return list(args, request, admin, global, io).await };
    let found =
        admin.list_jobs(ListJobsRequest { id: id.clone(), with_records: true, ..request }).await?.jobs.pop();
    let job = found.ok_or_else(|| {
        Failure::advised(
            format!("queue {name} holds no job {id}: it may be finished, or not yet taken from its topic"),
            format!("list the jobs: semel queue jobs {name}{}", global.server_flag()),
        )
    })?;
    show(&job, io)
}

/// Prints each page as it arrives, because a queue may hold millions of jobs.
async fn list(
    args: &JobsArgs,
    mut request: ListJobsRequest,
    admin: &Admin,
    global: &Global,
    io: &mut Io,
) -> Result<(), Failure> {
    request.set_state(match args.state {
        None => JobState::Unspecified,
        Some(StateFilter::Ready) => JobState::Ready,
        Some(StateFilter::Running) => JobState::Running,
        Some(StateFilter::Delayed) => JobState::Delayed,
        Some(StateFilter::Waiting) => JobState::Waiting,
        Some(StateFilter::Dead) => JobState::Dead,
    });
    let (limit, mut listed) = (args.limit.map_or(usize::MAX, NonZeroUsize::get), 0);
    loop {
        request.limit = (limit - listed).min(PAGE_JOBS) as i32;
        let page = admin.list_jobs(request.clone()).await?;
        if io.is_json {
            for (at, job) in page.jobs.iter().enumerate() {
                io.print(&format!("{}\n  {}", if listed + at == 0 { "[" } else { "," }, job_json(job)))?;
            }
        } else if !page.jobs.is_empty() {
            io.print(&table(&page.jobs).split_inclusive('\n').skip(listed.min(1)).collect::<String>())?;
        }
        listed += page.jobs.len();
        if page.next_page.is_empty() || listed >= limit {
            break;
        }
        request.page = page.next_page;
    }
    if io.is_json {
        return io.print(if listed == 0 { "[]\n" } else { "\n]\n" });
    }
    if listed == 0 {
        let (name, server) = (&request.queue, global.server_flag());
        io.tell_line(&match request.state() {
            JobState::Unspecified | JobState::Ready => format!(
                "no job matches; records that the queue has not taken yet are only counted: semel queue describe {name}{server}"
            ),
            state => format!("queue {name} has no {} jobs", state_name(state)),
        });
    }
    Ok(())
}

fn table(jobs: &[JobDescription]) -> String {
    let mut table = Table::new(&["JOB", "STATE", ">FAILED ATTEMPTS", "NEXT ATTEMPT", "LAST ERROR"]);
    for job in jobs {
        let next = if job.state() == JobState::Delayed {
            time::format(Timestamp(job.time_ms))
        } else {
            "-".to_owned()
        };
        let first_line = job.last_error.lines().find(|line| !line.trim().is_empty()).unwrap_or("-");
        let summary = match first_line.char_indices().nth(SUMMARY_CHARS) {
            Some((end, _)) => format!("{}…", &first_line[..end]),
            None => first_line.to_owned(),
        };
        table.row([
            job.id.clone(),
            state_name(job.state()).to_owned(),
            count(job.failures.into()),
            next,
            summary,
        ]);
    }
    table.render()
}

fn show(job: &JobDescription, io: &mut Io) -> Result<(), Failure> {
    let record = job.record.clone().unwrap_or_default();
    if io.is_json {
        let headers = record
            .headers
            .iter()
            .map(|one| json!({"key": one.key, "value": json::value(one.value.as_deref())}));
        let mut all = job_json(job);
        all["key"] = json::value(record.key.as_deref());
        all["value"] = json::value(record.value.as_deref());
        all["headers"] = headers.collect();
        return io.json(&all);
    }
    let at = time::format(Timestamp(job.time_ms));
    let state = match job.state() {
        JobState::Running => format!("running; its lease expires at {at}"),
        JobState::Delayed => format!("delayed until {at}"),
        JobState::Dead => format!("dead since {at}"),
        state => state_name(state).to_owned(),
    };
    let mut lines = vec![
        ("job", escaped(&job.id).into_owned()),
        ("state", state),
        ("failed attempts", count(job.failures.into())),
        ("timestamp", time::format(Timestamp(record.timestamp_ms))),
        ("key", bytes_as_text(record.key.as_deref())),
    ];
    for header in &record.headers {
        lines.push((
            "header",
            format!("{}: {}", escaped(&header.key), bytes_as_text(header.value.as_deref())),
        ));
    }
    lines.push(("value", bytes_as_text(record.value.as_deref())));
    // Indented, so that a line of the error cannot pass for a field.
    let error = job.last_error.lines().enumerate();
    lines.extend(
        error.map(|(at, line)| (if at == 0 { "last error" } else { "" }, escaped(line).into_owned())),
    );
    io.print(&lines.iter().map(|(label, text)| format!("{label:<17}{text}\n")).collect::<String>())
}

fn job_json(job: &JobDescription) -> Value {
    json!({
        "id": job.id,
        "state": state_name(job.state()),
        "failures": job.failures,
        "last_error": Some(&job.last_error).filter(|error| !error.is_empty()),
        "time_ms": Some(job.time_ms).filter(|at| *at > 0),
        "timestamp": job.record.as_ref().map(|record| record.timestamp_ms),
    })
}

const fn state_name(state: JobState) -> &'static str {
    match state {
        JobState::Unspecified => "unknown",
        JobState::Ready => "ready",
        JobState::Running => "running",
        JobState::Delayed => "delayed",
        JobState::Waiting => "waiting",
        JobState::Dead => "dead",
    }
}

fn limit(text: &str) -> Result<NonZeroUsize, String> {
    NonZeroUsize::new(flags::integer(text)?)
        .ok_or_else(|| "expected at least 1; leave it out for all jobs".to_owned())
}
