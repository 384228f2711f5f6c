//! `semel queue create` and `semel queue alter`.

use std::{ops::RangeInclusive, time::Duration};

use clap::{Args, builder::NonEmptyStringValueParser};
use semel_client::{
    Admin,
    jobs_v1::{Policy, PutQueueRequest, put_queue_request::Mode},
};
use semel_metadata::{
    queue::{DELAY_MS, LEASE_MS},
    version::TYPED_RECORDS,
};
use serde_json::{Value, json};

use super::{NOTE_TIMEOUT, find, status::policy_json};
use crate::{
    failure::Failure,
    flags,
    output::{Io, count, many, span},
    position::Position,
};

#[derive(Args, Debug)]
#[group(id = "policy", multiple = true)]
pub(super) struct PolicyArgs {
    /// A topic whose records become jobs; `alter` adds it to the queue's topics
    #[arg(long = "topic", short, value_name = "TOPIC,…", value_delimiter = ',', value_parser = NonEmptyStringValueParser::new())]
    pub(super) topics: Vec<String>,
    /// Where to begin in the topics which this command adds: earliest, as in a new queue; latest; a time ago such as -1h; or @TIME
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true, value_parser = start, conflicts_with_all = ["from_group", "skip_existing", "no_skip_existing"])]
    from: Option<Position>,
    /// Begin at this consumer group's committed offsets. Stop its members first
    #[arg(long, value_name = "GROUP", conflicts_with_all = ["skip_existing", "no_skip_existing"])]
    from_group: Option<String>,
    /// The same as --from latest
    #[arg(long)]
    skip_existing: bool,
    /// Turn --skip-existing off
    #[arg(long, conflicts_with = "skip_existing")]
    no_skip_existing: bool,
    /// The number of failed attempts after which a job is dead; 20 in a new queue
    #[arg(long, value_name = "COUNT", value_parser = flags::integer::<i32>)]
    max_attempts: Option<i32>,
    /// The delay after a job's first failure, which doubles with each further one; 1s in a new queue
    #[arg(long, value_name = "DURATION", value_parser = millis(1..=*DELAY_MS.end()))]
    min_backoff: Option<i64>,
    /// The longest delay after a failure; 5m in a new queue
    #[arg(long, value_name = "DURATION", value_parser = millis(1..=*DELAY_MS.end()))]
    max_backoff: Option<i64>,
    /// How long a job stays with a worker that does not respond; 30s in a new queue
    #[arg(long, value_name = "DURATION", value_parser = millis(LEASE_MS))]
    lease: Option<i64>,
    /// The most jobs that run at a time, on all workers together; 0 is no limit, as in a new queue
    #[arg(long, value_name = "COUNT", value_parser = flags::integer::<i64>)]
    max_running: Option<i64>,
    /// Run the jobs with the same topic and record key one at a time, in order
    #[arg(long)]
    order_by_key: bool,
    /// Turn --order-by-key and --dead-blocks-key off
    #[arg(long, conflicts_with_all = ["order_by_key", "dead_blocks_key"])]
    no_order_by_key: bool,
    /// With --order-by-key: a dead job holds up its key until it is redriven or discarded
    #[arg(long)]
    dead_blocks_key: bool,
    /// Turn --dead-blocks-key off
    #[arg(long, conflicts_with = "dead_blocks_key")]
    no_dead_blocks_key: bool,
    /// Take no new records while the queue holds this many unfinished jobs, dead ones included; 2,000,000 in a new queue
    #[arg(long, value_name = "COUNT", value_parser = flags::integer::<i64>)]
    max_unfinished: Option<i64>,
    /// The same limit for the size of those jobs; 4GiB in a new queue
    #[arg(long, value_name = "SIZE", value_parser = bytes)]
    max_unfinished_bytes: Option<i64>,
}

impl PolicyArgs {
    async fn policy(&self, admin: &Admin, io: &mut Io) -> Result<Policy, Failure> {
        let switch = |on: bool, off: bool| (on || off).then_some(on);
        let from = self.from.map(|from| {
            from.for_reading(semel_model::Timestamp(jiff::Timestamp::now().as_millisecond()), io)
        });
        let start_time_ms = from.and_then(Position::time).map(|time| time.get());
        // A broker of 0.1.3 would ignore these, and begin at the earliest record.
        if (start_time_ms.is_some() || self.from_group.is_some())
            && crate::upgrade::level(admin).await? < TYPED_RECORDS.into()
        {
            let what = format!("a start at a time or a group needs metadata.version {TYPED_RECORDS}");
            return Err(Failure::advised(what, "finish the upgrade: semel cluster upgrade"));
        }
        Ok(Policy {
            topics: self.topics.clone(),
            skip_existing: switch(
                self.skip_existing || from == Some(Position::End),
                self.no_skip_existing || from == Some(Position::Beginning),
            ),
            start_time_ms,
            start_group: self.from_group.clone(),
            lease_ms: self.lease,
            max_attempts: self.max_attempts,
            min_backoff_ms: self.min_backoff,
            max_backoff_ms: self.max_backoff,
            order_by_key: switch(self.order_by_key, self.no_order_by_key),
            dead_blocks_key: switch(self.dead_blocks_key, self.no_dead_blocks_key || self.no_order_by_key),
            max_running: self.max_running,
            max_unfinished: self.max_unfinished,
            max_unfinished_bytes: self.max_unfinished_bytes,
        })
    }
}

fn start(text: &str) -> Result<Position, &'static str> {
    let position =
        text.parse().ok().filter(|position| !matches!(position, Position::Offset(_) | Position::Last(_)));
    position.ok_or("expected earliest, latest, a time ago such as -1h, or a time such as @2027-01-31T09:00Z")
}

pub(super) async fn create(name: &str, args: &PolicyArgs, admin: &Admin, io: &mut Io) -> Result<(), Failure> {
    let request = PutQueueRequest {
        queue: name.to_owned(),
        policy: Some(args.policy(admin, io).await?),
        mode: Mode::Create.into(),
    };
    let response = admin.put_queue(request).await?;
    let policy = response.policy.unwrap_or_default();
    let ready = ready_jobs(name, &policy.topics, admin).await;
    let outcome = if response.created { "created" } else { "already exists" };
    let jobs = ready.map_or_else(String::new, |ready| format!("; {} ready", many(ready, "job")));
    let policy = policy_json(&policy);
    let result = json!({"name": name, "created": response.created, "ready": ready, "policy": policy});
    io.report(&format!("queue {name} {outcome}{jobs}"), &result)
}

pub(super) async fn alter(
    name: &str,
    args: &PolicyArgs,
    removed: &[String],
    admin: &Admin,
    io: &mut Io,
) -> Result<(), Failure> {
    let mut policy = args.policy(admin, io).await?;
    let changes_topics = !policy.topics.is_empty() || !removed.is_empty();
    let before = if changes_topics {
        let before = find(admin, name).await?.policy.unwrap_or_default();
        policy.topics = topics_after(name, &before.topics, &args.topics, removed)?;
        Some(before)
    } else {
        // Only for the report: changing a queue needs no right to describe it.
        let found = tokio::time::timeout(NOTE_TIMEOUT, find(admin, name)).await;
        found.ok().and_then(|queue| queue.ok()?.policy)
    };
    let request = PutQueueRequest { queue: name.to_owned(), policy: Some(policy), mode: Mode::Alter.into() };
    let after = admin.put_queue(request).await?.policy.unwrap_or_default();
    let ready = if changes_topics { ready_jobs(name, &after.topics, admin).await } else { None };
    let outcome = match before.map(|before| differences(&before, &after)) {
        None => "changed".to_owned(),
        Some(changes) if changes.is_empty() => "already has these values".to_owned(),
        Some(changes) => format!("changed: {}", changes.join("; ")),
    };
    let jobs = ready.map_or_else(String::new, |ready| format!("; {} ready", many(ready, "job")));
    let result = json!({"name": name, "altered": true, "ready": ready, "policy": policy_json(&after)});
    io.report(&format!("queue {name} {outcome}{jobs}"), &result)
}

fn topics_after(
    name: &str,
    now: &[String],
    added: &[String],
    removed: &[String],
) -> Result<Vec<String>, Failure> {
    if let Some(topic) = removed.iter().find(|topic| added.contains(topic)) {
        return Err(Failure::other(format!("topic {topic} cannot be both added and removed")));
    }
    if let Some(topic) = removed.iter().find(|topic| !now.contains(topic)) {
        return Err(Failure::other(format!(
            "queue {name} does not read topic {topic}; it reads {}",
            now.join(", ")
        )));
    }
    let mut topics: Vec<_> =
        now.iter().chain(added).filter(|topic| !removed.contains(topic)).cloned().collect();
    topics.sort();
    topics.dedup();
    if topics.is_empty() {
        return Err(Failure::advised(
            format!("queue {name} needs at least one topic"),
            "add another with --topic, or delete the queue",
        ));
    }
    Ok(topics)
}

/// Such as `max backoff from 5 min to 10 min`. A broker may change more than it was asked to.
fn differences(before: &Policy, after: &Policy) -> Vec<String> {
    let (before, after) = (policy_json(before), policy_json(after));
    let fields = after.as_object().into_iter().flatten();
    let changed = fields.filter(|(field, value)| before[field.as_str()] != **value).map(|(field, new)| {
        let text = |value: &Value| match (value, value.as_i64()) {
            (_, Some(ms)) if field.ends_with("_ms") => span(ms),
            (_, Some(number)) => count(number),
            (Value::Array(topics), _) => {
                topics.iter().filter_map(Value::as_str).collect::<Vec<_>>().join(",")
            }
            _ => if *value == true { "on" } else { "off" }.to_owned(),
        };
        let (label, old) = (field.trim_end_matches("_ms").replace('_', " "), &before[field.as_str()]);
        // Durations are rounded.
        if text(old) == text(new) {
            format!("{label} from {old} ms to {new} ms")
        } else {
            format!("{label} from {} to {}", text(old), text(new))
        }
    });
    changed.collect()
}

/// Waits a moment for a broker to serve the queue with these topics.
async fn ready_jobs(name: &str, topics: &[String], admin: &Admin) -> Option<i64> {
    let served = async {
        loop {
            let queue = find(admin, name).await.ok()?;
            if let Some(status) = queue.status
                && queue.policy.is_some_and(|policy| policy.topics == topics)
            {
                return Some(status.ready);
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(NOTE_TIMEOUT, served).await.ok().flatten()
}

/// The API counts in milliseconds and people in seconds, so a bare number is refused.
fn millis(range: RangeInclusive<i64>) -> impl Fn(&str) -> Result<i64, String> + Clone {
    move |text| {
        if semel_model::input::integer(text).is_ok() {
            return Err("give a unit, such as 500ms, 30s or 5m".to_owned());
        }
        let ms = i64::try_from(flags::millis(0..=u64::MAX)(text)?).ok().filter(|ms| range.contains(ms));
        ms.ok_or_else(|| format!("expected {} to {}", span(*range.start()), span(*range.end())))
    }
}

fn bytes(text: &str) -> Result<i64, String> {
    let bytes = semel_model::input::size(text).map_err(|error| error.to_string())?;
    bytes.try_into().map_err(|_| "the size is too large".to_owned())
}
