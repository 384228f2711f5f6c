//! What this node has seen of the metadata, and the check that a controller has not lost it: see [`semel_metadata::history`].

use futures::future::BoxFuture;
use semel_metadata::{
    Change, ClusterImage,
    history::{Checkpoints, Seen},
};
use semel_model::MetadataIndex;
use semel_proto::{
    internal::v1::{
        CheckHistoryRequest, ReportCheckpointsRequest, ReportInventoryRequest,
        check_history_response::Lineage, history_service_client::HistoryServiceClient,
    },
    v1::{Error, ErrorCode},
};
use tonic::{Response, Status};

use super::{ANSWER_WITHIN, ControllerClient};

/// The newest metadata that this node has seen, and of which cluster.
#[derive(Default)]
pub(super) struct Witness {
    cluster_id: String,
    seen: Seen,
}

impl ControllerClient {
    /// What this node had seen before it started.
    pub fn remember(&self, cluster_id: &str, seen: Seen) {
        *self.witness().lock() = Witness { cluster_id: cluster_id.to_owned(), seen };
    }

    /// The newest metadata that this node has seen, also before it started.
    #[must_use]
    pub fn seen(&self) -> Seen {
        self.witness().lock().seen.clone()
    }

    pub(super) fn saw(&self, image: &ClusterImage, changes: &[Change]) {
        let mut witness = self.witness().lock();
        if witness.cluster_id.is_empty() {
            image.cluster_id().unwrap_or_default().clone_into(&mut witness.cluster_id);
        }
        witness.seen.advance(image, changes);
    }

    /// How the metadata of the first controller that answers relates to what this node has seen.
    ///
    /// Errors: none answered, or only the leader can.
    pub async fn lineage(&self) -> Result<Lineage, Error> {
        let mut others = self.addresses().len();
        loop {
            match self.lineage_at(&self.next_address().await).await {
                Err(_) if others > 0 => others -= 1,
                answer => return answer,
            }
        }
    }

    /// Errors: STALE_CONTROLLER_EPOCH if this node must not follow the controller at `address`; it did not answer.
    pub(super) async fn check_history(&self, address: &str) -> Result<(), Error> {
        let why = match self.lineage_at(address).await? {
            Lineage::Continued => return Ok(()),
            Lineage::Behind | Lineage::Unspecified => "is behind the metadata that this node has seen",
            Lineage::Unrelated => "belongs to another cluster",
            Lineage::Forked => {
                let why = "the controllers were started on an older copy of the metadata, and this node does not follow them; \
                           start the controllers that have the newer one, or run `semel-controller --recover` on the best copy";
                if self.set_unreadable(Some(why.to_owned())) {
                    tracing::error!(controller = address, "{why}");
                }
                "has lost metadata that this node has seen"
            }
        };
        Err(Error::new(ErrorCode::StaleControllerEpoch, format!("controller {address} {why}")))
    }

    fn lineage_at<'a>(&'a self, address: &'a str) -> BoxFuture<'a, Result<Lineage, Error>> {
        Box::pin(async move {
            let request = {
                let witness = self.witness().lock();
                CheckHistoryRequest { cluster_id: witness.cluster_id.clone(), ..(&witness.seen).into() }
            };
            if MetadataIndex(request.metadata_index) == MetadataIndex::ZERO || request.cluster_id.is_empty() {
                return Ok(Lineage::Continued);
            }
            let mut client = HistoryServiceClient::new(self.channel(address)?);
            let lineage = self.once(address, client.check_history(request)).await?.lineage();
            if lineage != Lineage::Continued {
                self.forget(address);
            }
            Ok(lineage)
        })
    }

    /// Sends a broker's inventory to the next controller.
    ///
    /// Errors: it did not answer, does not lead, or refused.
    pub async fn report_inventory(&self, request: ReportInventoryRequest) -> Result<(), Error> {
        let address = self.next_address().await;
        let mut client = HistoryServiceClient::new(self.channel(&address)?);
        self.once(&address, client.report_inventory(request)).await.map(drop)
    }

    /// Tells the next controller which checkpoints a broker has stored.
    ///
    /// Errors: as [`report_inventory`](Self::report_inventory).
    pub async fn report_checkpoints(&self, stored: &Checkpoints) -> Result<(), Error> {
        let address = self.next_address().await;
        let mut client = HistoryServiceClient::new(self.channel(&address)?);
        let request = ReportCheckpointsRequest { checkpoints: Some(stored.into()) };
        self.once(&address, client.report_checkpoints(request)).await.map(drop)
    }

    async fn once<T>(
        &self,
        address: &str,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, Error> {
        match tokio::time::timeout(ANSWER_WITHIN, call).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => {
                self.learn(address, &status);
                Err(Error::from_status(&status))
            }
            Err(_) => {
                self.forget(address);
                Err(Error::new(ErrorCode::NetworkException, format!("controller {address} does not respond")))
            }
        }
    }
}
