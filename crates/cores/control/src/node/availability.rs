//! What keeps a cluster serving without an operator: heard and isolated nodes, stranded ones, and automatic reassignments.

use std::collections::BTreeSet;

use raft::StateRole;
use semel_metadata::{marks::Mark, probes::Peer};
use semel_model::BrokerId;
use semel_rsm::{Outcome, Phase};

use super::{Codec, Moment, Node, NodeError, Token};
use crate::{
    log_store::LogStore,
    machine::{Reply, Request},
    ops::auto_moves::ChangeAutoMoves,
    stranded::Visitor,
};

impl<S: LogStore, C: Codec, T> Node<S, C, T> {
    /// A node reports the peers that it cannot reach. Answered like a [`request`](Self::request), with [`Reply::Done`].
    pub fn report_links(
        &mut self,
        moment: &Moment,
        from: Peer,
        unreachable: &[Peer],
        token: T,
    ) -> Result<(), NodeError> {
        if self.driver.phase() == Phase::Active {
            self.isolation.report(from, unreachable, moment.monotonic);
        }
        self.propose(moment, None, Token::Caller(token), Box::new(|_, _| Ok(Outcome::read(Reply::Done))))
    }

    /// Answered like a [`request`](Self::request), with [`Reply::Done`].
    pub fn change_auto_moves(
        &mut self,
        moment: &Moment,
        change: &ChangeAutoMoves,
        token: T,
    ) -> Result<(), NodeError> {
        self.propose(
            moment,
            None,
            Token::Caller(token),
            Box::new(|state, ctx| state.change_auto_moves(ctx, change)),
        )
    }

    /// Answered like a [`request`](Self::request), with [`Reply::Done`].
    pub fn note_keys(
        &mut self,
        moment: &Moment,
        topic: semel_model::TopicId,
        note: semel_metadata::keys::KeyNote,
        token: T,
    ) -> Result<(), NodeError> {
        self.propose(
            moment,
            None,
            Token::Caller(token),
            Box::new(|state, ctx| Ok(state.note_keys(ctx, topic, note))),
        )
    }

    pub(super) fn unheard_brokers(&self, moment: &Moment) -> BTreeSet<BrokerId> {
        let brokers = self.driver.latest_state().image().alive_brokers();
        brokers
            .filter(|one| !self.brokers.is_heard(one.id, one.epoch, moment.monotonic))
            .map(|one| one.id)
            .collect()
    }

    /// Isolates and readmits nodes, and clears the marks of moves that have ended and of topics that are gone.
    pub(super) fn settle_marks(&mut self, moment: &Moment) -> Result<(), NodeError> {
        let (image, now) = (self.driver.latest_state().image(), moment.monotonic);
        let is_heard = |peer| match peer {
            Peer::Broker(id, epoch) => self.brokers.is_heard(id, epoch, now),
            Peer::Coordinator(id) => self.coordinators.is_heard(id, (), now),
        };
        let mut marks = self.isolation.changes(image, now, &is_heard);
        // A deleted topic's moves go on when it is restored.
        let ended =
            image.marked_moves().filter(|(id, moved)| moved.is_none() && image.trashed(id.topic).is_none());
        marks.extend(ended.map(|(id, _)| Mark::Move(id, None)));
        let purged = image.marked_given_up().filter(|id| image.topic_or_trashed(id.topic).is_none());
        marks.extend(purged.map(|id| Mark::GivenUp(id, None)));
        if marks.is_empty() {
            return Ok(());
        }
        self.propose(moment, None, Token::Own, Box::new(|state, ctx| Ok(state.set_marks(ctx, &marks))))
    }

    pub(super) fn note_turned_away(&mut self, moment: &Moment, request: &Request) {
        let visitor = match request {
            Request::RegisterBroker(register) => Visitor::Broker(register.broker.broker),
            Request::Heartbeat(beat) => Visitor::Broker(beat.broker),
            Request::CoordinatorBeat(beat) => Visitor::Coordinator(beat.kind, beat.id),
            _ => return,
        };
        if self.is_follower() {
            self.stranded.turned_away(visitor, moment.monotonic);
        }
    }

    /// Asks the leader to hand over, if nodes that the cluster needs reach only this follower.
    pub(super) fn lead_for_stranded(&mut self, moment: &Moment) {
        if self.is_follower()
            && self.stranded.is_request_due(self.driver.committed_state().image(), moment.monotonic)
        {
            tracing::warn!("nodes cannot reach the active controller, asking it for the leadership");
            self.raw.transfer_leader(self.config.id.0);
        }
    }

    /// Whether this controller follows a leader, and could replace it.
    fn is_follower(&self) -> bool {
        self.raw.raft.state == StateRole::Follower
            && self.raw.raft.promotable()
            && self.leadership.leader.is_some()
    }
}
