//! A service that sends orders with idempotency keys. When a request fails it often starts again under a new producer id, and
//! sends the same orders. It also repeats old ones, its own and other services', and has old records deleted.

use std::sync::Arc;

use bytes::Bytes;
use semel_model::{LeaderEpoch, Offset};
use semel_record::idempotency::IDEMPOTENCY_KEY;
use semel_store::{Claim, Protocol};
use semel_txn::{EndTransaction, InitProducer, Producer, Reply, Request, TransactionVersion};

use super::{
    asking::Asking,
    calls::Calls,
    leader,
    single::{Sent, SingleProducer, header},
};
use crate::{
    message::{Answer, Ask, Message, Question, Told},
    settings::LONG_WINDOW,
    world::{NodeId, StreamId, Timer, World},
};

/// Few, so that compaction removes nearly everything.
const RECORD_KEYS: u64 = 23;

/// What kind of producer a service has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Delivery {
    /// One without a producer id.
    Plain,
    Idempotent,
    /// It aborts many of its transactions, and sends their orders again.
    Transactional,
}

pub(super) struct Service {
    me: NodeId,
    delivery: Delivery,
    transactional_id: Arc<str>,
    producer: SingleProducer,
    coordinator: Asking,
    deletions: Calls<()>,
    /// The orders that it sends until they are acknowledged.
    orders: Vec<u64>,
    /// They are sent with other content than before, and must be refused.
    is_changed: bool,
    /// Their batch, to be sent again under the same producer id.
    batch: Option<Bytes>,
    /// Whether the transaction that is being ended commits.
    commits: Option<bool>,
    pub(super) is_closing: bool,
}

impl Service {
    pub(super) fn new(me: NodeId, delivery: Delivery, is_closing: bool, world: &World) -> Self {
        let transactional_id = format!("service-{me}");
        let claim = Claim { transactional_id: transactional_id.clone(), protocol: Protocol::Add };
        let claim = (delivery == Delivery::Transactional).then(|| Arc::new(claim));
        Self {
            me,
            delivery,
            transactional_id: transactional_id.into(),
            producer: SingleProducer::new(me, world.truth.topics.orders(), claim),
            coordinator: Asking::new(me),
            deletions: Calls::new(me),
            orders: Vec::new(),
            is_changed: false,
            batch: None,
            commits: None,
            is_closing,
        }
    }

    pub(super) fn is_done(&self) -> Result<(), String> {
        if self.orders.is_empty() {
            Ok(())
        } else {
            Err(format!("{} waits with orders {:?}", self.me, self.orders))
        }
    }

    pub(super) fn turn(&mut self, world: &mut World) {
        world.timer(self.me, world.settings.pace, Timer::Client);
        self.deletions.late(world);
        self.coordinator.tend(world);
        let sent = self.producer.time_out(world);
        self.ended(sent, world);
        if !self.producer.is_idle()
            || !self.coordinator.is_idle()
            || (self.is_closing && self.orders.is_empty())
        {
            return;
        }
        match (self.delivery, self.producer.identity()) {
            (Delivery::Idempotent, None) => self.producer.identify(world),
            (Delivery::Transactional, None) => self.init_transactions(world),
            _ if world.goes_wrong(world.settings.order_deletions) => self.delete_records(world),
            _ => self.send(world),
        }
    }

    pub(super) fn receive(&mut self, message: Message, world: &mut World) {
        if let Message::Answer(call, answer) = message {
            return self.told(call, *answer, world);
        }
        let sent = self.producer.receive(&message);
        self.ended(sent, world);
    }

    pub(super) fn broken(&mut self, stream: StreamId, world: &mut World) {
        self.deletions.broken(stream);
        self.coordinator.broken(stream, world);
        let sent = self.producer.broken(stream);
        self.ended(sent, world);
    }

    fn send(&mut self, world: &mut World) {
        if self.orders.is_empty() {
            self.choose_orders(world);
        }
        // Some batches also delete a record key.
        let deleted =
            self.orders.first().filter(|order| *order % 2 == 0).map(|order| order / 2 % RECORD_KEYS);
        if self.batch.is_none() {
            let mut batch = self.producer.batch();
            for order in &self.orders {
                let key = order.to_be_bytes();
                let value = if self.is_changed { &b"changed"[..] } else { &key };
                let record_key = (order % RECORD_KEYS).to_be_bytes();
                batch.push(
                    world.wall(self.me),
                    Some(&record_key),
                    Some(value),
                    &[header(IDEMPOTENCY_KEY, key.to_vec())],
                );
            }
            if let Some(key) = deleted {
                batch.push(world.wall(self.me), Some(&key.to_be_bytes()), None, &[]);
            }
            self.batch = batch.build().ok().map(|batch| batch.bytes);
        }
        if let (Some(batch), Ok(records)) =
            (self.batch.clone(), i32::try_from(self.orders.len() + usize::from(deleted.is_some())))
        {
            self.producer.send(batch, records, world);
        }
    }

    /// New orders, recent ones that may still be on their way, and old ones whose records are gone.
    fn choose_orders(&mut self, world: &mut World) {
        for _ in 0..=world.random.below(4) {
            let sent = world.truth.orders_sent();
            let among = world.random.pick(&[0, 0, 0, 4, sent.len()]).min(sent.len());
            if among > 0 {
                self.orders.push(world.random.pick(&sent[sent.len() - among..]));
            } else {
                let order = world.number();
                world.truth.new_order(order);
                self.orders.push(order);
            }
        }
        let may_change =
            world.settings.key_window == LONG_WINDOW && world.truth.is_acknowledged(self.orders[0]);
        self.is_changed = may_change && world.random.chance(100);
        if self.is_changed {
            self.orders.truncate(1);
        }
    }

    fn ended(&mut self, sent: Option<Sent>, world: &mut World) {
        let Some(sent) = sent else { return };
        world.history.note(world.now, Some(self.me), Some(world.truth.topics.orders()), || {
            format!("orders {:?} as {:?}: {sent:?}", self.orders, self.producer.identity())
        });
        match sent {
            Sent::Failed if world.random.chance(500) => {}
            Sent::Failed => self.restart(),
            Sent::Refused => {
                world.truth.content_judged(&self.orders, self.is_changed, true);
                self.orders.clear();
                self.restart();
            }
            Sent::Acknowledged(_) => {
                world.truth.content_judged(&self.orders, self.is_changed, false);
                self.batch = None;
                if self.delivery == Delivery::Transactional {
                    self.end_transaction(world);
                } else {
                    self.acknowledged(world);
                }
            }
        }
    }

    fn acknowledged(&mut self, world: &mut World) {
        self.orders.drain(..).for_each(|order| world.truth.order_acknowledged(order));
    }

    /// It remembers nothing but its orders.
    fn restart(&mut self) {
        self.batch = None;
        self.producer.set_identity(None);
    }

    fn init_transactions(&mut self, world: &mut World) {
        let request = InitProducer {
            id: (&*self.transactional_id).into(),
            timeout: world.settings.transaction_timeout,
            current: None,
            two_phase_commit: false,
            keep_prepared: false,
            new_producer_id: None,
        };
        self.ask(Request::InitProducer(request), world);
    }

    fn end_transaction(&mut self, world: &mut World) {
        let Some((id, epoch)) = self.producer.identity() else { return };
        let commit = *self.commits.insert(world.random.chance(700));
        let request = EndTransaction {
            id: (&*self.transactional_id).into(),
            producer: Producer { id, epoch },
            commit,
            version: TransactionVersion::V2,
            new_producer_id: None,
            sent: None,
        };
        self.ask(Request::End(request), world);
    }

    fn ask(&mut self, request: Request, world: &mut World) {
        self.coordinator
            .ask(Question { key: self.transactional_id.clone(), ask: Ask::Transaction(request) }, world);
    }

    fn told(&mut self, call: u64, answer: Answer, world: &mut World) {
        let Some(answer) = self.coordinator.answered(call, answer, world) else { return };
        let commits = self.commits.take();
        let Ok(Told::Transaction(Reply::Producer(producer))) = answer else { return self.restart() };
        self.producer.set_identity(Some((producer.id, producer.epoch)));
        if commits == Some(true) {
            self.acknowledged(world);
        }
    }

    fn delete_records(&mut self, world: &mut World) {
        let partition = world.truth.topics.orders();
        let Some((to, _)) = leader(partition, LeaderEpoch::NONE, world) else { return };
        let before =
            Offset(world.truth.end(partition).get() - world.random.pick(&[0, 0, 1, 20])).max(Offset::ZERO);
        let timeout = world.settings.request_timeout;
        self.deletions.make(to, (), timeout, |_| Message::DeleteRecords(partition, before), world);
    }
}
