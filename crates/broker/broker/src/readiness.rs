//! What a broker says in `/readyz`.

use std::{sync::Arc, time::Duration};

use semel_broker_replicas::{
    Partitions,
    membership::{Membership, Registration},
};
use semel_runtime::{
    health::{Component, Reporter},
    metrics::IntGauge,
};
use tokio_util::sync::CancellationToken;

use crate::rollout;

/// Tells what [`rollout::readiness`] says, whenever it may have changed. A controller that is not heard of for
/// `broker.session.timeout.ms` has fenced the broker, or there is none.
pub(crate) async fn report(
    membership: Arc<Membership>,
    partitions: Arc<Partitions>,
    ready: Reporter,
    is_heard: IntGauge,
    stop: CancellationToken,
) {
    let mut applied = membership.metadata.follow();
    let mut has_caught_up = false;
    loop {
        let image = membership.metadata.image();
        let answers = membership.has_session();
        is_heard.set(i64::from(answers));
        let state = if partitions.directories().iter().all(|directory| directory.dir.has_failed()) {
            Component::Failed("every log directory has failed".to_owned())
        } else if let Some(why) = membership.metadata_error() {
            Component::NotReady(why)
        } else {
            rollout::readiness(&image, membership.id, answers, has_caught_up)
        };
        has_caught_up |= state == Component::Ready;
        ready.set(match (state, partitions.damaged_count()) {
            (Component::Ready, damaged @ 1..) => {
                Component::Impaired(format!("{damaged} of its logs are damaged"))
            }
            (state, _) => state,
        });
        tokio::select! {
            changed = applied.changed() => if changed.is_err() { return },
            // Neither a failed directory nor a silent controller shows in the metadata.
            () = tokio::time::sleep(Duration::from_secs(1)) => {}
            () = stop.cancelled() => return,
        }
    }
}

/// Says in `ready` why a broker that starts does not register.
pub(crate) async fn report_refusal(
    registration: &Registration,
    ready: &Reporter,
) -> std::convert::Infallible {
    let mut refusal = registration.refusal();
    loop {
        // The sender lives in the registration.
        let _ = refusal.changed().await;
        if let Some(why) = refusal.borrow_and_update().clone() {
            ready.not_ready(why);
        }
    }
}
