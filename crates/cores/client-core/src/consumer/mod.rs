//! Consuming: membership, positions, assignment and commits.
//!
//! [`Consumer`] decides; a shell carries. It needs three things of its shell:
//!
//! 1. **Outputs.** After every call, take [`outputs`](Consumer::outputs): requests to make, each for one attempt, and commits that
//!    have ended. Hand the outcome of each request to [`answer`](Consumer::answer); if none comes in time, that is one too.
//! 2. **Time.** Call [`tick`](Consumer::tick) when [`deadline`](Consumer::deadline) says so. Times are those of one clock that
//!    never goes back.
//! 3. **The user.** [`poll`](Consumer::poll) hands out records and tells of rebalances. Calling it again says that all that it
//!    gave before is done.
//!
//! ```text
//!  user ── poll, seek, commit ──▶ ┌──────────┐ ── Output::Send ──▶ network
//!       ◀── records, rebalances ─ │ Consumer │ ◀── answer ──────── (lost, late or twice: all the same)
//!                                 └──────────┘ ◀── tick ────────── clock
//! ```
//!
//! Invariants:
//! - A record is handed out only while the group has given its partition to this consumer, as far as this consumer can know.
//! - Between two handed-out records of a partition none that is to be seen is left out.
//! - No position past what was handed out is ever committed, but one that the user sought; commits don't overtake each other.
//! - Before a partition is given up, the user is done with its records and what it committed is in the group.
//! - Memory: the share of a partition read ahead and once more on its way, times their number, is `buffer_bytes`.

mod assignor;
mod commits;
mod config;
mod error;
mod exchange;
mod handover;
mod membership;
mod partition;
mod random;
mod reading;
mod records;
mod subscription;
#[cfg(test)]
mod tests;
pub mod trace;
pub mod trials;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use semel_model::{Offset, Timestamp};

pub use self::{
    assignor::{Assignor, Strategy, Subscriber},
    commits::{CommitError, CommitId},
    config::{Config, ConfigError, GroupProtocol, Isolation, Reset},
    error::Error,
    exchange::{
        Aborted, About, At, Fetched, Heartbeat, Join, Joined, Member, MemberSubscription, Output, Partitions,
        Position, Reason, Refused, Request, RequestId, Response, Sync, TopicPartition,
    },
    records::Record,
    subscription::Subscription,
};
use self::{
    commits::Commits,
    handover::Handover,
    membership::{Membership, Turn, Verdict},
    partition::{Partition, Place},
    random::Random,
};

/// A consumer's decisions. See the [module](self).
///
/// ```
/// use semel_client_core::consumer::{Config, Consumer, Output, Request, Subscription};
/// use semel_model::Timestamp;
///
/// let config = Config { group_id: Some("billing".into()), ..Config::default() };
/// let mut consumer = Consumer::new(config, 7)?;
/// consumer.subscribe(Timestamp(0), Subscription::topics(["orders"]))?;
/// // It wants to join its group. The answer goes to `Consumer::answer`.
/// let outputs = consumer.outputs();
/// assert!(matches!(&outputs[..], [Output::Send { request: Request::Heartbeat(_), .. }]));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
pub struct Consumer {
    config: Config,
    random: Random,
    subscription: Subscription,

    // The group.
    membership: Option<Membership>,
    /// The membership is to end: everything is given up, then the coordinator is told.
    is_parting: bool,
    /// The user was away for too long. It is a member again when it comes back.
    is_out: bool,
    handover: Option<Handover>,
    /// Nothing goes on after this.
    failed: Option<Error>,
    is_closing: bool,
    is_closed: bool,

    // The partitions.
    partitions: BTreeMap<TopicPartition, Partition>,
    /// The keys of `partitions`.
    owned: Partitions,
    /// Those that may have something to hand out, the next first.
    ready: VecDeque<TopicPartition>,
    /// Those to try again, by when.
    retries: BTreeSet<(Timestamp, TopicPartition)>,
    commits: Commits,
    next_auto_commit: Timestamp,

    // The user.
    user: User,
    /// Whose records it has.
    handed: Vec<TopicPartition>,
    /// Those of them that went to others meanwhile: nothing of them can be committed any more.
    missed: Partitions,
    /// Who the consumer was when it handed them out.
    member: Option<Member>,
    /// What it is to hear, and what it is hearing.
    news: VecDeque<Rebalance>,
    telling: Option<Rebalance>,
    errors: VecDeque<Error>,

    // The network.
    requests: BTreeMap<RequestId, Purpose>,
    last_request: u64,
    outputs: Vec<Output>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum User {
    /// In a poll that had nothing for it: at rest.
    Waiting,
    Away {
        since: Timestamp,
    },
}

/// What a request was made for.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Purpose {
    Membership,
    Farewell,
    Commit,
    Positions(Partitions),
    /// Its place or its records.
    Partition(TopicPartition),
}

/// What a poll gives.
#[derive(Clone, Debug, PartialEq)]
pub enum Polled {
    /// Of one partition, in order; at least one.
    Records(Vec<Record>),
    /// Partitions come or go.
    Rebalance(Rebalance),
    /// There is nothing now: poll again after the next [`answer`](Consumer::answer) or [`tick`](Consumer::tick).
    Nothing,
    /// It was closed, and has said good-bye.
    Closed,
}

/// Partitions come or go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Rebalance {
    /// These are this consumer's from now on: a last moment to seek before their first record.
    Assigned(Partitions),
    /// These go to others once the user polls again: a last moment to commit, or to write down what was gathered.
    Revoked(Partitions),
    /// These went to others already. What was not committed is done again there.
    Lost(Partitions, Loss),
}

/// Why partitions were lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// The records of one poll were handled for longer than `max_poll_interval`.
    TooSlow,
    /// The group did not hear of this consumer for too long, or does not want it.
    Unknown,
}

/// Where to go on in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Seek {
    /// At this offset.
    Offset(Offset),
    /// Wherever this is.
    To(At),
}

impl Consumer {
    /// `entropy`: bits that no other consumer has.
    ///
    /// Errors: [`ConfigError`].
    pub fn new(config: Config, entropy: u128) -> Result<Self, ConfigError> {
        config.validate()?;
        Ok(Self {
            config,
            random: Random::new((entropy >> 64) as u64 ^ entropy as u64),
            subscription: Subscription::None,
            membership: None,
            is_parting: false,
            is_out: false,
            handover: None,
            failed: None,
            is_closing: false,
            is_closed: false,
            partitions: BTreeMap::new(),
            owned: Partitions::new(),
            ready: VecDeque::new(),
            retries: BTreeSet::new(),
            commits: Commits::default(),
            next_auto_commit: Timestamp(i64::MIN),
            user: User::Waiting,
            handed: Vec::new(),
            missed: Partitions::new(),
            member: None,
            news: VecDeque::new(),
            telling: None,
            errors: VecDeque::new(),
            requests: BTreeMap::new(),
            last_request: 0,
            outputs: Vec::new(),
        })
    }

    /// As it was made.
    #[must_use]
    pub const fn config(&self) -> &Config {
        &self.config
    }

    /// Changes what is read. A group's partitions are given up in order if they are not wanted any more.
    ///
    /// Errors: [`Error::NoGroup`], [`Error::Pattern`], [`Error::Closed`].
    pub fn subscribe(&mut self, now: Timestamp, subscription: Subscription) -> Result<(), Error> {
        if self.is_closing {
            return Err(Error::Closed);
        }
        let interest = subscription.interest()?;
        if interest.is_some() && self.config.group_id.is_none() {
            return Err(Error::NoGroup);
        }
        if self.subscription == subscription {
            return Ok(());
        }
        let is_alike = std::mem::discriminant(&self.subscription) == std::mem::discriminant(&subscription);
        self.subscription = subscription;
        match (interest, &mut self.membership) {
            (Some(interest), Some(membership)) if is_alike && !self.is_parting => {
                membership.resubscribe(interest);
            }
            // From names to an expression one begins anew, as from a group to partitions of one's own.
            (_, Some(_)) => self.is_parting = true,
            (_, None) => {}
        }
        if self.user == User::Waiting {
            self.user = User::Away { since: now };
        }
        self.follow_group(now);
        Ok(())
    }

    /// Ends it: what was handed out counts as done, is committed, and the group is told. Poll until [`Polled::Closed`].
    pub fn close(&mut self, now: Timestamp) {
        self.confirm();
        self.abandon(now);
    }

    /// The same after a failure: what the last poll gave is not done, and will be read again.
    pub fn abandon(&mut self, now: Timestamp) {
        self.handed.clear();
        self.is_closing = true;
        self.is_parting = self.membership.is_some();
        self.subscription = Subscription::None;
        self.follow_group(now);
    }

    /// Records or news for the user, who is done with everything that the last poll gave. At most `max_records`, at least 1.
    ///
    /// Errors: [`Error`]; what concerns one partition is told once, and the others go on. Whoever does not poll again after one
    /// loses its partitions after `max_poll_interval`, as after records.
    pub fn poll(&mut self, now: Timestamp, max_records: usize) -> Result<Polled, Error> {
        self.user = User::Waiting;
        let polled = self.next_for_user(now, max_records);
        if !matches!(polled, Ok(Polled::Nothing | Polled::Closed)) {
            self.user = User::Away { since: now };
        }
        polled
    }

    fn next_for_user(&mut self, now: Timestamp, max_records: usize) -> Result<Polled, Error> {
        self.confirm();
        let told = self.telling.take();
        if told.is_some() || self.handover.is_some() || self.is_out || self.is_closing {
            self.is_out = false;
            if let Some(told) = told {
                self.told(now, told);
            }
            self.follow_group(now);
        }
        if let Some(news) = self.news.pop_front() {
            self.telling = Some(news.clone());
            self.remember_member();
            return Ok(Polled::Rebalance(news));
        }
        if let Some(error) = self.failed.clone().filter(|_| !self.is_closing) {
            return Err(error);
        }
        if let Some(error) = self.errors.pop_front() {
            return Err(error);
        }
        if self.is_closed {
            return Ok(Polled::Closed);
        }
        let records = self.hand_out(now, max_records.max(1))?;
        if records.is_empty() {
            return Ok(Polled::Nothing);
        }
        self.remember_member();
        Ok(Polled::Records(records))
    }

    /// The user is done with what it has.
    fn confirm(&mut self) {
        for of in self.handed.drain(..) {
            if let Some(partition) = self.partitions.get_mut(&of) {
                partition.confirm();
            }
        }
        self.missed.clear();
    }

    /// The user does not wait in a poll any more, though the last one gave it nothing. Time runs against it from now on.
    pub fn stop_waiting(&mut self, now: Timestamp) {
        if self.user == User::Waiting {
            self.user = User::Away { since: now };
        }
    }

    /// A request has been served, refused, or its time is over. Late and repeated answers are passed over.
    pub fn answer(&mut self, now: Timestamp, id: RequestId, answer: Result<Response, Refused>) {
        match self.requests.remove(&id) {
            Some(Purpose::Membership) => {
                let Some(verdict) = self.with_membership(now, |one, turn| one.answered(turn, answer)) else {
                    return;
                };
                match verdict {
                    Verdict::Fine => {}
                    Verdict::Lost => self.lose(Loss::Unknown),
                    Verdict::Failed(cause) => self.fail(cause),
                }
                self.follow_group(now);
            }
            Some(Purpose::Farewell) => {
                // Whoever was not heard goes when its session ends.
                self.membership = None;
                self.is_parting = false;
                self.follow_group(now);
            }
            Some(Purpose::Commit) => {
                self.commit_answered(now, id, answer);
                self.follow_group(now);
            }
            Some(Purpose::Positions(of)) => self.positions_answered(now, id, &of, answer),
            Some(Purpose::Partition(of)) => self.partition_answered(now, id, &of, answer),
            None => {}
        }
    }

    /// Time has passed.
    pub fn tick(&mut self, now: Timestamp) {
        if let Some(deadline) = self.patience_ends()
            && deadline <= now
        {
            self.put_out();
        }
        if self.next_auto_commit <= now
            && let Some(interval) = self.config.auto_commit
        {
            self.next_auto_commit = now.plus(interval);
            self.commit_handled(now, None);
        }
        while self.retries.first().is_some_and(|(at, _)| *at <= now)
            && let Some((_, of)) = self.retries.pop_first()
        {
            if let Some(partition) = self.partitions.get_mut(&of) {
                partition.is_waiting = false;
                self.ask(&of);
            }
        }
        self.ask_positions();
        self.follow_group(now);
    }

    /// When to [`tick`](Self::tick) next, whatever else happens; in the past: at once.
    #[must_use]
    pub fn deadline(&self) -> Option<Timestamp> {
        let is_asked =
            self.requests.values().any(|one| matches!(one, Purpose::Membership | Purpose::Farewell));
        let is_gone = self.is_parting && self.owned.is_empty();
        let membership = self.membership.as_ref().filter(|_| !is_asked && !is_gone).and_then(Membership::due);
        let commits_itself =
            self.config.auto_commit.is_some() && self.config.group_id.is_some() && !self.owned.is_empty();
        [
            membership,
            self.commits.due(),
            commits_itself.then_some(self.next_auto_commit),
            self.retries.first().map(|(at, _)| *at),
            self.patience_ends(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// What the shell is to do, in this order. Taken once.
    #[must_use]
    pub fn outputs(&mut self) -> Vec<Output> {
        let finished = self.commits.finished();
        self.outputs.extend(finished.into_iter().map(|(id, result)| Output::Committed { id, result }));
        std::mem::take(&mut self.outputs)
    }

    /// Whether [`outputs`](Self::outputs) has something to give.
    #[must_use]
    pub fn has_outputs(&self) -> bool {
        !self.outputs.is_empty() || self.commits.has_finished()
    }

    /// What it has, also what it is giving up.
    #[must_use]
    pub const fn assignment(&self) -> &Partitions {
        &self.owned
    }

    /// Who it was in its group when it gave the user what the last poll gave; `None`: no member. A transaction that commits
    /// positions of those records says this (KIP-447): if they are somebody else's by now, it is refused.
    #[must_use]
    pub const fn member(&self) -> Option<&Member> {
        self.member.as_ref()
    }

    fn remember_member(&mut self) {
        let Some(membership) = &self.membership else {
            self.member = None;
            return;
        };
        // While it joins again it is who it was, or nobody: in doubt it is refused, and never taken for no member.
        let Some((id, epoch)) = membership.identity() else { return };
        // The same from one record to the next, mostly.
        if self.member.as_ref().is_none_or(|known| known.id != *id || known.epoch != epoch) {
            self.member = membership.member(&self.config);
        }
    }

    fn send(&mut self, purpose: Purpose, request: Request, timeout: semel_model::Millis) -> RequestId {
        self.last_request += 1;
        let id = RequestId(self.last_request);
        self.requests.insert(id, purpose);
        self.outputs.push(Output::Send { id, request, timeout });
        id
    }

    fn cancel(&mut self, id: RequestId) {
        if self.requests.remove(&id).is_some() {
            self.outputs.push(Output::Cancel(id));
        }
    }

    fn with_membership<T>(
        &mut self,
        now: Timestamp,
        run: impl FnOnce(&mut Membership, &mut Turn<'_>) -> T,
    ) -> Option<T> {
        let Self { membership, config, random, owned, .. } = self;
        Some(run(membership.as_mut()?, &mut Turn { now, config, random, owned }))
    }
}
