//! Producing: batches, sequences, requests in flight and retries.
//!
//! ```text
//!  append ──▶ open batch ──▶ Pack ──▶ queue ──▶ Send ──▶ in flight ──▶ Settled        one lane per partition
//!                 linger, batch.size     ▲                   │
//!                                        └── lost, refused ──┘   same numbers, so nothing is doubled
//! ```
//!
//! [`Producer`] decides and does nothing else. A shell puts records in with [`Producer::append`], does what
//! [`Producer::poll`] hands out until that is `None`, reports what came of it, and comes back at
//! [`Producer::deadline`] at the latest:
//!
//! | output | what the shell does | and then calls |
//! |---|---|---|
//! | [`Output::Pack`] | runs it, best without a lock | [`Producer::packed`] |
//! | [`Output::Locate`] | finds the partition's leader | [`Producer::located`] |
//! | [`Output::Identify`] | gets a producer id | [`Producer::identified`] |
//! | [`Output::Send`] | sends over the ordered connection `link`, which the first request opens | [`Producer::answered`], [`Producer::lost`] |
//! | [`Output::HangUp`] | closes the connection | nothing |
//! | [`Output::Settled`] | tells whoever waits for the records | nothing |
//!
//! Time is the length since some fixed moment of the shell's choice; it must not go back.
//!
//! Invariants, held by the property tests against a broker that loses, repeats and delays:
//! - an acknowledged record is in the log once, in the order of appending among those of its partition;
//! - a record that failed for certain is not in the log;
//! - no more than `buffer_bytes` of records are held, and each is decided within `delivery_timeout`.
//!
//! Start with [`Producer`], then `lane`, which has the rules of sequences and retries.

mod batch;
mod config;
mod keyed;
mod lane;
mod partitioner;
mod shared;
#[cfg(test)]
mod tests;
mod trouble;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    ops::Range,
    sync::Arc,
    time::Duration,
};

pub use batch::{Pack, Packed, Record};
use bytes::Bytes;
pub use config::{Config, Mode};
use lane::{Lane, Route, Want};
pub use partitioner::{Sticky, hashed_among, mark_hashed, murmur2, partition_for_key};
use semel_model::{Offset, PartitionIndex, ProducerEpoch, ProducerId, Timestamp};
use semel_record::{Batch, idempotency::is_key_name};
use shared::Shared;
use trouble::Meaning;
pub use trouble::{Failure, Fate, Reason, Trouble};

/// Lanes that are asked when a connection has room for one more request.
const BLOCKED_ASKED: usize = 4;

/// A partition as this producer numbers it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LaneId(u32);

/// An ordered connection to one broker. Numbers are never used again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LinkId(u64);

/// Who a producer is to the brokers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    /// From the controller.
    pub id: ProducerId,
    /// Its life.
    pub epoch: ProducerEpoch,
}

/// Where a batch went.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Acknowledged {
    /// Of its first record. `None`: a retry found it in the log, too far back for the broker to say where.
    pub offset: Option<Offset>,
    /// The broker's time, if the topic stamps records.
    pub append_time: Option<Timestamp>,
}

/// What the shell is to do.
#[derive(Debug)]
pub enum Output<T> {
    /// Compress a batch.
    Pack(Pack),
    /// Find the leader of a partition.
    Locate {
        /// For the answer.
        lane: LaneId,
        /// The topic's name.
        topic: Arc<str>,
        /// The partition.
        partition: PartitionIndex,
        /// The version of the metadata that proved wrong; 0: none did.
        stale: u64,
    },
    /// Get a fresh producer id.
    Identify {
        /// For the answer.
        lane: LaneId,
    },
    /// Send a batch.
    Send(Request),
    /// Close a connection whose broker is silent or talks nonsense.
    HangUp {
        /// Which.
        link: LinkId,
    },
    /// Some records are decided.
    Settled(Settled<T>),
}

/// A batch to send.
#[derive(Clone, Debug)]
pub struct Request {
    /// Comes back with the answer; grows.
    pub number: u64,
    /// Requests of one link are sent, and answered, in order.
    pub link: LinkId,
    /// The broker at the link's other end.
    pub address: Arc<str>,
    /// The topic's name.
    pub topic: Arc<str>,
    /// The partition.
    pub partition: PartitionIndex,
    /// One whole record batch.
    pub batch: Bytes,
}

/// Records that are decided.
#[derive(Clone, Debug)]
pub struct Settled<T> {
    /// As given when their batch was opened.
    pub token: T,
    /// The first of them, by its number in that batch.
    pub first: u32,
    /// How many follow each other.
    pub count: u32,
    /// Bytes of the buffer that they took.
    pub size: usize,
    /// What became of them.
    pub outcome: Result<Acknowledged, Failure>,
    /// If they failed: the records, for whoever wants to keep them.
    pub records: Option<Batch>,
}

/// Where a record stands.
#[derive(Debug)]
pub struct Placed<T> {
    /// Of its batch.
    pub token: T,
    /// Its number in the batch.
    pub index: u32,
    /// A batch that this record closed, for the caller to pack.
    pub pack: Option<Pack>,
    /// Whether whoever calls [`Producer::poll`] must do so earlier than planned.
    pub wake: bool,
}

/// Why a record was not taken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refused {
    /// The buffer has no room now. Poll, and try again when something was settled.
    Full,
    /// The buffer never has that much room, or no broker takes that much at once.
    TooLarge,
    /// The transaction can't be committed any more.
    Doomed(Failure),
}

/// What is underway to one broker.
#[derive(Debug)]
struct Link {
    id: LinkId,
    /// With their lanes, in order.
    unanswered: VecDeque<(u64, u32)>,
    /// Those of them that require idempotency keys.
    keyed: BTreeSet<u64>,
    /// When the last answer came, or the first request after all were answered left.
    progress: Duration,
    /// Lanes that found no room, in the order in which they came.
    blocked: VecDeque<u32>,
}

/// Decides what becomes of records. `T` is what the shell keeps with each batch: cheap to clone.
#[derive(Debug)]
pub struct Producer<T> {
    shared: Shared<T>,
    identity: Identity,
    lanes: Vec<Lane<T>>,
    by_name: BTreeMap<(Arc<str>, PartitionIndex), u32>,
    /// Lanes with an open batch.
    open: BTreeSet<u32>,
    /// To be looked at.
    touched: VecDeque<u32>,
    timers: BTreeSet<(Duration, u32)>,
    /// By address.
    links: BTreeMap<Arc<str>, Link>,
    next_link: u64,
    next_request: u64,
    /// When the shell comes back by itself.
    planned: Option<Duration>,
}

impl<T: Clone> Producer<T> {
    /// `identity` is [`Identity::NONE`] in [`Mode::Plain`]; `seed` decides the jitter of waits.
    #[must_use]
    pub fn new(config: Config, identity: Identity, seed: u64) -> Self {
        Self {
            shared: Shared::new(config, seed),
            identity,
            lanes: Vec::new(),
            by_name: BTreeMap::new(),
            open: BTreeSet::new(),
            touched: VecDeque::new(),
            timers: BTreeSet::new(),
            links: BTreeMap::new(),
            next_link: 1,
            next_request: 1,
            planned: None,
        }
    }

    /// The lane of a partition, made at the first call.
    pub fn lane(&mut self, topic: &Arc<str>, partition: PartitionIndex) -> LaneId {
        let next = u32::try_from(self.lanes.len()).unwrap_or(u32::MAX);
        let number = *self.by_name.entry((Arc::clone(topic), partition)).or_insert(next);
        if number == next {
            self.lanes.push(Lane::new(Arc::clone(topic), partition, number, self.identity));
        }
        LaneId(number)
    }

    /// Copies a record into its partition's open batch, for which `token` is called if this record opens it.
    ///
    /// Errors: [`Refused`]; then nothing has changed, but that a full buffer makes all open batches leave.
    pub fn append(
        &mut self,
        now: Duration,
        lane: LaneId,
        record: &Record<'_>,
        token: impl FnOnce() -> T,
    ) -> Result<Placed<T>, Refused> {
        self.push(now, lane, record, false, token)
    }

    /// [`Producer::append`] for a record that must fail unless the broker checks its idempotency key; see
    /// [`Producer::requires_keys`].
    pub fn append_once(
        &mut self,
        now: Duration,
        lane: LaneId,
        record: &Record<'_>,
        token: impl FnOnce() -> T,
    ) -> Result<Placed<T>, Refused> {
        self.push(now, lane, record, true, token)
    }

    /// Whether a request that [`Producer::poll`] has just handed out must be sent with `require_idempotency_keys`.
    #[must_use]
    pub fn requires_keys(&self, request: &Request) -> bool {
        let link = self.links.get(&request.address).filter(|link| link.id == request.link);
        // Nobody hears the answer on a link that was given up, so a refusal there does no harm.
        link.is_none_or(|link| link.keyed.contains(&request.number))
    }

    /// The batch that an acknowledgement of this request would settle: its token, and its records' numbers. `None` if
    /// [`Producer::answered`] would ignore the answer.
    #[must_use]
    pub fn awaiting(&self, link: LinkId, number: u64) -> Option<(&T, Range<u32>)> {
        let link = self.links.values().find(|state| state.id == link)?;
        let (_, lane) = link.unanswered.front().filter(|(first, _)| *first == number)?;
        let (_, batch) =
            self.lanes[*lane as usize].in_flight.front().filter(|(first, _)| *first == number)?;
        Some((&batch.token, batch.first..batch.first + batch.count))
    }

    fn push(
        &mut self,
        now: Duration,
        lane: LaneId,
        record: &Record<'_>,
        requires_keys: bool,
        token: impl FnOnce() -> T,
    ) -> Result<Placed<T>, Refused> {
        let size = record.size();
        let config = &self.shared.config;
        let (batch_bytes, linger) = (config.batch_bytes, config.linger);
        if let Some(failure) = &self.shared.doom {
            return Err(Refused::Doomed(failure.clone()));
        }
        if size > config.buffer_bytes.min(config.request_bytes_max) {
            return Err(Refused::TooLarge);
        }
        if self.shared.buffered + size > config.buffer_bytes {
            self.seal_all();
            return Err(Refused::Full);
        }
        let number = lane.0;
        let lane = &mut self.lanes[number as usize];
        // A broker takes all such headers of a batch for keys, or none.
        let has_copied_key = !requires_keys && record.headers.iter().any(|header| is_key_name(&header.key));
        let over = lane.open.as_ref().is_some_and(|open| {
            open.size + size > batch_bytes
                || requires_keys && open.has_copied_key
                || has_copied_key && !open.keyed.is_empty()
        });
        let mut pack = if over { lane.seal() } else { None };
        let opened = lane.open.is_none();
        let (token, index) = lane.push(now, record, size, &mut self.shared, token);
        if let Some(open) = &mut lane.open {
            open.has_copied_key |= has_copied_key;
            if requires_keys {
                open.keyed.push(index);
            }
        }
        self.shared.buffered += size;
        let full = lane.open.as_ref().is_some_and(|open| open.size >= batch_bytes);
        if full && pack.is_none() {
            pack = lane.seal();
            self.open.remove(&number);
            return Ok(Placed { token, index, pack, wake: false });
        }
        let mut wake = false;
        if opened {
            self.open.insert(number);
            let due = if full { now } else { now + linger };
            let timer = self.lanes[number as usize].timer;
            self.schedule(number, Some(timer.map_or(due, |timer| timer.min(due))));
            wake = self.planned.is_none_or(|planned| due < planned);
            if wake {
                self.planned = Some(due);
            }
        }
        Ok(Placed { token, index, pack, wake })
    }

    /// Takes a batch back that was packed. Poll afterwards.
    pub fn packed(&mut self, packed: Packed) {
        let number = packed.lane;
        self.lanes[number as usize].packed(packed, &mut self.shared);
        self.touch(number);
    }

    /// Says where a partition's leader is, by metadata of that version, or why nobody knows.
    pub fn located(&mut self, now: Duration, lane: LaneId, found: Result<(Arc<str>, u64), Trouble>) {
        let state = &mut self.lanes[lane.0 as usize];
        let Route::Asking { stale } = state.route else { return };
        match found {
            Ok((address, version)) => state.route = Route::Known { address, version },
            Err(trouble) => {
                state.route = Route::Unknown { stale };
                state.stalled(now, trouble, &mut self.shared);
            }
        }
        self.touch(lane.0);
    }

    /// Gives a lane its fresh identity, or says why there is none.
    pub fn identified(&mut self, now: Duration, lane: LaneId, identity: Result<Identity, Trouble>) {
        let state = &mut self.lanes[lane.0 as usize];
        if !std::mem::take(&mut state.asking_identity) {
            return;
        }
        match identity {
            Ok(identity) => state.renew(identity),
            Err(trouble) => state.stalled(now, trouble, &mut self.shared),
        }
        self.touch(lane.0);
    }

    /// Takes an answer. Those of links that were hung up, or to requests that were given up, change nothing.
    pub fn answered(
        &mut self,
        now: Duration,
        link: LinkId,
        number: u64,
        outcome: Result<Acknowledged, Trouble>,
    ) {
        self.take_answer(now, link, number, outcome, &[]);
    }

    /// [`Producer::answered`] with a refusal that names the records to blame, by their places in the request's batch.
    pub fn refused(&mut self, now: Duration, link: LinkId, number: u64, trouble: Trouble, culprits: &[u32]) {
        self.take_answer(now, link, number, Err(trouble), culprits);
    }

    fn take_answer(
        &mut self,
        now: Duration,
        link: LinkId,
        number: u64,
        outcome: Result<Acknowledged, Trouble>,
        culprits: &[u32],
    ) {
        let Some((address, state)) = self.links.iter_mut().find(|(_, state)| state.id == link) else {
            return;
        };
        if state.unanswered.front().is_none_or(|(first, _)| *first != number) {
            // A connection that answers out of order can't be trusted with anything.
            let trouble = Trouble {
                code: 13,
                retriable: true,
                message: "the broker responded out of order".into(),
                address: Arc::clone(address),
                fate: Fate::Unknown,
            };
            self.shared.outputs.push_back(Output::HangUp { link });
            return self.lost(now, link, trouble);
        }
        state.progress = now;
        state.keyed.remove(&number);
        let lane = state.unanswered.pop_front().map(|(_, lane)| lane);
        // One of them may not need the room any more, so some are asked; without requests underway nobody asks later.
        let asked = if state.unanswered.is_empty() { usize::MAX } else { BLOCKED_ASKED };
        let blocked: Vec<u32> = state.blocked.drain(..asked.min(state.blocked.len())).collect();
        if let Some(lane) = lane {
            let state = &mut self.lanes[lane as usize];
            if state.in_flight.front().is_some_and(|(first, _)| *first == number) {
                state.answered(now, outcome, culprits, &mut self.shared);
            }
            self.touch(lane);
        }
        blocked.into_iter().for_each(|lane| self.unblock(lane));
    }

    /// A connection ended, or could not be made. If the broker ended it with MESSAGE_TOO_LARGE ([`Fate::Answered`]), that was its
    /// answer to the first request without one.
    pub fn lost(&mut self, now: Duration, link: LinkId, mut trouble: Trouble) {
        let found = self.links.iter().find(|(_, state)| state.id == link);
        let Some((address, state)) = found else { return };
        let address = Arc::clone(address);
        if trouble.fate == Fate::Answered && trouble.meaning() == Meaning::TooLarge {
            if let Some((first, _)) = state.unanswered.front().copied() {
                self.answered(now, link, first, Err(trouble.clone()));
            }
            trouble = Trouble { code: 13, retriable: true, fate: Fate::Unknown, ..trouble };
        }
        let Some(state) = self.links.remove(&address) else { return };
        for lane in state.unanswered.iter().map(|(_, lane)| *lane).collect::<BTreeSet<_>>() {
            let carried = |number: u64| state.unanswered.iter().any(|(one, _)| *one == number);
            let lane_state = &mut self.lanes[lane as usize];
            if lane_state.in_flight.front().is_some_and(|(number, _)| carried(*number)) {
                lane_state.lost(now, trouble.clone(), &mut self.shared);
            }
            self.touch(lane);
        }
        state.blocked.into_iter().for_each(|lane| self.unblock(lane));
    }

    /// Closes all open batches. Everything appended before is decided once [`Producer::oldest_undecided`] has reached
    /// the number returned.
    pub fn flush(&mut self) -> u64 {
        self.seal_all();
        self.shared.next_ticket()
    }

    /// What [`Producer::flush`] would return.
    #[must_use]
    pub fn next_ticket(&self) -> u64 {
        self.shared.next_ticket()
    }

    /// See [`Producer::flush`].
    #[must_use]
    pub fn oldest_undecided(&self) -> u64 {
        self.shared.oldest_undecided()
    }

    /// Bytes of records that are not decided yet.
    #[must_use]
    pub fn buffered(&self) -> usize {
        self.shared.buffered
    }

    /// Keeps room taken that `bytes` of failed records had ([`Settled::size`]), while somebody takes care of them.
    pub fn hold(&mut self, bytes: usize) {
        self.shared.buffered += bytes;
    }

    /// Gives back what [`Producer::hold`] kept.
    pub fn release(&mut self, bytes: usize) {
        self.shared.buffered = self.shared.buffered.saturating_sub(bytes);
    }

    /// Fails everything that is not decided.
    pub fn abort(&mut self, reason: Reason) {
        for number in 0..self.lanes.len() {
            self.lanes[number].fail_all(reason, None, &mut self.shared);
            self.touch(u32::try_from(number).unwrap_or(u32::MAX));
        }
        self.open.clear();
    }

    /// In [`Mode::Transactional`]: goes on under the identity of the next transaction. All before it must be decided, or
    /// is forgotten: its epoch is over, so brokers refuse what may still be on its way.
    pub fn begin(&mut self, identity: Identity) {
        self.abort(Reason::Aborted);
        self.identity = identity;
        self.lanes.iter_mut().for_each(|lane| lane.renew(identity));
        self.shared.doom = None;
        self.shared.doom_is_new = false;
    }

    /// In [`Mode::Transactional`]: why the transaction can't be committed any more.
    #[must_use]
    pub fn doom(&self) -> Option<&Failure> {
        self.shared.doom.as_ref()
    }

    /// When to poll again if nothing happens before.
    pub fn deadline(&mut self) -> Option<Duration> {
        let quiet = self.silence();
        let links =
            self.links.values().filter(|link| !link.unanswered.is_empty()).map(|link| link.progress + quiet);
        let lanes = self.timers.first().map(|(then, _)| *then);
        self.planned = links.chain(lanes).min();
        self.planned
    }

    /// The next thing to do; `None`: nothing until an input, or the deadline.
    pub fn poll(&mut self, now: Duration) -> Option<Output<T>> {
        self.hang_up_silent(now);
        while let Some(&(then, lane)) = self.timers.first()
            && then <= now
        {
            self.timers.pop_first();
            self.lanes[lane as usize].timer = None;
            self.touch(lane);
        }
        loop {
            if std::mem::take(&mut self.shared.doom_is_new) {
                self.abort(Reason::Aborted);
            }
            if let Some(output) = self.shared.outputs.pop_front() {
                return Some(output);
            }
            let lane = self.touched.pop_front()?;
            self.visit(lane, now);
        }
    }

    fn visit(&mut self, number: u32, now: Duration) {
        let lane = &mut self.lanes[number as usize];
        lane.touched = false;
        match lane.advance(now, &mut self.shared) {
            Want::Nothing => {}
            Want::Leader(stale) => {
                lane.route = Route::Asking { stale };
                let (topic, partition) = (Arc::clone(&lane.place.topic), lane.place.partition);
                self.shared.outputs.push_back(Output::Locate {
                    lane: LaneId(number),
                    topic,
                    partition,
                    stale,
                });
            }
            Want::Identity => {
                lane.asking_identity = true;
                self.shared.outputs.push_back(Output::Identify { lane: LaneId(number) });
            }
            Want::ToSend => self.send(number, now),
        }
        let lane = &self.lanes[number as usize];
        if lane.open.is_none() {
            self.open.remove(&number);
        }
        let deadline = lane.deadline(&self.shared.config);
        self.schedule(number, deadline);
    }

    fn send(&mut self, number: u32, now: Duration) {
        let lane = &mut self.lanes[number as usize];
        let Route::Known { address, .. } = &lane.route else { return };
        let link = self.links.entry(Arc::clone(address)).or_insert_with(|| {
            let id = LinkId(self.next_link);
            self.next_link += 1;
            let (unanswered, keyed) = (VecDeque::new(), BTreeSet::new());
            Link { id, unanswered, keyed, progress: now, blocked: VecDeque::new() }
        });
        let address = Arc::clone(address);
        loop {
            if link.unanswered.len() >= self.shared.config.link_requests_max.max(1) {
                if lane.blocked_on != Some(link.id) {
                    lane.blocked_on = Some(link.id);
                    link.blocked.push_back(number);
                }
                return;
            }
            let Some(batch) = lane.next_to_send(self.next_request, &self.shared.config) else { return };
            if link.unanswered.is_empty() {
                link.progress = now;
            }
            link.unanswered.push_back((self.next_request, number));
            if lane.in_flight.back().is_some_and(|(_, batch)| !batch.keyed.is_empty()) {
                link.keyed.insert(self.next_request);
            }
            self.shared.outputs.push_back(Output::Send(Request {
                number: self.next_request,
                link: link.id,
                address: Arc::clone(&address),
                topic: Arc::clone(&lane.place.topic),
                partition: lane.place.partition,
                batch,
            }));
            self.next_request += 1;
        }
    }

    /// How long a broker may answer nothing: its own timeout should come first.
    fn silence(&self) -> Duration {
        self.shared.config.request_timeout + self.shared.config.request_timeout / 5
    }

    fn hang_up_silent(&mut self, now: Duration) {
        let quiet = self.silence();
        let silent = |link: &&Link| !link.unanswered.is_empty() && link.progress + quiet <= now;
        while let Some((address, link)) = self.links.iter().find(|(_, link)| silent(link)) {
            let trouble = Trouble {
                code: 7,
                retriable: true,
                message: format!("no response within {} ms", quiet.as_millis()).into(),
                address: Arc::clone(address),
                fate: Fate::Unknown,
            };
            let link = link.id;
            self.shared.outputs.push_back(Output::HangUp { link });
            self.lost(now, link, trouble);
        }
    }

    fn seal_all(&mut self) {
        for lane in std::mem::take(&mut self.open) {
            self.shared.outputs.extend(self.lanes[lane as usize].seal().map(Output::Pack));
        }
    }

    fn unblock(&mut self, lane: u32) {
        self.lanes[lane as usize].blocked_on = None;
        self.touch(lane);
    }

    fn touch(&mut self, lane: u32) {
        let state = &mut self.lanes[lane as usize];
        if !std::mem::replace(&mut state.touched, true) {
            self.touched.push_back(lane);
        }
    }

    fn schedule(&mut self, number: u32, at: Option<Duration>) {
        let lane = &mut self.lanes[number as usize];
        if lane.timer == at {
            return;
        }
        if let Some(before) = lane.timer {
            self.timers.remove(&(before, number));
        }
        lane.timer = at;
        if let Some(at) = at {
            self.timers.insert((at, number));
        }
    }
}
