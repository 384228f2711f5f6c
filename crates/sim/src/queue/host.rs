//! What a broker does for its owner: requests to other nodes, and transactions. It also publishes jobs.

use std::{cell::RefCell, rc::Rc, sync::Arc, task::Poll, time::Duration};

use bytes::Bytes;
use semel_kafka_wire::ErrorCode;
use semel_messaging::{
    error::{Effects, RequestError},
    incarnation::Incarnation,
    producer::ProducerIdAndEpoch,
    transaction::{TransactionStep, TransactionalProducer},
};
use semel_model::{Sequence, TopicPartition};
use semel_record::BatchBuilder;
use semel_store::{Claim, Protocol};

use super::Simulation;
use crate::{
    client::messaging::{
        rpc::{Network, Request, Response, Rpc},
        transaction::{commit, init_for, producer_in},
    },
    cluster::Cluster,
    tasks::join_all,
    world::NodeId,
};

/// Of a request or a transaction, unless it is cut short.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);
/// Nothing is published while so many jobs are unfinished.
const BACKLOG: usize = 40;
const KEYS: u64 = 12;

/// One incarnation of a broker.
pub(super) struct Host<'a> {
    pub(super) sim: &'a Simulation<'a>,
    /// Its index in the cluster.
    pub(super) at: usize,
    pub(super) node: NodeId,
    /// Its requests leave from the gateway, so an owner that is cut off from its followers may still reach a coordinator.
    network: RefCell<Network>,
    idle: RefCell<Vec<TransactionalProducer>>,
}

/// A record's key and value.
pub(super) type Entry = (Option<Vec<u8>>, Vec<u8>);

/// Who writes a batch, and until when.
#[derive(Clone)]
pub(super) struct Writer {
    transaction: Option<(Arc<Claim>, ProducerIdAndEpoch, Sequence)>,
    pub(super) deadline: Duration,
}

impl<'a> Host<'a> {
    pub(super) async fn run(sim: &'a Simulation<'a>, at: usize) {
        let cluster = sim.cluster;
        let (node, id) = cluster.with(|cluster| (cluster.brokers[at].me, cluster.brokers[at].id));
        cluster.until(|cluster| cluster.world.images.contains_key(&node).then_some(())).await;
        let network = RefCell::new(Network::new(cluster.gateway(), id));
        let host = Host { sim, at, node, network, idle: RefCell::default() };
        let receive = cluster.until(|Cluster { inbox, world, .. }| {
            host.network.borrow_mut().receive_at_gateway(inbox, world);
            None::<()>
        });
        join_all(vec![Box::pin(receive), Box::pin(host.own()), Box::pin(host.publish())]).await;
    }

    /// Repeats a request after transient errors.
    pub(super) async fn call(&self, request: Request, deadline: Duration) -> Result<Response, RequestError> {
        self.finish(Rpc::until(request, deadline, Rc::default())).await
    }

    pub(super) async fn produce(
        &self,
        to: TopicPartition,
        entries: &[Entry],
        writer: &Writer,
    ) -> Result<Response, RequestError> {
        self.call(Request::Produce(to, writer.claim(), self.batch(entries, writer)), writer.deadline).await
    }

    pub(super) fn batch(&self, entries: &[Entry], writer: &Writer) -> Bytes {
        let (mut batch, now) = (BatchBuilder::new(), self.sim.cluster.world(|world| world.wall(self.node)));
        if let Some((_, producer, sequence)) = writer.transaction {
            batch = batch.producer(producer.id, producer.epoch, sequence).transactional();
        }
        entries.iter().for_each(|(key, value)| batch.push(now, key.as_deref(), Some(value), &[]));
        batch.build().expect("a small batch with records").bytes
    }

    /// Commits what `write` appends. The error tells whether it may be committed all the same.
    pub(super) async fn transact(
        &self,
        write: impl AsyncFn(&Writer) -> Result<(), RequestError>,
    ) -> Result<(), (RequestError, bool)> {
        let (cluster, effects) = (self.sim.cluster, Rc::<Effects>::default());
        let core = cluster.world(|world| {
            let network = self.network.borrow();
            let incarnation = Incarnation::current(network.broker, network.image(world))?;
            Some(TransactionalProducer::begin(self.idle.borrow_mut().pop(), incarnation, || world.number()))
        });
        let mut core = core.ok_or((ErrorCode::BrokerNotAvailable.into(), false))?;
        let (init, deadline) = cluster.world(|world| {
            // A short deadline stands for an outage that outlasts the real one.
            let is_short = world.goes_wrong(200);
            let short = world.random.spread(Duration::from_millis(20), Duration::from_secs(1));
            let init = init_for(core.id(), world.settings.transaction_timeout);
            (init, world.now + if is_short { short } else { TIMEOUT })
        });
        let run = async {
            loop {
                match core.step() {
                    TransactionStep::Init => {
                        core.initialized(producer_in(&self.call(init.clone(), deadline).await?));
                    }
                    TransactionStep::Write(producer, sequence) => {
                        let claim =
                            Claim { transactional_id: core.id().to_string(), protocol: Protocol::Add };
                        let transaction = Some((Arc::new(claim), producer, sequence));
                        write(&Writer { transaction, deadline }).await?;
                        core.written();
                    }
                    TransactionStep::Commit(producer) => {
                        let rpc = Rpc::until(commit(core.id(), producer), deadline, effects.clone());
                        core.committed(Some(producer_in(&self.finish(rpc).await?)));
                    }
                    TransactionStep::Done => return Ok(()),
                }
            }
        };
        let result: Result<(), RequestError> = run.await;
        if core.release() {
            // One attempt to abort it, which nobody waits for. Otherwise it times out, as those of a dead broker do.
            let _ = cluster.world(|world| Rpc::new(init, world).poll(&mut self.network.borrow_mut(), world));
        } else {
            self.idle.borrow_mut().push(core);
        }
        result.map_err(|error| (error, effects.are_possible()))
    }

    /// Plain batches and transactions, of which some are aborted. A batch that is stored twice makes twice the jobs.
    async fn publish(&self) {
        let sim = self.sim;
        loop {
            sim.pause(Duration::from_millis(100), Duration::from_secs(1)).await;
            if !sim.is_faulty()
                || sim.cluster.world(|world| world.truth.queue().unfinished().count()) >= BACKLOG
            {
                continue;
            }
            let sources = sim.cluster.world(|world| world.truth.queue().sources.clone());
            let at = sim.below(sources.len() as u64);
            let entry = |_| {
                let key = (sim.below(4) > 0).then(|| vec![at as u8, sim.below(KEYS) as u8]);
                (key, sim.cluster.world(|world| world.number()).to_be_bytes().into())
            };
            let (to, entries): (_, Vec<Entry>) =
                (sources[at as usize], (0..=sim.below(4)).map(entry).collect());
            // The model learns from the log what was stored.
            if sim.below(4) > 0 {
                let _ = self.produce(to, &entries, &Writer::plain(sim.cluster.now() + TIMEOUT)).await;
                continue;
            }
            let write = async |writer: &Writer| {
                self.produce(to, &entries, writer).await?;
                if sim.goes_wrong(300) { Err(ErrorCode::InvalidRecord.into()) } else { Ok(()) }
            };
            let _ = self.transact(write).await;
        }
    }

    async fn finish(&self, mut rpc: Rpc) -> Result<Response, RequestError> {
        let poll = |cluster: &mut Cluster| match rpc.poll(&mut self.network.borrow_mut(), &mut cluster.world)
        {
            Poll::Ready(result) => Some(result),
            Poll::Pending => None,
        };
        self.sim.cluster.until(poll).await
    }
}

impl Writer {
    pub(super) const fn plain(deadline: Duration) -> Self {
        Self { transaction: None, deadline }
    }

    pub(super) fn claim(&self) -> Option<Arc<Claim>> {
        self.transaction.as_ref().map(|(claim, ..)| claim.clone())
    }
}
