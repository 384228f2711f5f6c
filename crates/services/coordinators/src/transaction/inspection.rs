//! `semel.v1.TransactionInspectionService`. It reads copies of the shards' committed state, so no shard waits for it.

use std::{sync::Arc, time::Duration};

use semel_metadata::acl::{CLUSTER, Operation, Resource};
use semel_model::Timestamp;
use semel_node::access::{Authorizer, Rights};
use semel_proto::v1::{self, transaction_inspection_service_server::TransactionInspectionService};
use semel_txn::{TransactionRole, TransactionalId, Transactions};
use tonic::{Request, Response, Status};

use crate::{
    runtime::{Host, status_of},
    transaction::{
        front::Front,
        grpc::{description_to_wire, shard_of_id},
        role::Hosted,
    },
};

#[derive(Clone)]
pub(crate) struct Inspection {
    pub(crate) host: Host<TransactionRole>,
    pub(crate) front: Arc<Front<Hosted>>,
    pub(crate) authorizer: Authorizer,
}

#[tonic::async_trait]
impl TransactionInspectionService for Inspection {
    async fn inspect_transactions(
        &self,
        request: Request<v1::InspectTransactionsRequest>,
    ) -> Result<Response<v1::InspectTransactionsResponse>, Status> {
        let image = self.host.caught_up_image().map_err(status_of)?;
        let rights = self.authorizer.rights_of(&image, &request);
        let named = request.into_inner().transactional_id.as_deref().map(TransactionalId::from);
        let mut shard = None;
        if let Some(id) = &named {
            rights.require(Operation::Describe, Resource::transactional_id(id.as_str()))?;
            shard = Some(shard_of_id(&image, id.as_str())?);
        }
        let permit = self.host.scan_permit().await;
        let (states, this) = (self.host.states(shard).await.map_err(status_of)?, self.clone());
        let inspect = move || {
            let _permit = permit;
            let inspect = |shard| match &named {
                Some(id) => Vec::from_iter(this.inspect(shard, id, &rights)),
                None => {
                    Transactions::open_ids(shard).filter_map(|id| this.inspect(shard, id, &rights)).collect()
                }
            };
            states.iter().flat_map(inspect).collect()
        };
        let transactions = tokio::task::spawn_blocking(inspect)
            .await
            .map_err(|error| Status::internal(error.to_string()))?;
        Ok(Response::new(v1::InspectTransactionsResponse { transactions }))
    }

    async fn list_transaction_denials(
        &self,
        request: Request<v1::ListTransactionDenialsRequest>,
    ) -> Result<Response<v1::ListTransactionDenialsResponse>, Status> {
        let image = self.host.caught_up_image().map_err(status_of)?;
        let denials = self.authorizer.recent_denials(&image, &self.authorizer.rights_of(&image, &request));
        Ok(Response::new(v1::ListTransactionDenialsResponse { denials }))
    }
}

impl Inspection {
    /// `None` if the id does not exist, or is hidden from the caller.
    fn inspect(
        &self,
        shard: &Transactions,
        id: &TransactionalId,
        rights: &Rights,
    ) -> Option<v1::TransactionInspection> {
        let known = shard
            .description(id)
            .filter(|_| rights.permits(Operation::Describe, Resource::transactional_id(id.as_str())))?;
        let now = self.host.now();
        let age_ms = |then: Timestamp| now.get().saturating_sub(then.get()).max(0);
        let timed_out = shard.last_timeout(id).map(|at| Duration::from_millis(age_ms(at).unsigned_abs()));
        let (mut client, mut fencing) = self.front.fencings.of(id, timed_out);
        if !rights.permits(Operation::Describe, CLUSTER) {
            let others =
                fencing.iter_mut().flat_map(|fencing| fencing.fenced.iter_mut().chain(&mut fencing.by));
            client.iter_mut().chain(others).for_each(|client| client.user.clear());
        }
        Some(v1::TransactionInspection {
            open_for_ms: known.state.is_open().then(|| age_ms(known.start)),
            transaction: Some(description_to_wire(&known, rights)),
            client,
            fencing,
        })
    }
}
