//! One producer, its coordinator and a partition, with messages that come late, twice and in any order: a transaction that is
//! open in the partition is always one that the coordinator will end.

use std::collections::VecDeque;

use proptest::prelude::*;
use semel_model::{BrokerId, CoordinatorEpoch, Offset, ProducerEpoch, ProducerId, Sequence, Timestamp};
use semel_record::{BatchBuilder, BatchHeader, EndTransactionMarker, Outcome, control::end_txn_marker};

use crate::{
    Acks, AppendContext, Config, Error, Held, MarkerContext, MarkerVerdict, Question, Replica, Settled,
    TransactionVerification, TransactionVersion, Verdict, Verifications, testing::leader_of,
};

const NOW: Timestamp = Timestamp(1000);
const PRODUCER: ProducerId = ProducerId(7);

#[derive(Clone, Debug)]
enum Action {
    /// The client goes on: begins a transaction, or sends the next batch.
    Send,
    /// The client ends its transaction.
    End,
    /// Some batch that was ever sent arrives.
    Batch(prop::sample::Index),
    /// A question of the partition reaches the coordinator, whose answer is on its way from then on.
    Ask(prop::sample::Index),
    /// An answer arrives.
    Answer(prop::sample::Index),
    /// Some marker that was ever sent arrives.
    Marker(prop::sample::Index),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Idle,
    Open,
    /// Decided, and the marker is owed.
    Ended,
}

struct World {
    replica: Replica,
    verifications: Verifications<()>,
    /// `transaction.version` 2.
    v2: bool,
    // The coordinator's: the number of the last transaction, and where it is.
    transaction: i16,
    phase: Phase,
    next: Sequence,
    // On their way.
    batches: Vec<BatchHeader>,
    markers: Vec<i16>,
    questions: Vec<Question>,
    answers: Vec<(Question, bool)>,
}

impl World {
    fn new(v2: bool) -> Self {
        Self {
            replica: leader_of(&[BrokerId(1)], Config::default(), Offset(0), 0, NOW),
            verifications: Verifications::default(),
            v2,
            transaction: 0,
            phase: Phase::Idle,
            next: Sequence::FIRST,
            batches: Vec::new(),
            markers: Vec::new(),
            questions: Vec::new(),
            answers: Vec::new(),
        }
    }

    fn epoch(&self, transaction: i16) -> ProducerEpoch {
        ProducerEpoch(if self.v2 { transaction } else { 0 })
    }

    fn send(&mut self) {
        match self.phase {
            Phase::Ended => return,
            Phase::Open => {}
            Phase::Idle => {
                self.transaction += 1;
                self.phase = Phase::Open;
                if self.v2 {
                    self.next = Sequence::FIRST;
                }
            }
        }
        let epoch = self.epoch(self.transaction);
        let mut batch = BatchBuilder::new().producer(PRODUCER, epoch, self.next).transactional();
        batch.push(NOW, None, None, &[]);
        self.next = self.next.next();
        self.batches.push(batch.build().unwrap().header);
    }

    /// `Err`: the coordinator must be asked.
    fn put(&mut self, header: &BatchHeader, verification: TransactionVerification) -> Result<(), ()> {
        let first_sequence = self.verifications.first_sequence(header);
        let context = AppendContext { verification, first_sequence, ..AppendContext::client(Acks::All) };
        match self.replica.check_append(header, &context) {
            Ok(Verdict::Append { base_offset, leader_epoch }) => {
                self.replica.apply(&header.stamped(base_offset, leader_epoch), None, NOW);
                self.verifications.appended(header.producer_id);
                Ok(())
            }
            Err(Error::TransactionNotVerified { .. }) => Err(()),
            Ok(Verdict::Duplicate { .. }) | Err(_) => Ok(()),
        }
    }

    fn unverified(&self) -> TransactionVerification {
        if self.v2 { TransactionVerification::NotAdded } else { TransactionVerification::Missing }
    }

    fn batch(&mut self, header: BatchHeader) {
        let held = Held { header, work: () };
        if self.verifications.must_wait(&header) {
            // Too many: it is refused.
            let _ = self.verifications.hold(held);
        } else if self.put(&header, self.unverified()).is_err() {
            self.questions.push(self.verifications.ask(held, VecDeque::new(), self.v2));
        }
    }

    fn answer(&mut self, question: &Question, ongoing: bool) {
        let mut waiting = match self.verifications.answered(question, ongoing) {
            Settled::AskAgain(question) => return self.questions.push(question),
            Settled::Go(waiting) => waiting,
        };
        while let Some(held) = waiting.pop_front() {
            let verification = match question.is_about(&held.header) {
                true if !ongoing => {
                    self.verifications.refused(&held.header);
                    continue;
                }
                true if self.v2 => TransactionVerification::VerifiedWithEpochBump,
                true => TransactionVerification::Verified,
                false => self.unverified(),
            };
            if self.put(&held.header, verification).is_err() {
                return self.questions.push(self.verifications.ask(held, waiting, self.v2));
            }
        }
    }

    fn marker(&mut self, transaction: i16) {
        let marker = EndTransactionMarker { outcome: Outcome::Abort, coordinator_epoch: CoordinatorEpoch(0) };
        let (epoch, version) = if self.v2 {
            (ProducerEpoch(transaction + 1), TransactionVersion::V2)
        } else {
            (ProducerEpoch(0), TransactionVersion::V1)
        };
        let header = end_txn_marker(marker, PRODUCER, epoch, NOW).header;
        let started = Timestamp(i64::from(transaction));
        let context = MarkerContext { started: Some(started), ..MarkerContext::of(version) };
        match self.replica.check_marker(&header, &marker, &context) {
            Ok(MarkerVerdict::Append { base_offset, leader_epoch }) => {
                let header = header.stamped(base_offset, leader_epoch);
                self.replica.apply(&header, Some(&marker), NOW);
            }
            Ok(MarkerVerdict::AlreadyEnded) => {}
            // Of an earlier transaction.
            Err(_) => return assert!(transaction < self.transaction || self.phase != Phase::Ended),
        }
        self.verifications.transaction_ended(&header);
        self.replica.transaction_ended(&header, started);
        if transaction == self.transaction {
            self.phase = Phase::Idle;
        }
    }

    fn step(&mut self, action: &Action) {
        match action {
            Action::Send => self.send(),
            Action::End if self.phase == Phase::Open => {
                self.phase = Phase::Ended;
                self.markers.push(self.transaction);
            }
            Action::Batch(at) if !self.batches.is_empty() => self.batch(*at.get(&self.batches)),
            Action::Ask(at) if !self.questions.is_empty() => {
                let question = self.questions.remove(at.index(self.questions.len()));
                let ongoing =
                    self.phase == Phase::Open && question.producer_epoch == self.epoch(self.transaction);
                self.answers.push((question, ongoing));
            }
            Action::Answer(at) if !self.answers.is_empty() => {
                let (question, ongoing) = self.answers.remove(at.index(self.answers.len()));
                self.answer(&question, ongoing);
            }
            Action::Marker(at) if !self.markers.is_empty() => self.marker(*at.get(&self.markers)),
            Action::End | Action::Batch(_) | Action::Ask(_) | Action::Answer(_) | Action::Marker(_) => {}
        }
    }
}

fn actions() -> impl Strategy<Value = Vec<Action>> {
    let index = any::<prop::sample::Index>;
    let action = prop_oneof![
        3 => Just(Action::Send),
        2 => Just(Action::End),
        4 => index().prop_map(Action::Batch),
        3 => index().prop_map(Action::Ask),
        3 => index().prop_map(Action::Answer),
        3 => index().prop_map(Action::Marker),
    ];
    prop::collection::vec(action, 1..120)
}

proptest! {
    #[test]
    fn what_is_open_will_be_ended(actions in actions(), v2 in any::<bool>()) {
        let mut world = World::new(v2);
        for action in &actions {
            world.step(action);
            world.replica.invariants().unwrap();
            let open = world.replica.first_open_transaction_offset();
            prop_assert!(open.is_none() || world.phase != Phase::Idle, "open from {open:?} for ever");
        }
    }
}
