//! A shard's log at the partition's leader, wherever that is just now, and the checkpoints that spare reading all of it (the
//! shell's `log` and `checkpoints`).

use std::time::Duration;

use semel_kafka_wire::ErrorCode;
use semel_metadata::Shard as ShardId;
use semel_model::{BrokerId, Offset};
use semel_partition::{Isolation, Lease};
use semel_rsm::{
    Stored as _,
    shard::{
        Append, AppendError, Appended, Phase,
        location::{Origin, leader},
        reading::Read,
        snapshot,
    },
};

use super::{CHECKPOINT_EVERY, Checkpoints, Hosting, Serve, Worker, partition_of};
use crate::{
    broker::FETCH_BYTES,
    message::{self, Fetch, Fetched, Message, Refused},
    world::{StreamId, World},
};

/// Before a read that failed is tried again.
const PAUSE: Duration = Duration::from_millis(20);
/// Between two reads that find nothing: the shell is told at once.
const POLL_LOADING: Duration = Duration::from_millis(4);
const POLL_FOLLOWING: Duration = Duration::from_millis(100);
/// How long a read may take.
const READ_WITHIN: Duration = Duration::from_secs(5);
/// How far the log must have gone on for another checkpoint.
const CHECKPOINT_RECORDS: i64 = 20;
/// Bytes of one record batch in a checkpoint.
const CHECKPOINT_BATCH_BYTES: usize = 4 << 10;

/// What is read of a log.
pub(super) struct Reading {
    has_begun: bool,
    position: Offset,
    out: Option<(u64, StreamId, Duration)>,
    again_at: Duration,
}

impl Reading {
    /// Of a log that has yet to be found.
    pub(super) const fn new() -> Self {
        Self { has_begun: false, position: Offset::ZERO, out: None, again_at: Duration::ZERO }
    }
}

/// An append under way.
pub(super) struct Appending {
    append: Append,
    leader: Option<BrokerId>,
    /// `None` while it pauses.
    out: Option<(u64, StreamId)>,
    /// The end of the pause, or of patience.
    until: Duration,
}

impl Appending {
    pub(super) fn new(append: Append, now: Duration) -> Self {
        let until = now + append.pause;
        Self { append, leader: None, out: None, until }
    }
}

impl<R: Serve> Worker<R> {
    fn id(&self) -> ShardId {
        ShardId { kind: R::KIND, index: self.index }
    }

    /// When something is due that nobody else wakes this loop for.
    pub(super) fn log_due(&self) -> Option<Duration> {
        let reading = self.reading.as_ref().map(|reading| match reading.out {
            Some((.., until)) => until,
            None => reading.again_at,
        });
        let appending = self.appending.as_ref().map(|appending| appending.until);
        [reading, appending].into_iter().flatten().min()
    }
}

impl<R: Serve> Hosting<R> {
    /// Goes on with reading and appending. True if the shard was told something.
    pub(super) fn tend_log(&mut self, number: u64, checkpoints: &Checkpoints, world: &mut World) -> bool {
        let has_begun = self.begin_reading(number, checkpoints, world);
        self.read_on(number, world);
        let failed = self.append_on(number, world);
        let is_told = failed.is_some();
        if let Some(error) = failed {
            self.not_appended(number, error, world);
        }
        has_begun || is_told
    }

    fn begin_reading(&mut self, number: u64, checkpoints: &Checkpoints, world: &mut World) -> bool {
        let (at, image) = (self.moment(world), self.controllers.session.image());
        let Some(worker) = self.workers.get_mut(&number) else { return false };
        let id = worker.id();
        let Some(reading) = worker.reading.as_mut().filter(|reading| !reading.has_begun) else {
            return false;
        };
        reading.has_begun = true;
        let origin = Origin::of(image, id);
        let found = checkpoints.get(&id.index).filter(|(of, ..)| Some(*of) == origin);
        let (position, checkpoint) =
            found.map_or((Offset::ZERO, Vec::new()), |(_, position, batches)| (*position, batches.clone()));
        reading.position = position;

        world.history.note(world.now, Some(self.me), partition_of(image, id), || {
            format!("reads {:?} shard {} from {position}", id.kind, id.index)
        });
        if let Err(error) =
            worker.reader.tell(&mut worker.shard, at, Read::From { position, checkpoint, origin })
        {
            world.truth.fail("a checkpoint can be read", partition_of(image, id), error.to_string());
        }
        true
    }

    fn read_on(&mut self, number: u64, world: &mut World) {
        let image = self.controllers.session.image();
        let Some(worker) = self.workers.get_mut(&number) else { return };
        let id = worker.id();
        let Some(reading) = &mut worker.reading else { return };
        if reading.out.is_some_and(|(.., until)| until <= world.now) {
            reading.out = None;
        }
        if reading.out.is_some() || reading.again_at > world.now {
            return;
        }
        let (Some(partition), Some(leader)) = (partition_of(image, id), leader(image, id)) else {
            reading.again_at = world.now + PAUSE;
            return;
        };
        let call = world.number();
        let offset = reading.position;
        let to = world.broker(leader);
        let stream = self.stream(to, world);
        if let Some(reading) = self.workers.get_mut(&number).and_then(|worker| worker.reading.as_mut()) {
            reading.out = Some((call, stream, world.now + READ_WITHIN));
        }
        // Whether a transaction's records count is the machine's to say.
        let isolation = Isolation::ReadUncommitted;
        world.send(
            self.me,
            stream,
            Message::Fetch(Fetch {
                call,
                partition,
                offset,
                leader_epoch: None,
                isolation,
                max_bytes: FETCH_BYTES,
                wait: Duration::ZERO,
            }),
        );
    }

    pub(super) fn read(
        &mut self,
        call: u64,
        answer: Result<Fetched, semel_partition::Error>,
        world: &mut World,
    ) {
        let at = self.moment(world);
        let is_it = |worker: &Worker<R>| {
            worker.reading.as_ref().is_some_and(|reading| reading.out.is_some_and(|(out, ..)| out == call))
        };
        let Some((number, worker)) = self.workers.iter_mut().find(|(_, worker)| is_it(worker)) else {
            return;
        };
        self.woken.insert(*number);
        let Some(reading) = &mut worker.reading else { return };
        reading.out = None;
        let image = self.controllers.session.image();
        let read = match answer {
            Ok(Fetched { batches, next_offset, high_watermark, .. }) => {
                let poll = if worker.shard.phase() == Phase::Loading { POLL_LOADING } else { POLL_FOLLOWING };
                reading.again_at = if batches.is_empty() { world.now + poll } else { world.now };
                reading.position = next_offset;
                if batches.is_empty() {
                    Read::End(next_offset)
                } else {
                    Read::Batches { batches, high_watermark }
                }
            }
            Err(semel_partition::Error::OffsetOutOfRange { log_start_offset: position, .. }) => {
                *reading = Reading { has_begun: true, position, ..Reading::new() };
                Read::From { position, checkpoint: Vec::new(), origin: Origin::of(image, worker.id()) }
            }
            Err(_) => {
                reading.again_at = world.now + PAUSE;
                return;
            }
        };
        if let Err(error) = worker.reader.tell(&mut worker.shard, at, read) {
            world.truth.fail(
                "a shard's log can be read",
                partition_of(image, worker.id()),
                error.to_string(),
            );
        }
    }

    /// Sends an append whose pause is over; why one has ended, if it has.
    fn append_on(&mut self, number: u64, world: &mut World) -> Option<AppendError> {
        let image = self.controllers.session.image();
        let worker = self.workers.get_mut(&number)?;
        let id = worker.id();
        let now_leads = leader(image, id);
        let partition = partition_of(image, id);
        let appending = worker.appending.as_mut()?;
        if appending.out.is_some() {
            return if appending.leader != now_leads {
                Some(AppendError::leader_changed())
            } else if appending.until <= world.now {
                now_leads.map(AppendError::timed_out)
            } else {
                None
            };
        }
        if appending.until > world.now {
            return None;
        }
        let (Some(partition), Some(leader)) = (partition, now_leads) else {
            return Some(AppendError::no_leader(id));
        };
        let call = world.number();
        appending.leader = now_leads;
        appending.until = world.now + AppendError::TIMEOUT;
        let lease = &appending.append.lease;
        let append = message::Append {
            call,
            partition,
            lease: Lease { producer_id: lease.producer_id, producer_epoch: lease.producer_epoch },
            place: appending.append.place,
            batches: appending.append.batches.clone(),
        };
        let to = world.broker(leader);
        let stream = self.stream(to, world);
        if let Some(appending) = self.workers.get_mut(&number).and_then(|worker| worker.appending.as_mut()) {
            appending.out = Some((call, stream));
        }
        world.send(self.me, stream, Message::Append(append));
        None
    }

    fn not_appended(&mut self, number: u64, error: AppendError, world: &mut World) {
        let at = self.moment(world);
        let image = self.controllers.session.image();
        if let Some(worker) = self.workers.get_mut(&number) {
            let id = partition_of(image, worker.id());
            world.history.note(world.now, Some(self.me), id, || format!("append failed: {error}"));
            worker.appending = None;
            worker.shard.appended(at, Err(error));
        }
    }

    pub(super) fn appended(&mut self, call: u64, answer: Result<Appended, Refused>, world: &mut World) {
        let at = self.moment(world);
        let is_it = |worker: &Worker<R>| {
            worker
                .appending
                .as_ref()
                .is_some_and(|appending| appending.out.is_some_and(|(out, _)| out == call))
        };
        let Some((number, worker)) = self.workers.iter_mut().find(|(_, worker)| is_it(worker)) else {
            return;
        };
        let number = *number;
        self.woken.insert(number);
        match answer {
            Ok(appended) => {
                worker.appending = None;
                worker.shard.appended(at, Ok(appended));
            }
            Err(refused) => {
                let error = AppendError::new(refused.code(), format!("{refused:?}"));
                self.not_appended(number, error, world);
            }
        }
    }

    pub(super) fn log_broken(&mut self, stream: StreamId, world: &mut World) {
        let mut lost = Vec::new();
        for (number, worker) in &mut self.workers {
            if let Some(reading) = &mut worker.reading
                && reading.out.is_some_and(|(_, out, _)| out == stream)
            {
                reading.out = None;
                reading.again_at = world.now + PAUSE;
                self.woken.insert(*number);
            }
            let appending = worker.appending.as_ref().and_then(|appending| appending.out);
            if appending.is_some_and(|(_, out)| out == stream) {
                lost.push(*number);
                self.woken.insert(*number);
            }
        }
        for number in lost {
            let error = AppendError::new(ErrorCode::NetworkException, "the connection broke");
            self.not_appended(number, error, world);
        }
    }

    /// Writes checkpoints of shards whose logs have gone on.
    pub(super) fn keep(&mut self, checkpoints: &mut Checkpoints, world: &mut World) {
        let (image, now) = (self.controllers.session.image(), world.wall(self.me));
        for worker in self.workers.values_mut() {
            if !worker.reader.is_checkpoint_due(world.now, CHECKPOINT_EVERY) {
                continue;
            }
            let current = Origin::of(image, worker.id());
            let Some((state, position, of)) =
                worker.reader.checkpoint(&worker.shard, current, CHECKPOINT_RECORDS)
            else {
                continue;
            };
            match snapshot::<R::Machine>(&state.snapshot(), CHECKPOINT_BATCH_BYTES, now) {
                Ok(batches) => drop(checkpoints.insert(worker.index, (of, position, batches))),
                Err(error) => world.truth.fail("a checkpoint can be made", None, error.to_string()),
            }
        }
    }
}
