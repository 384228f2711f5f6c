//! Sends the same requests to the coordinators of either cluster.

use std::{collections::BTreeMap, ops::RangeInclusive};

use semel_broker_ops::RequestContext;
use semel_kafka_wire::{ApiKey, ApiRequest, ErrorCode, messages::FindCoordinatorRequest};
use semel_metadata::{CoordinatorKind, shard_of};

use super::{BATCH, SOURCE_REQUESTS_MAX, Side, ask, metadata_of, newest, together};
use crate::{
    kafka_client::{Cluster, To},
    node::Node,
};

/// Commits in flight share a flush.
const LOCAL_REQUESTS_MAX: usize = 128;

/// A broker of the source, or a shard here. Keys with the same route can share a request.
pub(super) type Route = i32;

/// The coordinators of one side.
#[derive(Clone, Copy)]
pub(crate) struct Coordinators<'a> {
    pub(crate) node: &'a Node,
    pub(crate) cluster: &'a Cluster,
    pub(crate) side: Side,
}

impl Coordinators<'_> {
    pub(super) fn source_id(&self) -> &str {
        self.cluster.endpoint().cluster_id.as_deref().unwrap_or_default()
    }

    pub(super) const fn requests_max(self) -> usize {
        match self.side {
            Side::Source => SOURCE_REQUESTS_MAX,
            Side::Here => LOCAL_REQUESTS_MAX,
        }
    }

    pub(super) async fn supports(self, key: ApiKey, version: i16) -> Result<bool, String> {
        Ok(self.side == Side::Here || newest(self.cluster, key).await? >= Some(version))
    }

    /// `key` is any of the request's keys.
    pub(super) async fn call<R>(
        self,
        route: Route,
        key: &str,
        versions: RangeInclusive<i16>,
        request: R,
    ) -> Result<R::Response, String>
    where
        R: ApiRequest<Response: Send> + Clone + Send + Sync,
    {
        if self.side == Side::Source {
            return ask(self.cluster, To::Broker(route), versions, request).await;
        }
        let call = Box::pin(self.node.ops.coordinators.call(
            key,
            *versions.end(),
            &request,
            RequestContext::broker(),
        ));
        call.await.map_err(|failure| format!("{} failed in this cluster: {failure}", R::KEY))
    }

    /// Asks every coordinator. Errors: any of them did not respond, because a partial list looks like a complete one.
    pub(super) async fn call_all<R>(
        self,
        versions: RangeInclusive<i16>,
        request: R,
    ) -> Result<Vec<R::Response>, String>
    where
        R: ApiRequest<Response: Send> + Clone + Send + Sync,
    {
        if self.side == Side::Here {
            let call = Box::pin(self.node.ops.coordinators.call_all(
                *versions.end(),
                &request,
                RequestContext::broker(),
            ));
            return call.await.map_err(|failure| format!("{} failed in this cluster: {failure}", R::KEY));
        }
        let brokers = metadata_of(self.cluster, Some(&[])).await?.brokers;
        if brokers.is_empty() {
            return Err("the source reports no brokers".to_owned());
        }
        let calls = Vec::from_iter(
            brokers
                .into_iter()
                .map(|id| ask(self.cluster, To::Broker(id), versions.clone(), request.clone())),
        );
        together(SOURCE_REQUESTS_MAX, calls).await.into_iter().collect()
    }

    /// The route of each key, in order.
    pub(super) async fn locate(
        self,
        kind: CoordinatorKind,
        keys: &[&str],
    ) -> Result<Vec<Result<Route, ErrorCode>>, String> {
        if keys.is_empty() {
            return Ok(Vec::new());
        }
        if self.side == Side::Here {
            let shards = self
                .node
                .ops
                .coordinators
                .partitions_of(kind)
                .await
                .map_err(|failure| failure.to_string())?;
            let routes = keys.iter().map(|key| {
                shard_of(key, shards).map(|index| index.get()).ok_or(ErrorCode::CoordinatorNotAvailable)
            });
            return Ok(routes.collect());
        }
        let size = if self.supports(ApiKey::FindCoordinator, 4).await? { BATCH } else { 1 };
        let calls = Vec::from_iter(keys.chunks(size).map(|keys| self.find(kind, keys)));
        Ok(together(SOURCE_REQUESTS_MAX, calls).await.into_iter().collect::<Result<Vec<_>, _>>()?.concat())
    }

    async fn find(
        self,
        kind: CoordinatorKind,
        keys: &[&str],
    ) -> Result<Vec<Result<Route, ErrorCode>>, String> {
        let mut request = FindCoordinatorRequest {
            key_type: i8::from(kind == CoordinatorKind::Transaction),
            ..Default::default()
        };
        if let [key] = *keys {
            request.key = key.into();
            let response = ask(self.cluster, To::Any, 1..=3, request).await?;
            return Ok(vec![unless(response.error_code, response.node_id)]);
        }
        request.coordinator_keys = keys.iter().map(|&key| key.into()).collect();
        let found = ask(self.cluster, To::Any, 4..=4, request).await?.coordinators;
        let found: BTreeMap<_, _> =
            found.iter().map(|one| (one.key.as_str(), unless(one.error_code, one.node_id))).collect();
        Ok(keys
            .iter()
            .map(|key| found.get(key).copied().unwrap_or(Err(ErrorCode::UnknownServerError)))
            .collect())
    }
}

pub(super) fn unless<T>(error: ErrorCode, value: T) -> Result<T, ErrorCode> {
    if error.is_none() { Ok(value) } else { Err(error) }
}
