//! The one task that does what a producer's core says.

use std::{
    collections::{BTreeMap, BTreeSet},
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use semel_client_core::producer::{
    Acknowledged, Failure, LaneId, LinkId, Output, Packed, Reason, Request, Settled,
};
use semel_model::PartitionIndex;
use semel_proto::v1::{self, produce_request::Payload};
use tokio::{sync::mpsc, task::JoinHandle};

use super::{
    Acks, Delivery, Inner,
    inner::GONE,
    keeper::{self, Lost},
    link,
    receipt::Verdicts,
    undelivered::trouble,
};
use crate::Error;

struct Sender {
    inner: Arc<Inner>,
    links: BTreeMap<LinkId, Link>,
    /// Where failed records go that somebody keeps.
    lost: Option<mpsc::UnboundedSender<Lost>>,
    topics_seen: Duration,
    /// Of the requests that are about to be sent, those that require idempotency keys.
    keyed: BTreeSet<u64>,
}

struct Link {
    requests: mpsc::Sender<v1::ProduceStreamRequest>,
    task: JoinHandle<()>,
}

/// Runs until no handle is left and everything they sent is decided.
pub(super) async fn run(inner: Arc<Inner>) {
    // Bounded by the buffer: failed records keep their room until they are kept elsewhere.
    let lost = inner.config.keeps_failures().then(|| {
        let (lost, inbox) = mpsc::unbounded_channel();
        tokio::spawn(keeper::run(inbox));
        lost
    });
    let topics_seen = inner.now();
    let mut sender = Sender { inner, links: BTreeMap::new(), lost, topics_seen, keyed: BTreeSet::new() };
    let mut outputs = Vec::new();
    loop {
        let now = sender.inner.now();
        let finishing = sender.inner.finishing.load(Ordering::Acquire);
        let (deadline, oldest, idle) = sender.look(now, finishing, &mut outputs);
        let packed: Vec<Packed> = outputs.drain(..).filter_map(|output| sender.obey(now, output)).collect();
        let told = |last: &mut u64| std::mem::replace(last, oldest) != oldest;
        sender.inner.oldest.send_if_modified(told);
        if !packed.is_empty() {
            let mut state = sender.inner.state();
            packed.into_iter().for_each(|packed| state.core.packed(packed));
            continue;
        }
        if finishing && idle && *sender.inner.keeping.borrow() == 0 {
            return;
        }
        sender.refresh(now);
        let sleep = async {
            match deadline {
                Some(then) => tokio::time::sleep(then.saturating_sub(now)).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            () = sender.inner.wake.notified() => {}
            () = sleep => {}
        }
    }
}

impl Sender {
    /// Takes what the core wants done now. Also when to look again at the latest, the oldest batch without a verdict
    /// once `outputs` is obeyed, and whether that is none.
    fn look(
        &mut self,
        now: Duration,
        finishing: bool,
        outputs: &mut Vec<Output<Arc<Verdicts>>>,
    ) -> (Option<Duration>, u64, bool) {
        let mut state = self.inner.state();
        let core = &mut state.core;
        let next = if finishing { Some(core.flush()) } else { None };
        while let Some(output) = core.poll(now) {
            if let Output::Settled(Settled { outcome: Err(failure), size, .. }) = &output
                && self.kept(failure)
            {
                core.hold(*size);
            }
            if let Output::Send(request) = &output
                && core.requires_keys(request)
            {
                self.keyed.insert(request.number);
            }
            outputs.push(output);
        }
        let oldest = core.oldest_undecided();
        (core.deadline(), oldest, next.is_some_and(|next| oldest >= next))
    }

    /// Whether somebody takes care of records that failed like this.
    fn kept(&self, failure: &Failure) -> bool {
        self.lost.is_some()
            && match failure.reason {
                Reason::Aborted => false,
                // There is no time for more than the file.
                Reason::Closed => self.inner.config.failure_log.is_some(),
                Reason::Refused | Reason::RetriesExhausted | Reason::TimedOut | Reason::Unreachable => true,
            }
    }

    fn obey(&mut self, now: Duration, output: Output<Arc<Verdicts>>) -> Option<Packed> {
        match output {
            Output::Pack(pack) => return Some(pack.run()),
            Output::Locate { lane, topic, partition, stale } => self.locate(lane, topic, partition, stale),
            Output::Identify { lane } => {
                let inner = Arc::clone(&self.inner);
                tokio::spawn(async move {
                    let identity = inner.cluster.init_producer().await.map_err(trouble);
                    inner.state().core.identified(inner.now(), lane, identity);
                    inner.wake.notify_one();
                });
            }
            Output::Send(request) => self.send(now, request),
            Output::HangUp { link } => {
                self.links.remove(&link);
            }
            Output::Settled(settled) => self.settled(now, settled),
        }
        None
    }

    fn locate(&self, lane: LaneId, topic: Arc<str>, partition: PartitionIndex, stale: u64) {
        let inner = Arc::clone(&self.inner);
        tokio::spawn(async move {
            let found = inner.cluster.route(&topic, partition, stale).await;
            if let Some(view) = inner.cluster.topic_cached(&topic) {
                inner.learn(&view);
            }
            let found = found.map(|route| (route.address.into(), route.version)).map_err(trouble);
            inner.state().core.located(inner.now(), lane, found);
            inner.wake.notify_one();
        });
    }

    fn send(&mut self, now: Duration, request: Request) {
        let Request { number, link: id, address, topic, partition, batch } = request;
        let require_idempotency_keys = self.keyed.remove(&number);
        let batch = match require_idempotency_keys.then(|| self.inner.hashed_among(&topic)) {
            Some(Some(partitions)) => semel_client_core::producer::mark_hashed(batch, partitions),
            _ => batch,
        };
        if !self.links.contains_key(&id) {
            let client = match self.inner.cluster.log_client(&address) {
                Ok(client) => client,
                Err(failed) => {
                    self.inner.state().core.lost(now, id, trouble(failed));
                    self.inner.wake.notify_one();
                    return;
                }
            };
            // The core keeps fewer requests than that underway on a link.
            let (requests, outbox) = mpsc::channel(self.inner.core_config.link_requests_max + 1);
            let task = tokio::spawn(link::run(Arc::clone(&self.inner), id, address, client, outbox));
            self.links.retain(|_, link| !link.task.is_finished());
            self.links.insert(id, Link { requests, task });
        }
        let acks = match self.inner.config.acks {
            Acks::All => v1::Acks::All,
            Acks::Leader => v1::Acks::Leader,
        };
        let timeout = self.inner.core_config.request_timeout.as_millis();
        let request = v1::ProduceStreamRequest {
            number,
            request: Some(v1::ProduceRequest {
                topic: topic.to_string(),
                partition: partition.get(),
                payload: Some(Payload::Batch(batch)),
                acks: acks.into(),
                compression: v1::Compression::Unspecified.into(),
                idempotence: None,
                timeout_ms: i32::try_from(timeout).unwrap_or(i32::MAX),
                transactional_id: self.inner.transactional_id.clone(),
                expected_offset: None,
                require_idempotency_keys,
            }),
        };
        if let Some(link) = self.links.get(&id) {
            // It fails when the link's task has ended, which tells the core itself.
            let _ = link.requests.try_send(request);
        }
    }

    fn settled(&self, now: Duration, settled: Settled<Arc<Verdicts>>) {
        let Settled { token: verdicts, first, count, size, outcome, records } = settled;
        let outcome: Result<Acknowledged, Error> = match outcome {
            Ok(acknowledged) => Ok(acknowledged),
            Err(failure) => {
                let kept = self.kept(&failure);
                let error = super::Undelivered::new(self.inner.config.delivery_timeout, failure);
                if let (true, Some(lost)) = (kept, &self.lost) {
                    self.inner.keeping.send_modify(|keeping| *keeping += 1);
                    // The keeper lives as long as this task.
                    let inner = Arc::clone(&self.inner);
                    let _ = lost.send(Lost {
                        inner,
                        verdicts,
                        first,
                        count,
                        size,
                        error,
                        records,
                        is_told: false,
                    });
                    return;
                }
                Err(Arc::new(error).into())
            }
        };
        tell(&self.inner, now, &verdicts, first, count, size, outcome);
        self.inner.room.notify_one();
    }

    /// Looks topics up again now and then, so that new partitions are found.
    fn refresh(&mut self, now: Duration) {
        if now < self.topics_seen + self.inner.cluster.config().metadata_max_age {
            return;
        }
        self.topics_seen = now;
        let inner = Arc::clone(&self.inner);
        tokio::spawn(async move {
            for view in inner.topics() {
                // Whoever sends there learns of an error.
                let _ = inner.cluster.route(&view.name, PartitionIndex(0), view.version).await;
                if let Some(view) = inner.cluster.topic_cached(&view.name) {
                    inner.learn(&view);
                }
            }
        });
    }
}

/// Gives some records their verdict.
pub(super) fn tell(
    inner: &Inner,
    now: Duration,
    verdicts: &Verdicts,
    first: u32,
    count: u32,
    size: usize,
    outcome: Result<Acknowledged, Error>,
) {
    let delivery = Delivery {
        topic: &verdicts.topic,
        partition: verdicts.partition,
        count,
        outcome: &outcome,
        took: now.saturating_sub(verdicts.opened_at),
    };
    inner.metrics.delivered(&delivery, size);
    for interceptor in &inner.config.interceptors {
        let tell = |delivery: Delivery<'_>| guarded("an interceptor", || interceptor.on_delivery(&delivery));
        match outcome {
            Ok(whole) => {
                for (count, run) in verdicts.runs(first, count, whole) {
                    tell(Delivery { count, outcome: &Ok(run), ..delivery });
                }
            }
            Err(_) => tell(delivery),
        }
    }
    verdicts.decide(first, count, outcome);
}

/// Runs the caller's own code in our task, which goes on whatever that does.
pub(super) fn guarded(whose: &str, run: impl FnOnce()) {
    // It has nothing of ours that a panic could leave half done.
    if catch_unwind(AssertUnwindSafe(run)).is_err() {
        tracing::error!("{whose} panicked; the producer continues");
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Whoever still waits when the runtime ends is told so, and what was to be kept is.
impl Drop for Sender {
    fn drop(&mut self) {
        let mut left = Vec::new();
        let end = {
            let mut state = self.inner.state();
            state.closed = true;
            state.core.abort(Reason::Closed);
            let now = self.inner.now();
            while let Some(output) = state.core.poll(now) {
                match output {
                    Output::Pack(pack) => state.core.packed(pack.run()),
                    Output::Settled(settled) => left.push(settled),
                    _ => {}
                }
            }
            state.core.flush()
        };
        let is_done = left.is_empty() && *self.inner.keeping.borrow() == 0;
        for Settled { token, first, count, outcome, records, .. } in left {
            let outcome = outcome.map_err(|failure| {
                let is_kept = self.kept(&failure);
                let mut error = super::Undelivered::new(self.inner.config.delivery_timeout, failure);
                if is_kept {
                    keeper::keep_now(&self.inner, &mut error, records.as_ref());
                }
                Arc::new(error).into()
            });
            token.decide(first, count, outcome);
        }
        self.inner.oldest.send_replace(if is_done { end } else { GONE });
    }
}
