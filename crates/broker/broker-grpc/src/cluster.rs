//! `ClusterService`: the cluster as gRPC clients need it, kept up to date.

use std::pin::Pin;

use semel_broker_ops::{Failure, Operations};
use semel_kafka_wire::ErrorCode;
use semel_metadata::{
    Change, ClusterImage, CoordinatorKind, Topic,
    acl::{Operation, Resource},
    changes_between,
};
use semel_node::access::Rights;
use semel_proto::v1::{self, cluster_service_server::ClusterService};
use tokio_stream::Stream;
use tonic::{Request, Response, Status};

use crate::{
    admin::{describe_broker, describe_topic},
    context::split,
    gate::OperationsGate,
    service::service,
};

/// Answers for one broker.
#[derive(Clone)]
pub(crate) struct ClusterApi {
    pub(crate) gate: OperationsGate,
}

/// The whole picture.
fn full(image: &ClusterImage, rights: &Rights) -> v1::WatchClusterResponse {
    v1::WatchClusterResponse {
        index: image.index().get(),
        controller_epoch: image.controller_epoch().get(),
        full: true,
        brokers: image.brokers().map(describe_broker).collect(),
        topics: image
            .topics()
            .filter(|topic| rights.sees(topic.name.as_str()))
            .map(|topic| describe_topic(image, topic))
            .collect(),
        ..Default::default()
    }
}

/// What changed, topics whole; `None` if nothing a client sees did.
fn difference(old: &ClusterImage, new: &ClusterImage, rights: &Rights) -> Option<v1::WatchClusterResponse> {
    let mut response = v1::WatchClusterResponse {
        index: new.index().get(),
        controller_epoch: new.controller_epoch().get(),
        ..Default::default()
    };
    let mut topics = std::collections::BTreeSet::new();
    for change in changes_between(old, new) {
        match change {
            Change::Broker(id) => response.brokers.extend(new.broker(id).map(describe_broker)),
            Change::BrokerRemoved(id) => response.removed_brokers.push(id.get()),
            Change::TopicRemoved { id, name } => {
                response.deleted_topic_ids.extend(rights.sees(name.as_str()).then(|| id.to_string()))
            }
            Change::TopicCreated(id) => {
                topics.insert(id);
            }
            Change::Partition(partition) => {
                topics.insert(partition.topic);
            }
            Change::ClusterCreated
            | Change::TopicPurged { .. }
            | Change::TopicConfigs(_)
            | Change::BrokerConfigs(_)
            | Change::ClusterConfigs
            | Change::GroupConfigs
            | Change::ProducerIds
            | Change::Coordinator(_)
            | Change::CoordinatorLeft(_)
            | Change::ShardLease(_) => {}
        }
    }
    response.topics = topics
        .into_iter()
        .filter_map(|id| new.topic(id))
        .filter(|topic| rights.sees(topic.name.as_str()))
        .map(|topic| describe_topic(new, topic))
        .collect();
    let silent = response.brokers.is_empty()
        && response.removed_brokers.is_empty()
        && response.deleted_topic_ids.is_empty()
        && response.topics.is_empty();
    (!silent).then_some(response)
}

service!(
impl ClusterService for ClusterApi {
    type WatchClusterStream = Pin<Box<dyn Stream<Item = Result<v1::WatchClusterResponse, Status>> + Send>>;

    async fn watch_cluster(
        &self,
        request: Request<v1::WatchClusterRequest>,
    ) -> Result<Response<<Self as ClusterService>::WatchClusterStream>, Status> {
        let (context, v1::WatchClusterRequest { after_index: after }) = split(request);
        let Operations { cluster, access, .. } = Operations::clone(&*self.gate.get()?);
        let mut applied = cluster.changes();
        applied.mark_unchanged();
        let first = cluster.image(&context);
        // A client that is at this very index needs nothing; any other starts from the whole picture, since a
        // broker keeps one image and no history.
        let opening = (after != first.index().get()).then(|| full(&first, &access.by(&first, &context)));
        // A slow client is never queued for: when it asks next it gets the difference up to that moment.
        let changes = futures::stream::unfold(
            (applied, first, cluster, access, context),
            |(mut applied, mut seen, cluster, access, context)| async move {
                loop {
                    applied.changed().await.ok()?;
                    let image = cluster.image(&context);
                    let (before, rights) = (access.by(&seen, &context), access.by(&image, &context));
                    let is_seen_alike =
                        |topic: &Topic| before.sees(topic.name.as_str()) == rights.sees(topic.name.as_str());
                    let difference = if rights.is_unchanged(&before)
                        || seen.topics().chain(image.topics()).all(is_seen_alike)
                    {
                        difference(&seen, &image, &rights)
                    } else {
                        Some(full(&image, &rights))
                    };
                    seen = image;
                    if let Some(difference) = difference {
                        return Some((Ok(difference), (applied, seen, cluster, access, context)));
                    }
                }
            },
        );
        let stream = futures::StreamExt::chain(futures::stream::iter(opening.map(Ok)), changes);
        Ok(Response::new(Box::pin(self.gate.until_closed(stream))))
    }

    async fn find_coordinator(
        &self,
        request: Request<v1::FindCoordinatorRequest>,
    ) -> Result<Response<v1::FindCoordinatorResponse>, Status> {
        let (context, request) = split(request);
        let kind = match request.r#type() {
            v1::CoordinatorType::Transaction => CoordinatorKind::Transaction,
            v1::CoordinatorType::Group => CoordinatorKind::Group,
            v1::CoordinatorType::Unspecified => {
                let message = "type must be COORDINATOR_TYPE_TRANSACTION or COORDINATOR_TYPE_GROUP";
                return Err(Failure::new(ErrorCode::InvalidRequest, message).into());
            }
        };
        let ops = self.gate.get()?;
        if !request.key.is_empty() {
            let key = if kind == CoordinatorKind::Group {
                Resource::group(&request.key)
            } else {
                Resource::transactional_id(&request.key)
            };
            let rights = ops.access.of(&context);
            if !rights.sees_replay(key, []) {
                rights.require(Operation::Describe, key)?;
            }
        }
        let grpc_addresses = ops.coordinators.addresses(&context, kind, &request.key).await?;
        Ok(Response::new(v1::FindCoordinatorResponse { grpc_addresses }))
    }
}
);
