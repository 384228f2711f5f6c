//! How clients ask coordinators: one question at a time, through any broker, the same again after errors that ask for it.

use std::time::Duration;

use semel_kafka_wire::ErrorCode;

use super::BACKOFF;
use crate::{
    message::{Answer, Failure, Message, Question},
    world::{NodeId, StreamId, World},
};

/// A client's connection to its coordinator, which to a client is a broker.
pub(super) struct Asking {
    me: NodeId,
    stream: Option<StreamId>,
    question: Option<Question>,
    out: Option<(u64, Duration)>,
    again_at: Duration,
    was_refused: bool,
    /// The last attempt came to nothing that is known.
    pub(super) is_in_doubt: bool,
}

impl Asking {
    pub(super) fn new(me: NodeId) -> Self {
        Self {
            me,
            stream: None,
            question: None,
            out: None,
            again_at: Duration::ZERO,
            was_refused: false,
            is_in_doubt: false,
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.question.is_none()
    }

    pub(super) fn ask(&mut self, question: Question, world: &mut World) {
        self.question = Some(question);
        self.out = None;
        self.is_in_doubt = false;
        self.tend(world);
    }

    /// Forgets the question. Its answer, or an earlier attempt, may still be on the way.
    pub(super) fn give_up(&mut self) {
        (self.question, self.out) = (None, None);
    }

    /// Forgets the question and closes the connection.
    pub(super) fn hang_up(&mut self, world: &mut World) {
        self.give_up();
        if let Some(stream) = self.stream.take() {
            world.close(self.me, stream);
        }
    }

    /// In place of [`tend`](Self::tend), for a client that builds each attempt anew: whether one has just failed. The question
    /// is forgotten then.
    pub(super) fn has_failed(&mut self, world: &mut World) -> bool {
        self.time_out(world);
        let has_failed = !self.is_idle() && self.is_in_doubt;
        if has_failed {
            self.give_up();
        }
        self.tend(world);
        has_failed
    }

    fn time_out(&mut self, world: &mut World) {
        if self.out.is_some_and(|(_, deadline)| deadline <= world.now)
            && let Some(stream) = self.stream.take()
        {
            world.close(self.me, stream);
            (self.out, self.is_in_doubt) = (None, true);
        }
    }

    pub(super) fn tend(&mut self, world: &mut World) {
        self.time_out(world);
        if self.out.is_some() || world.now < self.again_at {
            return;
        }
        let Some(question) = self.question.clone() else { return };
        // FindCoordinator would name no broker that is fenced or isolated.
        if std::mem::take(&mut self.was_refused)
            && let Some(stream) = self.stream.take_if(|_| world.settings.recovers_like_kafka)
        {
            world.close(self.me, stream);
        }
        let stream = match self.stream {
            Some(stream) => stream,
            None => {
                let brokers = world.settings.brokers;
                let broker = u8::try_from(world.random.below(u64::from(brokers))).unwrap_or(0);
                let to = NodeId(world.settings.controllers + broker);
                *self.stream.insert(world.open(self.me, to))
            }
        };
        let call = world.number();
        self.out = Some((call, world.now + world.settings.request_timeout));
        world.send(self.me, stream, Message::Ask(call, Box::new(question)));
    }

    /// The answer to the question, if this is it and the question need not be asked again.
    pub(super) fn answered(&mut self, call: u64, answer: Answer, world: &World) -> Option<Answer> {
        if self.out.is_none_or(|(out, _)| out != call) {
            return None;
        }
        self.out = None;
        if is_repeated(&answer) {
            self.is_in_doubt = true;
            self.was_refused = matches!(
                answer,
                Err(Failure::Code(ErrorCode::CoordinatorNotAvailable | ErrorCode::NotCoordinator))
            );
            self.again_at = world.now + BACKOFF;
            return None;
        }
        self.question = None;
        Some(answer)
    }

    /// Whether it was this connection.
    pub(super) fn broken(&mut self, stream: StreamId, world: &World) -> bool {
        let was_it = self.stream == Some(stream);
        if was_it {
            self.stream = None;
            self.is_in_doubt |= self.out.take().is_some();
            self.again_at = world.now + BACKOFF;
        }
        was_it
    }
}

/// Errors that Kafka's clients answer with the same request.
fn is_repeated(answer: &Answer) -> bool {
    match answer {
        Err(Failure::Code(code)) => matches!(
            code,
            ErrorCode::CoordinatorNotAvailable
                | ErrorCode::NotCoordinator
                | ErrorCode::CoordinatorLoadInProgress
                | ErrorCode::ConcurrentTransactions
                | ErrorCode::NotEnoughReplicas
        ),
        Err(Failure::Transaction(semel_txn::Error::ConcurrentTransactions(_)) | Failure::Unavailable(_)) => {
            true
        }
        Err(Failure::Group(error)) => error.code() == ErrorCode::CoordinatorLoadInProgress,
        _ => false,
    }
}
