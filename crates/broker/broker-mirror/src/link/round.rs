//! What the rounds of all jobs share: choosing partitions, handing results to their cores, and the throttle.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use semel_env::blocking;
use semel_kafka_wire::ErrorCode;
use semel_metadata::mirror::MirroredTopic;
use semel_mirror::{Bounds, Fault, Job, Local, PartitionMirror, Read};
use semel_model::Offset;
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};

use crate::{
    kafka_client::{Connection, Error, FetchOptions, Fetched, Position, Target},
    lane::Lane,
    node::Node,
};

/// Between two looks at partitions that have nothing to do.
pub(super) const IDLE: Duration = Duration::from_millis(100);
const ROUND_BYTES_MAX: u32 = 8 << 20;
/// What a quota can shrink a fetch to.
const FETCH_BYTES_MIN: u32 = 16 << 10;

/// What a link is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key {
    /// In the source.
    pub(crate) broker: i32,
    pub(crate) job: Job,
    pub(crate) is_back: bool,
    /// Two links copy from each broker, so that one appends while the other fetches.
    pub(crate) is_odd: bool,
}

/// What a mirror's links in one broker share.
pub(crate) struct Shared {
    pub(crate) node: Arc<Node>,
    pub(crate) name: Arc<str>,
    pub(crate) assigned: Mutex<BTreeMap<Key, Vec<Arc<Lane>>>>,
    /// A step has failed: the source's leaders may have moved, or a topic has to stop.
    pub(crate) failed: Notify,
    /// The throttle's rate, and until when it is used up.
    pub(crate) throttled: Mutex<(u64, Instant)>,
}

/// A partition in one round.
pub(super) struct Turn<T> {
    pub(super) lane: Arc<Lane>,
    pub(super) target: Target,
    pub(super) plan: T,
}

/// What a core is told with a result.
pub(super) struct Facts<'a> {
    pub(super) lane: &'a Lane,
    pub(super) topic: &'a MirroredTopic,
    pub(super) local: &'a Local,
}

/// A fetch's result for one partition, yet to be verified.
pub(super) struct Unverified {
    offset: Offset,
    fetched: Fetched,
    had_room: bool,
}

impl Unverified {
    /// A quota's empty response says nothing about the log.
    pub(super) const fn is_withheld(&self) -> bool {
        self.fetched.is_throttled
    }

    pub(super) fn verify(self) -> Result<Read, Fault> {
        let Fetched {
            batches,
            log_start_offset: start,
            last_stable_offset: stable,
            high_watermark: end,
            aborted,
            ..
        } = self.fetched;
        Read::new(self.offset, batches, Bounds { start, stable, end }, aborted, self.had_room)
            .map_err(|fault| Fault::Retry(format!("in the source, {fault}")))
    }
}

pub(super) struct Link<'a> {
    pub(super) shared: &'a Shared,
    pub(super) key: Key,
    connection: u64,
    /// The source fills a response in the order of the request, so the order rotates.
    pub(super) rotation: usize,
    /// Transferred in this round.
    pub(super) bytes: usize,
    /// Kafka withholds a whole response that would exceed a quota, so large fetches never get a turn beside small ones.
    fetch_bytes_max: u32,
}

impl<'a> Link<'a> {
    pub(super) const fn new(shared: &'a Shared, key: Key, connection: u64) -> Self {
        Self { shared, key, connection, rotation: 0, bytes: 0, fetch_bytes_max: ROUND_BYTES_MAX }
    }

    fn lanes(&self) -> Vec<Arc<Lane>> {
        self.shared.assigned.lock().get(&self.key).cloned().unwrap_or_default()
    }

    /// The partitions that are due, and for which `plan` has something.
    pub(super) fn turns<T>(
        &self,
        mut plan: impl FnMut(&mut PartitionMirror, &Local) -> Option<T>,
    ) -> Vec<Turn<T>> {
        let (now, Key { job, broker, .. }) = (self.shared.node.clock.monotonic(), self.key);
        let turn = |lane: Arc<Lane>| {
            let mut state = lane.state.lock();
            let target = state
                .target
                .clone()
                .filter(|target| target.leader == broker && state.core.is_due(job, now))?;
            let route = (self.connection, target.leader_epoch);
            if job == Job::Copy && state.route.replace(route) != Some(route) {
                state.core.reconnected();
            }
            let plan = plan(&mut state.core, &lane.local()?)?;
            drop(state);
            Some(Turn { lane, target, plan })
        };
        let mut turns: Vec<_> = blocking(|| self.lanes().into_iter().filter_map(turn).collect());
        let first = self.rotation % turns.len().max(1);
        turns.rotate_left(first);
        turns
    }

    /// Gives each partition its result. Returns those for which `step` has something more.
    pub(super) fn apply<T, R, U>(
        &self,
        results: impl IntoIterator<Item = (Turn<T>, R)>,
        mut step: impl FnMut(&mut PartitionMirror, Facts<'_>, T, R) -> Result<Option<U>, Fault>,
    ) -> Vec<Turn<U>> {
        let (node, job, mut results) = (&self.shared.node, self.key.job, results.into_iter().peekable());
        let image = node.image();
        let apply = |(Turn { lane, target, plan }, result): (Turn<T>, R)| {
            let mut state = lane.state.lock();
            if job == Job::Copy && state.route != Some((self.connection, target.leader_epoch)) {
                return None;
            }
            let (facts, skipped) = (
                Facts { lane: &lane, topic: image.mirrored(lane.partition.id.topic)?, local: &lane.local()? },
                state.core.skipped(),
            );
            let plan = step(&mut state.core, facts, plan, result).unwrap_or_else(|fault| {
                tracing::debug!(partition = lane.partition.name(), ?job, %fault, "mirror step failed");
                state.core.failed(job, fault, node.clock.monotonic());
                self.shared.failed.notify_one();
                None
            });
            if let offsets @ 1.. = state.core.skipped() - skipped {
                node.metrics.skipped_offsets.inc_by(offsets.unsigned_abs());
                if skipped == 0 {
                    tracing::warn!(
                        partition = lane.partition.name(),
                        offsets,
                        "records were deleted before the mirror could copy them"
                    );
                }
            }
            drop(state);
            Some(Turn { lane, target, plan: plan? })
        };
        if results.peek().is_none() { Vec::new() } else { blocking(|| results.filter_map(apply).collect()) }
    }

    /// After its connection has failed.
    pub(super) fn fail_all(&self, error: &Error) {
        let turns = self.turns(|_, _| Some(())).into_iter().map(|turn| (turn, ()));
        self.apply::<_, _, ()>(turns, |_, _, (), ()| Err(Fault::Retry(error.to_string())));
    }

    pub(super) async fn fetch<T>(
        &mut self,
        connection: &mut Connection,
        turns: Vec<Turn<T>>,
        offset: impl Fn(&T) -> Offset,
        max_wait: Duration,
    ) -> Result<Vec<(Turn<T>, Result<Unverified, ErrorCode>)>, Error> {
        if turns.is_empty() {
            return Ok(Vec::new());
        }
        let wanted: Vec<_> = turns.iter().map(|turn| (turn.target.clone(), offset(&turn.plan))).collect();
        let (read_committed, max_bytes) =
            (self.key.job == Job::Compare, self.bytes_max().min(self.fetch_bytes_max));
        let options =
            FetchOptions { read_committed, max_wait, max_bytes, partition_max_bytes: max_bytes / 4 };
        let results = connection.fetch(options, &wanted).await?;
        let size = |result: &Result<Fetched, _>| result.as_ref().map_or(0, |fetched| fetched.batches.len());
        let bytes: usize = results.iter().map(size).sum();
        self.bytes += bytes;
        if results.iter().flatten().any(|one| one.is_throttled) {
            self.fetch_bytes_max = (self.fetch_bytes_max / 4).max(FETCH_BYTES_MIN);
        } else if bytes > 0 {
            self.fetch_bytes_max = (self.fetch_bytes_max + self.fetch_bytes_max / 8).min(ROUND_BYTES_MAX);
        }
        // Only the first batch of a response may exceed the limits, so a partition that was passed over goes first next time.
        let is_starved = |(result, (_, offset)): (&Result<Fetched, _>, &(_, Offset))| {
            result.as_ref().is_ok_and(|one| {
                one.high_watermark > *offset && semel_record::BatchHeaders::new(&one.batches).next().is_none()
            })
        };
        self.rotation = self
            .rotation
            .wrapping_add(1 + results.iter().zip(&wanted).skip(1).position(is_starved).unwrap_or(0));
        let unverified = results.into_iter().zip(wanted).map(|(result, (_, offset))| {
            result.map(|fetched| Unverified { offset, had_room: bytes == 0, fetched })
        });
        Ok(turns.into_iter().zip(unverified).collect())
    }

    fn rate(&self) -> u64 {
        self.shared.node.image().mirror(&self.shared.name).map_or(0, |mirror| mirror.spec.bytes_per_second)
    }

    pub(super) fn bytes_max(&self) -> u32 {
        match self.rate() {
            0 => ROUND_BYTES_MAX,
            rate => (rate / 8).clamp(1024, ROUND_BYTES_MAX.into()) as u32,
        }
    }

    /// Ends a round: waits for `at_least`, and until the throttle has paid for its bytes or is changed.
    pub(super) async fn rest(&mut self, at_least: Duration) {
        let (rate, bytes, now) = (self.rate(), std::mem::take(&mut self.bytes), Instant::now());
        let mut until = now + at_least;
        if rate > 0 && bytes > 0 {
            let mut throttled = self.shared.throttled.lock();
            let from = if throttled.0 == rate { throttled.1.max(now - IDLE) } else { now };
            *throttled = (rate, from + Duration::from_secs_f64(bytes as f64 / rate as f64));
            until = until.max(throttled.1);
        }
        while Instant::now() < until && self.rate() == rate {
            sleep((until - Instant::now()).min(Duration::from_secs(1))).await;
        }
    }
}

/// Two offsets of each partition, one after the other.
pub(super) async fn list_offsets<T>(
    connection: &mut Connection,
    turns: Vec<Turn<T>>,
    [first, second]: [Position; 2],
) -> Result<Vec<(Turn<T>, Result<(Offset, Offset), Fault>)>, Error> {
    let targets: Vec<_> = turns.iter().map(|turn| turn.target.clone()).collect();
    if targets.is_empty() {
        return Ok(Vec::new());
    }
    let (first, second) =
        (connection.list_offsets(&targets, first).await?, connection.list_offsets(&targets, second).await?);
    let pairs = first
        .into_iter()
        .zip(second)
        .map(|(first, second)| Ok((first.map_err(refused)?, second.map_err(refused)?)));
    Ok(turns.into_iter().zip(pairs).collect())
}

pub(super) fn refused(code: ErrorCode) -> Fault {
    let remedy = match code {
        ErrorCode::InvalidTimestamp => {
            ": raise its topic's message.timestamp.before.max.ms or message.timestamp.after.max.ms"
        }
        ErrorCode::InvalidRecord => ": check that its topic has the same cleanup.policy",
        ErrorCode::MessageTooLarge => ": raise its topic's max.message.bytes",
        ErrorCode::TopicAuthorizationFailed | ErrorCode::ClusterAuthorizationFailed => {
            ": check the ACLs of the mirror's user"
        }
        _ => "",
    };
    Fault::Retry(format!("the source answers {}{remedy}", code.name()))
}
