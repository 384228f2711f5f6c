//! A broker that gets no metadata any more does not learn of its successors, so its clients would wait for it for ever.
//!
//! It cannot refuse them for good, since the controllers may simply be down, and then nobody else serves its partitions. It refuses them
//! for a moment, again and again. Every client then asks another broker for metadata, if there is one.

use std::{sync::Arc, time::Duration};

use semel_broker_replicas::membership::Membership;
use semel_metadata::{
    ClusterImage,
    probes::{Peer, Serving},
};
use semel_model::{BrokerId, MetadataIndex};
use semel_node::transport::grpc::{ChannelConfig, channel};
use semel_proto::v1::{DescribeClusterRequest, admin_service_client::AdminServiceClient};
use tokio::{
    sync::{Notify, watch},
    time::{sleep, timeout},
};

/// Between two checks.
const ROUND: Duration = Duration::from_secs(1);
/// For a connection to another broker and its response, also over a slow link.
const RESPONSE_WITHIN: Duration = Duration::from_secs(3);
/// Longer than a Kafka client waits to reconnect, or it would get its metadata here again.
const REFUSAL: Duration = Duration::from_secs(3);
/// A client that has no better broker is served for so long between two reconnects.
const RESPITE: Duration = Duration::from_secs(4);

/// Runs for as long as the broker.
pub(crate) async fn send_clients_away(
    membership: Arc<Membership>,
    unreachable: watch::Receiver<Vec<Peer>>,
    is_kafka_closed: watch::Sender<bool>,
    grpc_disconnects: Arc<Notify>,
) {
    let (mut fenced_at, mut refusals) = (None, 0_u64);
    for round in 0..usize::MAX {
        sleep(ROUND).await;
        if membership.has_session() {
            (fenced_at, refusals) = (None, 0);
            continue;
        }
        let image = membership.metadata.image();
        // A fenced broker that follows some controller has had a round to apply that index.
        let reason = if fenced_at.is_some_and(|index| index > image.index()) {
            "another broker says that this one is fenced"
        } else if is_outnumbered(&image, membership.id, &unreachable.borrow()) {
            "at least half of the other brokers are unreachable"
        } else {
            fenced_at = ask_if_fenced(&image, membership.id, round).await;
            continue;
        };
        drop(image);
        refusals += 1;
        if refusals == 1 {
            tracing::warn!(
                reason,
                "cut off from the controllers: closing client connections every few seconds, so that clients try other brokers"
            );
        }
        // Ever more rarely, as operators need this listener now. Its clients change brokers after one failure.
        if refusals.is_power_of_two() {
            grpc_disconnects.notify_waiters();
        }
        is_kafka_closed.send_replace(true);
        sleep(REFUSAL).await;
        is_kafka_closed.send_replace(false);
        sleep(RESPITE).await;
    }
}

fn other_brokers(image: &ClusterImage, me: BrokerId) -> Vec<Serving<'_>> {
    Serving::all(image).filter(|one| matches!(one.peer, Peer::Broker(id, _) if id != me)).collect()
}

/// Whether enough brokers are unreachable to go on without this one.
fn is_outnumbered(image: &ClusterImage, me: BrokerId, unreachable: &[Peer]) -> bool {
    let others = other_brokers(image, me);
    let silent = others.iter().filter(|one| unreachable.contains(&one.peer)).count();
    silent > 0 && silent * 2 >= others.len()
}

/// Asks one other broker, a different one in each round. Returns the index of its metadata, if this broker is out of service there.
async fn ask_if_fenced(image: &ClusterImage, me: BrokerId, round: usize) -> Option<MetadataIndex> {
    let others = other_brokers(image, me);
    let address = others[round.checked_rem(others.len())?].address;
    let mut client = AdminServiceClient::new(channel(address, &ChannelConfig::default()).ok()?);
    let described = timeout(RESPONSE_WITHIN, client.describe_cluster(DescribeClusterRequest::default()))
        .await
        .ok()?
        .ok()?
        .into_inner();
    let is_serving = described.brokers.iter().any(|one| one.id == me.get() && !one.fenced);
    (image.cluster_id() == Some(&described.cluster_id) && !is_serving)
        .then_some(MetadataIndex(described.metadata_index))
}
