//! A node's side of the controllers: who leads them, the metadata that they publish, and signs of life (the shells'
//! `controller-client`).

use std::time::Duration;

use semel_control::Request;
use semel_metadata::{self as metadata, Change, ReadIndex, ReadIndexRequest, Session};
use semel_model::MetadataIndex;

use crate::{
    message::{Datagram, Message},
    world::{NodeId, StreamId, World},
};

/// How long a controller may take to answer.
pub(crate) const ANSWER_WITHIN: Duration = Duration::from_secs(3);
/// How long news may take that is known to be committed.
const SILENCE: Duration = Duration::from_secs(2);

/// What a node knows of the controllers, and from them.
pub(crate) struct Controllers {
    me: NodeId,
    count: u8,
    /// Who leads them, as far as is known.
    lead: NodeId,
    pub(crate) session: Session,
    pub(crate) read_index: ReadIndex,
    watch: Option<(StreamId, NodeId)>,
    /// When `lead` last answered, or the watch last began or brought news.
    watch_checked_at: Duration,
    /// Whether `lead` has answered. Until then the watch tries the controllers in turn.
    is_answering: bool,
    watch_turn: u8,
    /// What is committed, and since when it is known that this node lacks it.
    committed: MetadataIndex,
    behind_since: Option<Duration>,
    life: Option<StreamId>,
    beat_at: Duration,
    unanswered_since: Option<Duration>,
}

impl Controllers {
    pub(crate) fn new(me: NodeId, world: &mut World) -> Self {
        let count = world.settings.controllers;
        Self {
            me,
            count,
            lead: NodeId(u8::try_from(world.random.below(u64::from(count))).unwrap_or(0)),
            session: Session::new(),
            read_index: ReadIndex::default(),
            watch: None,
            watch_checked_at: Duration::ZERO,
            is_answering: false,
            watch_turn: 0,
            committed: MetadataIndex::ZERO,
            behind_since: None,
            life: None,
            beat_at: Duration::ZERO,
            unanswered_since: None,
        }
    }

    /// Asks whoever leads. The number comes back with the answer.
    pub(crate) fn ask(&self, request: Request, world: &mut World) -> u64 {
        let number = world.number();
        world.cast(self.me, self.lead, Datagram::Ask(number, Box::new(request)));
        number
    }

    pub(crate) fn learn(&mut self, leader: Option<NodeId>) {
        match leader {
            Some(leader) => {
                (self.is_answering, self.lead) = (self.is_answering && self.lead == leader, leader)
            }
            None => self.forget(),
        }
    }

    pub(crate) fn forget(&mut self) {
        self.lead = NodeId((self.lead.0 + 1) % self.count);
        self.is_answering = false;
    }

    pub(crate) fn broken(&mut self, stream: StreamId) {
        if self.watch.take_if(|(watch, _)| *watch == stream).is_some_and(|(_, at)| at == self.lead) {
            self.forget();
        }
        if self.life == Some(stream) {
            self.life = None;
            self.unanswered_since = None;
            self.forget();
        }
    }

    /// Keeps the metadata coming. True if a sign of life is due.
    pub(crate) fn tend(&mut self, world: &mut World) -> bool {
        let now = world.now;
        let is_late = self.behind_since.is_some_and(|since| now - since > SILENCE);
        if self.is_answering {
            self.watch_checked_at = now;
        }
        let is_silent = now - self.watch_checked_at > ANSWER_WITHIN;
        let elsewhere =
            self.watch.filter(|(_, at)| is_late || is_silent || self.is_answering && *at != self.lead);
        if let Some((stream, _)) = elsewhere {
            world.close(self.me, stream);
            self.watch = None;
            self.behind_since = None;
        }
        if self.watch.is_none() {
            self.watch_turn = (self.watch_turn + 1) % self.count;
            let at = if self.is_answering { self.lead } else { NodeId(self.watch_turn) };
            let stream = world.open(self.me, at);
            (self.watch, self.watch_checked_at) = (Some((stream, at)), now);
            world.send(self.me, stream, Message::Watch(self.session.subscribe_from()));
        }
        if self.unanswered_since.is_some_and(|since| now - since > ANSWER_WITHIN) {
            if let Some(stream) = self.life.take() {
                world.close(self.me, stream);
            }
            self.unanswered_since = None;
            self.forget();
        }
        self.life.is_none() || now >= self.beat_at
    }

    pub(crate) fn is_heard(&self) -> bool {
        self.life.is_some()
    }

    /// Gives a sign of life; the next one is due after `interval`.
    pub(crate) fn beat(&mut self, message: Message, interval: Duration, world: &mut World) {
        let stream = match self.life {
            Some(stream) => stream,
            None => {
                self.read_index.stream_ended();
                *self.life.insert(world.open(self.me, self.lead))
            }
        };
        self.read_index.heartbeat_sent();
        self.beat_at = world.now + interval;
        self.unanswered_since.get_or_insert(world.now);
        world.send(self.me, stream, message);
    }

    /// A sign of life was answered.
    pub(crate) fn answered(&mut self, committed: MetadataIndex, now: Duration) {
        (self.unanswered_since, self.is_answering) = (None, true);
        self.read_index.heartbeat_answered(committed);
        self.committed = self.committed.max(committed);
        if self.committed > self.session.subscribe_from() {
            self.behind_since.get_or_insert(now);
        }
    }

    /// Whether the read index of that request is known, and the metadata here has reached it.
    pub(crate) fn has_applied(&self, request: ReadIndexRequest) -> bool {
        self.read_index.index_for(request).is_some_and(|index| self.session.image().index() >= index)
    }

    /// A sign of life was refused: that stream is over.
    pub(crate) fn refused(&mut self) {
        self.life = None;
        self.unanswered_since = None;
    }

    /// What changed by news; `None` if they were none, or not in order.
    pub(crate) fn hear(
        &mut self,
        stream: StreamId,
        message: metadata::Message,
        world: &mut World,
    ) -> Option<Vec<Change>> {
        if self.watch.is_none_or(|(watch, _)| watch != stream) {
            return None;
        }
        match self.session.receive(message) {
            Ok(changes) => {
                self.watch_checked_at = world.now;
                if self.session.subscribe_from() >= self.committed {
                    self.behind_since = None;
                }
                Some(changes)
            }
            Err(error) => {
                world.history.note(world.now, Some(self.me), None, || format!("metadata refused: {error}"));
                world.close(self.me, stream);
                self.broken(stream);
                None
            }
        }
    }
}
