//! Heartbeats to the active controller, which keep the broker unfenced and carry its wish to shut down.

use std::ops::ControlFlow;

use semel_metadata::config::broker::{BROKER_HEARTBEAT_INTERVAL_MS, BROKER_SESSION_TIMEOUT_MS};
use semel_model::{ControllerEpoch, MetadataIndex, Timestamp};
use semel_node::controller_client::{Client, Life, Prover, RECONNECT_PAUSE, live};
use semel_proto::{
    internal::v1::{HeartbeatRequest, HeartbeatResponse},
    v1::ErrorCode,
    version::own_build,
};
use tokio::{sync::watch, time::Instant};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Response, Status, Streaming};
use tracing::{debug, info, warn};

use crate::membership::{
    member::Membership,
    registration::{Identity, NotRegistered, register, until_not_behind},
};

impl Membership {
    /// Sends heartbeats until `stop`; registers again when the controller has forgotten this broker epoch.
    pub async fn send_heartbeats(&self, identity: &Identity, stop: &CancellationToken) {
        while !stop.is_cancelled() {
            let mut stream = HeartbeatStream {
                membership: self,
                applied: self.metadata.follow(),
                wants_shutdown: self.wants_shutdown.subscribe(),
                fenced: true,
                prover: self.read_index.prover(),
                seen: self.registration.metadata_seen(),
                is_behind: false,
            };
            let ended = tokio::select! {
                ended = live(&self.controller, identity.heartbeat_interval, &mut stream) => ended,
                () = stop.cancelled() => return,
            };
            // A deposed leader, or controllers that were put back to a backup.
            let is_stale =
                ended.as_ref().is_err_and(|error| error.error_code() == ErrorCode::StaleControllerEpoch);
            if stream.is_behind || is_stale {
                let caught_up = until_not_behind(&self.controller, &self.registration, &identity.cluster_id);
                stop.run_until_cancelled(caught_up).await;
            }
            let Err(error) = ended else { continue };
            match error.error_code() {
                ErrorCode::StaleBrokerEpoch | ErrorCode::BrokerIdNotRegistered => {
                    warn!(%error, "stale broker epoch, registering again");
                    self.last_heartbeat.record(true);
                    match register(self.id, &self.controller, &self.registration, identity, stop).await {
                        Ok(_) => {}
                        Err(NotRegistered::Stopped) => return,
                        Err(NotRegistered::Refused(error)) => warn!(%error, "cannot register again"),
                    }
                }
                _ => debug!(%error, "heartbeat stream ended"),
            }
            stop.run_until_cancelled(tokio::time::sleep(RECONNECT_PAUSE)).await;
        }
    }
}

/// The state of one stream of heartbeats.
struct HeartbeatStream<'a> {
    membership: &'a Membership,
    applied: watch::Receiver<MetadataIndex>,
    wants_shutdown: watch::Receiver<bool>,
    fenced: bool,
    prover: Prover,
    /// The metadata that this broker had seen when the stream began; a leader that answers has committed all of it.
    seen: MetadataIndex,
    is_behind: bool,
}

impl Life for HeartbeatStream<'_> {
    type Beat = HeartbeatRequest;
    type Answer = HeartbeatResponse;

    async fn open(
        mut client: Client,
        beats: ReceiverStream<HeartbeatRequest>,
    ) -> Result<Response<Streaming<HeartbeatResponse>>, Status> {
        client.heartbeat(beats).await
    }

    fn beat(&mut self) -> HeartbeatRequest {
        self.prover.sent();
        HeartbeatRequest {
            broker_id: self.membership.id.get(),
            broker_epoch: self.membership.registration.epoch().get(),
            metadata_index: self.applied.borrow_and_update().get(),
            want_fence: false,
            want_shutdown: *self.wants_shutdown.borrow_and_update(),
            build: own_build(),
            settings: self.membership.settings.published().collect(),
        }
    }

    async fn news(&mut self) -> ControlFlow<()> {
        if self.is_behind {
            return ControlFlow::Break(());
        }
        // Another node's file may have shortened the session.
        let settings = &self.membership.settings;
        let has_own_interval = settings.now().all.is_given(BROKER_HEARTBEAT_INTERVAL_MS);
        let latest = settings.duration(BROKER_SESSION_TIMEOUT_MS) / 3;
        let changed = tokio::select! {
            () = tokio::time::sleep(latest.max(RECONNECT_PAUSE)), if !has_own_interval => Ok(()),
            // A broker that has caught up is unfenced at once, not at its next heartbeat.
            changed = self.applied.changed(), if self.fenced => changed,
            changed = self.wants_shutdown.changed() => changed,
            changed = self.prover.wanted() => changed,
        };
        changed.map_or(ControlFlow::Break(()), ControlFlow::Continue)
    }

    fn stamp(answer: &HeartbeatResponse) -> (ControllerEpoch, MetadataIndex) {
        (ControllerEpoch(answer.controller_epoch), MetadataIndex(answer.committed_index))
    }

    fn heard(&mut self, answer: HeartbeatResponse) {
        if answer.committed_index < self.seen.get() {
            self.is_behind = true;
            return;
        }
        self.membership.last_heartbeat.record(answer.fenced);
        self.membership.metadata.clock.record(Timestamp(answer.time_ms()), Instant::now());
        self.prover.answered(MetadataIndex(answer.committed_index));
        if answer.fenced != self.fenced {
            info!(fenced = answer.fenced, "the controller changed this broker's state");
        }
        self.fenced = answer.fenced;
        self.membership.may_shut_down.send_replace(answer.may_shutdown);
    }
}
