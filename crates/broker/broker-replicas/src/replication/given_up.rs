//! Replicas that this broker has and can't serve, because their log or its directory failed: the controller is told, so
//! that others lead them, and told again when they are back.

use std::time::Duration;

use semel_model::{MetadataIndex, TopicPartition};
use semel_node::controller_client::Repeat;
use semel_proto::{
    internal::v1::{GiveUpReplicasRequest, give_up_replicas_request},
    metadata::topic_id_bytes,
};
use tokio_util::sync::CancellationToken;

use crate::{Partitions, membership::Membership};

/// How long the controllers are asked before it is logged that they don't answer.
const ATTEMPT: Duration = Duration::from_secs(5);
/// How often it is looked whether replicas are back. Whoever loses one says so at once.
const ROUND: Duration = Duration::from_secs(1);

/// Reports offline replicas to the controller, those that are back, and the logs of partitions without a leader, until `stop`.
pub async fn report_offline_replicas(
    membership: &Membership,
    partitions: &Partitions,
    stop: CancellationToken,
) {
    tokio::select! {
        () = report_offline(membership, partitions, stop) => {}
        () = crate::replication::log_reports::report_logs(membership, partitions) => {}
    }
}

async fn report_offline(membership: &Membership, partitions: &Partitions, stop: CancellationToken) {
    loop {
        tokio::select! {
            () = partitions.given_up.changed() => {}
            () = tokio::time::sleep(ROUND) => {}
            () = stop.cancelled() => return,
        }
        let image = membership.metadata.image();
        let epoch = membership.registration.epoch();
        let (report, stalled) = (partitions.offline_report(epoch, &image), partitions.stalled(&image));
        if report.is_none() && stalled.is_empty() {
            continue;
        }
        let report = report.unwrap_or_default();
        let request = GiveUpReplicasRequest {
            broker_id: membership.id.get(),
            broker_epoch: epoch.get(),
            partitions: report.offline.iter().map(named).collect(),
            returned: report.returned.iter().map(named).collect(),
            stalled: stalled.iter().map(named).collect(),
        };
        tokio::select! {
            () = tell(membership, request) => {}
            () = stop.cancelled() => return,
        }
    }
}

/// One attempt; the next round makes another if it is needed.
async fn tell(membership: &Membership, request: GiveUpReplicasRequest) {
    let (given_up, returned) = (request.partitions.len() + request.stalled.len(), request.returned.len());
    let asked = membership.controller.call(ATTEMPT, Repeat::Safe, |mut client| {
        let request = request.clone();
        async move { client.give_up_replicas(request).await }
    });
    match asked.await {
        Ok(answer) => {
            tracing::info!(given_up, returned, "reported offline replicas to the controller");
            membership.metadata.wait_for(MetadataIndex(answer.metadata_index), ATTEMPT).await;
        }
        Err(error) => tracing::warn!(%error, given_up, returned, "cannot report offline replicas yet"),
    }
}

fn named(id: &TopicPartition) -> give_up_replicas_request::Partition {
    give_up_replicas_request::Partition { topic_id: topic_id_bytes(id.topic), partition: id.partition.get() }
}
