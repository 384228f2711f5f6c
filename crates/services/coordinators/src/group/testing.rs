//! One shard in memory, whose log never fails.

use std::{collections::BTreeMap, future::Future, sync::Arc};

use parking_lot::Mutex;
use semel_group::{Config, Error, Group, Reply, Request, Timer, Wait};
use semel_kafka_wire::ErrorCode;
use semel_metadata::{ClusterImage, CoordinatorKind, testing::grow_topic};
use semel_model::{Millis, PartitionIndex, Timestamp, TopicId, TopicPartition};
use semel_rsm::{Answer, Ctx, Outcome, StateMachine, Stored as _, TimerOp};
use semel_runtime::metrics::Registry;
use tokio::sync::oneshot;

use crate::{
    group::{
        front::{Front, Shards},
        metrics::Metrics,
        transactions::{Agreed, Membership},
    },
    runtime::{CallError, Unavailable},
};

pub(crate) struct Memory {
    state: Mutex<Inner>,
    image: ClusterImage,
}

struct Inner {
    machine: Group,
    now: Timestamp,
    parked: BTreeMap<Wait, oneshot::Sender<Reply>>,
    timers: BTreeMap<Timer, Timestamp>,
    asked: u64,
    /// What the transaction's coordinator says; what it was asked.
    agrees: Agreed,
    memberships: Vec<Membership>,
}

impl Memory {
    /// With a topic `t` of four partitions.
    pub(crate) fn front() -> Arc<Front<Self>> {
        let config = Config { initial_rebalance_delay: Millis(0), ..Config::default() };
        let inner = Inner {
            machine: Group::new(Arc::new(config)),
            now: Timestamp(1_000_000),
            parked: BTreeMap::new(),
            timers: BTreeMap::new(),
            asked: 0,
            agrees: Ok(()),
            memberships: Vec::new(),
        };
        let memory = Self { state: Mutex::new(inner), image: image() };
        memory.ask(Request::Activated(memory.image.clone().into())).unwrap();
        Arc::new(Front::new(memory, Metrics::new(&Registry::new())))
    }

    fn ask(&self, request: Request) -> Result<oneshot::Receiver<Reply>, Error> {
        let mut state = self.state.lock();
        state.asked += 1;
        let ctx = Ctx { now: state.now, position: 0, entropy: state.asked.into() };
        let Outcome { records, answer, wake, timers } = state.machine.handle(&ctx, request)?;
        for record in &records {
            // Whatever a client sends, its records can be stored.
            let _ = Group::encode(record);
            state.machine.apply(record);
        }
        let (caller, answered) = oneshot::channel();
        match answer {
            Answer::Now(reply) => caller.send(reply).unwrap(),
            Answer::Park(wait) => {
                state.parked.insert(wait, caller);
            }
        }
        for (wait, reply) in wake {
            // Its caller may have gone.
            state.parked.remove(&wait).map(|waiting| waiting.send(reply));
        }
        for timer in timers {
            match timer {
                TimerOp::Set(timer, after) => state.timers.insert(timer, ctx.now.plus(after)),
                TimerOp::Cancel(timer) => state.timers.remove(&timer),
            };
        }
        Ok(answered)
    }

    pub(crate) fn committed(&self) -> Group {
        self.state.lock().machine.clone()
    }

    /// Time passes, and timers fire.
    pub(crate) fn wait(&self, millis: i64) {
        let end = self.state.lock().now.plus(Millis(millis));
        loop {
            let next = {
                let mut state = self.state.lock();
                let next =
                    state.timers.iter().min_by_key(|(_, at)| **at).map(|(timer, at)| (timer.clone(), *at));
                let Some((timer, at)) = next.filter(|(_, at)| *at <= end) else {
                    state.now = end;
                    return;
                };
                state.timers.remove(&timer);
                state.now = at.max(state.now);
                timer
            };
            self.ask(Request::Fired(next)).unwrap();
        }
    }

    /// What the transaction's coordinator answers from now on.
    pub(crate) fn agrees(&self, agrees: Agreed) {
        self.state.lock().agrees = agrees;
    }

    /// What it was asked since the last time.
    pub(crate) fn asked(&self) -> Vec<Membership> {
        std::mem::take(&mut self.state.lock().memberships)
    }
}

impl Shards for Memory {
    async fn call(&self, shard: PartitionIndex, request: Request) -> Result<Reply, CallError<Error>> {
        if shard != PartitionIndex(0) {
            return Err(Unavailable::NotCoordinator.into());
        }
        let answered = self.ask(request).map_err(CallError::Refused)?;
        answered.await.map_err(|_| Unavailable::Superseded.into())
    }

    async fn call_each(&self, request: Request) -> Vec<Result<Reply, CallError<Error>>> {
        vec![self.call(PartitionIndex(0), request).await]
    }

    fn agree(&self, membership: Membership) -> impl Future<Output = Result<(), ErrorCode>> + Send {
        let mut state = self.state.lock();
        state.memberships.push(membership);
        std::future::ready(state.agrees)
    }

    async fn end_of(&self, _: TopicPartition) -> Option<semel_model::Offset> {
        None
    }

    fn image(&self) -> ClusterImage {
        self.image.clone()
    }
}

/// `t` with four partitions, and the offsets topic with one.
fn image() -> ClusterImage {
    let mut image = ClusterImage::new();
    for (name, count) in [("t", 4), (CoordinatorKind::Group.topic(), 1)] {
        grow_topic(&mut image, name, TopicId::from_bytes([name.len() as u8; 16]), count);
    }
    image
}

/// Of a cluster without ACLs.
pub(crate) fn authorizer() -> semel_node::access::Authorizer {
    semel_node::access::Authorizer::new(&Registry::new(), None)
}
