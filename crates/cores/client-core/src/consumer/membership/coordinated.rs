//! KIP-848: the coordinator assigns, and each heartbeat brings the member closer to its assignment.
//!
//! ```text
//!   heartbeat ──▶ assignment ──▶ give up what is not in it ──▶ commit ──▶ take over the rest ──▶ heartbeat: "I have …"
//!       ▲                                                                                              │
//!       └────────────────────────────── partitions that others gave up ◀───────────────────────────────┘
//! ```

use std::sync::Arc;

use semel_model::{Millis, Timestamp};

use super::{Turn, Verdict, member};
use crate::consumer::{
    config::Config,
    exchange::{About, Heartbeat, Member, Partitions, Reason, Refused, Request, Response},
    random::uuid,
    subscription::Interest,
};

/// A member's epoch when it joins, leaves, and leaves for a while.
const JOINS: i32 = 0;
const LEAVES: i32 = -1;
const AWAY: i32 = -2;

#[derive(Debug)]
pub(in crate::consumer) struct Coordinated {
    interest: Interest,
    assignor: Option<Arc<str>>,
    /// Drawn here and kept for life.
    id: Arc<str>,
    /// [`JOINS`]: not a member.
    epoch: i32,
    /// What to come to have. Not known while a heartbeat that said what this member has is not answered: the coordinator may
    /// give the rest to others at once.
    target: Option<Partitions>,
    /// What the coordinator has last heard of.
    told: Partitions,
    /// An answer may be lost: the next heartbeat says everything, and so does its answer.
    says_all: bool,
    is_waiting: bool,
    next: Timestamp,
    failures: u32,
    /// Since when the static member's earlier life stands in the way.
    refused_since: Option<Timestamp>,
}

impl Coordinated {
    pub(super) fn new(interest: Interest, assignor: Option<Arc<str>>, entropy: u128) -> Self {
        Self {
            interest,
            assignor,
            id: uuid(entropy).into(),
            epoch: JOINS,
            target: None,
            told: Partitions::new(),
            says_all: true,
            is_waiting: false,
            next: Timestamp(i64::MIN),
            failures: 0,
            refused_since: None,
        }
    }

    pub(super) fn resubscribe(&mut self, interest: Interest) {
        self.interest = interest;
        self.says_all = true;
        self.next = Timestamp(i64::MIN);
    }

    pub(super) const fn target(&self) -> Option<&Partitions> {
        self.target.as_ref()
    }

    pub(super) fn settled(&mut self, turn: &mut Turn<'_>) {
        if *turn.owned != self.told {
            self.next = turn.now;
        }
    }

    pub(super) fn hurry(&mut self, now: Timestamp) {
        self.next = self.next.min(now);
    }

    pub(super) fn due(&self) -> Option<Timestamp> {
        (!self.is_waiting).then_some(self.next)
    }

    pub(super) fn next(&mut self, turn: &mut Turn<'_>) -> Option<(Request, Millis)> {
        if self.is_waiting || turn.now < self.next {
            return None;
        }
        if self.epoch == JOINS {
            if !turn.owned.is_empty() {
                return None;
            }
            self.says_all = true;
        }
        let has_news = self.target.as_ref() == Some(turn.owned) && *turn.owned != self.told;
        let owned = (self.says_all || has_news).then(|| turn.owned.clone());
        if let Some(owned) = &owned {
            self.told.clone_from(owned);
            self.target = None;
        }
        let about = self.says_all.then(|| About {
            topics: self.interest.topics.clone(),
            pattern: self.interest.pattern.clone(),
            rebalance_timeout: turn.config.max_poll_interval,
            rack: turn.config.rack.clone(),
            assignor: self.assignor.clone(),
        });
        self.is_waiting = true;
        let heartbeat = Heartbeat { member: member(&self.id, self.epoch, turn.config), about, owned };
        Some((Request::Heartbeat(heartbeat), turn.heartbeat_timeout()))
    }

    pub(super) fn answered(&mut self, turn: &mut Turn<'_>, answer: Result<Response, Refused>) -> Verdict {
        self.is_waiting = false;
        let refused = match answer {
            Ok(Response::Heartbeat { epoch, interval, assignment }) => {
                (self.epoch, self.failures, self.says_all, self.refused_since) = (epoch, 0, false, None);
                self.next = turn.now.plus(interval);
                match assignment {
                    Some(assignment) => self.target = Some(assignment),
                    // No news: it is to have what it said.
                    None => drop(self.target.get_or_insert_with(|| self.told.clone())),
                }
                return Verdict::Fine;
            }
            Ok(_) => return Verdict::Fine,
            Err(refused) => refused,
        };
        self.failures += 1;
        self.next = turn.retry_at(self.failures);
        match refused.reason {
            Reason::NotMember | Reason::StaleEpoch => {
                self.begin_anew(turn.now);
                Verdict::Lost
            }
            // Its earlier life did not say good-bye: its place is free when the session has ended.
            Reason::InstanceInUse => {
                let since = *self.refused_since.get_or_insert(turn.now);
                let patience = Millis(turn.config.session_timeout.0.saturating_mul(2));
                if turn.now.since(since) > patience { Verdict::Failed(refused) } else { Verdict::Fine }
            }
            Reason::InstanceReplaced | Reason::Final => Verdict::Failed(refused),
            Reason::Unanswered
            | Reason::Unavailable
            | Reason::Rebalancing
            | Reason::OutOfRange
            | Reason::Restored
            | Reason::NoPartition => {
                self.says_all = true;
                Verdict::Fine
            }
        }
    }

    pub(super) fn begin_anew(&mut self, now: Timestamp) {
        (self.epoch, self.target, self.failures, self.is_waiting) = (JOINS, None, 0, false);
        self.told.clear();
        self.next = now;
    }

    pub(super) fn identity(&self) -> Option<(&Arc<str>, i32)> {
        (self.epoch != JOINS).then_some((&self.id, self.epoch))
    }

    pub(super) fn leave(&self, config: &Config) -> Option<Request> {
        let epoch = if config.instance_id.is_some() { AWAY } else { LEAVES };
        // One that has not been answered yet may be a member all the same.
        let is_known = self.epoch != JOINS || self.is_waiting || self.failures > 0;
        let member = Member { epoch, ..member(&self.id, epoch, config) };
        is_known.then_some(Request::Heartbeat(Heartbeat { member, about: None, owned: None }))
    }
}
