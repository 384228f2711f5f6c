//! The broker's gRPC services, which outlast the broker.

use std::{sync::Arc, time::Duration};

use semel_broker_grpc::{AuthenticationApi, ENVELOPE_BYTES, Gate, GrpcApi};
use semel_broker_messaging::MessagingApi;
use semel_broker_mirror::MirrorApi;
use semel_broker_object_storage::{api::StorageApi, backup::BackupApi};
use semel_broker_ops::{Operations, authn::Authenticator};
use semel_broker_replicas::replication::{Leader, Replication, Uncopied};
use semel_metadata::{
    ClusterImage,
    config::{
        broker::{MESSAGE_MAX_BYTES, SOCKET_REQUEST_MAX_BYTES},
        resolve_broker,
    },
};
use semel_node::transport::grpc::Server;
use tokio::sync::Notify;

use crate::config::Config;

/// The largest message of a follower: where it is with each of its partitions, a few dozen bytes for one.
const REPLICATION_BYTES_MAX: usize = 64 << 20;

/// What the gRPC services hold in memory at the most.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The largest message taken, in bytes, inclusive. Default 16 MiB. Once a topic on the broker allows batches beyond that default,
    /// produce requests may be as large as it needs, up to `socket.request.max.bytes` and `produce_bytes_max`.
    pub message_bytes_max: usize,
    /// All produce requests that are being received or appended, in bytes. Not less than `message_bytes_max`.
    /// Default 128 MiB.
    pub produce_bytes_max: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self { message_bytes_max: 16 << 20, produce_bytes_max: 128 << 20 }
    }
}

impl Limits {
    /// The defaults, or what `socket.request.max.bytes` or `message.max.bytes` in the broker's file need where that is more.
    #[must_use]
    pub fn of(config: &Config) -> Self {
        let default = Self::default();
        let settings = resolve_broker(&ClusterImage::new(), config.id, &config.settings);
        let batch = settings.size(MESSAGE_MAX_BYTES).saturating_add(ENVELOPE_BYTES);
        let message_bytes_max = default.message_bytes_max.max(batch);
        let largest = message_bytes_max.max(settings.size(SOCKET_REQUEST_MAX_BYTES));
        Self { message_bytes_max, produce_bytes_max: default.produce_bytes_max.max(largest) }
    }
}

/// The broker's gRPC services. They can be served before the broker is there, which in one process with the
/// controller they must be, and after it has stopped; each call then fails with BROKER_NOT_AVAILABLE. Cheap to clone;
/// all clones are one.
#[derive(Clone)]
pub struct FrontDoor {
    api: Arc<GrpcApi>,
    pub(crate) messaging: MessagingApi,
    pub(crate) mirrors: MirrorApi,
    pub(crate) backups: BackupApi,
    pub(crate) storage: StorageApi,
    leader: Arc<Gate<Leader>>,
    authentication: AuthenticationApi,
    /// Closes the server's connections.
    pub(crate) disconnects: Arc<Notify>,
}

impl Default for FrontDoor {
    fn default() -> Self {
        Self::new()
    }
}

impl FrontDoor {
    /// Closed until the broker has started; with the default limits.
    #[must_use]
    pub fn new() -> Self {
        Self::with_limits(Limits::default())
    }

    /// As [`new`](Self::new), with other limits.
    #[must_use]
    pub fn with_limits(limits: Limits) -> Self {
        Self {
            api: Arc::new(GrpcApi::new(limits.message_bytes_max, limits.produce_bytes_max)),
            messaging: MessagingApi::new(limits.message_bytes_max, limits.produce_bytes_max),
            mirrors: MirrorApi::default(),
            backups: BackupApi::default(),
            storage: StorageApi::default(),
            leader: Arc::default(),
            authentication: AuthenticationApi::default(),
            disconnects: Arc::default(),
        }
    }

    /// Adds the services to a server.
    #[must_use]
    pub fn add_to(&self, server: Server) -> Server {
        let server =
            self.storage.add_to(self.backups.add_to(server.disconnecting_on(self.disconnects.clone())));
        let gate = self.leader.clone();
        let replication = Replication { closed: gate.closed(), leader: Arc::new(move || gate.get()) };
        self.api
            .add_to(self.messaging.add_to(self.mirrors.add_to(self.authentication.add_to(server))))
            .add_service(Uncopied::new(replication, REPLICATION_BYTES_MAX))
    }

    pub(crate) fn open_logins(&self, authenticator: Arc<Authenticator>, failure_delay: Duration) {
        self.authentication.open(authenticator, failure_delay);
    }

    pub(crate) fn open(
        &self,
        operations: Operations,
        leader: Arc<Leader>,
        registry: &semel_runtime::metrics::Registry,
    ) {
        self.leader.open(leader);
        self.api.gate.open(Arc::new(operations.clone()));
        self.messaging.open(operations, Some(self.api.local_log()), registry);
    }

    /// See [`Gate::close`].
    pub(crate) async fn close(&self) {
        // First, as its calls end by way of the other services.
        self.messaging.close().await;
        self.backups.close();
        tokio::join!(
            self.api.gate.close(),
            self.leader.close(),
            self.mirrors.gate.close(),
            self.storage.gate.close()
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_as_large_as_the_largest_batch_needs() {
        let mut config = crate::config::tests::config();
        assert_eq!(Limits::of(&config), Limits::default());
        config.settings.insert("message.max.bytes".into(), (200 << 20).to_string());
        let limits = Limits::of(&config);
        assert_eq!(limits.message_bytes_max, 201 << 20);
        assert_eq!(limits.produce_bytes_max, limits.message_bytes_max);
    }

    #[test]
    fn there_is_memory_for_any_request_that_the_kafka_listener_takes() {
        let mut config = crate::config::tests::config();
        config.settings.insert("socket.request.max.bytes".into(), (300 << 20).to_string());
        assert_eq!(Limits::of(&config), Limits { produce_bytes_max: 300 << 20, ..Limits::default() });
    }
}
