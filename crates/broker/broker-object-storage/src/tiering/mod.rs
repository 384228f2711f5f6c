//! Internal to Semel.
//! [`semel_object_storage::tier`], hosted: leaders upload and expire ([`upload`]), readers go through a [`cache`], and one broker [`sweep`]s.
//!
//! Invariant: nothing waits for the object store under a partition's lock, or on a thread that requests share.

mod cache;
mod catch_up;
mod downloads;
mod metrics;
mod node;
mod reads;
mod sweep;
mod upload;
mod worker;

use std::{collections::BTreeSet, sync::Arc};

use semel_broker_replicas::{Partitions, membership::Membership};
use semel_env::Clock;
use semel_model::TopicId;
use semel_runtime::metrics::Registry;
use tokio_util::sync::CancellationToken;

use crate::{
    bucket::ObjectStorage,
    tiering::{downloads::Downloads, metrics::Metrics, node::Node},
};

/// Lets `partitions` read from the object store. The future does the rest until `stop`.
pub fn start(
    membership: Arc<Membership>,
    partitions: Arc<Partitions>,
    storage: Arc<ObjectStorage>,
    clock: Arc<dyn Clock>,
    registry: &Registry,
    stop: CancellationToken,
) -> impl Future<Output = ()> + Send + use<> {
    let node =
        Arc::new(Node { membership, storage, clock, metrics: Metrics::new(registry), stop: stop.clone() });
    let downloads = Downloads::new(node.clone());
    partitions.metrics().tiered.get_or_init(|| Arc::new(reads::Reads(downloads.clone())));
    let uploads = worker::run(node.clone(), partitions, downloads.clone());
    semel_runtime::boxed(async move {
        stop.run_until_cancelled(futures::future::join3(uploads, downloads.tend(), sweep::run(&node))).await;
    })
}

/// The topics that have objects in the store.
///
/// Errors: it cannot be listed.
pub async fn stored_topics(storage: &ObjectStorage) -> Result<BTreeSet<TopicId>, String> {
    sweep::topics_in(&storage.bucket()?).await
}
