//! What is remembered of transactional producers that have committed offsets here.

use imbl::OrdMap;
use semel_model::{CoordinatorEpoch, ProducerEpoch, ProducerId, Timestamp};

use crate::{
    machine::Record,
    offsets::{
        order::Order,
        transaction::{Ended, Verification},
    },
};

/// A producer as its last request or marker showed it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Producer {
    /// The newest seen.
    pub(super) epoch: ProducerEpoch,
    /// Of the newest marker.
    pub(super) coordinator_epoch: CoordinatorEpoch,
    /// When its last transaction began that has ended here.
    pub(super) last_ended: Timestamp,
    /// Somebody is asking whether its transaction of that epoch is open.
    pub(super) verification: Option<(ProducerEpoch, Verification)>,
    /// Of its commits in `epoch`.
    pub(super) order: Order,
}

impl Producer {
    /// Takes note of an epoch; its order, unless a newer one is known.
    pub(super) fn enter(&mut self, epoch: ProducerEpoch) -> Option<&mut Order> {
        if epoch > self.epoch {
            (self.epoch, self.order) = (epoch, Order::default());
        }
        (epoch == self.epoch).then_some(&mut self.order)
    }
}

/// Producers in two ages: those not heard of while the young ones grew old are forgotten. A fenced producer is still
/// refused then, by verification; a commit that was held up for as long is no longer known to be late.
#[derive(Clone, Debug, Default)]
pub(super) struct Producers {
    young: OrdMap<ProducerId, Producer>,
    old: OrdMap<ProducerId, Producer>,
}

/// How many are young, at the most.
const YOUNG_MAX: usize = 50_000;

impl Producers {
    pub(super) fn get(&self, id: ProducerId) -> Option<&Producer> {
        self.young.get(&id).or_else(|| self.old.get(&id))
    }

    /// A marker for each that has had one, which ends nothing: whoever loads them knows that late commits may come.
    pub(super) fn snapshot(&self) -> impl Iterator<Item = Record> {
        let all = self.old.iter().filter(|(id, _)| !self.young.contains_key(*id)).chain(&self.young);
        all.filter(|(_, producer)| producer.coordinator_epoch.0 >= 0).map(|(&producer_id, producer)| {
            Record::TxnEnded(Ended {
                producer_id,
                producer_epoch: producer.epoch,
                coordinator_epoch: producer.coordinator_epoch,
                committed: false,
                transaction_start: Timestamp::NONE,
            })
        })
    }

    /// Changes what is known of a producer, from nothing if need be.
    pub(super) fn update(&mut self, id: ProducerId, change: impl FnOnce(&mut Producer)) {
        let mut producer = self.get(id).copied().unwrap_or(Producer {
            epoch: ProducerEpoch::NONE,
            coordinator_epoch: CoordinatorEpoch(-1),
            last_ended: Timestamp::NONE,
            verification: None,
            order: Order::default(),
        });
        change(&mut producer);
        self.young.insert(id, producer);
        if self.young.len() > YOUNG_MAX {
            self.old = std::mem::take(&mut self.young);
        }
    }
}
