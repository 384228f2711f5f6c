//! Appends of coordinators, which own a partition of an internal topic by a lease.
//!
//! A lease is a producer id and epoch. Its owner first appends a marker that carries them and ends nothing: from then on
//! the partition refuses every earlier lease. The owner is the only writer, so it knows the log's end and names the place
//! of each append; that place is the second fence, for a marker of a later lease has taken it.
//!
//! | the lease | the place | answer |
//! |---|---|---|
//! | replaced by a newer one, or never begun | any | `INVALID_PRODUCER_EPOCH` |
//! | current, or not known any more | the log's end | append |
//! | current, or not known any more | before the end | nothing is appended; the owner's own batch must stand there |
//! | current, or not known any more | beyond the end | `OFFSET_OUT_OF_RANGE` |
//!
//! What the owner writes for users (offsets committed in a transaction, and their markers) is not checked against those
//! users' epochs: the owner has decided about it, and a refusal would be mistaken for the loss of the lease.

use semel_model::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Timestamp};
use semel_record::{BatchHeader, EndTransactionMarker};

use crate::{Error, MarkerContext, MarkerVerdict, Replica, TransactionVersion};

/// A coordinator's right to write one partition of an internal topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Lease {
    /// The same for many leases of a partition, until its epochs run out; the next one is greater.
    pub producer_id: ProducerId,
    /// Rises with each lease.
    pub producer_epoch: ProducerEpoch,
}

/// What to do with a batch that was sent under a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseVerdict {
    /// Append it with these stamps, then [`Replica::apply`].
    Append {
        /// The offset of its first record.
        base_offset: Offset,
        /// The leadership it is appended under.
        leader_epoch: LeaderEpoch,
    },
    /// Its place is taken. Append nothing; it is acknowledged if [`is_retry`] holds for the batch that stands there.
    Taken,
}

/// Whether the batch found in the log is the one that was sent for `place`: then its first acknowledgement was lost.
/// If not, the owner is wrong about the log's end and must read it again.
#[must_use]
pub fn is_retry(sent: &BatchHeader, place: Offset, found: &BatchHeader) -> bool {
    sent.stamped(place, found.leader_epoch) == *found
}

impl Replica {
    /// Whether a leader takes the marker that begins a lease, or that retires a producer id whose epochs ran out. Changes
    /// nothing.
    ///
    /// A second one is [`MarkerVerdict::AlreadyEnded`]: it stands in the log.
    /// Errors: those of [`check_marker`](Self::check_marker), [`Error::InvalidProducerEpoch`] if a newer lease has begun,
    /// [`Error::NotEnoughReplicas`].
    pub fn check_lease_begin(
        &self,
        header: &BatchHeader,
        marker: &EndTransactionMarker,
    ) -> Result<MarkerVerdict, Error> {
        self.check_in_sync()?;
        self.check_marker(header, marker, &MarkerContext::of(TransactionVersion::V1))
    }

    /// Whether a leader takes a batch from a lease's owner, who wants it at `place`. Changes nothing.
    ///
    /// Errors: [`Error::KafkaStorageError`], [`Error::NotLeaderOrFollower`], [`Error::NotEnoughReplicas`],
    /// [`Error::InvalidProducerEpoch`] if the lease isn't the current one or the batch is of another, [`Error::UnexpectedOffset`] if `place` lies
    /// beyond the log's end.
    pub fn check_leased(
        &self,
        lease: &Lease,
        header: &BatchHeader,
        place: Offset,
    ) -> Result<LeaseVerdict, Error> {
        self.check_in_sync()?;
        // A batch of another lease would take the place of this one in the producer table.
        if header.producer_id == lease.producer_id && header.producer_epoch != lease.producer_epoch {
            return Err(Error::InvalidProducerEpoch {
                producer_id: lease.producer_id,
                given: header.producer_epoch,
                current: lease.producer_epoch,
            });
        }
        if let Some(current) = self.producers.epoch_of(lease.producer_id)
            && current != lease.producer_epoch
        {
            return Err(Error::InvalidProducerEpoch {
                producer_id: lease.producer_id,
                given: lease.producer_epoch,
                current,
            });
        }
        let log_end_offset = self.log_end_offset;
        if place > log_end_offset {
            return Err(Error::UnexpectedOffset { given: place, log_end_offset });
        }
        Ok(if place == log_end_offset {
            LeaseVerdict::Append { base_offset: place, leader_epoch: self.leader_epoch }
        } else {
            LeaseVerdict::Taken
        })
    }

    /// Takes note that a lease is in use: while it is the last one that was, it is not forgotten among the many producers
    /// whose transactions its owner writes.
    pub fn lease_used(&mut self, lease: &Lease, now: Timestamp) {
        self.producers.keep(lease.producer_id, self.time(now));
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;
    use semel_model::{BrokerId, CoordinatorEpoch, LeaderEpoch, Sequence};
    use semel_record::{BatchBuilder, Outcome, control::end_txn_marker};

    use super::*;
    use crate::{Config, testing::leader_of};

    const NOW: Timestamp = Timestamp(1000);

    /// What an owner sent: it may arrive late, and more than once.
    #[derive(Clone, Debug)]
    struct Message {
        /// The lease's number.
        lease: usize,
        /// `None`: the marker that begins the lease.
        place: Option<Offset>,
        header: BatchHeader,
    }

    #[derive(Clone, Debug)]
    enum Action {
        /// The controller grants the next lease; its owner sends the marker.
        Lease,
        /// An owner, perhaps a replaced one, sends a batch to where it thinks the log ends.
        Send { owner: prop::sample::Index, count: i32 },
        /// One of all messages ever sent arrives.
        Arrive { message: prop::sample::Index },
        /// The leader was killed: everything comes from the log.
        Kill,
    }

    struct Run {
        replica: Replica,
        /// With the message that each entry came from.
        log: Vec<(BatchHeader, Option<EndTransactionMarker>, usize)>,
        sent: Vec<Message>,
        /// Of each lease: where its owner thinks that the log ends, once its marker was acknowledged.
        ends: Vec<Option<Offset>>,
    }

    /// Three leases a producer id, as if epochs ended there.
    fn lease(number: usize) -> Lease {
        Lease {
            producer_id: ProducerId(900 + number as i64 / 3),
            producer_epoch: ProducerEpoch(number as i16 % 3),
        }
    }

    fn marker(lease: usize) -> EndTransactionMarker {
        EndTransactionMarker { outcome: Outcome::Abort, coordinator_epoch: CoordinatorEpoch(lease as i32) }
    }

    fn leader(end: Offset, term: i32) -> Replica {
        leader_of(&[BrokerId(1)], Config::default(), end, term, NOW)
    }

    impl Run {
        fn send(&mut self, lease: usize, place: Option<Offset>, header: BatchHeader) {
            self.sent.push(Message { lease, place, header });
            self.arrive(self.sent.len() - 1);
        }

        /// Gives the marker of the next lease; before it, that which retires a producer id.
        fn begin(&mut self) {
            let number = self.ends.len();
            self.ends.push(None);
            let Lease { producer_id, producer_epoch } = lease(number);
            if number > 0 && lease(number - 1).producer_id != producer_id {
                let old = lease(number - 1).producer_id;
                let header = end_txn_marker(marker(number), old, ProducerEpoch(i16::MAX), NOW).header;
                self.send(number, None, header);
            }
            let header = end_txn_marker(marker(number), producer_id, producer_epoch, NOW).header;
            self.send(number, None, header);
        }

        fn arrive(&mut self, at: usize) {
            let Message { lease: number, place, header } = self.sent[at].clone();
            let before = self.log.len();
            let (verdict, marker) = match place {
                None => {
                    let marker = marker(number);
                    let verdict = match self.replica.check_lease_begin(&header, &marker) {
                        Ok(MarkerVerdict::Append { base_offset, .. }) => Some(base_offset),
                        Ok(MarkerVerdict::AlreadyEnded) | Err(_) => None,
                    };
                    (verdict, Some(marker))
                }
                Some(place) => {
                    let verdict = match self.replica.check_leased(&lease(number), &header, place) {
                        Ok(LeaseVerdict::Append { base_offset, .. }) => Some(base_offset),
                        Ok(LeaseVerdict::Taken) => {
                            let found = self.log.iter().find(|(found, ..)| found.base_offset == place);
                            let acknowledged =
                                found.is_some_and(|(found, ..)| is_retry(&header, place, found));
                            assert!(!acknowledged || found.is_some_and(|(.., message)| *message == at));
                            None
                        }
                        Err(_) => None,
                    };
                    (verdict, None)
                }
            };
            if let Some(base_offset) = verdict {
                let header = header.stamped(base_offset, LeaderEpoch(0));
                self.replica.apply(&header, marker.as_ref(), NOW);
                self.log.push((header, marker, at));
                self.ends[number] = Some(header.next_offset());
            }
            assert!(self.log.len() - before <= 1);
        }
    }

    fn actions() -> impl Strategy<Value = Vec<Action>> {
        let index = any::<prop::sample::Index>;
        let action = prop_oneof![
            2 => Just(Action::Lease),
            6 => (index(), 1..3).prop_map(|(owner, count)| Action::Send { owner, count }),
            6 => index().prop_map(|message| Action::Arrive { message }),
            1 => Just(Action::Kill),
        ];
        prop::collection::vec(action, 1..80)
    }

    proptest! {
        #[test]
        fn only_the_latest_owner_appends_and_everything_once(actions in actions()) {
            let mut run =
                Run { replica: leader(Offset(0), 0), log: Vec::new(), sent: Vec::new(), ends: Vec::new() };
            run.begin();
            for (step, action) in actions.iter().enumerate() {
                match action {
                    Action::Lease => run.begin(),
                    Action::Send { owner, count } => {
                        let owner = owner.index(run.ends.len());
                        let Some(end) = run.ends[owner] else { continue };
                        let Lease { producer_id, producer_epoch } = lease(owner);
                        let mut batch =
                            BatchBuilder::new().producer(producer_id, producer_epoch, Sequence::NONE);
                        for _ in 0..*count {
                            // Each batch is another.
                            batch.push(Timestamp(step as i64), None, None, &[]);
                        }
                        run.send(owner, Some(end), batch.build().unwrap().header);
                    }
                    Action::Arrive { message } => run.arrive(message.index(run.sent.len())),
                    Action::Kill => {
                        let end = run.replica.log_end_offset();
                        run.replica = leader(end, step as i32 + 1);
                        for (header, marker, _) in &run.log {
                            run.replica.replay(header, marker.as_ref(), NOW);
                        }
                    }
                }
                run.replica.invariants().unwrap();
            }
            let messages: BTreeSet<_> = run.log.iter().map(|(.., message)| *message).collect();
            prop_assert_eq!(messages.len(), run.log.len(), "a message is in the log twice");
            let leases: Vec<_> = run.log.iter().map(|(.., message)| run.sent[*message].lease).collect();
            prop_assert!(leases.is_sorted(), "a replaced owner appended: {:?}", leases);
        }
    }
}
