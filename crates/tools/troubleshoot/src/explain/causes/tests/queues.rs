use std::time::Duration;

use semel_client::jobs_v1::{JobDescription, JobState, Policy, QueueStatus};

use super::*;

fn status(queue: &mut Queue) -> &mut QueueStatus {
    queue.status.as_mut().unwrap()
}

/// The job at `offset` of t-0, whose time is a minute from now, or a minute ago if it is dead.
fn job(offset: i64, state: JobState, failures: i32, error: &str, key: &'static str) -> JobDescription {
    let position = v1::RecordPosition { topic: "t".into(), partition: 0, offset };
    JobDescription {
        id: format!("t/0/{offset}"),
        state: state.into(),
        failures,
        last_error: error.into(),
        time_ms: if state == JobState::Dead { NOW - 60_000 } else { NOW + 60_000 },
        record: Some(v1::ReceivedRecord {
            position: Some(position),
            key: Some(key.into()),
            ..Default::default()
        }),
    }
}

fn explained(change: impl FnOnce(&mut Queue, &mut Evidence)) -> Explanation {
    let policy = Policy {
        topics: vec!["t".into()],
        max_attempts: Some(20),
        max_unfinished: Some(9),
        ..Default::default()
    };
    let mut queue = Queue { policy, status: Ok(QueueStatus::default()), sample: Vec::new(), trend: None };
    let mut evidence = stalled().1;
    change(&mut queue, &mut evidence);
    of_queue("q", &queue, &evidence, &Options::default())
}

#[track_caller]
fn check(change: impl FnOnce(&mut Queue, &mut Evidence), expected: &str) {
    let findings = explained(change).findings;
    let line =
        |one: &Finding| format!("{} {} [{}]", one.severity.name(), one.cause.name(), one.commands.join("; "));
    assert_eq!(findings.iter().map(line).collect::<Vec<_>>().join(" "), expected);
}

/// Five jobs have been ready for an hour, two are running, and the five changed by `change` in two seconds.
fn backlog(queue: &mut Queue, change: i64) {
    *status(queue) = QueueStatus { ready: 5, running: 2, oldest_ready_ms: HOUR, ..Default::default() };
    queue.trend = Some((change, Duration::from_secs(2)));
}

#[test]
fn a_worker_in_a_long_call_is_not_missing() {
    for (ready, running, idle_ms, expected) in [
        (0, 0, 30_000, ""),
        (0, 0, HOUR, "note no_workers []"),
        (1, 0, 9000, ""),
        (1, 0, 30_000, "warning no_workers []"),
        (1, 1, HOUR, ""),
    ] {
        check(
            |queue, _| *status(queue) = QueueStatus { ready, running, idle_ms, ..Default::default() },
            expected,
        );
    }
}

#[test]
fn a_backlog_is_blamed_on_the_workers_only_if_no_limit_explains_it() {
    check(|queue, _| backlog(queue, 3), "warning backlog [semel queue jobs q --state running]");
    check(|queue, _| backlog(queue, -3), "note backlog [semel queue jobs q --state running]");
    let limited = |queue: &mut Queue, _: &mut Evidence| {
        backlog(queue, 3);
        queue.policy.max_running = Some(2);
    };
    check(limited, "warning max_running_reached [semel queue alter q --max-running 4]");
    for (why, commands) in
        [("max_unfinished is 9", "semel queue alter q --max-unfinished 18"), ("no memory", "")]
    {
        let full = |queue: &mut Queue, _: &mut Evidence| {
            backlog(queue, 3);
            status(queue).full = why.into();
        };
        check(full, &format!("critical queue_full [{commands}]"));
    }
}

#[test]
fn failures_are_grouped_by_the_first_lines_of_their_errors() {
    let explanation = explained(|queue, _| {
        status(queue).delayed = 500;
        queue.sample = vec![
            job(0, JobState::Delayed, 1, "KeyError: 'total'\nTraceback", ""),
            job(1, JobState::Delayed, 2, "OSError: down\nTraceback 1", ""),
            job(2, JobState::Delayed, 7, "OSError: down\nTraceback 2", ""),
            job(3, JobState::Delayed, 0, "", ""),
        ];
    });
    assert_eq!(explanation.summary, "Jobs of queue q are failing, most often with \"OSError: down\".");
    expect![[r#"
        2 jobs with "OSError: down"; t/0/2 has failed 7 of 20 attempts, and is retried in 60 s
        1 job with "KeyError: 'total'"; t/0/0 has failed 1 of 20 attempts, and is retried in 60 s
        only the oldest 4 of 500 delayed jobs were examined"#]]
    .assert_eq(&explanation.findings[0].evidence.join("\n"));
}

#[test]
fn a_dead_job_holds_up_only_its_own_key_and_only_by_policy() {
    let dead = "critical dead_jobs [semel queue jobs q --state dead; semel queue redrive q --all]";
    let held =
        format!("critical key_blocked [semel queue redrive q t/0/0; semel queue discard q t/0/0] {dead}");
    for (blocks, waiting_key, expected) in [(true, "a", &*held), (true, "b", dead), (false, "a", dead)] {
        let change = |queue: &mut Queue, _: &mut Evidence| {
            (queue.policy.dead_blocks_key, status(queue).dead) = (Some(blocks), 1);
            queue.sample =
                vec![job(0, JobState::Dead, 20, "no", "a"), job(1, JobState::Waiting, 0, "", waiting_key)];
        };
        check(change, expected);
    }
}

#[test]
fn a_partition_without_a_leader_comes_before_its_effects() {
    let offline = |queue: &mut Queue, evidence: &mut Evidence| {
        evidence.partitions[0].placement.leader = -1;
        queue.status = Err(v1::Error::new(v1::ErrorCode::LeaderNotAvailable, "why"));
    };
    check(
        offline,
        "critical no_leader [semel cluster health] critical queue_not_served [semel cluster health]",
    );
    check(
        |queue, _| status(queue).unreadable = vec!["t-0: why".into()],
        "critical partitions_unreadable [semel cluster health]",
    );
    check(|_, evidence| hold(evidence), "warning open_transaction [semel txn list]");
}

#[test]
fn a_loss_becomes_a_note_after_a_day() {
    for (hours, severity) in [(23, "critical"), (24, "note")] {
        let lost = QueueStatus { lost: 3, lost_at_ms: NOW - hours * HOUR, ..Default::default() };
        check(
            |queue, _| *status(queue) = lost,
            &format!("{severity} queue_records_lost [semel topic describe t]"),
        );
    }
}

#[test]
fn an_unchanged_count_is_no_trend() {
    assert_eq!(explained(|queue, _| backlog(queue, 0)).summary, "Queue q has a backlog of 5 ready jobs.");
}

#[test]
fn a_deleted_topic_is_restored_while_that_is_possible() {
    let deleted = v1::list_deleted_topics_response::Topic {
        name: "u".into(),
        topic_id: "id".into(),
        ..Default::default()
    };
    for (deleted, commands) in [
        (vec![deleted], "semel topic restore u --id id"),
        (vec![], "semel topic create u; semel queue alter q --remove-topic u"),
    ] {
        let change = |queue: &mut Queue, evidence: &mut Evidence| {
            queue.policy.topics.push("u".into());
            (evidence.missing_topics, evidence.deleted_topics) = (vec!["u".into()], deleted);
        };
        check(change, &format!("warning missing_topic [{commands}]"));
    }
}

#[test]
fn the_denial_that_stopped_the_workers_comes_first_and_an_older_one_gets_no_grant() {
    let denial = |user: &str, resource_type: &str, name: &str, age_ms| v1::Denial {
        client: Some(v1::ClientIdentity { user: user.into(), ..Default::default() }),
        operation: "READ".into(),
        resource_type: resource_type.into(),
        resource_name: name.into(),
        age_ms,
        ..Default::default()
    };
    let (own, other) =
        ("semel acl explain User:w read --topic u", "note denied [semel acl explain User:a read --group q]");
    let stopped = format!(
        "warning denied [{own}; semel acl add User:w read --topic u; semel queue alter q --remove-topic u] {other}"
    );
    for (idle_ms, expected) in [(30_000, stopped), (1000, format!("note denied [{own}] {other}"))] {
        let change = |queue: &mut Queue, evidence: &mut Evidence| {
            queue.policy.topics.push("u".into());
            status(queue).idle_ms = idle_ms;
            evidence.denials = vec![denial("a", "group", "q", 300_000), denial("w", "topic", "u", idle_ms)];
        };
        check(change, &expected);
    }
}
