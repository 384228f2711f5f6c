//! The broker's copy of the cluster's metadata: read without a lock, replaced whole by the one task that follows the
//! controllers.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use arc_swap::ArcSwap;
use semel_metadata::ClusterImage;
use semel_model::{MetadataIndex, Timestamp};
use tokio::{sync::watch, time::Instant};

use crate::membership::controller_clock::ControllerClock;

/// The newest image this broker has applied.
pub struct MetadataCache {
    image: ArcSwap<ClusterImage>,
    applied: watch::Sender<MetadataIndex>,
    has_quotas: AtomicBool,
    pub(crate) clock: ControllerClock,
}

impl MetadataCache {
    pub(crate) fn new() -> Self {
        let image = ClusterImage::new();
        let (applied, _) = watch::channel(image.index());
        Self {
            image: ArcSwap::from_pointee(image),
            applied,
            has_quotas: AtomicBool::new(false),
            clock: ControllerClock::default(),
        }
    }

    /// The image of this moment. It doesn't change while the caller holds it.
    pub fn image(&self) -> Arc<ClusterImage> {
        self.image.load_full()
    }

    /// Whether the image has any quota. Each request asks that several times, and this is cheaper than taking the image.
    pub fn has_quotas(&self) -> bool {
        self.has_quotas.load(Ordering::Acquire)
    }

    /// The time by which records expire: the broker's `own`, or the controller's if that is much earlier. `None` before the first heartbeat.
    pub fn expiry_time(&self, own: Timestamp) -> Option<Timestamp> {
        self.clock.confirm(own, Instant::now())
    }

    /// Publishes an image whose consequences (opened and removed logs, new roles) are already in force here.
    pub fn publish(&self, image: ClusterImage) {
        let index = image.index();
        self.has_quotas.store(image.quotas().next().is_some(), Ordering::Release);
        self.image.store(Arc::new(image));
        self.applied.send_replace(index);
    }

    /// The index of the published image, as it moves.
    pub fn follow(&self) -> watch::Receiver<MetadataIndex> {
        self.applied.subscribe()
    }

    /// Waits until `index` is applied here, so that a client that made a change sees it at the next request. Gives up
    /// after `within`: the change is made all the same.
    pub async fn wait_for(&self, index: MetadataIndex, within: Duration) {
        let mut applied = self.applied.subscribe();
        // The sender lives in self: only the time-out can end this early.
        let _ = tokio::time::timeout(within, applied.wait_for(|now| *now >= index)).await;
    }
}
