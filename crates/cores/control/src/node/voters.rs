//! The controllers' own membership: one change at a time, from the request until it is in force (KIP-853).
//!
//! A controller gets the log as an observer first and a vote once it has caught up, so that it never holds up a
//! majority. Two sets of voters that differ by one always share a voter in their majorities; hence one at a time. A change
//! is in force when it is committed and a majority of the new voters knows that: from then on whoever was removed may be
//! switched off, though the leader dies in the same moment.
//!
//! A leader never removes itself: it hands leadership over, and the next one removes it. Else the last to know that the
//! removal is committed could be the one that is about to be switched off.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use raft::{ProgressState, StateRole, eraftpb as pb};
use semel_metadata::Controller;
use semel_model::{ControllerId, MetadataIndex, Timestamp};
use semel_rsm::{Ended, Phase};

use super::{Codec, Moment, Node, NodeError, Status, Token};
use crate::{
    error::Error,
    log_store::LogStore,
    machine::{Reply, Request},
    ops::controllers::{ChangeController, KnowControllers},
    raft_log::decoded,
};

/// How long a change may take: to fill an observer, mostly. A caller may ask again.
const CHANGE_WITHIN: Duration = Duration::from_secs(30);
/// An observer that lacks no more entries than this has caught up: under load it always lacks some.
const CAUGHT_UP_ENTRIES: u64 = 100;
/// The most controllers, observers among them. Each costs the leader a connection and a copy of every change.
const CONTROLLERS_MAX: usize = 32;

/// What is asked of the voters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VoterChange {
    /// A controller that joins wants the log. Done at once if it is known.
    Observe {
        /// Which controller.
        id: ControllerId,
        /// Where it is reached, `host:port`.
        grpc_address: Arc<str>,
    },
    /// A controller that runs is to vote.
    Add {
        /// Which controller.
        id: ControllerId,
        /// Where it is reached, `host:port`.
        grpc_address: Arc<str>,
    },
    /// A voter or an observer is to go; it may be dead.
    Remove(ControllerId),
}

/// The change under way.
pub(super) struct Pending<T> {
    change: VoterChange,
    token: T,
    /// On the monotonic clock.
    deadline: Duration,
}

/// What a change needs next.
enum Step {
    Wait,
    Refuse(Error),
    Propose(ChangeController),
    /// This leader is to go.
    HandOver(u64),
    InForce,
}

/// One controller as the quorum has it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replica {
    /// Its id.
    pub id: ControllerId,
    /// Where it is reached, `host:port`; empty if nobody has said.
    pub grpc_address: Arc<str>,
    /// Whether it has a vote; else it is an observer.
    pub is_voter: bool,
    /// At the leader: how far its log agrees.
    pub matched: Option<MetadataIndex>,
    /// At the leader: when it was last heard of.
    pub last_heard: Option<Timestamp>,
    /// At the leader: when it last had everything that was committed.
    pub last_caught_up: Option<Timestamp>,
}

/// What the leader has heard of the others. Soft: gone with the leadership.
#[derive(Default)]
pub(super) struct Heard {
    /// Ticks since this node started.
    now: u64,
    /// The last tick at which it did not lead.
    since: u64,
    replicas: BTreeMap<u64, HeardOf>,
}

#[derive(Clone, Copy, Default)]
struct HeardOf {
    /// Since the last tick.
    is_new: bool,
    /// Whether it has said that it would vote.
    is_admitted: bool,
    tick: u64,
    at: Option<Timestamp>,
    caught_up: Option<Timestamp>,
}

impl Heard {
    /// Another controller has sent a message.
    pub(super) fn note(&mut self, message: &pb::Message) {
        if let Some(replica) = self.replicas.get_mut(&message.from) {
            replica.is_new = true;
            replica.is_admitted = crate::readmission::tells_admission(message).unwrap_or(replica.is_admitted);
        }
    }
}

impl<S: LogStore, C: Codec, T> Node<S, C, T> {
    /// A change of the voters. Its answer comes with a later [`advance`](Self::advance), once it is in force.
    ///
    /// Errors: DUPLICATE_VOTER, VOTER_NOT_FOUND; INVALID_REQUEST for a removal that would leave no majority of voters that
    /// live; REQUEST_TIMED_OUT if another change is under way, the new voter does not catch up, or leadership is lost
    /// meanwhile: then it may have happened.
    pub fn change_voters(&mut self, moment: &Moment, change: VoterChange, token: T) -> Result<(), NodeError> {
        self.notice_role();
        if self.driver.phase() != Phase::Active {
            self.answer(Token::Caller(token), Ended::NotOwner);
            return Ok(());
        }
        if let VoterChange::Observe { id, grpc_address } = &change
            && let Some(known) = self.image().controller(*id)
        {
            // One that has lost its disk joins again, perhaps elsewhere. Another process by the same mistaken id must not
            // take a living one's place.
            if known.grpc_address != *grpc_address && self.is_alive(id.0) {
                let text =
                    format!("controller id {id} is already used by the controller at {}", known.grpc_address);
                self.hold(Token::Caller(token), Ended::Answered(Err(Error::DuplicateVoter(text))));
                return Ok(());
            }
            let moved = Controller { grpc_address: Arc::clone(grpc_address), ..known.clone() };
            let request = Request::KnowControllers(KnowControllers { controllers: vec![moved] });
            return self.decide(moment, request, Token::Caller(token));
        }
        match self.check_change(&change) {
            Ok(()) => {
                tracing::info!(?change, "voter change started");
                let deadline = moment.monotonic + CHANGE_WITHIN;
                self.change = Some(Pending { change, token, deadline });
                self.pursue_change(moment)
            }
            Err(error) => {
                self.hold(Token::Caller(token), Ended::Answered(Err(error)));
                Ok(())
            }
        }
    }

    fn check_change(&self, change: &VoterChange) -> Result<(), Error> {
        let members = self.raw.store().members();
        if self.change.is_some() {
            let text = "another change of the controllers is in progress".to_owned();
            return Err(Error::VoterChangeTimedOut(text));
        }
        match change {
            VoterChange::Add { id, .. } if members.voters.contains(&id.0) => {
                Err(Error::DuplicateVoter(format!("controller {id} is a voter already")))
            }
            VoterChange::Observe { id, .. } | VoterChange::Add { id, .. } => {
                let count = members.voters.len() + members.learners.len();
                if id.0 == 0 {
                    return Err(Error::InvalidRequest("a controller's id must not be 0".to_owned()));
                }
                if count >= CONTROLLERS_MAX && !members.learners.contains(&id.0) {
                    return Err(Error::PolicyViolation(format!("there are {count} controllers already")));
                }
                Ok(())
            }
            VoterChange::Remove(id) if members.learners.contains(&id.0) => Ok(()),
            VoterChange::Remove(id) if !members.voters.contains(&id.0) => {
                Err(Error::VoterNotFound(format!("there is no controller {id}")))
            }
            VoterChange::Remove(id) if members.voters.len() == 1 => {
                Err(Error::InvalidRequest(format!("controller {id} is the last voter")))
            }
            VoterChange::Remove(_) => Ok(()),
        }
    }

    /// Takes the change under way a step further, if one is.
    pub(super) fn pursue_change(&mut self, moment: &Moment) -> Result<(), NodeError> {
        let Some(pending) = &self.change else { return Ok(()) };
        if moment.monotonic >= pending.deadline {
            let text = match &pending.change {
                VoterChange::Add { id, .. } => format!(
                    "controller {id} has not caught up within {CHANGE_WITHIN:?} and remains an observer: add it again when it \
                     has caught up, or remove it"
                ),
                _ => {
                    format!("the change did not take effect within {CHANGE_WITHIN:?}: it may still complete")
                }
            };
            self.end_change(Err(Error::VoterChangeTimedOut(text)));
            return Ok(());
        }
        match self.next_step(&pending.change) {
            Step::Wait => Ok(()),
            Step::Refuse(error) => {
                self.end_change(Err(error));
                Ok(())
            }
            Step::Propose(change) => self.decide(moment, Request::ChangeController(change), Token::Own),
            Step::HandOver(to) => {
                self.raw.transfer_leader(to);
                Ok(())
            }
            Step::InForce => {
                self.end_change(Ok(Reply::Done));
                Ok(())
            }
        }
    }

    fn next_step(&self, change: &VoterChange) -> Step {
        let raft = &self.raw.raft;
        // raft-rs would turn a second change into an entry that changes nothing.
        if raft.has_pending_conf() || raft.lead_transferee.is_some() {
            return Step::Wait;
        }
        let members = self.raw.store().members();
        let (is_voter, is_observer) = (
            |id: &ControllerId| members.voters.contains(&id.0),
            |id: &ControllerId| members.learners.contains(&id.0),
        );
        let is_done = match change {
            VoterChange::Observe { id, .. } => is_voter(id) || is_observer(id),
            VoterChange::Add { id, .. } => is_voter(id),
            VoterChange::Remove(id) => !is_voter(id) && !is_observer(id),
        };
        if is_done {
            return if self.is_membership_known() { Step::InForce } else { Step::Wait };
        }
        match change {
            VoterChange::Add { id, grpc_address }
                if is_observer(id)
                    && self
                        .image()
                        .controller(*id)
                        .is_some_and(|known| known.grpc_address == *grpc_address) =>
            {
                if self.has_caught_up(id.0) {
                    Step::Propose(ChangeController::Promote(*id))
                } else {
                    Step::Wait
                }
            }
            VoterChange::Observe { id, grpc_address } | VoterChange::Add { id, grpc_address } => {
                Step::Propose(ChangeController::Observe { id: *id, grpc_address: Arc::clone(grpc_address) })
            }
            VoterChange::Remove(id) if *id == self.config.id => {
                let others = members.voters.iter().copied().filter(|voter| *voter != id.0);
                others.into_iter().find(|voter| self.has_caught_up(*voter)).map_or(Step::Wait, Step::HandOver)
            }
            VoterChange::Remove(id) if is_voter(id) => self.step_to_remove(*id),
            VoterChange::Remove(id) => Step::Propose(ChangeController::Remove(*id)),
        }
    }

    /// A voter may go only while a majority of the others lives: else nothing could be changed after it, its return not
    /// even.
    fn step_to_remove(&self, id: ControllerId) -> Step {
        let others = self.raw.store().members().voters.iter().filter(|voter| **voter != id.0);
        let (count, alive) =
            (others.clone().count(), others.filter(|voter| self.would_vote(**voter)).count());
        if alive > count / 2 {
            Step::Propose(ChangeController::Remove(id))
        } else if self.heard.now - self.heard.since <= self.patience() {
            // It has only begun to listen.
            Step::Wait
        } else {
            let text = format!("without controller {id} only {alive} of {count} voters could be reached");
            Step::Refuse(Error::InvalidRequest(text))
        }
    }

    /// Answers the change under way.
    pub(super) fn end_change(&mut self, answer: Result<Reply, Error>) {
        if let Some(pending) = self.change.take() {
            tracing::info!(change = ?pending.change, ?answer, "voter change finished");
            self.answer(Token::Caller(pending.token), Ended::Answered(answer));
        }
    }

    /// Leadership is lost with a change under way.
    pub(super) fn lose_change(&mut self) {
        let Some(pending) = &self.change else { return };
        let error = match &pending.change {
            // Handed over, as it should be: nothing was changed, and the next leader is to be asked.
            VoterChange::Remove(id) if *id == self.config.id => Error::NotController(
                "this controller is no longer the leader: the new leader can remove it".to_owned(),
            ),
            _ => Error::RequestTimedOut,
        };
        self.end_change(Err(error));
    }

    /// Controllers of another cluster take this one for one of theirs.
    ///
    /// Errors: [`NodeError::SecondCluster`] if they must be right: nobody has joined what this one leads. Else their
    /// addresses are wrong, which must not end a cluster that works.
    pub fn claimed_by(&self, cluster_id: &str) -> Result<(), NodeError> {
        let image = self.image();
        match image.cluster_id() {
            Some(ours) if ours != cluster_id && image.brokers().next().is_none() => {
                Err(NodeError::SecondCluster { ours: ours.to_owned(), theirs: cluster_id.to_owned() })
            }
            _ => Ok(()),
        }
    }

    /// Applies a committed entry that changes who has the log and who votes.
    pub(super) fn change_members(&mut self, entry: &pb::Entry) -> Result<(), NodeError> {
        let change: pb::ConfChange = decoded(&entry.data)?;
        let members = self.raw.apply_conf_change(&change).map_err(NodeError::Raft)?;
        let own = self.config.id.0;
        let is_voter = members.voters.contains(&own);
        let is_known = is_voter || members.learners.contains(&own);
        tracing::info!(voters = ?members.voters, observers = ?members.learners, "the voters have changed");
        if !is_known && change.node_id == own {
            tracing::warn!("this controller was removed from the cluster: it can be shut down");
        }
        self.raw.mut_store().set_members(members, entry.index);
        let raft = &mut self.raw.raft;
        if raft.state == StateRole::Leader && !is_voter {
            // One that was elected with its own removal in its log. raft-rs would lead on and take no entry any more.
            raft.msgs.clear();
            raft.become_follower(raft.term, raft::INVALID_ID);
        }
        Ok(())
    }

    /// Notes at each tick who was heard of since the last.
    pub(super) fn note_heard(&mut self, moment: &Moment) {
        self.heard.now += 1;
        let raft = &self.raw.raft;
        if raft.state != StateRole::Leader {
            self.heard.replicas.clear();
            self.heard.since = self.heard.now;
            return;
        }
        let (now, committed) = (self.heard.now, raft.raft_log.committed);
        self.heard.replicas.retain(|id, _| raft.prs().get(*id).is_some());
        for (id, progress) in raft.prs().iter() {
            let heard = self.heard.replicas.entry(*id).or_default();
            if std::mem::take(&mut heard.is_new) || *id == raft.id {
                (heard.tick, heard.at) = (now, Some(moment.wall));
                if progress.matched >= committed {
                    heard.caught_up = Some(moment.wall);
                }
            }
        }
    }

    /// Whether it was heard of within the longest election timeout.
    pub(super) fn is_alive(&self, id: u64) -> bool {
        let heard = self.heard.replicas.get(&id).filter(|heard| heard.at.is_some());
        id == self.config.id.0 || heard.is_some_and(|heard| self.heard.now - heard.tick <= self.patience())
    }

    /// Only such may make up a new majority: one that is still being refilled could not elect the leader that it needs.
    fn would_vote(&self, id: u64) -> bool {
        id == self.config.id.0
            || self.is_alive(id) && self.heard.replicas.get(&id).is_some_and(|heard| heard.is_admitted)
    }

    /// In ticks.
    fn patience(&self) -> u64 {
        self.config.election_ticks.1 as u64
    }

    fn has_caught_up(&self, id: u64) -> bool {
        let raft = &self.raw.raft;
        self.would_vote(id)
            && raft.prs().get(id).is_some_and(|progress| {
                progress.state == ProgressState::Replicate
                    && progress.matched + CAUGHT_UP_ENTRIES >= raft.raft_log.last_index()
            })
    }

    /// Whether a majority of the voters knows that they are the voters.
    fn is_membership_known(&self) -> bool {
        let (members, since) = (self.raw.store().members(), self.raw.store().members_since());
        let knows = |id: &&u64| {
            **id == self.config.id.0
                || self.raw.raft.prs().get(**id).is_some_and(|progress| progress.committed_index >= since)
        };
        members.voters.iter().filter(knows).count() > members.voters.len() / 2
    }

    /// A new leader tells where it is reached itself, and of voters that the cluster began with.
    pub(super) fn tell_of_controllers(&mut self, moment: &Moment) -> Result<(), NodeError> {
        let members = self.raw.store().members();
        let controllers = members.voters.iter().filter_map(|id| {
            let id = ControllerId(*id);
            let configured = self.config.addresses.get(&id).map(|address| Arc::from(address.as_str()));
            let grpc_address: Arc<str> = match (self.image().controller(id), configured) {
                (Some(_), Some(address)) if id == self.config.id => address,
                (Some(_), _) => return None,
                (None, configured) => configured.unwrap_or_default(),
            };
            Some(Controller { id, grpc_address, is_voter: true })
        });
        let request = KnowControllers { controllers: controllers.collect() };
        self.decide(moment, Request::KnowControllers(request), Token::Own)
    }

    /// A leader records the new addresses of controllers that answer it. `confirmed` gives the address that one has named itself,
    /// if its messages are sent there.
    pub fn note_addresses<'a>(
        &mut self,
        moment: &Moment,
        confirmed: impl Fn(ControllerId) -> Option<&'a str>,
    ) -> Result<(), NodeError> {
        let moved = self.driver.latest_state().image().controllers().filter_map(|known| {
            let address = confirmed(known.id).filter(|address| *address != &*known.grpc_address)?;
            self.is_alive(known.id.0).then(|| Controller { grpc_address: address.into(), ..known.clone() })
        });
        let controllers: Vec<Controller> = moved.collect();
        if controllers.is_empty() || self.driver.phase() != Phase::Active {
            return Ok(());
        }
        self.decide(moment, Request::KnowControllers(KnowControllers { controllers }), Token::Own)
    }

    /// The controllers, voters first, and where this one stands.
    #[must_use]
    pub fn quorum(&self) -> (Status, Vec<Replica>) {
        let members = self.raw.store().members();
        let is_leader = self.raw.raft.state == StateRole::Leader;
        let replica = |id: &u64, is_voter: bool| {
            let progress = self.raw.raft.prs().get(*id).filter(|_| is_leader);
            let heard = self.heard.replicas.get(id).copied().unwrap_or_default();
            let known = self.image().controller(ControllerId(*id));
            Replica {
                id: ControllerId(*id),
                grpc_address: known.map(|known| Arc::clone(&known.grpc_address)).unwrap_or_default(),
                is_voter,
                matched: progress.map(|progress| MetadataIndex(progress.matched)),
                last_heard: heard.at,
                last_caught_up: heard.caught_up,
            }
        };
        let voters = members.voters.iter().map(|id| replica(id, true));
        let replicas = voters.chain(members.learners.iter().map(|id| replica(id, false))).collect();
        (self.status(), replicas)
    }
}

/// The entry that changes Raft's voters: it carries the change's records, for those who only follow the metadata.
pub(super) fn conf_change(change: &ChangeController, records: Vec<u8>) -> pb::ConfChange {
    let (kind, id) = match change {
        ChangeController::Observe { id, .. } => (pb::ConfChangeType::AddLearnerNode, id),
        ChangeController::Promote(id) => (pb::ConfChangeType::AddNode, id),
        ChangeController::Remove(id) => (pb::ConfChangeType::RemoveNode, id),
    };
    let mut entry = pb::ConfChange::default();
    entry.set_change_type(kind);
    entry.node_id = id.0;
    entry.context = records.into();
    entry
}
