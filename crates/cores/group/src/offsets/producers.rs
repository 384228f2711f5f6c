//! What is remembered of transactional producers that have committed offsets here.

use imbl::OrdMap;
use semel_model::{CoordinatorEpoch, Millis, ProducerEpoch, ProducerId, Timestamp};

use crate::{
    machine::Record,
    offsets::{
        OpenTransaction,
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
/// refused then, by verification. Another user's producers can cause that at any time, so absence here must prove nothing: see
/// [`Self::may_have_forgotten`].
#[derive(Clone, Debug, Default)]
pub(super) struct Producers {
    young: OrdMap<ProducerId, Producer>,
    old: OrdMap<ProducerId, Producer>,
    /// Ids rise, so this spares most new producers a repetition.
    highest_forgotten: Option<ProducerId>,
}

/// How many are young, at the most.
const YOUNG_MAX: usize = if cfg!(test) { 100 } else { 50_000 };
/// How long after a transaction's start a copy of its marker may arrive: the longest transaction by default, and then as long as TCP
/// retransmits. The budget of transactional ids bounds the producers that are kept for this.
const LATE_MARKER_WINDOW: Millis = Millis(35 * 60_000);
/// Of the marker by which a snapshot names the highest forgotten id. To earlier versions it is one more that ends nothing.
pub(super) const FORGOTTEN: CoordinatorEpoch = CoordinatorEpoch(i32::MIN);

impl Producers {
    pub(super) fn get(&self, id: ProducerId) -> Option<&Producer> {
        self.young.get(&id).or_else(|| self.old.get(&id))
    }

    /// Whether the producer may have done more than [`get`](Self::get) shows.
    pub(super) fn may_have_forgotten(&self, id: ProducerId) -> bool {
        Some(id) <= self.highest_forgotten
    }

    pub(super) fn note_forgotten(&mut self, id: ProducerId) {
        self.highest_forgotten = self.highest_forgotten.max(Some(id));
    }

    /// A marker for each that has had one, which ends nothing: whoever loads them knows that late commits may come.
    pub(super) fn snapshot(&self) -> impl Iterator<Item = Record> {
        let all = self.old.iter().filter(|(id, _)| !self.young.contains_key(*id)).chain(&self.young);
        let ended = all
            .map(|(id, producer)| (*id, producer.epoch, producer.coordinator_epoch))
            .filter(|(.., epoch)| epoch.0 >= 0);
        let forgotten = self.highest_forgotten.map(|id| (id, ProducerEpoch::FIRST, FORGOTTEN));
        ended.chain(forgotten).map(|(producer_id, producer_epoch, coordinator_epoch)| {
            Record::TxnEnded(Ended {
                producer_id,
                producer_epoch,
                coordinator_epoch,
                committed: false,
                transaction_start: Timestamp::NONE,
            })
        })
    }

    /// Changes what is known of a producer, from nothing if need be. Those with an `open` transaction are never forgotten: a late
    /// marker could end it. Nor are those whose last marker may still have a copy on its way.
    pub(super) fn update(
        &mut self,
        id: ProducerId,
        open: &OrdMap<ProducerId, OpenTransaction>,
        change: impl FnOnce(&mut Producer),
    ) {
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
            let newest = self.young.values().map(|young| young.last_ended).max().unwrap_or(Timestamp::NONE);
            let is_recent =
                |start: Timestamp| start > Timestamp(0) && newest.since(start) < LATE_MARKER_WINDOW;
            for (id, producer) in std::mem::replace(&mut self.old, std::mem::take(&mut self.young)) {
                if open.contains_key(&id) || is_recent(producer.last_ended) {
                    self.old.entry(id).or_insert(producer);
                } else if !self.old.contains_key(&id) {
                    self.note_forgotten(id);
                }
            }
        }
    }
}
