//! Gives each tiered partition that this broker leads its turns, and reports how they end.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use semel_broker_replicas::{Partition, Partitions, TierCatchUp, TierMode, TierStatus};
use semel_metadata::config::broker::TRANSACTION_MAX_TIMEOUT_MS;
use semel_model::{Offset, TopicPartition};
use semel_object_storage::tier::is_discard_unrecorded;
use semel_runtime::critical;
use tokio::{sync::mpsc, task::JoinSet, time::Instant};

use crate::{
    bucket::Trouble,
    tiering::{
        catch_up,
        downloads::Downloads,
        node::{Node, blocking},
        upload::{Proposal, Uploads},
    },
};

/// The partitions that take a step at once.
const STEPS_MAX: usize = 32;
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(10);

/// A partition's status before a step, and whether its pointer has moved.
type Outcome = (Option<TierStatus>, Result<bool, String>);

/// A tiered partition that this broker leads.
#[derive(Default)]
struct Led {
    name: String,
    /// Whether it waits for a step or takes one.
    is_busy: bool,
    is_failing: bool,
    lag_bytes: u64,
    /// Where an open transaction holds uploads back, and since when.
    blocked: Option<(Offset, Instant)>,
}

struct Worker {
    node: Arc<Node>,
    partitions: Arc<Partitions>,
    led: BTreeMap<TopicPartition, Led>,
    waiting: VecDeque<TopicPartition>,
}

pub(crate) fn run(
    node: Arc<Node>,
    partitions: Arc<Partitions>,
    downloads: Arc<Downloads>,
) -> impl Future<Output = ()> {
    let (proposals, proposed) = mpsc::channel(STEPS_MAX);
    let uploads = Arc::new(Uploads::new(node.clone(), downloads, proposals));
    let mut worker =
        Worker { node: node.clone(), partitions, led: BTreeMap::new(), waiting: VecDeque::new() };
    async move {
        let (mut steps, mut rest, mut moves) =
            (JoinSet::new(), Box::pin(node.rest(1)), Box::pin(move_pointers(&node, proposed)));
        let mut applied = node.membership.metadata.follow();
        applied.mark_changed();
        loop {
            tokio::select! {
                Ok(()) = applied.changed() => uploads.uploader.follow(&node.image()),
                () = &mut moves => return,
                () = &mut rest => {
                    rest.set(node.rest(1));
                    worker.begin_round();
                }
                Some(Ok((id, outcome))) = steps.join_next() => worker.finish(id, outcome),
            }
            while steps.len() < STEPS_MAX
                && let Some(id) = worker.waiting.pop_front()
            {
                match worker.partitions.by_id(id) {
                    Ok(partition) => drop(steps.spawn(critical::task(
                        "tiered upload",
                        Box::pin(step(uploads.clone(), worker.partitions.clone(), partition)),
                    ))),
                    Err(_) => worker.finish(id, (None, Ok(false))),
                }
            }
        }
    }
}

impl Worker {
    fn begin_round(&mut self) {
        let (Node { membership, storage, metrics, .. }, image) = (&*self.node, self.node.image());
        let mut before = std::mem::take(&mut self.led);
        for partition in self.partitions.all() {
            let id = partition.id;
            let is_tiered = partition.settings().tier.mode != TierMode::Off
                || image.recovery(id).is_some() && TierCatchUp(&partition).awaited(&image).is_some()
                || image
                    .tier(id)
                    .is_some_and(|pointer| !pointer.is_empty() || is_discard_unrecorded(pointer));
            if is_tiered && image.partition(id).is_some_and(|state| state.leader == Some(membership.id)) {
                let led =
                    before.remove(&id).unwrap_or_else(|| Led { name: partition.name(), ..Led::default() });
                self.waiting.extend((!led.is_busy).then_some(id));
                self.led.insert(id, Led { is_busy: true, ..led });
            }
        }
        for (id, led) in before {
            storage.report(Trouble::Upload, &led.name, None);
            storage.report(Trouble::OpenTransaction, &led.name, None);
            self.led.extend(led.is_busy.then_some((id, led)));
        }
        metrics.bytes.set(
            self.led.keys().filter_map(|id| image.tier(*id)).map(|pointer| pointer.bytes.cast_signed()).sum(),
        );
        metrics.upload_lag_bytes.set(self.led.values().map(|led| led.lag_bytes.cast_signed()).sum());
        metrics.failing_partitions.set(self.led.values().map(|led| i64::from(led.is_failing)).sum());
    }

    fn finish(&mut self, id: TopicPartition, (status, moved): Outcome) {
        let Some(led) = self.led.get_mut(&id) else { return };
        // Health has the reason for only one partition of each broker.
        if let (None, Err(error), false) = (&status, &moved, led.is_failing) {
            tracing::warn!(partition = led.name, error, "a tiered partition is unavailable");
        }
        (led.is_busy, led.is_failing) = (moved == Ok(true), moved.is_err());
        self.waiting.extend(led.is_busy.then_some(id));
        self.node.storage.report(Trouble::Upload, &led.name, moved.err());
        led.lag_bytes = status.as_ref().map_or(0, |status| status.due_bytes);
        let since =
            |offset| led.blocked.filter(|(before, _)| *before == offset).unwrap_or((offset, Instant::now()));
        led.blocked = status.and_then(|status| status.blocked_at).map(since);
        let longest = self.node.membership.settings.duration(TRANSACTION_MAX_TIMEOUT_MS);
        let hanging = led.blocked.filter(|(_, since)| since.elapsed() > longest);
        let why = hanging.map(|(offset, _)| {
            format!(
                "the transaction at offset {offset} has been open for longer than transaction.max.timeout.ms"
            )
        });
        self.node.storage.report(Trouble::OpenTransaction, &led.name, why);
    }
}

async fn step(
    uploads: Arc<Uploads>,
    partitions: Arc<Partitions>,
    partition: Arc<Partition>,
) -> (TopicPartition, Outcome) {
    let (node, id, looked_at) = (&uploads.node, partition.id, partition.clone());
    if let Some((epoch, pointer)) = TierCatchUp(&partition).awaited(&node.image()) {
        let name = partition.name();
        let result = match Box::pin(catch_up::replay(node, &partition, epoch, pointer)).await {
            Ok(found) => {
                blocking(move || partitions.lead_after_tier(&looked_at, epoch, &found)).await;
                Ok(false)
            }
            Err(why) => Err(format!(
                "{name} is offline until its new leader has read the recent tiered records: {why}"
            )),
        };
        return (id, (None, result));
    }
    let Some(now) = node.membership.metadata.expiry_time(node.clock.now()) else {
        return (id, (None, Ok(false)));
    };
    let (status, moved) = match blocking(move || TierStatus::of(&looked_at, now)).await {
        Ok(status) => (Some(status.clone()), uploads.step(&partition, &status, now).await),
        Err(failure) => (None, Err(failure.message)),
    };
    (id, (status, if partition.leadership().is_ok() { moved } else { Ok(false) }))
}

/// Takes the moves that are ready to the controller in one request.
async fn move_pointers(node: &Node, mut proposed: mpsc::Receiver<Proposal>) {
    let mut ready = Vec::new();
    while proposed.recv_many(&mut ready, STEPS_MAX).await > 0 {
        let (changes, answers): (Vec<_>, Vec<_>) = ready.drain(..).unzip();
        let result = node.membership.change_tiers(changes, CONTROLLER_TIMEOUT).await;
        for (at, answer) in answers.into_iter().enumerate() {
            let accepted = result.as_ref().map(|accepted| accepted.get(at) == Some(&true));
            let _ = answer.send(
                accepted.map_err(|error| format!("the controller has not recorded the upload: {error}")),
            );
        }
    }
}
