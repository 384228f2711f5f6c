//! Async tasks beside one cluster, for shells that are a sequence of calls. They are polled in a fixed order between two ticks.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    future::poll_fn,
    pin::{Pin, pin},
    task::{Context, Poll, Waker},
    time::Duration,
};

use semel_metadata::ClusterImage;

use crate::{
    bucket::{BucketRequest, BucketResponse},
    cluster::Cluster,
    message::Message,
    world::{Machine, NodeId, StreamId, World},
};

const TICK: Duration = Duration::from_millis(2);

pub(crate) type Task<'a> = Pin<Box<dyn Future<Output = ()> + 'a>>;

/// A cluster that tasks share.
pub(crate) struct SharedCluster(RefCell<Cluster>);

/// A stream whose responses go to a task. Dropping it closes it.
pub(crate) struct Connection<'a> {
    cluster: &'a SharedCluster,
    from: NodeId,
    stream: StreamId,
}

impl SharedCluster {
    /// Adds the machine of the gateway and the bucket.
    pub(crate) fn new(mut cluster: Cluster) -> Self {
        cluster.world.machines.push(Machine { is_up: true, ..Machine::default() });
        Self(RefCell::new(cluster))
    }

    /// Runs until one of `tasks` ends, or a promise is broken. Each life of a broker has a task too, which pauses and dies with it.
    pub(crate) fn run<'a>(&self, mut tasks: Vec<Task<'a>>, of_broker: impl Fn(usize) -> Task<'a>) {
        let mut context = Context::from_waker(Waker::noop());
        let mut brokers: BTreeMap<usize, (u32, Task<'a>)> = BTreeMap::new();
        while self.world(|world| world.truth.violation().is_none())
            && tasks.iter_mut().all(|task| task.as_mut().poll(&mut context).is_pending())
        {
            self.with(|cluster| cluster.run_until(cluster.world.now + TICK));
            for at in 0..self.with(|cluster| cluster.brokers.len()) {
                let machine = self.with(|cluster| cluster.world.machines[cluster.brokers[at].me.at()]);
                if brokers.get(&at).is_some_and(|(life, _)| *life != machine.life) {
                    brokers.remove(&at);
                }
                if machine.is_up && machine.paused_until <= self.now() {
                    let (_, task) = brokers.entry(at).or_insert_with(|| (machine.life, of_broker(at)));
                    assert!(task.as_mut().poll(&mut context).is_pending(), "a broker's task has ended");
                }
            }
        }
    }

    pub(crate) fn with<T>(&self, act: impl FnOnce(&mut Cluster) -> T) -> T {
        act(&mut self.0.borrow_mut())
    }

    pub(crate) fn world<T>(&self, act: impl FnOnce(&mut World) -> T) -> T {
        act(&mut self.0.borrow_mut().world)
    }

    pub(crate) fn now(&self) -> Duration {
        self.0.borrow().world.now
    }

    pub(crate) async fn until<T>(&self, mut ready: impl FnMut(&mut Cluster) -> Option<T>) -> T {
        poll_fn(|_| self.with(&mut ready).map_or(Poll::Pending, Poll::Ready)).await
    }

    pub(crate) async fn sleep(&self, span: Duration) {
        let end = self.now() + span;
        self.until(|cluster| (cluster.world.now >= end).then_some(())).await;
    }

    pub(crate) async fn timeout<T>(
        &self,
        span: Duration,
        work: impl Future<Output = Result<T, String>>,
    ) -> Result<T, String> {
        let (deadline, mut work) = (self.now() + span, pin!(work));
        poll_fn(|context| match work.as_mut().poll(context) {
            Poll::Pending if self.now() >= deadline => Poll::Ready(Err("timed out".to_owned())),
            polled => polled,
        })
        .await
    }

    /// Takes as long as a message does, so that the task can go on at `to`.
    pub(crate) async fn travel(&self, from: NodeId, to: NodeId) -> Result<(), String> {
        self.sleep(self.world(|world| world.latency(from, to))).await;
        self.until(|Cluster { world, .. }| {
            let machine = world.machines[to.at()];
            let result = if machine.is_up { Ok(()) } else { Err(format!("{to} is down")) };
            (!world.is_blocked(from, to) && machine.paused_until <= world.now).then_some(result)
        })
        .await
    }

    /// Sends requests over a new stream.
    pub(crate) fn send(&self, from: NodeId, to: NodeId, requests: Vec<Message>) -> Connection<'_> {
        self.with(|cluster| {
            let stream = cluster.world.open(from, to);
            cluster.inbox.insert(stream, Vec::new());
            requests.into_iter().for_each(|request| cluster.world.send(from, stream, request));
            Connection { cluster: self, from, stream }
        })
    }

    /// Gives a broker a request from its own process, at once. The response goes to the gateway.
    pub(crate) fn deliver(&self, broker: usize, request: Message) -> Connection<'_> {
        let connection =
            self.send(self.gateway(), self.with(|cluster| cluster.brokers[broker].me), Vec::new());
        self.with(|Cluster { brokers, world, .. }| {
            brokers[broker].receive(connection.stream, request, world)
        });
        connection
    }

    pub(crate) fn gateway(&self) -> NodeId {
        self.world(|world| NodeId(world.settings.nodes() as u8))
    }

    pub(crate) async fn bucket(&self, from: NodeId, request: BucketRequest) -> BucketResponse {
        let call = self.world(|world| world.call_bucket(from, request));
        self.until(|cluster| cluster.world.bucket_response(call)).await
    }

    /// For a broker's own task: its metadata after a read index.
    pub(crate) async fn read_index(&self, broker: usize) -> ClusterImage {
        let request =
            self.until(|cluster| cluster.brokers[broker].request_read_index(&mut cluster.world)).await;
        self.until(|cluster| cluster.brokers[broker].image_after(request).cloned()).await
    }
}

impl Connection<'_> {
    /// [`Message::End`] if the stream has broken.
    pub(crate) async fn receive(&self) -> Message {
        let next = |cluster: &mut Cluster| {
            Some(cluster.inbox.get_mut(&self.stream).filter(|all| !all.is_empty())?.remove(0))
        };
        self.cluster.until(next).await
    }
}

impl Drop for Connection<'_> {
    fn drop(&mut self) {
        self.cluster.with(|cluster| {
            cluster.inbox.remove(&self.stream);
            cluster.world.close(self.from, self.stream);
        });
    }
}

pub(crate) async fn join_all(mut tasks: Vec<Task<'_>>) {
    poll_fn(|context| {
        tasks.retain_mut(|task| task.as_mut().poll(context).is_pending());
        if tasks.is_empty() { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}

/// Runs all at once until one fails. The results are in the order in which they came.
pub(crate) async fn try_join_all<T>(
    all: impl IntoIterator<Item = impl Future<Output = Result<T, String>>>,
) -> Result<Vec<T>, String> {
    let (mut pending, mut results): (Vec<_>, Vec<_>) = (all.into_iter().map(Box::pin).collect(), Vec::new());
    poll_fn(|context| {
        pending.retain_mut(|one| one.as_mut().poll(context).map(|result| results.push(result)).is_pending());
        if pending.is_empty() || results.iter().any(Result::is_err) { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
    results.into_iter().collect()
}
