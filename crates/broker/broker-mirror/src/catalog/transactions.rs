//! The transactions that are open in either cluster.

use std::collections::BTreeMap;

use semel_kafka_client::Cluster;
use semel_kafka_wire::{
    ApiKey, ErrorCode,
    messages::{
        DescribeTransactionsRequest, ListTransactionsRequest, describe_transactions::TransactionState,
    },
};
use semel_metadata::CoordinatorKind;

use super::{BATCH, Side, coordinators::Coordinators, mirrored_names};
use crate::node::Node;

const OPEN: [&str; 4] = ["Ongoing", "PrepareCommit", "PrepareAbort", "PrepareEpochFence"];

/// The ids of the transactions that are ongoing or completing with a mirrored partition; empty if the source cannot or may not say.
pub(crate) async fn open_transactions(
    node: &Node,
    cluster: &Cluster,
    side: Side,
    name: &str,
) -> Result<Vec<String>, String> {
    let (open, image) = (Coordinators { node, cluster, side }.open_transactions().await?, node.image());
    let mirrored = mirrored_names(&image, name);
    let open = open.iter().filter(|one| one.topics.iter().any(|data| mirrored.contains(data.topic.as_str())));
    Ok(open.map(|one| one.transactional_id.to_string()).collect())
}

impl Coordinators<'_> {
    /// Sorted by id.
    pub(super) async fn open_transactions(self) -> Result<Vec<TransactionState>, String> {
        if !self.supports(ApiKey::ListTransactions, 0).await?
            || !self.supports(ApiKey::DescribeTransactions, 0).await?
        {
            return Ok(Vec::new());
        }
        let request =
            ListTransactionsRequest { state_filters: OPEN.map(Into::into).into(), ..Default::default() };
        let lists = self.call_all(0..=0, request).await?;
        lists.iter().try_for_each(|list| self.tolerate(list.error_code))?;
        let ids = Vec::from_iter(
            lists.iter().flat_map(|list| &list.transaction_states).map(|one| one.transactional_id.as_str()),
        );
        let routes = self.locate(CoordinatorKind::Transaction, &ids).await?;
        let (mut by_route, mut open) = (BTreeMap::<_, Vec<&str>>::new(), BTreeMap::new());
        for (id, route) in ids.into_iter().zip(routes) {
            match route {
                Ok(route) => by_route.entry(route).or_default().push(id),
                Err(code) => self.tolerate(code)?,
            }
        }
        for (route, ids) in by_route {
            for ids in ids.chunks(BATCH) {
                let request = DescribeTransactionsRequest {
                    transactional_ids: ids.iter().map(|&id| id.into()).collect(),
                };
                for one in self.call(route, ids[0], 0..=0, request).await?.transaction_states {
                    self.tolerate(one.error_code)?;
                    if OPEN.contains(&one.transaction_state.as_str()) {
                        open.insert(one.transactional_id.to_string(), one);
                    }
                }
            }
        }
        Ok(open.into_values().collect())
    }

    /// Errors: the coordinator may know of a transaction that it would report later.
    fn tolerate(self, code: ErrorCode) -> Result<(), String> {
        match code {
            ErrorCode::None
            | ErrorCode::TransactionalIdNotFound
            | ErrorCode::TransactionalIdAuthorizationFailed
            | ErrorCode::ClusterAuthorizationFailed
            | ErrorCode::UnsupportedVersion => Ok(()),
            code => Err(format!("cannot list the transactions {}: {code}", self.side)),
        }
    }
}
