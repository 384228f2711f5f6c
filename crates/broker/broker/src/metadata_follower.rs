//! Follows the controllers' metadata: each change is put in force on this broker, and then published.

use std::sync::Arc;

use semel_broker_replicas::{Partitions, Relocations, membership::Membership};
use semel_kafka_gateway::ConnectionLimits;
use semel_metadata::{
    ClusterImage,
    config::{Effective, broker::*},
};
use semel_node::controller_client::MetadataWatcher;
use semel_runtime::critical;
use tokio_util::sync::CancellationToken;

use crate::{
    metadata_checkpoint::{MetadataCheckpoint, begins_to_lead},
    startup::connections_max,
};

/// Everything that is told of a change, as it does not look the metadata up at each use.
pub(crate) struct MetadataFollower {
    pub(crate) membership: Arc<Membership>,
    pub(crate) partitions: Arc<Partitions>,
    pub(crate) relocations: Arc<Relocations>,
    /// Of the Kafka listener.
    pub(crate) connection_limits: ConnectionLimits,
    /// How many files the process may have open.
    pub(crate) open_files: u64,
}

impl MetadataFollower {
    /// Until `stop`. It waits for a change that is being applied then: the logs must not be closed while some are opened.
    pub(crate) async fn run(self: Arc<Self>, stop: CancellationToken) {
        let mut watcher = MetadataWatcher::new(self.membership.controller.clone());
        let Membership { id, controller, metadata, .. } = &*self.membership;
        let mut checkpoint = MetadataCheckpoint::start(self.partitions.directories(), controller.seen());
        loop {
            let image = tokio::select! {
                image = watcher.next() => image,
                () = stop.cancelled() => return checkpoint.finish().await,
            };
            checkpoint.advance(controller.seen(), begins_to_lead(*id, &metadata.image(), &image)).await;
            // On a blocking thread: recovery may read a lot.
            let follower = self.clone();
            let applied = tokio::task::spawn_blocking(move || {
                critical::call("metadata", || follower.apply(&image));
                image
            });
            // An error means that the runtime is shutting down.
            if let Ok(image) = applied.await {
                self.membership.metadata.publish(image);
            }
        }
    }

    fn apply(&self, after: &ClusterImage) {
        let Membership { metadata, settings, .. } = &*self.membership;
        let (before, settings_before) = (metadata.image(), settings.now().clone());
        let has_changed = settings.follow(&before, after);
        self.partitions.follow(&before, after);
        if has_changed {
            self.act_on_settings(&settings_before.all);
        }
    }

    /// Passes changed settings on to those who do not look them up at each use.
    fn act_on_settings(&self, before: &Effective) {
        let now = &self.membership.settings.now().all;
        let limits =
            |settings: &Effective| (settings.value(MAX_CONNECTIONS), settings.value(MAX_CONNECTIONS_PER_IP));
        if limits(now) != limits(before) {
            self.connection_limits
                .set(connections_max(now, self.open_files), now.size(MAX_CONNECTIONS_PER_IP));
        }
        if now.value(NUM_REPLICA_FETCHERS) != before.value(NUM_REPLICA_FETCHERS) {
            self.partitions.follow_by(now.size(NUM_REPLICA_FETCHERS));
        }
        if now.value(LOG_CLEANER_BACKOFF_MS) != before.value(LOG_CLEANER_BACKOFF_MS) {
            self.relocations.wake_cleaner();
        }
        for (name, own) in
            self.membership.settings.statics().iter().filter(|(name, _)| now.text(name) != before.text(name))
        {
            if let (Some(owner), Some(value)) =
                (now.file_of(name), now.text(name).filter(|value| value != own))
            {
                tracing::warn!(
                    "{name}={own} in this broker's file is overridden by {value} in the file of {owner}"
                );
            }
        }
    }
}
