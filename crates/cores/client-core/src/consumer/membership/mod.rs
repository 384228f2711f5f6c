//! Being a member of a group, by either protocol.
//!
//! A membership says which partitions its consumer is to have ([`Membership::target`]), and hears when it has them
//! ([`Membership::settled`]). In between, the consumer gives up and takes over at its own pace: records that are being handled
//! are finished and committed first. One request of a member is under way at a time.

mod classic;
mod coordinated;

use std::sync::Arc;

use semel_model::{Millis, Timestamp};

use self::{classic::Classic, coordinated::Coordinated};
use super::{
    config::{Config, GroupProtocol},
    exchange::{Member, Partitions, Refused, Request, Response},
    random::Random,
    subscription::Interest,
};

/// Either protocol.
#[derive(Debug)]
pub(super) enum Membership {
    /// KIP-848.
    Coordinated(Box<Coordinated>),
    /// JoinGroup and SyncGroup.
    Classic(Box<Classic>),
}

/// What a membership needs to know to decide.
pub(super) struct Turn<'a> {
    pub(super) now: Timestamp,
    pub(super) config: &'a Config,
    pub(super) random: &'a mut Random,
    /// What the consumer has now, also what it is giving up.
    pub(super) owned: &'a Partitions,
}

impl Turn<'_> {
    /// When to try again after this many failures in a row.
    fn retry_at(&mut self, failures: u32) -> Timestamp {
        let (first, max) = (self.config.backoff_first, self.config.backoff_max);
        self.now.plus(self.random.backoff(first, max, failures))
    }

    /// How long to wait for the answer to a sign of life: several must fit into the session.
    fn heartbeat_timeout(&self) -> Millis {
        self.config.request_timeout.min(Millis((self.config.session_timeout.0 / 3).max(1)))
    }
}

/// What an answer means for what the consumer has.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Nothing, or [`Membership::target`] says it.
    Fine,
    /// All of it has gone to others.
    Lost,
    /// All of it, and it can't be a member again.
    Failed(Refused),
}

impl Membership {
    /// `entropy`: for an id that nobody else has.
    pub(super) fn new(config: &Config, interest: Interest, entropy: u128) -> Self {
        match &config.protocol {
            GroupProtocol::Coordinator { assignor } => {
                Self::Coordinated(Box::new(Coordinated::new(interest, assignor.clone(), entropy)))
            }
            GroupProtocol::Classic { assignors } => {
                Self::Classic(Box::new(Classic::new(interest, assignors.clone())))
            }
        }
    }

    /// The subscription has changed.
    pub(super) fn resubscribe(&mut self, interest: Interest) {
        match self {
            Self::Coordinated(member) => member.resubscribe(interest),
            Self::Classic(member) => member.resubscribe(interest),
        }
    }

    /// Which partitions the consumer is to have; `None`: what it has.
    pub(super) fn target(&self) -> Option<&Partitions> {
        match self {
            Self::Coordinated(member) => member.target(),
            Self::Classic(member) => member.target(),
        }
    }

    /// The consumer has exactly what [`target`](Self::target) says.
    pub(super) fn settled(&mut self, turn: &mut Turn<'_>) {
        match self {
            Self::Coordinated(member) => member.settled(turn),
            Self::Classic(member) => member.settled(turn),
        }
    }

    /// What to send now, and how long to wait for the answer.
    pub(super) fn next(&mut self, turn: &mut Turn<'_>) -> Option<(Request, Millis)> {
        match self {
            Self::Coordinated(member) => member.next(turn),
            Self::Classic(member) => member.next(turn),
        }
    }

    /// When [`next`](Self::next) has something to say without anything else happening.
    pub(super) fn due(&self) -> Option<Timestamp> {
        match self {
            Self::Coordinated(member) => member.due(),
            Self::Classic(member) => member.due(),
        }
    }

    pub(super) fn answered(&mut self, turn: &mut Turn<'_>, answer: Result<Response, Refused>) -> Verdict {
        match self {
            Self::Coordinated(member) => member.answered(turn, answer),
            Self::Classic(member) => member.answered(turn, answer),
        }
    }

    /// It is no member any more, and joins again. What was under way does not count.
    pub(super) fn begin_anew(&mut self, now: Timestamp) {
        match self {
            Self::Coordinated(member) => member.begin_anew(now),
            Self::Classic(member) => member.begin_anew(),
        }
    }

    /// Heartbeats are to come at once: somebody knows something that this member does not.
    pub(super) fn hurry(&mut self, now: Timestamp) {
        match self {
            Self::Coordinated(member) => member.hurry(now),
            Self::Classic(member) => member.hurry(now),
        }
    }

    /// On whose behalf positions are committed; `None`: just now that is not known.
    pub(super) fn member(&self, config: &Config) -> Option<Member> {
        self.identity().map(|(id, epoch)| member(id, epoch, config))
    }

    /// Its id and epoch.
    pub(super) fn identity(&self) -> Option<(&Arc<str>, i32)> {
        match self {
            Self::Coordinated(member) => member.identity(),
            Self::Classic(member) => member.identity(),
        }
    }

    /// The farewell, if one is due. A static member of a classic group says none: its place is kept until the session ends.
    pub(super) fn leave(&self, config: &Config) -> Option<Request> {
        match self {
            Self::Coordinated(member) => member.leave(config),
            Self::Classic(member) => member.leave(config),
        }
    }
}

/// The id's owner, as a message has it.
fn member(id: &Arc<str>, epoch: i32, config: &Config) -> Member {
    Member { id: id.clone(), epoch, instance_id: config.instance_id.clone() }
}
