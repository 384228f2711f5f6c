//! `semel queue create` and `semel queue alter`.

use std::{ops::RangeInclusive, time::Duration};

use clap::{Args, builder::NonEmptyStringValueParser};
use semel_client::{
    Admin,
    jobs_v1::{Policy, PutQueueRequest, put_queue_request::Mode},
};
use semel_metadata::queue::{DELAY_MS, LEASE_MS};
use serde_json::json;

use super::{NOTE_TIMEOUT, find, status::policy_json};
use crate::{
    failure::Failure,
    flags,
    output::{Io, many, span},
};

#[derive(Args, Debug)]
#[group(id = "policy", multiple = true)]
pub(super) struct PolicyArgs {
    /// A topic whose records become jobs; topics can be added later, but not removed
    #[arg(long = "topic", short, value_name = "TOPIC,…", value_delimiter = ',', value_parser = NonEmptyStringValueParser::new())]
    pub(super) topics: Vec<String>,
    /// Skip the records that a topic has when the queue begins to read it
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
    fn policy(&self) -> Policy {
        let switch = |on: bool, off: bool| (on || off).then_some(on);
        Policy {
            topics: self.topics.clone(),
            skip_existing: switch(self.skip_existing, self.no_skip_existing),
            lease_ms: self.lease,
            max_attempts: self.max_attempts,
            min_backoff_ms: self.min_backoff,
            max_backoff_ms: self.max_backoff,
            order_by_key: switch(self.order_by_key, self.no_order_by_key),
            dead_blocks_key: switch(self.dead_blocks_key, self.no_dead_blocks_key || self.no_order_by_key),
            max_running: self.max_running,
            max_unfinished: self.max_unfinished,
            max_unfinished_bytes: self.max_unfinished_bytes,
        }
    }
}

pub(super) async fn create(name: &str, args: &PolicyArgs, admin: &Admin, io: &mut Io) -> Result<(), Failure> {
    let request =
        PutQueueRequest { queue: name.to_owned(), policy: Some(args.policy()), mode: Mode::Create.into() };
    let response = admin.put_queue(request).await?;
    let ready = tokio::time::timeout(NOTE_TIMEOUT, ready_jobs(name, admin)).await.ok().flatten();
    let outcome = if response.created { "created" } else { "already exists" };
    let jobs = ready.map_or_else(String::new, |ready| format!("; {} ready", many(ready, "job")));
    let policy = policy_json(&response.policy.unwrap_or_default());
    let result = json!({"name": name, "created": response.created, "ready": ready, "policy": policy});
    io.report(&format!("queue {name} {outcome}{jobs}"), &result)
}

pub(super) async fn alter(name: &str, args: &PolicyArgs, admin: &Admin, io: &mut Io) -> Result<(), Failure> {
    let mut policy = args.policy();
    if !policy.topics.is_empty() {
        policy.topics.extend(find(admin, name).await?.policy.unwrap_or_default().topics);
        policy.topics.sort();
        policy.topics.dedup();
    }
    let request = PutQueueRequest { queue: name.to_owned(), policy: Some(policy), mode: Mode::Alter.into() };
    let policy = admin.put_queue(request).await?.policy.unwrap_or_default();
    let topics = if args.topics.is_empty() {
        String::new()
    } else {
        format!("; it reads {}", policy.topics.join(", "))
    };
    let result = json!({"name": name, "altered": true, "policy": policy_json(&policy)});
    io.report(&format!("queue {name} changed{topics}"), &result)
}

/// Waits until a broker has loaded the queue.
async fn ready_jobs(name: &str, admin: &Admin) -> Option<i64> {
    loop {
        if let Some(status) = find(admin, name).await.ok()?.status {
            return Some(status.ready);
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// The API counts in milliseconds and people in seconds, so a bare number is refused.
fn millis(range: RangeInclusive<i64>) -> impl Fn(&str) -> Result<i64, String> + Clone {
    move |text| {
        if semel_input::integer(text).is_ok() {
            return Err("give a unit, such as 500ms, 30s or 5m".to_owned());
        }
        let ms = i64::try_from(flags::millis(0..=u64::MAX)(text)?).ok().filter(|ms| range.contains(ms));
        ms.ok_or_else(|| format!("expected {} to {}", span(*range.start()), span(*range.end())))
    }
}

fn bytes(text: &str) -> Result<i64, String> {
    let bytes = semel_input::size(text).map_err(|error| error.to_string())?;
    bytes.try_into().map_err(|_| "the size is too large".to_owned())
}
