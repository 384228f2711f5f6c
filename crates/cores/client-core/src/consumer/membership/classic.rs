//! The classic protocol: all members join, one of them assigns, all sync.
//!
//! ```text
//!            ┌── eager: give everything up ──┐                     the leader: look at topics, assign
//!   Out ─────┤                               ├──▶ Joining ──▶ Assigning ──▶ Syncing ──▶ Settling ──▶ Stable
//!    ▲       └── cooperative: keep it ───────┘                                             │           │
//!    │                                                                                     │           │
//!    └── something was given up, so that others can have it ◀──────────────────────────────┘           │
//!    └── REBALANCE_IN_PROGRESS, a new subscription, new partitions ◀───────────────────────────────────┘
//! ```

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use semel_model::{Millis, Regression, Timestamp};

use super::{Turn, Verdict, member};
use crate::consumer::{
    assignor::{Assignor, Subscriber},
    config::Config,
    exchange::{Join, Joined, MemberSubscription, Partitions, Reason, Refused, Request, Response, Sync},
    subscription::Interest,
};

#[derive(Clone, Debug, PartialEq)]
enum Phase {
    /// To join, for this reason.
    Out(&'static str),
    Joining,
    /// The leader, before it assigns.
    Assigning(Box<Joined>),
    Syncing(Vec<(Arc<str>, Partitions)>),
    /// To come to have this.
    Settling(Partitions),
    Stable(Partitions),
}

/// What is under way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Asked {
    Join,
    Topics,
    Sync,
    Heartbeat,
}

#[derive(Debug)]
pub(in crate::consumer) struct Classic {
    interest: Interest,
    assignors: Vec<Arc<dyn Assignor>>,
    phase: Phase,
    /// Empty: the coordinator has not given it yet.
    id: Arc<str>,
    generation: i32,
    /// Chosen by the group.
    protocol: Arc<str>,
    leads: bool,
    /// What it had last, for assignors that remember.
    previous: Partitions,
    /// What it said it had when it joined last: the leader gives none of that to others, even if it is given up meanwhile.
    claimed: Partitions,
    /// Whether something was given up after the last sync, which others are to get by one more rebalance.
    gave_up: bool,
    asked: Option<Asked>,
    next_heartbeat: Timestamp,
    not_before: Timestamp,
    failures: u32,
    /// Partition counts, and when to look again.
    topics: Option<BTreeMap<Arc<str>, i32>>,
    next_topics: Timestamp,
    /// The leader: the topics of all members.
    watched: BTreeSet<Arc<str>>,
}

static NOTHING: Partitions = Partitions::new();

/// Answers that wait for other members may take a whole rebalance.
fn rebalance_timeout(config: &Config) -> Millis {
    Millis(config.max_poll_interval.0.saturating_add(5000)).max(config.request_timeout)
}

impl Classic {
    pub(super) fn new(interest: Interest, assignors: Vec<Arc<dyn Assignor>>) -> Self {
        Self {
            interest,
            assignors,
            phase: Phase::Out("a new consumer"),
            id: "".into(),
            generation: -1,
            protocol: "".into(),
            leads: false,
            previous: Partitions::new(),
            claimed: Partitions::new(),
            gave_up: false,
            asked: None,
            next_heartbeat: Timestamp(i64::MIN),
            not_before: Timestamp(i64::MIN),
            failures: 0,
            topics: None,
            next_topics: Timestamp(i64::MIN),
            watched: BTreeSet::new(),
        }
    }

    /// Members keep their partitions while they join if every assignor can deal with that.
    fn is_cooperative(&self) -> bool {
        self.assignors.iter().all(|assignor| assignor.is_cooperative())
    }

    pub(super) fn resubscribe(&mut self, interest: Interest) {
        self.interest = interest;
        self.rejoin("its subscription changed");
    }

    fn rejoin(&mut self, why: &'static str) {
        self.phase = Phase::Out(why);
    }

    pub(super) fn target(&self) -> Option<&Partitions> {
        match &self.phase {
            Phase::Out(_) if !self.is_cooperative() => Some(&NOTHING),
            Phase::Out(_) | Phase::Joining | Phase::Assigning(_) | Phase::Syncing(_) => None,
            Phase::Settling(assigned) | Phase::Stable(assigned) => Some(assigned),
        }
    }

    pub(super) fn settled(&mut self, turn: &mut Turn<'_>) {
        if let Phase::Settling(assigned) = &self.phase {
            self.phase = Phase::Stable(assigned.clone());
            self.next_topics = turn.now.plus(turn.config.topics_interval);
            if std::mem::take(&mut self.gave_up) {
                self.rejoin("it gave partitions up for others");
            }
        }
    }

    pub(super) fn hurry(&mut self, now: Timestamp) {
        self.next_heartbeat = self.next_heartbeat.min(now);
    }

    pub(super) fn due(&self) -> Option<Timestamp> {
        if self.asked.is_some() {
            return None;
        }
        let next = match &self.phase {
            // What holds it up ends with an event; until then it shows that it lives.
            Phase::Out(_) if self.is_member() => self.next_heartbeat,
            Phase::Settling(_) => self.next_heartbeat,
            Phase::Stable(_) if self.looks_at_topics() => self.next_heartbeat.min(self.next_topics),
            Phase::Stable(_) => self.next_heartbeat,
            Phase::Out(_) | Phase::Joining | Phase::Assigning(_) | Phase::Syncing(_) => self.not_before,
        };
        Some(next.max(self.not_before))
    }

    fn is_member(&self) -> bool {
        self.generation >= 0
    }

    /// New partitions are the leader's matter; new topics that of everyone who subscribes by an expression.
    fn looks_at_topics(&self) -> bool {
        self.leads || self.interest.pattern.is_some()
    }

    pub(super) fn next(&mut self, turn: &mut Turn<'_>) -> Option<(Request, Millis)> {
        if self.asked.is_some() || turn.now < self.not_before {
            return None;
        }
        match &self.phase {
            // Until the user has given everything up.
            Phase::Out(_) if !self.is_cooperative() && !turn.owned.is_empty() => {
                if self.is_member() {
                    self.heartbeat(turn)
                } else {
                    None
                }
            }
            Phase::Out(_) if self.topics.is_none() && self.interest.pattern.is_some() => {
                Some(self.ask_topics(turn))
            }
            Phase::Out(why) => {
                let reason = *why;
                Some(self.join(turn, reason))
            }
            Phase::Assigning(_) => Some(self.ask_topics(turn)),
            Phase::Syncing(assignments) => {
                let assignments = assignments.clone();
                self.asked = Some(Asked::Sync);
                let member = member(&self.id, self.generation, turn.config);
                let sync = Sync { member, protocol: self.protocol.clone(), assignments };
                Some((Request::Sync(sync), rebalance_timeout(turn.config)))
            }
            Phase::Stable(_) if self.looks_at_topics() && turn.now >= self.next_topics => {
                Some(self.ask_topics(turn))
            }
            Phase::Settling(_) | Phase::Stable(_) => self.heartbeat(turn),
            Phase::Joining => None,
        }
    }

    fn heartbeat(&mut self, turn: &mut Turn<'_>) -> Option<(Request, Millis)> {
        if turn.now < self.next_heartbeat {
            return None;
        }
        self.next_heartbeat = turn.now.plus(turn.config.heartbeat_interval);
        self.asked = Some(Asked::Heartbeat);
        let member = member(&self.id, self.generation, turn.config);
        Some((Request::ClassicHeartbeat(member), turn.heartbeat_timeout()))
    }

    fn join(&mut self, turn: &Turn<'_>, reason: &'static str) -> (Request, Millis) {
        self.phase = Phase::Joining;
        self.asked = Some(Asked::Join);
        if !Regression::ClaimForgotten.is_planted() {
            self.claimed.clone_from(turn.owned);
        }
        let join = Join {
            member: member(&self.id, -1, turn.config),
            session_timeout: turn.config.session_timeout,
            rebalance_timeout: turn.config.max_poll_interval,
            protocols: self.protocols(turn),
            reason,
        };
        (Request::Join(join), rebalance_timeout(turn.config))
    }

    fn ask_topics(&mut self, turn: &Turn<'_>) -> (Request, Millis) {
        self.asked = Some(Asked::Topics);
        self.next_topics = turn.now.plus(turn.config.topics_interval);
        (Request::Topics, turn.heartbeat_timeout())
    }

    fn protocols(&self, turn: &Turn<'_>) -> Vec<(Arc<str>, MemberSubscription)> {
        let mut topics = self.interest.topics.clone();
        let known = self.topics.iter().flat_map(BTreeMap::keys);
        topics.extend(known.filter(|topic| self.interest.has(topic)).cloned());
        let of = |assignor: &Arc<dyn Assignor>| {
            let subscription = MemberSubscription {
                topics: topics.clone(),
                owned: turn.owned.clone(),
                generation: self.generation,
                rack: turn.config.rack.clone(),
                user_data: assignor.user_data(&self.previous, self.generation),
            };
            (Arc::from(assignor.name()), subscription)
        };
        self.assignors.iter().map(of).collect()
    }

    pub(super) fn answered(&mut self, turn: &mut Turn<'_>, answer: Result<Response, Refused>) -> Verdict {
        let Some(asked) = self.asked.take() else { return Verdict::Fine };
        match answer {
            Ok(response) => {
                self.failures = 0;
                self.took(turn, response);
                Verdict::Fine
            }
            Err(refused) => self.refused(turn, asked, refused),
        }
    }

    fn took(&mut self, turn: &mut Turn<'_>, response: Response) {
        match (response, &self.phase) {
            (Response::Joined(joined), phase) => {
                self.id = joined.member_id.clone();
                if joined.generation < 0 || *phase != Phase::Joining {
                    self.rejoin("a new consumer");
                    return;
                }
                self.generation = joined.generation;
                self.protocol = joined.protocol.clone();
                self.leads = joined.leads;
                self.phase = if joined.leads {
                    Phase::Assigning(Box::new(joined))
                } else {
                    Phase::Syncing(Vec::new())
                };
            }
            (Response::Topics(topics), Phase::Assigning(joined)) => {
                let of_all = joined.members.iter().flat_map(|(_, member)| member.topics.iter().cloned());
                self.watched = of_all.collect();
                // A static leader that is back assigns nothing, but must know what to watch for changes (KIP-814).
                let assignments =
                    if joined.skip_assignment { Vec::new() } else { self.assign(joined, &topics) };
                self.phase = Phase::Syncing(assignments);
                self.topics = Some(topics);
            }
            (Response::Topics(topics), _) => {
                let differs = self.topics.as_ref().is_some_and(|known| self.differ(known, &topics));
                self.topics = Some(topics);
                if differs && matches!(self.phase, Phase::Stable(_)) {
                    self.rejoin("subscribed topics changed");
                }
            }
            (Response::Synced(assigned), Phase::Syncing(_)) => {
                self.gave_up = !self.claimed.is_subset(&assigned) || !turn.owned.is_subset(&assigned);
                self.previous.clone_from(&assigned);
                self.next_heartbeat = turn.now.plus(turn.config.heartbeat_interval);
                self.phase = Phase::Settling(assigned);
            }
            // Heartbeats, and what a new subscription has overtaken.
            _ => {}
        }
    }

    /// Whether a topic that somebody subscribes to has come, gone or grown.
    fn differ(&self, known: &BTreeMap<Arc<str>, i32>, now: &BTreeMap<Arc<str>, i32>) -> bool {
        let is_wanted = |topic: &str| self.interest.has(topic) || self.leads && self.watched.contains(topic);
        let of = |topics: &BTreeMap<Arc<str>, i32>| -> Vec<(Arc<str>, i32)> {
            let wanted = topics.iter().filter(|(topic, _)| is_wanted(topic));
            wanted.map(|(topic, count)| (topic.clone(), *count)).collect()
        };
        of(known) != of(now)
    }

    fn assign(&self, joined: &Joined, topics: &BTreeMap<Arc<str>, i32>) -> Vec<(Arc<str>, Partitions)> {
        let members: BTreeMap<Arc<str>, Subscriber> =
            joined.members.iter().map(|(id, one)| (id.clone(), Subscriber::from(one))).collect();
        let topics = topics.iter().filter(|(topic, _)| self.watched.contains(*topic));
        let topics = topics.map(|(topic, count)| (topic.clone(), *count)).collect();
        let chosen = self.assignors.iter().find(|assignor| *assignor.name() == *joined.protocol);
        // The group chose among the names that this member gave.
        let parts = chosen.map(|assignor| assignor.assign(&members, &topics)).unwrap_or_default();
        parts.into_iter().collect()
    }

    fn refused(&mut self, turn: &mut Turn<'_>, asked: Asked, refused: Refused) -> Verdict {
        match refused.reason {
            Reason::Rebalancing => {
                // Heartbeats go on while an eager member still gives its partitions up.
                if !matches!(self.phase, Phase::Out(_)) {
                    self.rejoin("the group rebalances");
                }
                return Verdict::Fine;
            }
            Reason::NotMember => {
                if asked == Asked::Join {
                    self.id = "".into();
                }
                self.begin_anew();
                return Verdict::Lost;
            }
            Reason::InstanceReplaced | Reason::Final if asked != Asked::Topics => {
                return Verdict::Failed(refused);
            }
            // To be asked again.
            _ => {}
        }
        self.failures += 1;
        self.not_before = turn.retry_at(self.failures);
        match asked {
            // Whether it was served is not known; a member that joins again is answered again.
            Asked::Join | Asked::Sync => self.rejoin("an answer was lost"),
            Asked::Topics => {}
            Asked::Heartbeat => self.next_heartbeat = self.not_before,
        }
        Verdict::Fine
    }

    pub(super) fn begin_anew(&mut self) {
        (self.generation, self.gave_up, self.asked) = (-1, false, None);
        self.previous.clear();
        self.rejoin("the group did not know it any more");
    }

    pub(super) fn identity(&self) -> Option<(&Arc<str>, i32)> {
        // While it joins the generation may have risen without its knowing.
        let is_known = !matches!(self.phase, Phase::Joining);
        (self.is_member() && is_known).then_some((&self.id, self.generation))
    }

    pub(super) fn leave(&self, config: &Config) -> Option<Request> {
        let says_so = !self.id.is_empty() && config.instance_id.is_none();
        says_so.then(|| Request::Leave(member(&self.id, self.generation, config)))
    }
}
