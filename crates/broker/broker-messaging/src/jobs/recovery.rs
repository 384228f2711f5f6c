//! Creating a queue that the metadata has forgotten. It must go on from its state, or it would repeat finished jobs.

use semel_broker_ops::RequestContext;
use semel_messaging::jobs::Loader;
use semel_metadata::{ClusterImage, queue};
use semel_proto::v1::{self, Error, ErrorCode};

use super::reader::{Reader, offload, visible};
use crate::call::Call;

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

async fn has_stray_logs(call: &Call) -> Result<bool, Error> {
    let health =
        call.node.ops.health.check(RequestContext::broker(), v1::CheckHealthRequest::default()).await;
    Ok(health.map_err(|failure| failure.to_grpc())?.causes.iter().any(|cause| cause.kind == "logs_set_aside"))
}
