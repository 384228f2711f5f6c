//! A broker's task that takes cuts and has the leaders copy them. A [`Flaw`] makes it carry out a step wrongly.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;
use semel_cut::{Attempt, CoordinatorCall, Cut, End, HoldRequest, Leaders, Pacing, Response, Step, taker};
use semel_metadata::shard_of;
use semel_model::{BrokerId, LeaderEpoch, Millis, Offset, PartitionIndex, TopicPartition};
use semel_txn::{DrainCommits, Reply, Request};

use super::{CUTS, Manifest, PartitionCopy, Simulation, Witness};
use crate::{
    Flaw,
    broker::{
        Broker,
        backup::{Copied, HeldLog},
    },
    bucket::BucketRequest,
    message::{Ask, Message, Question, Told},
    tasks::try_join_all,
    world::{NodeId, World},
};

const UPLOAD_TIMEOUT: Duration = Duration::from_secs(10);
/// Cuts in the bucket.
const KEPT: usize = 5;

type Copies = BTreeMap<TopicPartition, PartitionCopy>;

/// One attempt's shell.
struct Taker<'a> {
    sim: &'a Simulation,
    broker: usize,
    me: NodeId,
    witness: Witness,
    /// All partitions, until the first ends are noted.
    all: Option<Leaders>,
    /// Under [`Flaw::DataBeforeGroups`].
    early_ends: BTreeMap<TopicPartition, End>,
    /// The copies of the newest cut.
    previous: Copies,
    /// Partitions whose copies must begin again.
    overtaken: &'a RefCell<BTreeSet<TopicPartition>>,
    /// At their leaders, with the life of each.
    held: RefCell<BTreeMap<TopicPartition, (u32, HeldLog)>>,
}

impl Simulation {
    pub(super) async fn take_cuts(&self, broker: usize) {
        let (me, id) = self.cluster.with(|cluster| (cluster.brokers[broker].me, cluster.brokers[broker].id));
        let (mut pacing, mut rest) = (Pacing::default(), Duration::ZERO);
        let overtaken = RefCell::default();
        loop {
            self.cluster.sleep(rest.max(self.plan.interval)).await;
            if self.cluster.with(|cluster| cluster.brokers[broker].image().and_then(taker)) != Some(id) {
                continue;
            }
            let mut attempt =
                Attempt::new(id, self.cluster.world(|world| world.random.next()), pacing.hold());
            let decided = self.decided();
            let witness = Witness {
                began_at: self.cluster.now(),
                commits: decided..=decided,
                commits_when_held: decided,
                committing: BTreeMap::new(),
            };
            let result = Taker {
                sim: self,
                broker,
                me,
                witness,
                all: None,
                early_ends: BTreeMap::new(),
                previous: Copies::new(),
                overtaken: &overtaken,
                held: RefCell::default(),
            }
            .run(&mut attempt)
            .await;
            rest = pacing.after(&attempt);
            self.failed.set(self.failed.get() + u64::from(result.is_err()));
            self.cluster.world(|world| {
                world.compaction_bounds.clear();
                world.history.note(world.now, Some(me), None, || {
                    format!("cut: {result:?}, paused {:?}", attempt.pause())
                });
            });
        }
    }

    fn decided(&self) -> usize {
        self.cluster.world(|world| world.truth.commits.as_ref().map_or(0, |history| history.decided))
    }

    async fn stall(&self) {
        if self.cluster.world(|world| world.goes_wrong(self.plan.stalls)) {
            let millis = Duration::from_millis;
            self.cluster
                .sleep(self.cluster.world(|world| world.random.spread(millis(20), millis(800))))
                .await;
        }
    }
}

impl Taker<'_> {
    async fn run(mut self, attempt: &mut Attempt) -> Result<(), String> {
        let (sim, mut step) = (self.sim, Step::ReadIndex);
        let slack = Duration::from_secs(if sim.plan.has_slow_clock { 15 } else { 0 });
        let cuts: Vec<String> =
            sim.cluster.bucket(self.me, BucketRequest::List(CUTS.to_owned())).await?.into_keys().collect();
        if let Some(newest) = cuts.last()
            && !sim.cluster.bucket(self.me, BucketRequest::Get(newest.clone())).await?.is_empty()
        {
            self.previous.clone_from(&sim.manifests.borrow()[newest].copies);
            self.previous.retain(|id, _| !self.overtaken.borrow().contains(id));
        }
        let cut = loop {
            if let Step::Done(result) = step {
                break *result.map_err(|void| void.to_string())?;
            }
            let response =
                sim.cluster.timeout(attempt.timeout(sim.cluster.now()) + slack, self.carry_out(step)).await;
            step = attempt.advance(sim.cluster.now(), response);
        };
        self.witness.commits = *self.witness.commits.start()..=sim.decided();
        if sim.has(Flaw::CleanedToHighWatermark) {
            let bounds = cut.partitions.iter().map(|(id, extent)| (*id, extent.end.high_watermark));
            sim.cluster.world(|world| world.compaction_bounds.extend(bounds));
        }
        sim.cluster.timeout(UPLOAD_TIMEOUT, self.upload(cut, cuts)).await
    }

    async fn carry_out(&mut self, step: Step) -> Result<Response, String> {
        match step {
            Step::ReadIndex => Ok(Response::Image(self.sim.cluster.read_index(self.broker).await)),
            Step::Coordinators(calls) => self.call_coordinators(&calls).await,
            Step::NoteStarts(leaders) => {
                let starts = self
                    .ask_leaders(&leaders, |broker, id, world| Ok(self.hold_log(broker, id, world)?.0))
                    .await?;
                self.all = Some(leaders);
                Ok(Response::Starts(starts))
            }
            Step::NoteEnds(leaders) => {
                if let Some(mut data) = self.all.take().filter(|_| self.sim.has(Flaw::DataBeforeGroups)) {
                    let groups = self.sim.cluster.world(|world| world.truth.topics.groups);
                    data.partitions.values_mut().for_each(|ids| ids.retain(|id| id.topic != groups));
                    self.early_ends =
                        self.ask_leaders(&data, |broker, id, world| self.note_end(broker, id, world)).await?;
                }
                self.ask_leaders(&leaders, |broker, id, world| self.note_end(broker, id, world))
                    .await
                    .map(Response::Ends)
            }
            Step::Done(_) => unreachable!("the loop ends with it"),
        }
    }

    async fn call_coordinators(&mut self, calls: &[CoordinatorCall]) -> Result<Response, String> {
        let sim = self.sim;
        let replies = try_join_all(calls.iter().map(|call| self.call_coordinator(call))).await;
        if calls[0].request == HoldRequest::Release {
            let is_assumed = sim.has(Flaw::HoldSkipped) || sim.has(Flaw::ReleaseUnconfirmed);
            return Ok(Response::Released(
                is_assumed || replies?.iter().flatten().all(|reply| *reply == Reply::Released(true)),
            ));
        }
        self.witness.commits_when_held = sim.decided();
        self.witness.committing = sim.cluster.world(|world| {
            world.truth.commits.iter().flat_map(|history| history.committing.clone()).collect()
        });
        let unmarked = replies?.into_iter().flatten().flat_map(|reply| match reply {
            Reply::Drained(topics) => topics,
            _ => BTreeSet::new(),
        });
        Ok(Response::Drained(unmarked.collect()))
    }

    async fn call_coordinator(&self, call: &CoordinatorCall) -> Result<Vec<Reply>, String> {
        let (sim, attempt) = (self.sim, call.attempt);
        let mut requests = vec![match call.request {
            HoldRequest::Release => Request::ReleaseCommits(attempt),
            HoldRequest::Drain(hold) => {
                let hold = Millis(if sim.has(Flaw::HoldSkipped) { 0 } else { hold.as_millis() as i64 });
                Request::DrainCommits(DrainCommits { attempt, hold })
            }
        }];
        if call.request != HoldRequest::Release
            && (sim.has(Flaw::DrainSkipped) || sim.has(Flaw::CoordinatorLogsRestored))
        {
            // Only the last request is waited for. This one is answered once the shard is held and its decisions are in its log.
            requests.push(Request::Count);
        }
        let awaited = requests.len() as u64 - 1;
        let messages = call.shards.iter().flat_map(|shard| {
            (0..).zip(&requests).map(|(number, request)| self.question(number, *shard, request.clone()))
        });
        sim.stall().await;
        let connection = sim.cluster.send(self.me, NodeId::of(&call.address), messages.collect());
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

    /// Returns where the copy starts, and how far the log is compacted.
    fn hold_log(
        &self,
        broker: &mut Broker,
        id: TopicPartition,
        world: &World,
    ) -> Result<(Offset, Offset), String> {
        let held = broker.hold_log(id, self.previous.get(&id).map(|copy| copy.copied), world)?;
        let offsets = (held.copied.start, held.state.cleaned_to);
        self.held.borrow_mut().insert(id, (world.machines[broker.me.at()].life, held));
        Ok(offsets)
    }

    fn note_end(&self, broker: &mut Broker, id: TopicPartition, world: &World) -> Result<End, String> {
        if let Some(end) = self.early_ends.get(&id) {
            return Ok(*end);
        }
        if world.has(Flaw::StartNotedLate) {
            self.hold_log(broker, id, world)?;
        }
        broker.note_end(id, &mut self.held.borrow_mut().get_mut(&id).ok_or("a log is not held")?.1)
    }

    async fn ask_leaders<T>(
        &self,
        leaders: &Leaders,
        ask: impl Fn(&mut Broker, TopicPartition, &World) -> Result<T, String> + Copy,
    ) -> Result<BTreeMap<TopicPartition, T>, String> {
        let cluster = &self.sim.cluster;
        let calls = leaders.partitions.iter().map(|(leader, ids)| async move {
            let (at, node) = self.visit(*leader).await?;
            let noted = cluster.until(|cluster| {
                let broker = &mut cluster.brokers[at];
                let is_current = broker.image().is_none_or(|image| image.index() >= leaders.index);
                is_current
                    .then(|| ids.iter().map(|id| Ok((*id, ask(broker, *id, &cluster.world)?))).collect())
            });
            let noted: Result<Vec<_>, String> = noted.await;
            cluster.travel(node, self.me).await.and(noted)
        });
        Ok(try_join_all(calls).await?.into_iter().flatten().collect())
    }

    /// Goes on at another broker. Returns its position and its node.
    async fn visit(&self, broker: BrokerId) -> Result<(usize, NodeId), String> {
        let node = self.sim.cluster.world(|world| world.broker(broker));
        self.sim.stall().await;
        self.sim.cluster.travel(self.me, node).await?;
        Ok((broker.get() as usize - 1, node))
    }

    /// The cut's own object comes last.
    async fn upload(self, mut cut: Cut, cuts: Vec<String>) -> Result<(), String> {
        let (sim, cluster) = (self.sim, &self.sim.cluster);
        if cluster.world(|world| world.goes_wrong(1000)) {
            cluster
                .sleep(cluster.world(|world| world.random.between(Duration::ZERO, sim.plan.copy_delay)))
                .await;
        }
        let leaders: BTreeSet<BrokerId> = cut.partitions.values().map(|extent| extent.leader).collect();
        let copies = try_join_all(leaders.into_iter().map(|leader| self.copy(leader, &cut))).await?;
        let key = format!("{CUTS}{:020}", cluster.world(|world| world.number()));
        let copies: Copies = copies.into_iter().flatten().collect();
        // Only a flaw makes these differ.
        cut.partitions.iter_mut().for_each(|(id, extent)| extent.start = copies[id].copied.start);
        sim.manifests
            .borrow_mut()
            .insert(key.clone(), Manifest { cut, copies, witness: self.witness, is_checked: false });
        cluster.bucket(self.me, BucketRequest::Put(key, Bytes::new())).await?;
        self.overtaken.borrow_mut().clear();
        let expired = BucketRequest::Delete(cuts.into_iter().rev().skip(KEPT - 1).collect());
        cluster.world(|world| world.call_bucket(self.me, expired));
        Ok(())
    }

    /// A leader uploads one object with what is new in its partitions.
    async fn copy(&self, leader: BrokerId, cut: &Cut) -> Result<Copies, String> {
        let cluster = &self.sim.cluster;
        let (at, node) = self.visit(leader).await?;
        let key = format!("backup/data/{}", cluster.world(|world| world.number()));
        let (mut object, mut copies) = (Vec::new(), Copies::new());
        for (id, extent) in cut.partitions.iter().filter(|(_, extent)| extent.leader == leader) {
            let end = extent.end.high_watermark;
            cluster.with(|cluster| {
                let (broker, world) = (&mut cluster.brokers[at], &cluster.world);
                if world.has(Flaw::CleanedToHighWatermark) {
                    if self.hold_log(broker, *id, world)?.1 > end {
                        return Err("compacted beyond the high watermark".to_owned());
                    }
                    self.note_end(broker, *id, world)?;
                }
                Ok(())
            })?;
            let life = cluster.world(|world| world.machines[node.at()].life);
            let held = self.held.borrow_mut().remove(id).filter(|held| held.0 == life);
            let (_, held) = held.ok_or("a leader has restarted")?;
            let Some(bytes) = held.read(end)? else {
                self.overtaken.borrow_mut().insert(*id);
                return Err("new batches were compacted".to_owned());
            };
            let mut pieces = if held.is_incremental { self.previous[id].pieces.clone() } else { Vec::new() };
            pieces.push((key.clone(), object.len()..object.len() + bytes.len()));
            object.extend_from_slice(&bytes);
            let copied =
                Copied { end, last_epoch: extent.end.last_epoch.unwrap_or(LeaderEpoch::NONE), ..held.copied };
            copies.insert(*id, PartitionCopy { copied, pieces });
        }
        cluster.bucket(node, BucketRequest::Put(key, object.into())).await?;
        cluster.travel(node, self.me).await.map(|()| copies)
    }
}
