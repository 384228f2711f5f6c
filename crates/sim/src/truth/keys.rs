//! Invariant 16: an idempotency key is in the committed log at most once within its window, and an acknowledged one is there.
//!
//! An order is a number, which is its idempotency key and its record's value. The truth keeps all orders that were ever committed,
//! whatever compaction and retention have removed since.

use std::collections::{BTreeMap, BTreeSet};

use semel_model::{BrokerId, Millis, Offset, ProducerId, Timestamp};
use semel_record::{Batch, ControlRecord, DecodeLimits, Outcome};

use super::Truth;

const AT_MOST_ONCE: &str = "16: an idempotency key is stored at most once within its window";
const IS_STORED: &str = "16: an acknowledged idempotency key is stored";
const IS_KNOWN: &str = "16: a replica that may lead knows every stored key";
const SAME_CONTENT: &str = "16: a key is refused exactly if it is stored with other content";

#[derive(Debug, Default)]
pub(super) struct Orders {
    /// `semel.idempotency.window.ms`.
    window: Option<Millis>,
    /// Every order that some service has sent.
    sent: Vec<u64>,
    /// Every record, also those of aborted transactions.
    records: BTreeMap<Offset, u64>,
    /// The latest record of each order that counts.
    stored: BTreeMap<u64, Stored>,
    /// In transactions without a marker yet.
    open: BTreeMap<ProducerId, Vec<(u64, Stored)>>,
    acknowledged: BTreeSet<u64>,
    /// Acknowledged records that were not stored again.
    duplicates: u64,
}

#[derive(Clone, Copy, Debug)]
struct Stored {
    offset: Offset,
    /// When its service sent it, so no later than its append.
    sent_at: Timestamp,
}

/// Each record's offset, and its order unless the value is none. Tombstones are left out.
fn orders(batch: &Batch) -> Vec<(Offset, Option<u64>)> {
    let payload = batch.payload(&DecodeLimits::default());
    let views = payload.iter().flat_map(|payload| payload.views()).flatten();
    let orders = views.filter(|view| view.value.is_some()).map(|view| {
        let order = view.value.and_then(|value| value.try_into().ok()).map(u64::from_be_bytes);
        (batch.header.base_offset.plus(view.offset_delta.into()), order)
    });
    orders.collect()
}

impl Orders {
    /// Its records that count, or may yet.
    fn records_of(&self, order: u64) -> impl Iterator<Item = Stored> {
        let open = self.open.values().flatten().filter(move |(open, _)| *open == order);
        self.stored.get(&order).into_iter().chain(open.map(|(_, stored)| stored)).copied()
    }

    /// Whether its key's window is certainly not over at `now`.
    fn is_in_window(&self, record: Stored, now: Timestamp) -> bool {
        self.window.is_some_and(|window| now.0 - record.sent_at.0 < window.get())
    }
}

impl Truth {
    pub(crate) fn keep_keys_for(&mut self, window: Millis) {
        self.orders.window = Some(window);
    }

    /// A service is about to send an order for the first time.
    pub(crate) fn new_order(&mut self, order: u64) {
        self.orders.sent.push(order);
    }

    /// Every order that was sent so far.
    pub(crate) fn orders_sent(&self) -> &[u64] {
        &self.orders.sent
    }

    pub(crate) fn is_acknowledged(&self, order: u64) -> bool {
        self.orders.acknowledged.contains(&order)
    }

    /// How many orders were acknowledged more than once.
    pub(crate) fn duplicates(&self) -> u64 {
        self.orders.duplicates
    }

    /// Looks at a batch that has just been committed, at `now` by a clock that nobody sets.
    pub(super) fn look_at_orders(&mut self, batch: &Batch, now: Timestamp) {
        if batch.header.attributes.is_control() {
            return self.end_orders(batch);
        }
        for (offset, order) in orders(batch) {
            let Some(order) = order else {
                return self.fail_orders(SAME_CONTENT, format!("the record at {offset} has other content"));
            };
            let earlier = self.orders.records_of(order).find(|one| self.orders.is_in_window(*one, now));
            if let Some(earlier) = earlier {
                let seen =
                    format!("order {order} is stored again at {offset}, after {earlier:?}, at {now:?}");
                return self.fail_orders(AT_MOST_ONCE, seen);
            }
            self.orders.records.insert(offset, order);
            let stored = Stored { offset, sent_at: batch.header.max_timestamp };
            if batch.header.attributes.is_transactional() {
                self.orders.open.entry(batch.header.producer_id).or_default().push((order, stored));
            } else {
                self.orders.stored.insert(order, stored);
            }
        }
    }

    fn end_orders(&mut self, batch: &Batch) {
        let Ok(Some(ControlRecord::EndTransaction(marker))) =
            ControlRecord::of(batch, &DecodeLimits::default())
        else {
            return;
        };
        let ended = self.orders.open.remove(&batch.header.producer_id).unwrap_or_default();
        if marker.outcome == Outcome::Commit {
            return self.orders.stored.extend(ended);
        }
        let is_lost = |order: &u64| self.is_acknowledged(*order) && !self.orders.stored.contains_key(order);
        if let Some(order) = ended.into_iter().map(|(order, _)| order).find(is_lost) {
            self.fail_orders(
                IS_STORED,
                format!("order {order} was acknowledged, and its only record is aborted"),
            );
        }
    }

    /// What compaction has left of a committed batch is as it was committed.
    pub(super) fn look_at_compacted_orders(&mut self, by: BrokerId, batch: &Batch) {
        let is_other =
            |(offset, order): &(Offset, Option<u64>)| self.orders.records.get(offset) != order.as_ref();
        if !batch.header.attributes.is_control()
            && let Some((offset, order)) = orders(batch).into_iter().find(is_other)
        {
            let seen =
                format!("broker {by} has {order:?} at {offset}, not {:?}", self.orders.records.get(&offset));
            self.fail_orders("2: below the high watermark all replicas hold the same bytes", seen);
        }
    }

    /// A service was told that its order is stored. Its transaction's marker may still be on its way.
    pub(crate) fn order_acknowledged(&mut self, order: u64) {
        self.orders.duplicates += u64::from(!self.orders.acknowledged.insert(order));
        if self.orders.records_of(order).next().is_none() {
            self.fail_orders(IS_STORED, format!("order {order} was acknowledged, and is not committed"));
        }
    }

    /// A service was told that its batch has a key with other content, or that it is stored.
    pub(crate) fn content_judged(&mut self, orders: &[u64], is_changed: bool, is_refused: bool) {
        if is_changed != is_refused {
            self.fail_orders(
                SAME_CONTENT,
                format!("{orders:?} changed: {is_changed}, refused: {is_refused}"),
            );
        }
    }

    /// The orders below `end` whose windows are certainly not over at `now`, with their offsets.
    pub(crate) fn orders_in_window(&self, end: Offset, now: Timestamp) -> Vec<(u64, Offset)> {
        let stored = self
            .orders
            .stored
            .iter()
            .filter(|(_, one)| one.offset < end && self.orders.is_in_window(**one, now));
        stored.map(|(order, one)| (*order, one.offset)).collect()
    }

    /// A replica that may lead has looked up an order that is stored at `offset`.
    pub(crate) fn order_found(
        &mut self,
        by: BrokerId,
        (order, offset): (u64, Offset),
        found: Option<Offset>,
    ) {
        if found != Some(offset) {
            self.fail_orders(
                IS_KNOWN,
                format!("order {order} is stored at {offset}, broker {by} finds {found:?}"),
            );
        }
    }

    fn fail_orders(&mut self, invariant: &'static str, seen: String) {
        self.fail(invariant, Some(self.topics.orders()), seen);
    }
}
