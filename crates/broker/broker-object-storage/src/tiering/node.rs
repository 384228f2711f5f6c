//! What all parts share.

use std::{sync::Arc, time::Duration};

use semel_broker_replicas::membership::Membership;
use semel_env::Clock;
use semel_metadata::{ClusterImage, config::broker::REMOTE_LOG_MANAGER_TASK_INTERVAL_MS};
use semel_model::TopicPartition;
use semel_object_storage::tier::Entry;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::{
    bucket::{Bucket, ObjectStorage},
    tiering::metrics::Metrics,
};

pub(crate) struct Node {
    pub(crate) membership: Arc<Membership>,
    pub(crate) storage: Arc<ObjectStorage>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) metrics: Metrics,
    pub(crate) stop: CancellationToken,
}

impl Node {
    pub(crate) fn image(&self) -> Arc<ClusterImage> {
        self.membership.metadata.image()
    }

    /// Sleeps for so many times `remote.log.manager.task.interval.ms`, which may change meanwhile.
    pub(crate) async fn rest(&self, intervals: u32) {
        let began = Instant::now();
        let interval = || self.membership.settings.duration(REMOTE_LOG_MANAGER_TASK_INTERVAL_MS);
        while let Some(left) = interval().saturating_mul(intervals).checked_sub(began.elapsed()) {
            tokio::time::sleep(left.min(Duration::from_secs(5))).await;
        }
    }
}

/// Runs `work` where it may wait for a disk.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work).await.map_err(tokio::task::JoinError::try_into_panic) {
        Ok(result) => result,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime is shutting down.
        Err(Err(_)) => std::future::pending().await,
    }
}

/// All objects of a partition, listed or not.
pub(crate) async fn stored(bucket: &Bucket, id: TopicPartition) -> Result<Vec<Entry>, String> {
    let found =
        bucket.list(&semel_object_storage::tier::directory(id)).await.map_err(|error| error.to_string())?;
    Ok(blocking(move || found.iter().filter_map(|object| Entry::parse(&object.key)).collect()).await)
}
