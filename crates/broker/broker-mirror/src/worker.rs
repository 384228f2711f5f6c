//! One mirror in one broker: keeps a lane for each partition that the broker leads, and a link to each of their leaders in the source.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use semel_broker_replicas::MirroredLog;
use semel_env::blocking;
use semel_kafka_wire::ErrorCode;
use semel_metadata::{
    ClusterImage,
    mirror::{Mirror, Phase},
};
use semel_mirror::{Fault, Job, Report};
use semel_model::{TopicId, TopicPartition};
use semel_runtime::critical;
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};
use tokio_util::task::AbortOnDropHandle;

use crate::{
    kafka_client::{Cluster, Metadata, Target},
    lane::Lane,
    link::{self, Key, Shared},
    metrics::Totals,
    node::Node,
    reports::backlog,
};

/// The least and the most time between two looks at the source's leaders.
const REFRESH: std::ops::Range<Duration> = Duration::from_millis(200)..Duration::from_secs(2);

pub(crate) struct Worker {
    shared: Arc<Shared>,
    lanes: Mutex<BTreeMap<TopicPartition, Arc<Lane>>>,
    pub(crate) totals: Mutex<Totals>,
}

impl Worker {
    pub(crate) fn new(node: Arc<Node>, name: Arc<str>) -> Self {
        let throttled = Mutex::new((0, Instant::now()));
        let shared = Shared { node, name, assigned: Mutex::default(), failed: Notify::new(), throttled };
        Self { shared: Arc::new(shared), lanes: Mutex::default(), totals: Mutex::default() }
    }

    /// Blocks.
    pub(crate) fn reports(&self) -> Vec<(TopicPartition, Report)> {
        let (lanes, clock) = (self.lanes.lock().clone(), &self.shared.node.clock);
        lanes.into_iter().filter_map(|(id, lane)| Some((id, lane.report(clock.monotonic())?))).collect()
    }

    /// Runs until it is dropped.
    pub(crate) async fn run(self: Arc<Self>, source: Arc<Cluster>) {
        let Shared { node, name, failed, assigned, .. } = &*self.shared;
        let (mut links, mut applied) = (BTreeMap::new(), node.membership.metadata.follow());
        loop {
            applied.borrow_and_update();
            let image = node.image();
            if let Some(mirror) = image.mirror(name) {
                let mut lanes = blocking(|| self.follow(&image, mirror));
                lanes
                    .retain(|lane| !lane.is_stopped && !mirror.spec.paused && mirror.phase != Phase::Forcing);
                self.stop_diverged(mirror, &lanes).await;
                let names = Vec::from_iter(
                    lanes.iter().map(|lane| lane.partition.topic.to_string()).collect::<BTreeSet<_>>(),
                );
                if !names.is_empty() {
                    tokio::select! {
                        metadata = source.metadata(Some(&names)) => {
                            blocking(|| self.route(&image, &lanes, &metadata.map_err(|error| error.to_string())));
                        }
                        () = node.revised(name, mirror.revision) => continue,
                    }
                }
                let by_link = blocking(|| assign(&lanes));
                links.retain(|key, _| by_link.contains_key(key));
                let keys: Vec<_> = by_link.keys().copied().collect();
                *assigned.lock() = by_link;
                for key in keys {
                    let link =
                        || critical::task("mirror link", link::run(self.shared.clone(), source.clone(), key));
                    links.entry(key).or_insert_with(|| AbortOnDropHandle::new(tokio::spawn(link())));
                }
            }
            sleep(REFRESH.start).await;
            tokio::select! {
                _ = applied.changed() => {}
                () = failed.notified() => {}
                () = sleep(REFRESH.end - REFRESH.start) => {}
            }
        }
    }

    /// Makes the lanes what the metadata says, and returns them. Blocks.
    fn follow(&self, image: &ClusterImage, mirror: &Mirror) -> Vec<Arc<Lane>> {
        let Shared { node, name, .. } = &*self.shared;
        let (known, mut lanes, mut totals) = (self.lanes.lock().clone(), BTreeMap::new(), Totals::default());
        let copies = !matches!(mirror.phase, Phase::Promoted | Phase::RolledBack);
        for (topic, mirrored) in image.topics_of_mirror(name).filter(|_| copies) {
            for (id, state) in topic.iter().filter(|(_, state)| state.leader == Some(node.membership.id)) {
                let Ok(partition) = node.partitions.by_id(id) else { continue };
                let is_current = |lane: &&Arc<Lane>| {
                    Arc::ptr_eq(&lane.partition, &partition)
                        && lane.leader_epoch == state.leader_epoch
                        && lane.is_stopped == mirrored.stopped.is_some()
                };
                let current = known.get(&id).filter(is_current).cloned();
                lanes.extend(
                    current
                        .or_else(|| Lane::new(partition, state.leader_epoch, mirrored).map(Arc::new))
                        .map(|lane| (id, lane)),
                );
            }
        }
        for (lane, report) in
            lanes.values().filter_map(|lane| Some((lane, lane.report(node.clock.monotonic())?)))
        {
            let (lag, uncompared) = backlog(&report, lane.is_back);
            totals.lag += lag.unwrap_or(0);
            totals.unknown_lag += i64::from(lag.is_none());
            totals.uncompared += uncompared;
            totals.failing += i64::from(report.error.is_some());
            if mirror.phase == Phase::Forcing
                && let Err(error) = MirroredLog(&lane.partition).append(
                    (lane.leader_epoch, Phase::Forcing),
                    &report.local.abort_markers(node.clock.now()),
                )
            {
                tracing::warn!(partition = lane.partition.name(), %error, "cannot abort open transactions for a forced cutover");
            }
        }
        *self.totals.lock() = totals;
        self.lanes.lock().clone_from(&lanes);
        lanes.into_values().collect()
    }

    /// Tells each lane its leader in the source. If the source does not answer, those that have one keep it. Blocks.
    fn route(&self, image: &ClusterImage, lanes: &[Arc<Lane>], metadata: &Result<Metadata, String>) {
        for lane in lanes {
            let mut state = lane.state.lock();
            let found = match metadata {
                Ok(metadata) => target(image, lane, metadata),
                Err(why) => state.target.clone().ok_or_else(|| why.clone()),
            };
            if let Ok(Target { leader_epoch, .. }) = found {
                state.core.set_source_epoch(leader_epoch);
            }
            state.target = found.as_ref().ok().cloned();
            if let Err(why) = found {
                state.route = None;
                state.core.failed(Job::Copy, Fault::Retry(why), self.shared.node.clock.monotonic());
            }
        }
    }

    /// One topic at a time, because each stop is a new revision.
    async fn stop_diverged(&self, mirror: &Mirror, lanes: &[Arc<Lane>]) {
        let Shared { node, name, .. } = &*self.shared;
        let diverged = blocking(|| {
            lanes.iter().find_map(|lane| Some((lane, lane.state.lock().core.diverged()?.to_owned())))
        });
        if let Some((lane, reason)) = diverged {
            node.stop_topic(name, mirror, (lane.partition.id, lane.leader_epoch), reason).await;
        }
    }
}

fn target(image: &ClusterImage, lane: &Lane, metadata: &Metadata) -> Result<Target, String> {
    let (id, topic) = (lane.partition.id, metadata.topics.get(lane.partition.topic.as_str()));
    let topic = topic.ok_or("the source does not have the topic")?;
    if topic.error != ErrorCode::None {
        return Err(format!("the source answers {}", topic.error.name()));
    }
    if image
        .mirrored(id.topic)
        .is_none_or(|mirrored| ![topic.id, TopicId::ZERO].contains(&mirrored.source_id))
    {
        return Err("the source's topic has another id".to_owned());
    }
    let target =
        topic.partitions.get(id.partition.0 as usize).ok_or("the source does not have the partition")?;
    if target.leader < 0 {
        Err("the partition has no leader in the source".to_owned())
    } else {
        Ok(target.clone())
    }
}

fn assign(lanes: &[Arc<Lane>]) -> BTreeMap<Key, Vec<Arc<Lane>>> {
    let mut by_link = BTreeMap::<_, Vec<_>>::new();
    for lane in lanes {
        let Some(broker) = lane.state.lock().target.as_ref().map(|target| target.leader) else { continue };
        let TopicPartition { topic, partition } = lane.partition.id;
        let is_odd = (i32::from(topic.to_bytes()[15]) ^ partition.0).count_ones() % 2 == 1;
        for (job, is_odd) in [(Job::Copy, is_odd), (Job::Compare, false)] {
            by_link.entry(Key { broker, job, is_back: lane.is_back, is_odd }).or_default().push(lane.clone());
        }
    }
    by_link
}
