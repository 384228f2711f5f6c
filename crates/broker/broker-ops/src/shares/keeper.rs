//! The task of one queue: loads its progress, stores it whenever it changes, and takes records back when their locks run out.
//! Beside that it writes the queue's dead letters.
//!
//! One write is under way at a time and carries all that happened meanwhile. Whatever goes wrong ends the queue; the next member
//! who asks begins another, from what the coordinator has.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use semel_broker_replicas::{Failure, Isolation};
use semel_kafka_wire::{
    ApiRequest, ErrorCode, KString,
    messages::{read_share_group_state as read, write_share_group_state as write},
};
use semel_metadata::config::ShareReset;
use semel_model::{Millis, Offset};
use semel_partition::share::{Progress, Queue, Run, Writes};
use tokio::sync::watch;

use super::{Shared, Shares, limits};
use crate::context::RequestContext;

/// A queue that nobody has asked for so long, of which nobody has records and no letter is owed, is put away.
const IDLE: Duration = Duration::from_secs(60);
/// A queue that is asked for and does not change is stored this often all the same: so it learns that its group was reset.
const CONFIRM: Duration = Duration::from_secs(10);
/// How often a coordinator that is not there is asked; each time it is waited for, a second or so.
const ATTEMPTS: usize = 10;
/// Between two of those, and before a queue that could not be loaded is tried again.
const PAUSE: Duration = Duration::from_millis(100);

pub(super) async fn keep(shares: Weak<Shares>, shared: Arc<Shared>, stored: watch::Sender<u64>) {
    let result = run(&shares, &shared, &stored).await;
    if let Err(failure) = &result {
        let (group, partition) = (&*shared.group, shared.partition.name());
        if shared.lock().queue.take().is_some() {
            tracing::info!(group, partition, %failure, "share partition state is discarded");
        } else {
            tracing::debug!(group, partition, %failure, "cannot load share group's progress");
            tokio::time::sleep(PAUSE).await;
        }
    }
    if let Some(shares) = shares.upgrade() {
        let key = (shared.group.clone(), shared.partition.id);
        let mut queues = shares.queues.lock();
        if queues.get(&key).is_some_and(|known| Arc::ptr_eq(known, &shared)) {
            queues.remove(&key);
        }
        drop(queues);
        if result.is_err() {
            shares.dead_letters.interrupted(&shared.group);
        }
    }
    shared.waiters.changed();
}

/// The partitions are not held while there is nothing to do: a broker that stops must let go of its directories.
fn upgrade(shares: &Weak<Shares>) -> Result<Arc<Shares>, Failure> {
    shares.upgrade().ok_or_else(|| Failure::new(ErrorCode::NotLeaderOrFollower, "the broker stops"))
}

async fn run(
    shares: &Weak<Shares>,
    shared: &Arc<Shared>,
    stored: &watch::Sender<u64>,
) -> Result<(), Failure> {
    let (state_epoch, queue) = load(&*upgrade(shares)?, shared).await?;
    shared.lock().queue = Some(queue);
    shared.waiters.changed();
    let dead_letters = upgrade(shares)?.dead_letters.clone();
    tokio::select! {
        result = store_changes(shares, shared, Writes::after(state_epoch), stored) => result,
        result = dead_letters.serve(shared) => result,
    }
}

async fn store_changes(
    shares: &Weak<Shares>,
    shared: &Shared,
    mut writes: Writes,
    stored: &watch::Sender<u64>,
) -> Result<(), Failure> {
    let mut confirm_at = upgrade(shares)?.clock.monotonic() + CONFIRM;
    loop {
        let shares = upgrade(shares)?;
        let now = shares.clock.monotonic();
        let (unstored, next) = {
            let mut state = shared.lock();
            if state.queue.as_ref().is_some_and(|queue| queue.archiving() > 0) {
                state.last_used = now;
            }
            let last_used = state.last_used;
            let Some(queue) = &mut state.queue else { return Ok(()) };
            if confirm_at <= last_used {
                queue.doubt();
            }
            if queue.next_expiry().is_some_and(|expiry| expiry <= now) {
                // The group may have been given a dead-letter topic since the records were handed out.
                queue.set_limits(limits(&shares.settings(&shared.group)));
                queue.expire(now);
                shared.waiters.changed();
            }
            let (unstored, next) = (writes.begin(queue), queue.next_expiry().unwrap_or(last_used + IDLE));
            if unstored.is_none() && next <= now {
                state.queue = None;
                return Ok(());
            }
            (unstored, next)
        };
        let Some((state_epoch, progress)) = unstored else {
            drop(shares);
            // Either way there is something to look at.
            let _ = tokio::time::timeout((next - now).min(CONFIRM), shared.work.notified()).await;
            continue;
        };

        store(&shares, shared, state_epoch, &progress).await?;
        let version = shared.lock().queue.as_mut().and_then(|queue| writes.stored(queue));
        let Some(version) = version else { return Ok(()) };
        confirm_at = shares.clock.monotonic() + CONFIRM;
        stored.send_replace(version);
        shared.waiters.changed();
    }
}

/// Takes the progress over from whoever had it; with its state epoch.
async fn load(shares: &Shares, shared: &Shared) -> Result<(i32, Queue), Failure> {
    let of = shared.partition.id;
    let partitions =
        vec![read::PartitionData { partition: of.partition.0, leader_epoch: shared.leader_epoch.0 }];
    let topics = vec![read::ReadStateData { topic_id: of.topic, partitions }];
    let answer = ask(
        shares,
        shared,
        &read::ReadShareGroupStateRequest { group_id: KString::from(&*shared.group), topics },
    )
    .await?;
    let found = answer.results.into_iter().flat_map(|topic| topic.partitions).next().ok_or_else(left_out)?;
    checked(found.error_code, found.error_message)?;
    let runs = found
        .state_batches
        .iter()
        .map(|one| Run::of(one.first_offset, one.last_offset, one.delivery_state, one.delivery_count));
    let (progress, settings) = (Progress::of(found.start_offset, runs), shares.settings(&shared.group));
    let log_end_offset = shared.partition.watermarks().log_end_offset;
    let queue = Queue::load(limits(&settings), progress, log_end_offset, || {
        first_offset(shares, shared, settings.reset)
    })?;
    Ok((found.state_epoch, queue))
}

/// Where a group begins that has never read the partition.
fn first_offset(shares: &Shares, shared: &Shared, reset: ShareReset) -> Result<Offset, Failure> {
    let (partition, epoch, all) = (&shared.partition, Some(shared.leader_epoch), Isolation::ReadUncommitted);
    // Before the look by time: a record that comes in between is new enough.
    let (latest, _) = partition.latest(all, epoch)?;
    Ok(match reset {
        ShareReset::Earliest => partition.earliest(epoch)?.0,
        ShareReset::Latest => latest,
        ShareReset::ByDuration(age) => {
            let since = shares.clock.now().plus(Millis(-age.0)).max(semel_model::Timestamp(0));
            partition.at_time(since, all, epoch)?.map_or(latest, |found| found.offset)
        }
    })
}

async fn store(
    shares: &Shares,
    shared: &Shared,
    state_epoch: i32,
    progress: &Progress,
) -> Result<(), Failure> {
    let batches = progress.runs.iter().map(|run| write::StateBatch {
        first_offset: run.first.0,
        last_offset: run.last.0,
        delivery_state: run.delivery_state(),
        delivery_count: run.deliveries,
    });
    let data = write::PartitionData {
        partition: shared.partition.id.partition.0,
        state_epoch,
        leader_epoch: shared.leader_epoch.0,
        start_offset: progress.start_offset(),
        state_batches: batches.collect(),
        ..Default::default()
    };
    let topics = vec![write::WriteStateData { topic_id: shared.partition.id.topic, partitions: vec![data] }];
    let answer = ask(
        shares,
        shared,
        &write::WriteShareGroupStateRequest { group_id: KString::from(&*shared.group), topics },
    )
    .await?;
    let result = answer.results.into_iter().flat_map(|topic| topic.partitions).next().ok_or_else(left_out)?;
    checked(result.error_code, result.error_message)
}

/// Both requests may be sent twice.
async fn ask<R: ApiRequest>(shares: &Shares, shared: &Shared, request: &R) -> Result<R::Response, Failure> {
    // The coordinator sees a node's call, and can't tell whose it is.
    let _call = shares.calls.of(shared.principal()).acquire(1).await;
    let context = RequestContext::broker();
    for _ in 1..ATTEMPTS {
        match shares.coordinators.call(&shared.group, 0, request, context).await {
            Ok(response) => return Ok(response),
            Err(_) => tokio::time::sleep(PAUSE).await,
        }
        shared.partition.leadership()?;
    }
    shares.coordinators.call(&shared.group, 0, request, context).await
}

fn checked(code: ErrorCode, message: Option<KString>) -> Result<(), Failure> {
    if code.is_none() { Ok(()) } else { Err(Failure::new(code, message.unwrap_or_default())) }
}

fn left_out() -> Failure {
    Failure::new(ErrorCode::UnknownServerError, "the coordinator's response does not include the partition")
}
