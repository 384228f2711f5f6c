//! The partitions that this broker leads, as queues of share groups (KIP-932).
//!
//! What goes to whom is [`semel_partition::share`]'s decision. Here each [`Queue`] is put behind a lock, given the log's batches, and kept
//! by a task of its own ([`keeper`]) that has its progress stored at the group's coordinator, and its [`dead_letters`] written.

pub(crate) mod dead_letters;
pub(crate) mod fetch;
mod keeper;
mod sessions;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use semel_broker_replicas::{
    Failure, Holes, Isolation, Partition, Partitions, Read, ReadSpec, ServedBy, Slice, Waiters,
    membership::Membership, storage_failure,
};
use semel_env::Clock;
use semel_kafka_wire::ErrorCode;
use semel_metadata::config::{
    ShareSettings, broker::GROUP_SHARE_MAX_SHARE_SESSIONS, dead_letters::are_enabled, resolve_group,
};
use semel_model::{LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition};
use semel_partition::share::{Acknowledgement, Acquired, Batch, Limits, Member, Queue, Refused, Wanted};
use semel_runtime::{
    budget::{Budget, Permit, Principal},
    critical,
};
use tokio::sync::{Notify, watch};

use self::{dead_letters::DeadLetters, sessions::OwnedSessions};
use crate::{coordinators::Coordinators, quotas::Quotas};

/// Reads of one partition for one request. A read may find nothing but markers and aborted records.
const READS_MAX: usize = 4;
/// Queues of a user's groups: so many for each of `group.share.max.share.sessions`, and no fewer than with its default.
const QUEUES_PER_SESSION: usize = 50;
const QUEUES_MIN: usize = 100_000;
/// The memory of a queue. It counts once more for so many bytes of its group's id.
const QUEUE_BYTES: usize = 1024;
/// The loads and writes of progress that are under way for a user's queues.
const CALLS_MAX: usize = 4096;

/// The most queues of one user. They follow the memory, unless the number of sessions is set.
fn queues_max(settings: &semel_metadata::config::Effective) -> usize {
    let queues =
        QUEUES_MIN.max(settings.size(GROUP_SHARE_MAX_SHARE_SESSIONS).saturating_mul(QUEUES_PER_SESSION));
    if settings.is_given(GROUP_SHARE_MAX_SHARE_SESSIONS) {
        queues
    } else {
        semel_runtime::budget::memory::SHARE_PARTITIONS.entries(QUEUE_BYTES, queues)
    }
}

/// A group's id and a partition.
type Key = (Arc<str>, TopicPartition);

/// All share groups at this broker.
pub struct Shares {
    membership: Arc<Membership>,
    partitions: Arc<Partitions>,
    coordinators: Arc<Coordinators>,
    quotas: Arc<Quotas>,
    access: Arc<crate::access::Access>,
    clock: Arc<dyn Clock>,
    dead_letters: Arc<DeadLetters>,
    activity: Arc<crate::activity::Activity>,
    sessions: Mutex<OwnedSessions>,
    /// Tells those that wait for a session that one has ended.
    room: Notify,
    queues: Mutex<BTreeMap<Key, Arc<Shared>>>,
    queue_slots: Budget,
    calls: Budget,
}

/// One partition for one group, under one leadership.
pub(crate) struct Shared {
    group: Arc<str>,
    partition: Arc<Partition>,
    leader_epoch: LeaderEpoch,
    /// Of the first user that asked for it; the nodes' until one does.
    slot: Mutex<Permit>,
    state: Mutex<State>,
    /// The queue's version that is stored. Closed when the keeper has ended: later ones never will be.
    stored: watch::Receiver<u64>,
    /// Wakes the keeper.
    work: Notify,
    /// Members that wait for records to come back, or for room.
    waiters: Waiters,
}

struct State {
    /// `None` until the progress is loaded, and when the keeper has ended.
    queue: Option<Queue>,
    reads_committed: bool,
    last_used: Duration,
}

/// What a member was given.
pub struct Taken {
    /// The records, with their delivery counts.
    pub acquired: Vec<Acquired>,
    /// The batches that hold them, and others in between.
    pub batches: Slice,
}

impl Shares {
    #[allow(clippy::too_many_arguments)] // Called once, to wire the services.
    pub(crate) fn new(
        membership: Arc<Membership>,
        partitions: Arc<Partitions>,
        coordinators: Arc<Coordinators>,
        quotas: Arc<Quotas>,
        access: Arc<crate::access::Access>,
        clock: Arc<dyn Clock>,
        dead_letters: DeadLetters,
        activity: Arc<crate::activity::Activity>,
    ) -> Self {
        let queues = queues_max(&membership.settings.now().all);
        let sessions = Mutex::new(OwnedSessions::new(&membership.settings.now().all));
        Self {
            membership,
            partitions,
            coordinators,
            quotas,
            access,
            clock,
            dead_letters: Arc::new(dead_letters),
            activity,
            sessions,
            room: Notify::new(),
            queues: Mutex::default(),
            queue_slots: Budget::new("share_partitions", queues),
            calls: Budget::new("share_state_calls", CALLS_MAX),
        }
    }

    /// The queue of a partition that this broker leads. One that is new has no records until its progress is loaded.
    ///
    /// Errors: as a fetch's.
    fn queue(
        self: &Arc<Self>,
        principal: &Principal,
        group: &Arc<str>,
        of: TopicPartition,
    ) -> Result<Arc<Shared>, Failure> {
        let partition = self.partitions.by_id(of)?;
        let leader_epoch = partition.leadership()?;
        let (key, mut queues) = ((group.clone(), of), self.queues.lock());
        if let Some(known) = queues.get(&key).filter(|known| known.leader_epoch == leader_epoch) {
            let mut slot = known.slot.lock();
            if *slot.share().principal() == Principal::Node {
                *slot = self.queue_slots.of(principal.clone()).charge(slot.amount());
            }
            return Ok(known.clone());
        }
        self.queue_slots.set_limit(queues_max(&self.membership.settings.now().all));
        let Some(slot) = self.queue_slots.of(principal.clone()).try_acquire(1 + group.len() / QUEUE_BYTES)
        else {
            return Err(Failure::new(
                ErrorCode::UnknownServerError,
                "share groups read too many partitions here: raise group.share.max.share.sessions",
            ));
        };
        let (tell, stored) = watch::channel(0);
        let state =
            Mutex::new(State { queue: None, reads_committed: false, last_used: self.clock.monotonic() });
        let (group, work, waiters) = (group.clone(), Notify::new(), Waiters::default());
        let shared = Arc::new(Shared {
            group,
            partition,
            leader_epoch,
            slot: Mutex::new(slot),
            state,
            stored,
            work,
            waiters,
        });
        queues.insert(key, shared.clone());
        tokio::spawn(critical::task(
            "share partition",
            keeper::keep(Arc::downgrade(self), shared.clone(), tell),
        ));
        Ok(shared)
    }

    /// A member has gone: its records and its session's place are for the others.
    fn release(&self, member: &Member) {
        self.room.notify_waiters();
        let first =
            (member.group.clone(), TopicPartition { topic: TopicId::ZERO, partition: PartitionIndex(0) });
        let queues = self.queues.lock();
        let of_group = queues.range(first..).take_while(|((group, _), _)| *group == member.group);
        let of_group: Vec<_> = of_group.map(|(_, shared)| shared.clone()).collect();
        drop(queues);
        let limits = limits(&self.settings(&member.group));
        let release = |queue: &mut Queue| {
            queue.set_limits(limits);
            queue.release_all(&member.id)
        };
        for shared in of_group {
            if shared.lock().queue.as_mut().is_some_and(release) {
                shared.changed();
            }
        }
    }

    /// A group's settings as they are now.
    pub(crate) fn settings(&self, group: &str) -> ShareSettings {
        let Membership { id, metadata, settings, .. } = &*self.membership;
        let image = metadata.image();
        let own = ShareSettings::of(&resolve_group(&image, *id, settings.statics(), group));
        ShareSettings { has_dead_letters: own.has_dead_letters && are_enabled(&image), ..own }
    }

    /// Ends the sessions of a connection.
    pub fn disconnected(&self, connection: u64) {
        let ended = self.sessions.lock().disconnected(connection);
        ended.iter().for_each(|member| self.release(member));
    }
}

pub(crate) fn limits(settings: &ShareSettings) -> Limits {
    let lock = Duration::from_millis(settings.lock.0.unsigned_abs());
    Limits {
        lock,
        deliveries: settings.deliveries,
        window: settings.window,
        has_dead_letters: settings.has_dead_letters,
    }
}

impl Shared {
    /// Whose shares the work for it takes.
    fn principal(&self) -> Principal {
        self.slot.lock().share().principal().clone()
    }

    /// It is held while the partition is read.
    fn lock(&self) -> parking_lot::MutexGuard<'_, State> {
        semel_broker_replicas::lock_patiently(&self.state)
    }

    /// Another member begins to read. While the group had none, an operator may have moved it.
    pub(crate) fn doubt(&self) {
        if let Some(queue) = &mut self.lock().queue {
            queue.doubt();
            self.work.notify_one();
        }
    }

    /// Registers for whatever may bring records.
    pub(crate) fn on_change(&self, notify: &Arc<Notify>) {
        self.waiters.on_change(notify);
        self.partition.waiters().on_change(notify);
    }

    /// How many bytes of the log lie ahead, up to about `most`.
    pub(crate) fn bytes_ahead(&self, most: u32) -> u64 {
        let mut state = self.lock();
        match self.read(&mut state, most, true) {
            Ok(Some((_, Read { slice: Some(slice), more_follows: false, .. }))) => slice.len.into(),
            Ok(Some((_, Read { slice: None, .. })) | None) => 0,
            // Neither gets better by waiting.
            Ok(Some(_)) | Err(_) => most.into(),
        }
    }

    /// Gives a member records, in batches of up to `max_bytes`; with `at_least_one` the first may be larger.
    ///
    /// Errors: as a fetch's.
    pub(crate) fn acquire(
        &self,
        member: &Arc<str>,
        now: Duration,
        settings: &ShareSettings,
        wanted: Wanted,
        max_bytes: u32,
        at_least_one: bool,
    ) -> Result<Option<Taken>, Failure> {
        let mut state = self.lock();
        (state.last_used, state.reads_committed) = (now, settings.reads_committed);
        for _ in 0..READS_MAX {
            let Some((from, Read { slice: Some(slice), aborted, .. })) =
                self.read(&mut state, max_bytes, at_least_one)?
            else {
                return Ok(None);
            };
            let Some(queue) = &mut state.queue else { return Ok(None) };
            queue.set_limits(limits(settings));
            let aborted: BTreeMap<_, _> =
                aborted.iter().map(|one| ((one.producer_id, one.last_offset), one.first_offset)).collect();
            let (mut seen, mut failure) = (Vec::new(), None);
            let headers =
                slice.headers().map_while(|found| found.map_err(|error| failure = Some(error)).ok());
            let batches = headers.map(|(position, header)| {
                let (first, last, producer) = (header.base_offset, header.last_offset(), header.producer_id);
                let has_records = header.record_count > 0 && !header.attributes.is_control();
                let next_abort = aborted.range((producer, first)..).next();
                let is_aborted = header.attributes.is_transactional()
                    && next_abort.is_some_and(|((of, _), begun)| *of == producer && *begun <= first);
                seen.push((
                    first,
                    last,
                    position,
                    position + header.size_in_bytes() as u64,
                    (has_records && !is_aborted).then_some((position, header)),
                ));
                // As in Kafka, markers are handed out too: members acknowledge them as gaps.
                let is_for_members =
                    header.record_count > 0 && (header.attributes.is_control() || !is_aborted);
                Batch { first, last, is_for_members }
            });
            let (version, acquired) = (queue.version(), queue.acquire(member, now, wanted, from, batches));
            let has_passed_over = queue.version() > version;
            // It has new locks to watch, or what was passed over to store.
            self.work.notify_one();
            if let (Some(first), Some(last)) = (acquired.first(), acquired.last()) {
                seen.retain(|(begin, end, ..)| *end >= first.first && *begin <= last.last);
                // librdkafka acknowledges no gaps of a response without records, and the group would stall behind them.
                let done = acquired.iter().map(|one| Acknowledgement {
                    first: one.first,
                    last: one.last,
                    verdict: semel_partition::share::Verdict::Done,
                });
                let is_acquired =
                    |offset| acquired.iter().any(|one| (one.first..=one.last).contains(&offset));
                let mut with_records = seen.iter().filter_map(|(.., batch)| batch.as_ref());
                if !with_records.any(|batch| Holes(&self.partition).has_record_at(&slice, batch, is_acquired))
                    && queue.acknowledge(member, now, &done.collect::<Vec<_>>()).is_ok()
                {
                    continue;
                }
                let (position, end) = (seen[0].2, seen[seen.len() - 1].3);
                let len = u32::try_from(end - position).unwrap_or(slice.len);
                return Ok(Some(Taken { acquired, batches: Slice { position, len, ..slice.clone() } }));
            }
            if let Some(error) = failure {
                return Err(storage_failure(&error));
            }
            if !has_passed_over {
                return Ok(None);
            }
        }
        // There may be more behind: whoever waits looks again.
        self.waiters.changed();
        Ok(None)
    }

    /// The log from where the queue goes on; `None` if it gives nothing now.
    fn read(
        &self,
        state: &mut State,
        max_bytes: u32,
        at_least_one: bool,
    ) -> Result<Option<(Offset, Read)>, Failure> {
        let marks = self.partition.watermarks();
        let next = state.queue.as_mut().and_then(|queue| queue.next_offset(marks.log_start_offset));
        let Some(offset) = next.filter(|next| *next < marks.high_watermark) else { return Ok(None) };
        let isolation =
            if state.reads_committed { Isolation::ReadCommitted } else { Isolation::ReadUncommitted };
        let (leader_epoch, served_by) = (Some(self.leader_epoch), ServedBy::Leader);
        let spec =
            ReadSpec { offset, max_bytes, isolation, at_least_one, leader_epoch, served_by, is_proven: true };
        match self.partition.read(&spec) {
            // Deleted this moment: the next look passes over it.
            Err(failure) if failure.code == ErrorCode::OffsetOutOfRange => Ok(None),
            Err(failure) if failure.is_loading() => Ok(None),
            read => Ok(Some((offset, read?))),
        }
    }

    /// Takes what a member says of its records; gives the version that must be [`stored`](Self::stored) for it to count.
    ///
    /// Errors: INVALID_REQUEST, INVALID_RECORD_STATE.
    pub(crate) fn acknowledge(
        &self,
        member: &str,
        now: Duration,
        settings: &ShareSettings,
        said: &[Acknowledgement],
    ) -> Result<u64, Failure> {
        let mut state = self.lock();
        state.last_used = now;
        let Some(queue) = &mut state.queue else {
            return Err(Failure::new(
                ErrorCode::InvalidRecordState,
                "the records were acquired from an earlier leader",
            ));
        };
        queue.set_limits(limits(settings));
        let (taken, version) = (queue.acknowledge(member, now, said), queue.version());
        drop(state);
        self.changed();
        taken.map(|()| version).map_err(|refused| {
            let code = match refused {
                Refused::InvalidRequest => ErrorCode::InvalidRequest,
                Refused::InvalidRecordState(_) => ErrorCode::InvalidRecordState,
            };
            Failure::new(code, refused.to_string())
        })
    }

    /// Ends when that version is with the coordinator. Errors: NOT_LEADER_OR_FOLLOWER, if it may never be.
    pub(crate) async fn stored(&self, version: u64) -> Result<(), Failure> {
        let is_stored = self.stored.clone().wait_for(|stored| *stored >= version).await.is_ok();
        let why = "the group's progress could not be stored: the records may be delivered again";
        if is_stored { Ok(()) } else { Err(Failure::new(ErrorCode::NotLeaderOrFollower, why)) }
    }

    fn changed(&self) {
        self.work.notify_one();
        self.waiters.changed();
    }
}
