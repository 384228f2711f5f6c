//! Reads and copies topics' settings, group offsets and ACLs, and checks a source. [`semel_mirror::catalog`] has the rules.

mod acls;
mod check;
mod coordinators;
mod deletion;
mod group_copier;
mod groups;
mod owners;
mod plan;
pub(crate) mod source_acls;
mod topics;
mod transactions;

use std::{collections::BTreeSet, ops::RangeInclusive};

use futures::{StreamExt as _, stream};
use semel_kafka_wire::{ApiKey, ApiRequest};
use semel_metadata::{
    ClusterImage,
    config::{Effective, resolve_broker},
};
pub(crate) use semel_mirror::catalog::{Side, selection::validate};

pub(crate) use self::{
    acls::{acls, locked_out},
    check::check,
    coordinators::Coordinators,
    deletion::{Doomed, keep_positions},
    group_copier::GroupCopier,
    plan::plan,
    topics::{topics, unmirrored_topics},
    transactions::{hanging_transactions, open_transactions},
};
use crate::{
    kafka_client::{Cluster, Metadata, To},
    node::Node,
};

/// The topics, groups or transactional ids in one request.
const BATCH: usize = 200;
/// Each request in flight takes a connection to the source.
const SOURCE_REQUESTS_MAX: usize = 8;

/// Sends the source a request that is the same in all `versions`.
pub(crate) async fn ask<R>(
    cluster: &Cluster,
    to: To,
    versions: RangeInclusive<i16>,
    request: R,
) -> Result<R::Response, String>
where
    R: ApiRequest<Response: Send> + Clone + Send + Sync,
{
    let response = Box::pin(cluster.call(to, versions, move |_| request.clone())).await;
    response.map(|(response, _)| response).map_err(|error| error.to_string())
}

/// The source's newest version of an API, if it has the API.
async fn newest(cluster: &Cluster, key: ApiKey) -> Result<Option<i16>, String> {
    Ok(Box::pin(cluster.versions(key))
        .await
        .map_err(|error| error.to_string())?
        .map(|versions| *versions.end()))
}

async fn metadata_of(cluster: &Cluster, topics: Option<&[String]>) -> Result<Metadata, String> {
    Box::pin(cluster.metadata(topics)).await.map_err(|error| error.to_string())
}

/// Always the same broker, because brokers can differ in their defaults and in how recent their metadata is.
fn steady_broker(metadata: &Metadata) -> To {
    metadata.brokers.iter().min().map_or(To::Any, |id| To::Broker(*id))
}

/// The results in order, with at most `limit` calls in flight.
async fn together<F: Future>(limit: usize, calls: Vec<F>) -> Vec<F::Output> {
    stream::iter(calls).buffered(limit).collect().await
}

pub(crate) fn mirrored_names<'a>(image: &'a ClusterImage, mirror: &'a str) -> BTreeSet<&'a str> {
    image.topics_of_mirror(mirror).map(|(topic, _)| topic.name.as_str()).collect()
}

fn broker_settings(node: &Node) -> Effective {
    resolve_broker(&node.image(), node.membership.id, node.membership.settings.statics())
}
