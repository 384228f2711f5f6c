//! A broker as the host of the product's [`take_cuts`]. A [`Flaw`] makes it lie about what the other nodes have done.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    future::poll_fn,
    pin::pin,
    task::Poll,
    time::Duration,
};

use semel_metadata::{ClusterImage, read_index::READ_INDEX_TIMEOUT, shard_of};
use semel_model::{BrokerId, MetadataIndex, Millis, PartitionIndex, Timestamp, TopicId};
use semel_object_storage::cut::{
    AttemptHost, Call, CoordinatorCall, Copies, CutName, CutStore, Damage, End, LeaderCall, LeaderUpload,
    Prepared, TakerEvent, TakerHost, take_cuts, taker,
};
use semel_txn::{DrainCommits, Reply, Request};

use super::{Simulation, Witness, leader::position};
use crate::{
    Flaw,
    cluster::Cluster,
    message::{Ask, Message, Question, Told},
    tasks::Task,
    world::NodeId,
};

/// After which a call to a leader finds its connection dead.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);
const SLOW_TIMER_DELAY: Duration = Duration::from_secs(15);

pub(super) struct BrokerHost<'a> {
    pub(super) sim: &'a Simulation,
    pub(super) node: NodeId,
    id: BrokerId,
    /// Of the latest attempt.
    pub(super) witness: RefCell<Witness>,
    is_holding: Cell<bool>,
}

impl Simulation {
    pub(crate) async fn run_broker(&self, broker: usize) {
        let (node, id) =
            self.cluster.with(|cluster| (cluster.brokers[broker].me, cluster.brokers[broker].id));
        let is_taker = |cluster: &mut Cluster| cluster.brokers[broker].image().and_then(taker) == Some(id);
        loop {
            self.cluster.until(|cluster| is_taker(cluster).then_some(())).await;
            let (witness, is_holding) = Default::default();
            let host = BrokerHost { sim: self, node, id, witness, is_holding };
            let mut cuts = pin!(take_cuts(&host, id));
            poll_fn(|context| match self.cluster.with(is_taker) {
                true => cuts.as_mut().poll(context),
                false => Poll::Ready(()),
            })
            .await;
        }
    }

    fn decided(&self) -> usize {
        self.cluster.world(|world| world.truth.commits.as_ref().map_or(0, |history| history.decided))
    }
}

impl AttemptHost for BrokerHost<'_> {
    fn monotonic(&self) -> Duration {
        self.sim.cluster.now()
    }

    fn sleep_until<'a>(&'a self, time: &'a dyn Fn() -> Duration) -> Task<'a> {
        Box::pin(self.sim.cluster.until(|cluster| {
            let is_slow = self.sim.plan.has_slow_clock && self.is_holding.get();
            (cluster.world.now >= time() + SLOW_TIMER_DELAY * u32::from(is_slow)).then_some(())
        }))
    }

    fn read_index(&self) -> Call<'_, ClusterImage> {
        let image = self.sim.cluster.read_index(position(self.id));
        Box::pin(self.sim.cluster.timeout(READ_INDEX_TIMEOUT, async { Ok(image.await) }))
    }

    fn drain<'a>(&'a self, call: &'a CoordinatorCall, hold: Duration) -> Call<'a, BTreeSet<TopicId>> {
        let sim = self.sim;
        self.is_holding.set(!hold.is_zero());
        let hold = Millis(if sim.has(Flaw::HoldSkipped) { 0 } else { hold.as_millis() as i64 });
        let mut requests = vec![Request::DrainCommits(DrainCommits { attempt: call.attempt, hold })];
        if sim.has(Flaw::DrainSkipped) || sim.has(Flaw::CoordinatorLogsRestored) {
            // This one is answered once the shard is held and its decisions are in its log.
            requests.push(Request::Count);
        }
        Box::pin(async move {
            let replies = self.call_coordinator(call, requests).await?;
            let mut witness = self.witness.borrow_mut();
            witness.commits_when_held = sim.decided();
            witness.committing = sim.cluster.world(|world| {
                world.truth.commits.iter().flat_map(|history| history.committing.clone()).collect()
            });
            let unmarked = replies.into_iter().flat_map(|reply| match reply {
                Reply::Drained(topics) => topics,
                _ => BTreeSet::new(),
            });
            Ok(unmarked.collect())
        })
    }

    fn release<'a>(&'a self, call: &'a CoordinatorCall) -> Call<'a, bool> {
        self.is_holding.set(false);
        Box::pin(async move {
            let replies = self.call_coordinator(call, vec![Request::ReleaseCommits(call.attempt)]).await;
            let is_assumed = self.sim.has(Flaw::HoldSkipped) || self.sim.has(Flaw::ReleaseUnconfirmed);
            Ok(is_assumed || replies?.iter().all(|reply| *reply == Reply::Released(true)))
        })
    }

    fn note_ends<'a>(&'a self, call: &'a LeaderCall) -> Call<'a, Vec<End>> {
        if self.sim.has(Flaw::DataBeforeGroups) {
            self.sim.note_data_ends();
        }
        self.call_leader(call.leader, call.index, async { self.sim.note_ends(call) })
    }
}

impl TakerHost for BrokerHost<'_> {
    fn now(&self) -> Timestamp {
        self.sim.cluster.world(|world| world.wall(self.node))
    }

    fn random(&self) -> u64 {
        self.sim.cluster.world(|world| world.random.next())
    }

    fn image(&self) -> ClusterImage {
        let image = self.sim.cluster.with(|cluster| cluster.brokers[position(self.id)].image().cloned());
        image.expect("a broker's tasks end with it")
    }

    fn interval(&self) -> Duration {
        self.sim.plan.interval
    }

    fn retention(&self) -> Duration {
        Duration::ZERO
    }

    fn store(&self) -> Result<Box<dyn CutStore + '_>, String> {
        Ok(Box::new(self))
    }

    fn prepare<'a>(&'a self, call: &'a LeaderCall, copies: Copies, repack_below: u64) -> Call<'a, Prepared> {
        let mut witness = self.witness.borrow_mut();
        (witness.began_at, witness.commits.start) = (self.monotonic(), self.sim.decided());
        let prepare = async move { self.sim.prepare(self.id, call, copies, repack_below) };
        self.call_leader(call.leader, call.index, prepare)
    }

    fn upload(&self, leader: BrokerId, attempt: u64, number: u64, _: Duration) -> Call<'_, LeaderUpload> {
        self.witness.borrow_mut().commits.end = self.sim.decided() + 1;
        self.call_leader(leader, MetadataIndex::ZERO, self.sim.upload(leader, attempt, number))
    }

    fn abandon(&self, broker: BrokerId, attempt: u64) -> Call<'_, ()> {
        let abandon = async move { self.sim.take_logs(broker, attempt).map(drop) };
        self.call_leader(broker, MetadataIndex::ZERO, abandon)
    }

    // No sweep runs here.
    fn newest_listed(&self) -> Option<CutName> {
        None
    }

    fn has_damage(&self) -> bool {
        false
    }

    fn take_damage(&self) -> Option<(u64, Damage)> {
        None
    }

    fn report(&self, event: TakerEvent) {
        self.sim.failed.set(self.sim.failed.get() + u64::from(matches!(event, TakerEvent::Failed(_))));
        self.sim.cluster.world(|world| {
            world.compaction_bounds.clear();
            world.history.note(world.now, Some(self.node), None, || format!("cut: {event:?}"));
        });
    }
}

impl BrokerHost<'_> {
    /// Runs `handler` at a broker, once that has applied the metadata up to `index`.
    fn call_leader<'a, T: 'a>(
        &'a self,
        leader: BrokerId,
        index: MetadataIndex,
        handler: impl Future<Output = Result<T, String>> + 'a,
    ) -> Call<'a, T> {
        let cluster = &self.sim.cluster;
        Box::pin(cluster.timeout(CONNECTION_TIMEOUT, async move {
            let (at, node) = (position(leader), cluster.world(|world| world.broker(leader)));
            self.stall().await;
            cluster.travel(self.node, node).await?;
            let is_current = |image: &ClusterImage| image.index() >= index;
            cluster.until(|cluster| cluster.brokers[at].image().is_none_or(is_current).then_some(())).await;
            let response = handler.await;
            cluster.travel(node, self.node).await.and(response)
        }))
    }

    /// Sends `requests` to each shard, and waits only for the replies to the last.
    async fn call_coordinator(
        &self,
        call: &CoordinatorCall,
        requests: Vec<Request>,
    ) -> Result<Vec<Reply>, String> {
        let awaited = requests.len() as u64 - 1;
        let messages = call.shards.iter().flat_map(|shard| {
            (0..).zip(&requests).map(|(number, request)| self.question(number, *shard, request.clone()))
        });
        self.stall().await;
        let connection = self.sim.cluster.send(self.node, NodeId::of(&call.address), messages.collect());
        let mut replies = Vec::new();
        while replies.len() < call.shards.len() {
            let Message::Answer(number, answer) = connection.receive().await else {
                return Err("disconnected".to_owned());
            };
            match *answer {
                Ok(Told::Transaction(reply)) => replies.extend((number == awaited).then_some(reply)),
                other => return Err(format!("{other:?}")),
            }
        }
        Ok(replies)
    }

    fn question(&self, number: u64, shard: PartitionIndex, request: Request) -> Message {
        let shards = self.sim.cluster.world(|world| world.settings.shards);
        let key = ('a'..='z').map(String::from).find(|key| shard_of(key, shards) == Some(shard));
        let key = key.expect("there are fewer shards than letters").into();
        Message::Ask(number, Box::new(Question { key, ask: Ask::Transaction(request) }))
    }

    async fn stall(&self) {
        let (cluster, millis) = (&self.sim.cluster, Duration::from_millis);
        if cluster.world(|world| world.goes_wrong(self.sim.plan.stalls)) {
            cluster.sleep(cluster.world(|world| world.random.spread(millis(20), millis(800)))).await;
        }
    }
}
