//! How a role's effects are performed: the part of a kind of coordinator that talks to others.

use futures::future::BoxFuture;
use semel_metadata::ClusterImage;
use semel_model::{CoordinatorEpoch, PartitionIndex};
use semel_node::controller_client::Proofs;
use semel_rsm::shard::{Effect, Request, Role};
use tokio::sync::watch;

use crate::runtime::{membership, nodes::Nodes};

/// The lease under which a shard is held just now, and what the cluster looks like.
#[derive(Clone, Debug)]
pub struct Tenure {
    /// The partition of the internal topic.
    pub shard: PartitionIndex,
    /// The coordinator epoch of the markers written under it.
    pub lease_epoch: CoordinatorEpoch,
    /// The newest metadata.
    pub image: ClusterImage,
    /// Connections to brokers and other coordinators.
    pub nodes: Nodes,
    pub(crate) images: watch::Receiver<ClusterImage>,
    pub(crate) proofs: Proofs,
}

impl Tenure {
    /// The metadata with everything that the controllers have committed by now, which [`image`](Self::image) may lack. Waits as
    /// long as no controller leads.
    pub async fn committed_image(&self) -> ClusterImage {
        membership::proven(self.proofs.clone(), self.images.clone()).await;
        self.images.borrow().clone()
    }

    /// Ends when the metadata has changed so that `is_so` holds.
    pub async fn until(&self, is_so: &(dyn Fn(&ClusterImage) -> bool + Sync)) {
        if self
            .images
            .clone()
            .wait_for(|image| image.index() > self.image.index() && is_so(image))
            .await
            .is_err()
        {
            std::future::pending().await
        }
    }
}

/// Does what committed state calls for, outside the shard's loop.
pub trait Perform<R: Role>: Send + Sync + 'static {
    /// Each result is one more request, whose reply is dropped. What is still owed when they are committed is performed again
    /// after a pause, so a failure needs no retry of its own; no effect is in two calls at a time. Must end within a bounded
    /// time; dropped if the shard is lost.
    fn perform(&self, tenure: Tenure, effects: Vec<Effect<R>>) -> BoxFuture<'static, Vec<Request<R>>>;
}

/// For a role whose state calls for nothing outside.
#[derive(Clone, Copy, Debug, Default)]
pub struct NothingOwed;

impl<R: Role> Perform<R> for NothingOwed {
    fn perform(&self, _: Tenure, _: Vec<Effect<R>>) -> BoxFuture<'static, Vec<Request<R>>> {
        Box::pin(async { Vec::new() })
    }
}
