//! Fetch: finds the batches that a reader may see, at once if there are enough, else by a long poll. The records stay in their logs.

use std::{cmp::Reverse, collections::BTreeMap, sync::Arc};

use semel_broker_replicas::{
    AtHoles, Failure, Holes, Isolation, Partition, Read, ReadSpec, ServedBy, Splice, Watermarks,
};
use semel_kafka_wire::ErrorCode;
use semel_metadata::{acl::Operation, config::broker::REMOTE_FETCH_MAX_WAIT_MS};
use semel_model::{BrokerId, LeaderEpoch, Offset, TopicId, lineage::Outlived};
use semel_node::access::Denied;
use semel_proto::error::reason::TOPIC_RESTORED;
use semel_runtime::changes::ChangeSet;
use tokio::{sync::Notify, time::Instant};

use super::{Records, TopicRef, TopicRights};
use crate::{activity::Refused, context::RequestContext};

/// The bounds of a fetch.
#[derive(Clone, Debug)]
pub struct FetchOptions {
    /// Whether it ends at the last stable offset or at the high watermark.
    pub isolation: Isolation,
    /// Whether the reader understands that a follower may serve it (KIP-392).
    pub served_by: ServedBy,
    /// The reader's rack, if it may be sent to a replica there.
    pub rack: Option<String>,
    /// Of all partitions together; the first batch comes however large it is (KIP-74).
    pub max_bytes: u32,
    /// A long poll ends with so many bytes.
    pub min_bytes: u32,
}

/// Where a reader is in one partition.
#[derive(Clone, Copy, Debug)]
pub struct FetchPosition {
    /// The next offset to read.
    pub offset: Offset,
    /// Of this partition.
    pub max_bytes: u32,
    /// The leadership that the reader believes in.
    pub leader_epoch: Option<LeaderEpoch>,
}

/// The result for one partition.
pub struct Fetched {
    /// Its offsets, and the batches that were found. During a download there are none, though more follow.
    pub read: Read,
    /// The replica that the reader had better ask; then there are no batches.
    pub preferred_replica: Option<BrokerId>,
}

/// A fetch of some partitions. Results are in the order in which they were added.
pub struct Fetch {
    records: Arc<Records>,
    context: RequestContext,
    /// Those by which the partitions were added.
    rights: TopicRights,
    options: FetchOptions,
    targets: Vec<(Result<Arc<Partition>, Failure>, FetchPosition)>,
    /// `None`: batches are sent as they are stored.
    at_holes: Option<AtHoles>,
    /// Of the results that were given last.
    splices: parking_lot::Mutex<BTreeMap<usize, Splice>>,
}

/// One look at all partitions.
struct Attempt {
    splices: BTreeMap<usize, Splice>,
    results: Vec<Result<Fetched, Failure>>,
    /// Whether waiting would be for nothing: there is enough, a partition has an error or a better replica, or more bytes lie behind
    /// those found, since a read ends with its segment.
    is_complete: bool,
    /// Whether a partition would say more once the broker has reached the read index.
    needs_read_index: bool,
    /// Whether it has no batches, and some are being downloaded.
    is_loading: bool,
}

impl Records {
    /// Begins a fetch, within `fetch.max.bytes` and the client's quota.
    #[must_use]
    pub fn fetch(self: &Arc<Self>, context: &RequestContext, mut options: FetchOptions) -> Fetch {
        let settings = self.membership.settings.now();
        options.max_bytes = self.quotas.fetch_bytes(context, options.max_bytes);
        // More than may be sent can't be waited for.
        options.min_bytes = options.min_bytes.min(options.max_bytes);
        options.max_bytes = options.max_bytes.min(settings.fetch_bytes_max);
        options.rack.take_if(|_| !settings.rack_aware_reads);
        let rights = TopicRights::new(self.access.of(context), Operation::Read);
        Fetch {
            records: self.clone(),
            context: context.clone(),
            rights,
            options,
            targets: Vec::new(),
            at_holes: None,
            splices: Default::default(),
        }
    }

    /// The replica in a reader's rack that it had better ask: in sync, with everything up to the offset, and of those the one
    /// that has most. `None` if this broker stands there itself, or does not lead.
    fn preferred_replica(&self, partition: &Partition, offset: Offset, rack: &str) -> Option<BrokerId> {
        let image = self.membership.metadata.image();
        let is_near =
            |id| image.broker(id).is_some_and(|one| one.is_alive() && one.rack.as_deref() == Some(rack));
        if is_near(self.membership.id) {
            return None;
        }
        let followers = partition.followers_with(offset).into_iter().filter(|(id, _)| is_near(*id));
        followers.max_by_key(|(id, end)| (*end, Reverse(*id))).map(|(id, _)| id)
    }
}

impl Fetch {
    /// Adds a partition. One that is not here has its error as its result.
    pub fn add(&mut self, topic: TopicRef<'_>, index: i32, position: FetchPosition) {
        let partition = self.records.checked(&mut self.rights, topic, index).inspect_err(|failure| {
            self.records.note_refused(&self.context, Refused::Read, (topic, index), failure.to_grpc());
        });
        self.targets.push((partition, position));
    }

    /// Leaves batches without records out. The caller must then send the [splices](Self::take_splices).
    pub const fn hide_holes(&mut self, at_holes: AtHoles) {
        self.at_holes = Some(at_holes);
    }

    /// What is sent in place of slices, by their places among the last results.
    #[must_use]
    pub fn take_splices(&self) -> BTreeMap<usize, Splice> {
        std::mem::take(&mut self.splices.lock())
    }

    /// Errors: of the first partition that is not here.
    pub fn check(&self) -> Result<(), Failure> {
        self.targets
            .iter()
            .try_for_each(|(partition, _)| partition.as_ref().map(drop).map_err(Failure::clone))
    }

    /// The id of the log that the reader of a single partition reads.
    #[must_use]
    pub fn log_id(&self) -> Option<TopicId> {
        let [(Ok(partition), _)] = &self.targets[..] else { return None };
        Some(self.records.membership.metadata.image().lineage(partition.id.topic).log_id)
    }

    /// For the reader of a single partition, whose offset is from the log `log_id`. Errors: OFFSET_OUT_OF_RANGE if it has outlived that log.
    pub async fn check_log(&self, log_id: TopicId) -> Result<(), Failure> {
        let [(Ok(partition), FetchPosition { offset, .. })] = &self.targets[..] else { return Ok(()) };
        let (membership, id) = (&self.records.membership, partition.id);
        let Err(outlived) =
            membership.metadata.image().lineage(id.topic).check(log_id, id.partition, *offset)
        else {
            return Ok(());
        };
        // It may be this broker that has the earlier topic.
        if !membership.reach_read_index().await || membership.metadata.image().topic(id.topic).is_none() {
            return Err(Failure::new(ErrorCode::NotLeaderOrFollower, "another broker may be the leader now"));
        }
        let Outlived::Restored { continue_at } = outlived else {
            let why = format!(
                "offset {offset} is from an earlier topic named {}, or from another restore of it: choose where to start again",
                partition.topic
            );
            return Err(Failure::new(ErrorCode::OffsetOutOfRange, why));
        };
        let why = format!(
            "{TOPIC_RESTORED}: {} was restored from a backup, and may have lost records that were already read. Restart a group's consumers, \
             which then continue from its restored offsets; start another reader at offset {continue_at}",
            partition.name()
        );
        Err(Failure { reason: Some(TOPIC_RESTORED), ..Failure::new(ErrorCode::OffsetOutOfRange, why) })
    }

    /// Moves the reader of a single partition on.
    pub fn seek(&mut self, offset: Offset) {
        self.targets.iter_mut().for_each(|(_, position)| position.offset = offset);
    }

    /// Changes how much the reader of a single partition gets, within the bounds of the fetch.
    pub fn limit(&mut self, max_bytes: u32) {
        self.targets.iter_mut().for_each(|(_, position)| position.max_bytes = max_bytes);
    }

    /// The results, unless something has to be waited for. With `may_wait` false that is only the read index, or a download.
    #[must_use]
    pub fn try_now(&self, may_wait: bool) -> Option<Vec<Result<Fetched, Failure>>> {
        let attempt = self.attempt(false);
        (!attempt.needs_read_index && (attempt.is_complete || !(may_wait || attempt.is_loading)))
            .then(|| self.sent(attempt))
    }

    /// The results as they are, however few bytes there are.
    pub async fn read(&self) -> Vec<Result<Fetched, Failure>> {
        self.settled(self.attempt(false)).await
    }

    /// Looks again each time one of the partitions moves, until there is enough or `deadline` has come.
    pub async fn long_poll(&self, deadline: Instant) -> Vec<Result<Fetched, Failure>> {
        if self.targets.is_empty() {
            return self.read().await;
        }
        let began = Instant::now();
        loop {
            if let Some(results) = self.read_or_wait(&self.subscribe(), began, deadline).await {
                return results;
            }
            // Usually this is it, and nothing has to be registered again.
            let attempt = self.attempt(false);
            if attempt.is_complete {
                return self.settled(attempt).await;
            }
        }
    }

    /// Has each partition mark its slot at its next change. To be called before a read.
    pub fn watch(&self, changes: &Arc<ChangeSet>, slots: &[usize]) {
        for ((partition, _), slot) in self.targets.iter().zip(slots) {
            match partition {
                Ok(partition) => partition.waiters().watch(changes, *slot),
                Err(_) => changes.mark(*slot),
            }
        }
    }

    /// One round of a long poll: the results if there is enough or `deadline` comes, or `None` once `changed` is notified. A fetch session
    /// chooses its partitions anew for each round, and also waits if it has chosen none.
    pub async fn read_or_wait(
        &self,
        changed: &Notify,
        began: Instant,
        mut deadline: Instant,
    ) -> Option<Vec<Result<Fetched, Failure>>> {
        let attempt = self.attempt(false);
        // A reader with a short wait would spin during a download.
        if attempt.is_loading {
            let download_wait = self.records.membership.settings.duration(REMOTE_FETCH_MAX_WAIT_MS);
            deadline = deadline.max(began + download_wait);
        }
        let is_complete =
            if self.targets.is_empty() { self.options.min_bytes == 0 } else { attempt.is_complete };
        if is_complete
            || Instant::now() >= deadline
            || tokio::time::timeout_at(deadline, changed.notified()).await.is_err()
        {
            return Some(self.settled(attempt).await);
        }
        None
    }

    /// Notified at the next change of any of the partitions. To be called before a read, so that a change after it is not missed.
    #[must_use]
    pub fn subscribe(&self) -> Arc<Notify> {
        let changed = Arc::new(Notify::new());
        for partition in self.targets.iter().flat_map(|(partition, _)| partition) {
            partition.waiters().on_change(&changed);
        }
        changed
    }

    /// A leader that was replaced and does not know it must not tell a reader that its offset is out of range.
    async fn settled(&self, attempt: Attempt) -> Vec<Result<Fetched, Failure>> {
        if !attempt.needs_read_index {
            return self.sent(attempt);
        }
        self.sent(self.attempt(self.records.membership.reach_read_index().await))
    }

    /// The results of the attempt that goes to the reader, which are counted.
    fn sent(&self, attempt: Attempt) -> Vec<Result<Fetched, Failure>> {
        let (activity, now, mut last_topic) = (&self.records.activity, Instant::now(), None);
        activity.request(&self.context, now);
        for ((partition, _), result) in self.targets.iter().zip(&attempt.results) {
            let Ok(partition) = partition else { continue };
            let (topic, index) = (partition.id.topic, partition.id.partition.get());
            if last_topic.replace(topic) != Some(topic) {
                activity.read(&self.context, topic, self.options.isolation == Isolation::ReadCommitted, now);
            }
            match result {
                Ok(Fetched { read: Read { slice: Some(slice), .. }, .. }) => {
                    partition.count_sent(slice.len);
                    self.records.quotas.note_use(&self.context, &partition.topic, None);
                }
                Ok(_) => {}
                Err(failure) => {
                    activity.refused(&self.context, Refused::Read, (topic, index), failure.to_grpc())
                }
            }
        }
        *self.splices.lock() = attempt.splices;
        attempt.results
    }

    fn attempt(&self, is_proven: bool) -> Attempt {
        let FetchOptions { isolation, served_by, max_bytes, min_bytes, .. } = self.options;
        let (mut bytes, mut at_once, mut needs_read_index) = (0_u32, self.targets.is_empty(), false);
        // A long poll or a stream may outlast a right.
        let rights = self.records.access.of(&self.context);
        let mut changed =
            (!rights.is_unchanged(&self.rights.rights)).then(|| TopicRights::new(rights, Operation::Read));
        let _timed = self.records.quotas.time(&self.context);
        let (mut splices, mut is_loading) = (BTreeMap::new(), false);
        let results = self.targets.iter().enumerate().map(|(index, (partition, position))| {
            let spec = ReadSpec {
                offset: position.offset,
                max_bytes: position.max_bytes.min(max_bytes.saturating_sub(bytes)),
                isolation,
                at_least_one: bytes == 0,
                leader_epoch: position.leader_epoch,
                served_by,
                is_proven,
            };
            let result = partition.as_ref().map_err(Failure::clone).and_then(|partition| {
                changed
                    .as_mut()
                    .map_or(Ok(()), |rights| rights.require(partition))
                    .map_err(Denied::unnamed)?;
                let (fetched, splice) = self.read_one(partition, &spec)?;
                splices.extend(splice.map(|splice| (index, splice)));
                Ok(fetched)
            });
            if let (Ok(partition), Err(failure)) = (partition, &result)
                && failure.is_loading()
            {
                is_loading = true;
                return Ok(Fetched {
                    read: Read { more_follows: true, ..offsets_of(partition) },
                    preferred_replica: None,
                });
            }
            match &result {
                Ok(Fetched { read, preferred_replica }) => {
                    bytes = bytes.saturating_add(read.slice.as_ref().map_or(0, |slice| slice.len));
                    at_once |= read.more_follows || preferred_replica.is_some();
                }
                Err(failure) => {
                    at_once = true;
                    needs_read_index |= failure.code == ErrorCode::OffsetNotAvailable;
                }
            }
            result
        });
        Attempt {
            results: results.collect(),
            splices,
            is_complete: at_once || bytes >= min_bytes.max(is_loading.into()),
            needs_read_index,
            is_loading: is_loading && bytes == 0,
        }
    }

    fn read_one(&self, partition: &Partition, spec: &ReadSpec) -> Result<(Fetched, Option<Splice>), Failure> {
        let rack = self.options.rack.as_deref();
        let preferred_replica =
            rack.and_then(|rack| self.records.preferred_replica(partition, spec.offset, rack));
        if preferred_replica.is_none() {
            let (read, splice) = match self.at_holes {
                Some(at_holes) => Holes(partition).read(spec, at_holes)?,
                None => (partition.read(spec)?, None),
            };
            return Ok((Fetched { read, preferred_replica }, splice));
        }
        Ok((Fetched { read: offsets_of(partition), preferred_replica }, None))
    }
}

fn offsets_of(partition: &Partition) -> Read {
    let Watermarks { log_start_offset, last_stable_offset, high_watermark, .. } = partition.watermarks();
    Read {
        slice: None,
        more_follows: false,
        high_watermark,
        last_stable_offset,
        log_start_offset,
        aborted: Vec::new(),
    }
}
