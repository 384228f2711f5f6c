//! Batches that wait while the coordinator is asked about their transaction.
//!
//! The first batch of a transaction enters a partition only after its coordinator has said that the transaction is
//! ongoing and has the partition (KIP-890): else a batch that was held up in the network could open a transaction that
//! nobody will ever end. [`Replica::check_append`](crate::Replica::check_append) says when to ask, with
//! [`Error::TransactionNotVerified`](crate::Error::TransactionNotVerified).
//!
//! - While a question is open, everything its producer sends waits behind the first batch, in the order in which it came.
//!   Nobody else waits, and nothing is asked twice.
//! - An answer given before a marker of the same epoch was appended may speak of the transaction that the marker ended: it
//!   counts for nothing and the question is asked again. Where each transaction has its own epoch, the epoch tells.
//! - If the first batch that a producer ever sent here was refused, no later one may take its place: it would be sent again
//!   and be out of order.

use std::collections::{BTreeMap, VecDeque};

use semel_model::{ProducerEpoch, ProducerId, Sequence};
use semel_record::BatchHeader;

/// How many batches of one producer may wait in one partition, the first included. Clients have at most five in flight.
pub const BATCHES_HELD_MAX: usize = 64;

/// How many producers whose first batch was refused are remembered.
const REFUSED_MAX: usize = 1024;

/// What the coordinator is asked, as far as the partition cares.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Question {
    /// Whose transaction.
    pub producer_id: ProducerId,
    /// The epoch that the first waiting batch has.
    pub producer_epoch: ProducerEpoch,
    /// Whether each transaction has an epoch of its own (`transaction.version` 2).
    pub epoch_per_transaction: bool,
    number: u64,
}

impl Question {
    /// Whether the answer holds for this batch too.
    #[must_use]
    pub fn is_about(&self, header: &BatchHeader) -> bool {
        header.attributes.is_transactional()
            && header.producer_id == self.producer_id
            && header.producer_epoch == self.producer_epoch
    }
}

/// A batch that waits, with whatever the shell needs to go on with it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Held<W> {
    /// The batch's.
    pub header: BatchHeader,
    /// The shell's.
    pub work: W,
}

/// What follows from the coordinator's answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Settled<W> {
    /// A transaction has ended meanwhile: nobody knows which one the answer was about.
    AskAgain(Question),
    /// All that waited, in order. The caller checks each, or refuses those that the [`Question`] is about; if one of them
    /// needs a question of its own, it goes to [`Verifications::ask`] with all that are left.
    Go(VecDeque<Held<W>>),
}

#[derive(Clone, Debug)]
struct Waiting<W> {
    question: Question,
    /// A marker of the question's epoch was appended since it was asked.
    outdated: bool,
    held: VecDeque<Held<W>>,
}

/// One partition's open questions and the batches that wait for them.
#[derive(Clone, Debug)]
pub struct Verifications<W> {
    waiting: BTreeMap<ProducerId, Waiting<W>>,
    refused: BTreeMap<ProducerId, (ProducerEpoch, Sequence)>,
    questions: u64,
}

impl<W> Default for Verifications<W> {
    fn default() -> Self {
        Self { waiting: BTreeMap::new(), refused: BTreeMap::new(), questions: 0 }
    }
}

impl<W> Verifications<W> {
    /// Whether batches of this producer wait, so that this one has to go behind them: to [`hold`](Self::hold).
    #[must_use]
    pub fn must_wait(&self, header: &BatchHeader) -> bool {
        !self.waiting.is_empty() && self.waiting.contains_key(&header.producer_id)
    }

    /// Keeps a batch behind those of its producer that wait. Gives it back if they are too many already, or none.
    pub fn hold(&mut self, batch: Held<W>) -> Result<(), Held<W>> {
        match self.waiting.get_mut(&batch.header.producer_id) {
            Some(waiting) if waiting.held.len() < BATCHES_HELD_MAX => {
                waiting.held.push_back(batch);
                Ok(())
            }
            _ => Err(batch),
        }
    }

    /// Keeps a batch of which the coordinator must be asked, and what waits behind it.
    ///
    /// The caller asks, and brings the answer to [`answered`](Self::answered), whatever happens.
    pub fn ask(
        &mut self,
        first: Held<W>,
        mut behind: VecDeque<Held<W>>,
        epoch_per_transaction: bool,
    ) -> Question {
        let question = Question {
            producer_id: first.header.producer_id,
            producer_epoch: first.header.producer_epoch,
            epoch_per_transaction,
            number: self.next_number(),
        };
        behind.push_front(first);
        self.waiting.insert(question.producer_id, Waiting { question, outdated: false, held: behind });
        question
    }

    /// The coordinator has answered, or could not; `ongoing` is whether it said yes.
    pub fn answered(&mut self, question: &Question, ongoing: bool) -> Settled<W> {
        let number = self.next_number();
        let Some(waiting) = self.waiting.get_mut(&question.producer_id) else {
            return Settled::Go(VecDeque::new());
        };
        if waiting.question != *question {
            return Settled::Go(VecDeque::new());
        }
        if ongoing && waiting.outdated {
            waiting.outdated = false;
            waiting.question.number = number;
            return Settled::AskAgain(waiting.question);
        }
        let held = self.waiting.remove(&question.producer_id).map(|waiting| waiting.held);
        Settled::Go(held.unwrap_or_default())
    }

    /// A marker of this producer came and was appended, or stood in the log: that of a transaction that wrote nothing here
    /// looks like the last one's.
    pub fn transaction_ended(&mut self, marker: &BatchHeader) {
        self.refused.remove(&marker.producer_id);
        if let Some(waiting) = self.waiting.get_mut(&marker.producer_id) {
            let question = &waiting.question;
            waiting.outdated |=
                !question.epoch_per_transaction && question.producer_epoch == marker.producer_epoch;
        }
    }

    /// Another leadership has begun. Markers that were appended under others passed these questions by, so each answer may speak
    /// of a transaction that is over.
    pub fn leadership_changed(&mut self) {
        for waiting in self.waiting.values_mut() {
            waiting.outdated |= !waiting.question.epoch_per_transaction;
        }
    }

    /// A batch was refused because of what the coordinator said, because that could not be asked, or for its conditions.
    pub fn refused(&mut self, header: &BatchHeader) {
        let refused = (header.producer_epoch, header.base_sequence);
        match self.refused.get_mut(&header.producer_id) {
            Some(known) if known.0 > refused.0 => {}
            Some(known) if known.0 == refused.0 => known.1 = known.1.min(refused.1),
            Some(known) => *known = refused,
            None => {
                if self.refused.len() >= REFUSED_MAX {
                    // Ids grow: the smallest is the oldest producer.
                    self.refused.pop_first();
                }
                self.refused.insert(header.producer_id, refused);
            }
        }
    }

    /// With which sequence a producer must begin that is not known in this partition; `None` if any will do.
    #[must_use]
    pub fn first_sequence(&self, header: &BatchHeader) -> Option<Sequence> {
        if self.refused.is_empty() {
            return None;
        }
        let (epoch, sequence) = self.refused.get(&header.producer_id)?;
        (*epoch == header.producer_epoch).then_some(*sequence)
    }

    /// For a producer that is not known here, and whose earlier batches may have gone astray: whether to have it send this one again.
    /// A client's retries begin with its first unacknowledged batch, so the lowest sequence that comes twice is its first (KAFKA-15591).
    pub fn may_have_overtaken(&mut self, header: &BatchHeader) -> bool {
        let is_doubtful = header.base_sequence > Sequence::FIRST
            && !self.must_wait(header)
            && self.first_sequence(header).is_none();
        if is_doubtful {
            self.refused.remove(&header.producer_id);
            self.refused(header);
        }
        is_doubtful
    }

    /// A batch of this producer was appended: the partition's own table knows it from now on.
    pub fn appended(&mut self, producer_id: ProducerId) {
        if !self.refused.is_empty() {
            self.refused.remove(&producer_id);
        }
    }

    fn next_number(&mut self) -> u64 {
        self.questions += 1;
        self.questions
    }
}

#[cfg(test)]
mod tests {
    use semel_model::Timestamp;
    use semel_record::BatchBuilder;

    use super::*;

    fn batch(producer: i64, epoch: i16, sequence: i32) -> BatchHeader {
        let mut builder = BatchBuilder::new()
            .producer(ProducerId(producer), ProducerEpoch(epoch), Sequence(sequence))
            .transactional();
        builder.push(Timestamp(1), None, None, &[]);
        builder.build().unwrap().header
    }

    fn sequences(settled: Settled<()>) -> Vec<i32> {
        match settled {
            Settled::Go(held) => held.iter().map(|held| held.header.base_sequence.0).collect(),
            Settled::AskAgain(_) => panic!("asked again"),
        }
    }

    fn asked(waiting: &mut Verifications<()>, first: BatchHeader, per_transaction: bool) -> Question {
        waiting.ask(Held { header: first, work: () }, VecDeque::new(), per_transaction)
    }

    #[test]
    fn a_producers_batches_wait_in_order_and_nobody_else_does() {
        let mut waiting = Verifications::default();
        let held = |sequence| Held { header: batch(7, 0, sequence), work: () };
        assert!(!waiting.must_wait(&batch(7, 0, 0)));
        let question = asked(&mut waiting, batch(7, 0, 0), false);
        assert!(waiting.must_wait(&batch(7, 0, 1)));
        assert!(!waiting.must_wait(&batch(8, 0, 0)));
        for sequence in 1..BATCHES_HELD_MAX as i32 {
            waiting.hold(held(sequence)).unwrap();
        }
        assert_eq!(waiting.hold(held(64)), Err(held(64)));
        let expected: Vec<_> = (0..BATCHES_HELD_MAX as i32).collect();
        assert_eq!(sequences(waiting.answered(&question, true)), expected);
        assert!(!waiting.must_wait(&batch(7, 0, 64)));
        // An answer that comes twice moves nothing.
        assert!(sequences(waiting.answered(&question, true)).is_empty());
    }

    #[test]
    fn an_answer_from_before_a_marker_is_asked_for_again() {
        // Of the question, of the marker, each with its own epoch: whether it is asked again.
        for (epoch, marker, per_transaction, again) in
            [(3, 3, false, true), (3, 3, true, false), (3, 4, true, false), (3, 4, false, false)]
        {
            let mut waiting = Verifications::default();
            let question = asked(&mut waiting, batch(7, epoch, 0), per_transaction);
            waiting.transaction_ended(&batch(8, epoch, 0));
            waiting.transaction_ended(&batch(7, marker, 0));
            let mut settled = waiting.answered(&question, true);
            if let Settled::AskAgain(second) = settled {
                assert!(again);
                // The first question is over.
                assert!(sequences(waiting.answered(&question, true)).is_empty());
                settled = waiting.answered(&second, true);
            } else {
                assert!(!again);
            }
            assert_eq!(sequences(settled), [0]);
        }
        // Nobody here saw the markers of another leadership.
        let mut waiting = Verifications::default();
        let question = asked(&mut waiting, batch(7, 0, 0), false);
        waiting.leadership_changed();
        assert!(matches!(waiting.answered(&question, true), Settled::AskAgain(_)));
        // A no is a no.
        let mut waiting = Verifications::default();
        let question = asked(&mut waiting, batch(7, 0, 0), false);
        waiting.transaction_ended(&batch(7, 0, 0));
        assert_eq!(sequences(waiting.answered(&question, false)), [0]);
    }

    #[test]
    fn no_batch_takes_the_place_of_a_refused_first_one() {
        let mut waiting = Verifications::<()>::default();
        waiting.refused(&batch(7, 1, 5));
        waiting.refused(&batch(7, 1, 4));
        waiting.refused(&batch(7, 1, 6));
        waiting.refused(&batch(7, 0, 0));
        assert_eq!(waiting.first_sequence(&batch(7, 1, 6)), Some(Sequence(4)));
        assert_eq!(waiting.first_sequence(&batch(7, 2, 0)), None);
        assert_eq!(waiting.first_sequence(&batch(8, 1, 6)), None);
        waiting.appended(ProducerId(7));
        assert_eq!(waiting.first_sequence(&batch(7, 1, 6)), None);
        for producer in 0..2000 {
            waiting.refused(&batch(producer, 0, 0));
        }
        assert_eq!(waiting.refused.len(), REFUSED_MAX);
    }
}
