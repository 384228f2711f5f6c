//! Replicas that this broker has and can't serve, because their log or its directory failed: the controller is told, so
//! that others lead them, and told again when they are back.

use std::{collections::BTreeSet, time::Duration};

use parking_lot::Mutex;
use semel_model::{MetadataIndex, TopicPartition};
use semel_partition::FailedLogs;
use semel_proto::{
    internal::v1::{GiveUpReplicasRequest, give_up_replicas_request},
    metadata::topic_id_bytes,
};
use semel_service::controllers::Repeat;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::node::Node;

/// How long the controllers are asked before it is logged that they don't answer.
const ATTEMPT: Duration = Duration::from_secs(5);
/// How often it is looked whether replicas are back. Whoever loses one says so at once.
const ROUND: Duration = Duration::from_secs(1);

/// Which logs failed while this broker lived.
#[derive(Default)]
pub(crate) struct GivenUp {
    pub(crate) failed: Mutex<FailedLogs>,
    changed: Notify,
}

impl GivenUp {
    /// A log has failed and may be opened again.
    pub(crate) fn log_failed(&self, id: TopicPartition) {
        self.failed.lock().insert(id);
        self.changed.notify_one();
    }

    /// Something can't be served, or can again.
    pub(crate) fn look(&self) {
        self.changed.notify_one();
    }

    /// Tells the controller until `stop`.
    pub(crate) async fn keep_told(&self, node: &Node, stop: CancellationToken) {
        loop {
            tokio::select! {
                () = self.changed.notified() => {}
                () = tokio::time::sleep(ROUND) => {}
                () = stop.cancelled() => return,
            }
            let image = node.metadata.image();
            let epoch = node.registration.epoch();
            // An image from before this life knows nothing of it.
            if image.broker(node.id).is_none_or(|known| known.epoch != epoch) {
                continue;
            }
            let told: BTreeSet<TopicPartition> = image.offline_replicas_of(node.id).collect();
            let unserved = node.partitions.unserved(&image);
            if unserved == told {
                continue;
            }
            let request = GiveUpReplicasRequest {
                broker_id: node.id.get(),
                broker_epoch: epoch.get(),
                partitions: unserved.difference(&told).map(named).collect(),
                returned: told.difference(&unserved).map(named).collect(),
            };
            tokio::select! {
                () = tell(node, request) => {}
                () = stop.cancelled() => return,
            }
        }
    }
}

/// One attempt; the next round makes another if it is needed.
async fn tell(node: &Node, request: GiveUpReplicasRequest) {
    let (given_up, returned) = (request.partitions.len(), request.returned.len());
    let asked = node.controller.call(ATTEMPT, Repeat::Safe, |mut client| {
        let request = request.clone();
        async move { client.give_up_replicas(request).await }
    });
    match asked.await {
        Ok(answer) => {
            tracing::info!(given_up, returned, "reported offline replicas to the controller");
            node.metadata.wait_for(MetadataIndex(answer.metadata_index), ATTEMPT).await;
        }
        Err(error) => tracing::warn!(%error, given_up, returned, "cannot report offline replicas yet"),
    }
}

fn named(id: &TopicPartition) -> give_up_replicas_request::Partition {
    give_up_replicas_request::Partition { topic_id: topic_id_bytes(id.topic), partition: id.partition.get() }
}
