//! The mirrors of one broker.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use semel_broker_ops::Operations;
use semel_broker_replicas::{Partitions, membership::Membership};
use semel_env::Clock;
use semel_mirror::catalog::groups::CopyMode;
use semel_model::TopicName;
use semel_runtime::{critical, metrics::Registry};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use crate::{
    catalog::{Doomed, keep_positions},
    kafka_client::Cluster,
    metrics::Metrics,
    node::Node,
    supervisor::{self, Handle, Turns},
    worker::Worker,
};

/// Runs the mirrors that the metadata lists.
pub struct Mirrors {
    pub(crate) node: Arc<Node>,
    running: Mutex<BTreeMap<Arc<str>, Running>>,
}

struct Running {
    source: Arc<Cluster>,
    turns: Turns,
    worker: (Arc<Worker>, AbortOnDropHandle<()>),
    supervisor: Option<(Handle, AbortOnDropHandle<()>)>,
}

impl Mirrors {
    /// Nothing is copied before [`run`](Self::run).
    #[must_use]
    pub fn new(
        membership: Arc<Membership>,
        partitions: Arc<Partitions>,
        ops: Operations,
        clock: Arc<dyn Clock>,
        registry: &Registry,
    ) -> Arc<Self> {
        let node = Node {
            membership,
            partitions,
            ops,
            clock,
            metrics: Metrics::new(registry),
            channels: Default::default(),
        };
        let mirrors = Arc::new(Self { node: Arc::new(node), running: Mutex::default() });
        let node = Arc::downgrade(&mirrors.node);
        mirrors.node.ops.admin.before_deleting_copies(Box::new(move |name, topics| {
            let node = node.upgrade();
            Box::pin(async move {
                let node = node.ok_or("the broker is shutting down")?;
                let mirror = node.mirror(&name).map_err(|failure| failure.message)?;
                let topics = topics.iter().map(TopicName::as_str).collect();
                keep_positions(&node, (&name, &mirror), Doomed::Topics(&topics), CopyMode::Follow)
                    .await
                    .map(drop)
            })
        }));
        let scraped = Arc::downgrade(&mirrors);
        registry.on_scrape(move || {
            let Some(mirrors) = scraped.upgrade() else { return };
            let totals =
                |name: &str| mirrors.worker(name).map(|worker| *worker.totals.lock()).unwrap_or_default();
            mirrors.node.metrics.update(&mirrors.node.image(), totals);
        });
        mirrors
    }

    /// Follows the metadata until `stop`.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        let mut applied = self.node.membership.metadata.follow();
        applied.mark_changed();
        while let Some(Ok(())) = stop.run_until_cancelled(applied.changed()).await {
            self.follow();
        }
        self.running.lock().clear();
    }

    pub(crate) fn worker(&self, name: &str) -> Option<Arc<Worker>> {
        Some(self.running.lock().get(name)?.worker.0.clone())
    }

    pub(crate) fn supervisor(&self, name: &str) -> Option<Handle> {
        Some(self.running.lock().get(name)?.supervisor.as_ref()?.0.clone())
    }

    fn follow(&self) {
        let (node, image, mut running) = (&self.node, self.node.image(), self.running.lock());
        running.retain(|name, _| image.mirror(name).is_some());
        for (name, mirror) in image.mirrors() {
            let endpoint = node.endpoint(&mirror.spec, Some(&mirror.source_cluster_id));
            let mut one =
                running.remove(name).filter(|one| *one.source.endpoint() == endpoint).unwrap_or_else(|| {
                    let (source, worker) =
                        (Arc::new(Cluster::new(endpoint)), Arc::new(Worker::new(node.clone(), name.clone())));
                    let task = spawn("mirror worker", worker.clone().run(source.clone()));
                    let same =
                        |other: &&Running| other.source.endpoint().cluster_id == source.endpoint().cluster_id;
                    let turns =
                        running.values().find(same).map(|other| other.turns.clone()).unwrap_or_default();
                    Running { source, turns, worker: (worker, task), supervisor: None }
                });
            if image.mirror_supervisor() != Some(node.membership.id) {
                one.supervisor = None;
            } else if one.supervisor.is_none() {
                let (handle, task) =
                    supervisor::new(node.clone(), name.clone(), one.source.clone(), one.turns.clone());
                one.supervisor = Some((handle, spawn("mirror supervisor", task)));
            }
            running.insert(name.clone(), one);
        }
    }
}

fn spawn(name: &'static str, task: impl Future<Output = ()> + Send + 'static) -> AbortOnDropHandle<()> {
    AbortOnDropHandle::new(tokio::spawn(critical::task(name, Box::pin(task))))
}
