//! Sends the requests that a [`TransactionalProducer`] asks for.

use std::{
    rc::Rc,
    sync::Arc,
    task::{Poll, ready},
    time::Duration,
};

use semel_group::offsets::{commit::OffsetCommit, transaction::TxnOffsetCommit};
use semel_kafka_wire::ErrorCode;
use semel_messaging::{
    error::Effects,
    producer::ProducerIdAndEpoch,
    transaction::{TransactionStep, TransactionalProducer, runs_again},
};
use semel_model::{Millis, Sequence};
use semel_store::{Claim, Protocol};
use semel_txn::{EndTransaction, InitProducer, Producer, Reply, TransactionVersion};

use super::{
    Node,
    publish::{Appender, Records, Writes},
    rpc::{Network, Polled, Request, Response, Rpc},
};
use crate::{Flaw, message::Ask, world::World};

/// Records and offsets that are committed together, in one attempt or more.
pub(super) struct Transaction {
    content: Content,
    effects: Rc<Effects>,
    attempt: Option<Attempt>,
}

struct Content {
    records: Records,
    offsets: Option<OffsetCommit>,
    deadline: Duration,
}

struct Attempt {
    core: TransactionalProducer,
    /// To the transaction's coordinator.
    rpc: Option<Rpc>,
    writes: Option<Writes>,
}

/// The InitProducerId that aborts a failed transaction.
pub(super) struct Abort {
    pub(super) core: TransactionalProducer,
    rpc: Rpc,
}

impl Transaction {
    pub(super) fn new(
        records: Records,
        offsets: Option<OffsetCommit>,
        deadline: Duration,
        effects: Rc<Effects>,
    ) -> Self {
        Self { content: Content { records, offsets, deadline }, effects, attempt: None }
    }

    pub(super) fn poll(&mut self, node: &mut Node, world: &mut World) -> Polled<()> {
        let result = ready!(self.poll_attempt(node, world));
        self.release(node, world);
        match result {
            Err(error) if runs_again(error, &self.effects) => Poll::Pending,
            result => Poll::Ready(result),
        }
    }

    /// Puts the transactional id back, after aborting what it has open.
    pub(super) fn release(&mut self, node: &mut Node, world: &World) {
        let Some(Attempt { mut core, .. }) = self.attempt.take() else { return };
        if !world.has(Flaw::AbortSkipped) && core.release() {
            node.aborts.push(Abort { rpc: Rpc::new(init(&core), world), core });
        } else {
            node.transactionals.push(core);
        }
    }

    fn poll_attempt(&mut self, node: &mut Node, world: &mut World) -> Polled<()> {
        let Attempt { core, rpc, writes } = match &mut self.attempt {
            Some(attempt) => attempt,
            none => {
                let incarnation = node.incarnation(world).ok_or(ErrorCode::BrokerNotAvailable)?;
                let core =
                    TransactionalProducer::begin(node.transactionals.pop(), incarnation, || world.number());
                none.insert(Attempt { core, rpc: None, writes: None })
            }
        };
        let (network, deadline) = (&mut node.network, self.content.deadline);
        loop {
            match core.step() {
                TransactionStep::Init => {
                    let rpc = rpc.get_or_insert_with(|| Rpc::until(init(core), deadline, Rc::default()));
                    match ready!(rpc.poll(network, world)) {
                        Err(error) if core.init_failed(error) => {}
                        result => core.initialized(producer_in(&result?)),
                    }
                }
                TransactionStep::Write(producer, sequence) => {
                    let writes = writes
                        .get_or_insert_with(|| self.content.writes(core.id(), producer, sequence, world));
                    ready!(writes.poll(network, world))?;
                    core.written();
                }
                TransactionStep::Commit(producer) => {
                    let rpc = rpc.get_or_insert_with(|| {
                        Rpc::until(commit(core.id(), producer), deadline, self.effects.clone())
                    });
                    core.committed(Some(producer_in(&ready!(rpc.poll(network, world))?)));
                }
                TransactionStep::Done => return Poll::Ready(Ok(())),
            }
            *rpc = None;
        }
    }
}

impl Content {
    fn writes(&self, id: &str, producer: ProducerIdAndEpoch, sequence: Sequence, world: &World) -> Writes {
        let claim = Some(Arc::new(Claim { transactional_id: id.to_owned(), protocol: Protocol::Add }));
        let appender = Appender { producer, claim, deadline: self.deadline, effects: Rc::default() };
        let mut writes = appender.writes(&self.records, |_, _| sequence, world);
        if let Some(OffsetCommit { group_id, committer, offsets, .. }) = self.offsets.clone() {
            let commit = TxnOffsetCommit {
                group_id: group_id.clone(),
                producer_id: producer.id,
                producer_epoch: producer.epoch,
                verification: None,
                sent: None,
                committer,
                offsets,
            };
            let request =
                Request::coordinator(&group_id.0, Ask::CommitInTransaction(id.into(), true, commit));
            writes.0.push([Rpc::until(request, self.deadline, Rc::default())].into());
        }
        writes
    }
}

impl Abort {
    pub(super) fn poll(&mut self, network: &mut Network, world: &mut World) -> Polled<()> {
        self.rpc.poll(network, world).map_ok(|response| self.core.initialized(producer_in(&response)))
    }
}

fn init(core: &TransactionalProducer) -> Request {
    init_for(core.id(), Millis(core.timeout_ms().into()))
}

pub(crate) fn init_for(id: &str, timeout: Millis) -> Request {
    let request = InitProducer {
        id: id.into(),
        timeout,
        current: None,
        two_phase_commit: false,
        keep_prepared: false,
        new_producer_id: None,
    };
    Request::coordinator(id, Ask::Transaction(semel_txn::Request::InitProducer(request)))
}

pub(crate) fn commit(id: &str, producer: ProducerIdAndEpoch) -> Request {
    let request = EndTransaction {
        id: id.into(),
        producer: Producer { id: producer.id, epoch: producer.epoch },
        commit: true,
        version: TransactionVersion::V2,
        new_producer_id: None,
        sent: None,
    };
    Request::coordinator(id, Ask::Transaction(semel_txn::Request::End(request)))
}

pub(crate) fn producer_in(response: &Response) -> ProducerIdAndEpoch {
    let &Response::Transaction(Reply::Producer(Producer { id, epoch })) = response else {
        unreachable!("InitProducerId and EndTxn return a producer")
    };
    ProducerIdAndEpoch { id, epoch }
}
