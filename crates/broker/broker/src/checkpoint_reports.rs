//! Tells the controllers which checkpoint each log directory has stored, so that a start recognises an older copy of one.

use std::{sync::Arc, time::Duration};

use semel_broker_replicas::{Partitions, membership::Membership};
use semel_metadata::{DirectoryId, history::Checkpoints};
use semel_node::controller_client::RECONNECT_PAUSE;

/// Between two reports, for each broker of the cluster: every node applies each of them.
const PAUSE: Duration = Duration::from_secs(1);
/// How long a stop waits for the controllers to take the last one.
const LAST_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs for as long as the broker.
pub(crate) async fn report(membership: Arc<Membership>, partitions: Arc<Partitions>) {
    loop {
        let pause = {
            let image = membership.metadata.image();
            let is_first = image.history().checkpoints(membership.id).is_none();
            if is_first { PAUSE / 4 } else { PAUSE * u32::try_from(image.brokers().count()).unwrap_or(1) }
        };
        tokio::time::sleep(pause).await;
        send(&membership, &partitions).await;
    }
}

/// After the logs were closed. A broker that has no session does not wait for controllers.
pub(crate) async fn report_last(membership: &Membership, partitions: &Arc<Partitions>) {
    let attempts = async {
        for _ in 0..2 {
            if !membership.has_session() || send(membership, partitions).await {
                return;
            }
            tokio::time::sleep(RECONNECT_PAUSE).await;
        }
    };
    let _ = tokio::time::timeout(LAST_TIMEOUT, attempts).await;
}

/// Whether the controllers have them now.
async fn send(membership: &Membership, partitions: &Arc<Partitions>) -> bool {
    let partitions = partitions.clone();
    let read = move || {
        let dirs = partitions.directories().iter().map(|directory| &directory.dir);
        dirs.filter_map(|dir| Some((DirectoryId(dir.meta().directory_id.to_bytes()), dir.stored_sequence()?)))
            .collect()
    };
    // An error means that the runtime is shutting down.
    let Ok(sequences) = tokio::task::spawn_blocking(read).await else { return false };
    let stored = Checkpoints { broker: membership.id, epoch: membership.registration.epoch(), sequences };
    let is_known = membership.metadata.image().history().checkpoints(stored.broker) == Some(&stored);
    // Controllers that it does not follow may be on a backup.
    if is_known || stored.sequences.is_empty() || membership.metadata_error().is_some() {
        return true;
    }
    let sent = membership.controller.report_checkpoints(&stored).await;
    sent.inspect_err(|error| tracing::debug!(%error, "cannot report the checkpoints")).is_ok()
}
