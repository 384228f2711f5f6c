//! Queues after a loss of metadata. One must go on from its latest state, or it would repeat finished jobs.

use std::time::Duration;

use futures::future::try_join_all;
use semel_broker_ops::{
    RequestContext,
    health::{BY_PROBE, FORWARDED},
};
use semel_messaging::queue::Loader;
use semel_metadata::{ClusterImage, queue};
use semel_proto::{
    jobs_v1::{DescribeQueuesRequest, job_service_client::JobServiceClient},
    v1::{self, Error, ErrorCode},
};
use tokio::time::timeout;
use tonic::{Request, metadata::MetadataValue};

use super::reader::{Reader, offload, visible};
use crate::{
    call::{Call, response},
    node::Traffic,
};

/// For another broker to say whether it has a stray log.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Checks that a queue which is not in the metadata can be created. Returns whether it takes over a state topic.
pub(super) async fn check_new(
    call: &Call,
    image: &ClusterImage,
    name: &str,
    skips_existing: bool,
) -> Result<bool, Error> {
    let Some(topic) = image.topic_by_name(&format!("{}{name}", queue::PREFIX)) else {
        if image.history().restore().is_some() && !skips_existing && has_stray_logs(call).await? {
            let why = "the metadata was restored, and brokers have stray logs. If one is this queue's, a new queue would repeat its finished \
                       jobs: restore newer metadata, delete the stray logs, or skip the existing records";
            return Err(Error::new(ErrorCode::PolicyViolation, why));
        }
        return Ok(false);
    };
    // Earlier releases let clients create such a topic, so only its records tell.
    let (reader, partition) = (Reader::new(Call::of_broker(call.node.clone())), queue::partition_of(topic));
    let start = reader.start(partition).await?;
    let response = reader.state(partition, start).await?;
    let is_state = offload(move || {
        let (mut loader, mut records) = (Loader::new(start, start), visible(&response, start).peekable());
        Ok(records.peek().is_some()
            && records.flatten().all(|one| {
                let (key, value) = (one.record.key.unwrap_or_default(), one.record.value.unwrap_or_default());
                loader.apply(one.offset, &key, &value).is_ok()
            }))
    });
    Ok(is_state.await? && topic.partition_count() == 1)
}

/// Errors: restored metadata has brought a queue back, and a running broker keeps the state of a later one with its name.
pub(super) async fn check_not_superseded(Call { node, context, .. }: &Call, name: &str) -> Result<(), Error> {
    node.ops.records.check_no_stray_state(name).map_err(|failure| failure.to_grpc())?;
    let image = node.image();
    let others = image.alive_brokers().filter(|broker| broker.id != node.ops.cluster.broker_id());
    let asked = others.map(|broker| broker.grpc_address.clone()).map(|address| async move {
        let mut request = Request::new(DescribeQueuesRequest { queues: vec![name.to_owned()] });
        request.metadata_mut().insert(FORWARDED, MetadataValue::from_static(BY_PROBE));
        let mut broker = JobServiceClient::new(node.channel(context, address, Traffic::Jobs)?);
        match timeout(PROBE_TIMEOUT, broker.describe_queues(request)).await.map(response) {
            Ok(Err(error)) if error.error_code() == ErrorCode::PolicyViolation => Err(error),
            _ => Ok(()),
        }
    });
    try_join_all(asked.collect::<Vec<_>>()).await.map(drop)
}

async fn has_stray_logs(call: &Call) -> Result<bool, Error> {
    let health =
        call.node.ops.health.check(RequestContext::broker(), v1::CheckHealthRequest::default()).await;
    Ok(health.map_err(|failure| failure.to_grpc())?.causes.iter().any(|cause| cause.kind == "logs_set_aside"))
}
