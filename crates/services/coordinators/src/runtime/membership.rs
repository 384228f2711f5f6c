//! A coordinator's signs of life, and what it says of the shards that move.

use std::{collections::BTreeMap, ops::ControlFlow, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use semel_metadata::{ClusterImage, CoordinatorId, CoordinatorKind};
use semel_model::{ControllerEpoch, MetadataIndex, PartitionIndex};
use semel_node::controller_client::{Client, ControllerClient, Life, Proofs, Prover, RECONNECT_PAUSE, live};
use semel_proto::{
    internal::v1::{
        CoordinatorKind as KindNumber, CoordinatorSessionRequest, CoordinatorSessionResponse,
        coordinator_session_request::Shard as Said,
    },
    metadata::coordinator_id_bytes,
    v1::ErrorCode,
    version::own_build,
};
use semel_rsm::shard::Standing;
use semel_runtime::health::Reporter;
use tokio::{sync::watch, time::Instant};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Response, Status, Streaming};

/// How often a coordinator speaks when it has nothing to say.
const INTERVAL: Duration = Duration::from_secs(2);
/// How long no controller may answer before this coordinator says that it isn't ready.
const SILENCE: Duration = Duration::from_secs(5);

/// What is said of each shard, where anything is.
pub(crate) type Standings = BTreeMap<PartitionIndex, Standing>;

/// What a coordinator wants of the controllers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wish {
    Serve,
    Leave,
}

/// A coordinator as its signs of life tell of it.
pub(crate) struct Membership {
    pub(crate) kind: CoordinatorKind,
    pub(crate) id: CoordinatorId,
    pub(crate) grpc_address: String,
    /// The cluster-wide settings in its file.
    pub(crate) settings: BTreeMap<String, String>,
    pub(crate) standings: watch::Receiver<Arc<Standings>>,
    pub(crate) wish: watch::Receiver<Wish>,
    pub(crate) image: watch::Receiver<ClusterImage>,
    /// What the last sign of life said.
    pub(crate) leaves: bool,
    /// Whether the controllers have nothing against its end.
    pub(crate) may_leave: watch::Sender<bool>,
    pub(crate) ready: Reporter,
    /// When a controller last answered.
    pub(crate) heard: Option<Instant>,
    pub(crate) prover: Prover,
    pub(crate) controllers: ControllerClient,
}

/// Ends when `image` has all leases that were committed when this was called. Not as long as no controller leads.
pub(crate) async fn proven(proofs: Proofs, mut image: watch::Receiver<ClusterImage>) {
    let committed = proofs.committed().await;
    if image.wait_for(|image| image.index() >= committed).await.is_err() {
        std::future::pending().await
    }
}

impl Life for Membership {
    type Beat = CoordinatorSessionRequest;
    type Answer = CoordinatorSessionResponse;

    async fn open(
        mut client: Client,
        beats: ReceiverStream<CoordinatorSessionRequest>,
    ) -> Result<Response<Streaming<CoordinatorSessionResponse>>, Status> {
        client.coordinator_session(beats).await
    }

    fn beat(&mut self) -> CoordinatorSessionRequest {
        let standings = self.standings.borrow_and_update();
        let warm = standings.iter().filter_map(|(shard, standing)| match standing {
            Standing::Warm(lease) => Some(Said { shard: shard.get(), lease_epoch: lease.get() }),
            Standing::Silent => None,
        });
        let warm = warm.collect();
        self.prover.sent();
        self.leaves = *self.wish.borrow_and_update() == Wish::Leave;
        self.image.mark_unchanged();
        CoordinatorSessionRequest {
            kind: KindNumber::from(self.kind).into(),
            coordinator_id: coordinator_id_bytes(self.id),
            grpc_address: self.grpc_address.clone(),
            warm,
            want_shutdown: self.leaves,
            build: own_build(),
            settings: self.settings.clone(),
            ..Default::default()
        }
    }

    async fn news(&mut self) -> ControlFlow<()> {
        let changed = tokio::select! {
            changed = self.standings.changed() => changed,
            changed = self.wish.changed() => changed,
            changed = self.prover.wanted() => changed,
            // Whether it may leave is answered when it asks, and changes with what it owns.
            changed = self.image.changed(), if self.leaves => changed,
        };
        changed.map_or(ControlFlow::Break(()), ControlFlow::Continue)
    }

    fn stamp(answer: &CoordinatorSessionResponse) -> (ControllerEpoch, MetadataIndex) {
        (ControllerEpoch(answer.controller_epoch), MetadataIndex(answer.committed_index))
    }

    fn heard(&mut self, answer: CoordinatorSessionResponse) {
        self.heard = Some(Instant::now());
        match self.controllers.unreadable() {
            None => self.ready.ready(),
            Some(why) => self.ready.not_ready(why),
        }
        self.prover.answered(MetadataIndex(answer.committed_index));
        self.may_leave.send_replace(answer.may_shutdown);
    }
}

/// Keeps up the membership until it is dropped, at whichever controller leads.
pub(crate) fn keep_up(mut membership: Membership) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let controllers = membership.controllers.clone();
        // An outdated cluster ends this process with its first image, and must not have heard of it by then.
        drop(membership.image.clone().wait_for(|image| image.cluster_id().is_some()).await);
        while let Err(error) = live(&controllers, INTERVAL, &mut membership).await {
            tracing::debug!(%error, "session with the controller ended");
            membership.prover.lost();
            if error.error_code() == ErrorCode::InvalidRegistration {
                membership.ready.not_ready(error.message);
            } else if membership.heard.is_some_and(|heard| heard.elapsed() >= SILENCE) {
                membership.ready.not_ready("no controller answers");
            }
            tokio::time::sleep(RECONNECT_PAUSE).await;
        }
    })
}
