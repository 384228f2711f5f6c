//! `semel queue list` and `semel queue describe`.

use semel_client::{
    Admin, Timestamp,
    jobs_v1::{DescribeQueuesRequest, Policy, Queue, QueueStatus},
};
use semel_model::input::escaped;
use serde_json::{Value, json};

use super::find;
use crate::{
    failure::Failure,
    global::Global,
    output::{Io, Table, count, many, size, span},
    time,
};

pub(super) async fn list(admin: &Admin, io: &mut Io) -> Result<(), Failure> {
    let queues = admin.describe_queues(DescribeQueuesRequest::default()).await?.queues;
    if io.is_json {
        return io.json(&queues.iter().map(queue_json).collect());
    }
    let titles =
        ["QUEUE", "TOPICS", ">READY", ">RUNNING", ">DELAYED", ">WAITING", ">DEAD", ">OLDEST", "PROBLEMS"];
    let mut table = Table::new(&titles);
    for queue in &queues {
        let topics = queue.policy.as_ref().map(|policy| policy.topics.join(",")).unwrap_or_default();
        let numbers: Vec<String> = match &queue.status {
            Some(status) => {
                counts(status).map(|(_, jobs)| count(jobs)).into_iter().chain([oldest(status)]).collect()
            }
            None => vec!["-".to_owned(); 6],
        };
        let mut problems: Vec<_> = problems(queue).into_iter().map(|(label, _)| label).collect();
        problems.dedup();
        let problems = if problems.is_empty() { "-".to_owned() } else { problems.join(",") };
        table.row([queue.name.clone(), topics].into_iter().chain(numbers).chain([problems]));
    }
    io.print(&table.render())
}

/// Errors: also if no broker serves the queue, after its policy was printed.
pub(super) async fn describe(name: &str, admin: &Admin, global: &Global, io: &mut Io) -> Result<(), Failure> {
    let queue = find(admin, name).await?;
    if io.is_json { io.json(&queue_json(&queue)) } else { io.print(&render(&queue)) }?;
    let Some(error) = queue.error else { return Ok(()) };
    io.flush()?;
    let next = format!("for the cause: semel explain queue {name}{}", global.server_flag());
    Err(Failure::advised(format!("cannot count the jobs of queue {name}: {error}"), next))
}

fn render(queue: &Queue) -> String {
    let policy = queue.policy.clone().unwrap_or_default();
    let broker = if queue.broker_id < 0 { "none".to_owned() } else { queue.broker_id.to_string() };
    let mut lines =
        vec![("queue", queue.name.clone()), ("topics", policy.topics.join(", ")), ("broker", broker)];
    if let Some(status) = &queue.status {
        let jobs = counts(status).map(|(state, jobs)| format!("{} {state}", count(jobs)));
        lines.extend([
            ("jobs", jobs.join(", ")),
            ("oldest job", oldest(status)),
            ("idle for", span(status.idle_ms)),
        ]);
        lines.extend(problems(queue));
    }
    let on = |switch: bool| if switch { "on" } else { "off" }.to_owned();
    let settings = [
        ("max attempts", count(policy.max_attempts().into())),
        ("backoff", format!("{} to {}", span(policy.min_backoff_ms()), span(policy.max_backoff_ms()))),
        ("lease", span(policy.lease_ms())),
        (
            "max running",
            if policy.max_running() == 0 { "no limit".to_owned() } else { count(policy.max_running()) },
        ),
        ("order by key", on(policy.order_by_key())),
        ("dead blocks key", on(policy.dead_blocks_key())),
        (
            "start",
            match (policy.start_time_ms, &policy.start_group) {
                (Some(time), _) => crate::time::format(semel_model::Timestamp(time)),
                (_, Some(group)) => format!("group {}", semel_model::input::escaped(group)),
                _ => if policy.skip_existing() { "latest" } else { "earliest" }.to_owned(),
            },
        ),
        (
            "max unfinished",
            format!("{}, {}", many(policy.max_unfinished(), "job"), size(policy.max_unfinished_bytes())),
        ),
    ];
    let block = |lines: &[(&str, String)]| -> String {
        lines.iter().map(|(label, text)| format!("{label:<17}{}\n", escaped(text))).collect()
    };
    format!("{}\n{}", block(&lines), block(&settings))
}

const fn counts(status: &QueueStatus) -> [(&'static str, i64); 5] {
    let QueueStatus { ready, running, delayed, waiting, dead, .. } = *status;
    [("ready", ready), ("running", running), ("delayed", delayed), ("waiting", waiting), ("dead", dead)]
}

fn oldest(status: &QueueStatus) -> String {
    if status.oldest_age_ms == 0 { "-".to_owned() } else { span(status.oldest_age_ms) }
}

/// Each with a label of one word.
fn problems(queue: &Queue) -> Vec<(&'static str, String)> {
    let mut problems: Vec<_> = queue.error.iter().map(|error| ("offline", error.to_string())).collect();
    let Some(status) = &queue.status else { return problems };
    if !status.full.is_empty() {
        problems.push(("full", status.full.clone()));
    }
    if status.lost > 0 {
        let (records, at) = (many(status.lost, "record"), time::format(Timestamp(status.lost_at_ms)));
        problems
            .push(("lost", format!("{records} deleted before the queue read them; last noticed at {at}")));
    }
    problems.extend(status.unreadable.iter().map(|partition| ("unreadable", partition.clone())));
    problems
}

fn queue_json(queue: &Queue) -> Value {
    let status = queue.status.as_ref().map(|status| {
        json!({
            "ready": status.ready, "running": status.running, "delayed": status.delayed, "waiting": status.waiting, "dead": status.dead,
            "oldest_age_ms": status.oldest_age_ms, "oldest_ready_ms": status.oldest_ready_ms, "idle_ms": status.idle_ms,
            "full": Some(&status.full).filter(|why| !why.is_empty()),
            "lost": status.lost, "lost_at_ms": Some(status.lost_at_ms).filter(|at| *at != 0),
            "unreadable": status.unreadable,
        })
    });
    json!({
        "name": queue.name,
        "broker_id": Some(queue.broker_id).filter(|id| *id >= 0),
        "policy": queue.policy.as_ref().map(policy_json),
        "status": status,
        "error": queue.error.as_ref().map(ToString::to_string),
    })
}

pub(super) fn policy_json(policy: &Policy) -> Value {
    json!({
        "topics": policy.topics, "skip_existing": policy.skip_existing, "start_time_ms": policy.start_time_ms, "start_group": policy.start_group,
        "lease_ms": policy.lease_ms, "max_attempts": policy.max_attempts,
        "min_backoff_ms": policy.min_backoff_ms, "max_backoff_ms": policy.max_backoff_ms, "order_by_key": policy.order_by_key,
        "dead_blocks_key": policy.dead_blocks_key, "max_running": policy.max_running, "max_unfinished": policy.max_unfinished,
        "max_unfinished_bytes": policy.max_unfinished_bytes,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn problems_are_shown_and_cannot_forge_a_line() {
        let unreadable = vec!["a-0: gone\njobs  none".to_owned()];
        let status = QueueStatus {
            full: "at its limit".into(),
            lost: 2,
            lost_at_ms: 1000,
            unreadable,
            ..Default::default()
        };
        let text = render(&Queue { status: Some(status), ..Default::default() });
        for line in [
            "full             at its limit",
            "lost             2 records deleted before the queue read them; last noticed at 1970-01-01T00:00:01",
            r"unreadable       a-0: gone\njobs  none",
        ] {
            assert!(text.lines().any(|one| one.starts_with(line)), "{text}");
        }
    }
}
