//! The Kafka listener: bound before the broker registers, served once it is unfenced.

use std::{net::SocketAddr, sync::Arc};

use semel_broker_kafka::{KafkaBackend, security};
use semel_broker_membership::Membership;
use semel_broker_ops::{Cluster, Operations};
use semel_env::{Clock, Entropy as _, RealEntropy};
use semel_kafka_gateway::{
    Config as GatewayConfig, ConnectionLimits, Gateway, Listening, bind, fetch_session::SessionCache,
};
use semel_metadata::config::Effective;
use semel_service::{metrics::Registry, runtime};
use tokio_util::sync::CancellationToken;

use crate::{
    config::{Config, ConfigError},
    error::StartError,
    startup,
};

/// A bound socket that nobody accepts from yet.
pub(crate) struct BoundSocket {
    listening: Listening,
    pub(crate) address: SocketAddr,
    /// The host and port that clients are told.
    pub(crate) advertised: (String, u16),
}

/// A listener with its limits and its security.
pub(crate) struct KafkaListener {
    listening: Listening,
    config: GatewayConfig,
    pub(crate) limits: ConnectionLimits,
    /// How many files the process may have open.
    pub(crate) open_files: u64,
}

impl BoundSocket {
    pub(crate) async fn bind(config: &Config) -> Result<Self, StartError> {
        let failed = |cause| StartError::Listen { address: config.kafka.bind.clone(), cause };
        let listening = bind(&config.kafka).await.map_err(failed)?;
        let address = listening.local_addr().map_err(failed)?;
        let advertised = config.kafka.advertised(address).ok_or_else(|| StartError::Advertised {
            setting: "kafka.advertised",
            address: config.kafka.advertised.clone().unwrap_or_default(),
        })?;
        Ok(Self { listening, address, advertised })
    }

    /// Applies the broker's settings. Raises the process's limit of open files.
    pub(crate) fn configure(self, membership: &Arc<Membership>) -> Result<KafkaListener, StartError> {
        let (settings, open_files) = (&membership.settings.now().all, runtime::raise_open_files());
        let config = startup::gateway_config(settings, open_files);
        config.validate()?;
        let security = security(settings, Arc::new(Cluster::new(membership.clone())), Arc::new(RealEntropy))
            .map_err(|error| ConfigError::InvalidSetting(error.to_string()))?;
        let limits = ConnectionLimits::new(config.connections_max, config.connections_per_ip_max);
        Ok(KafkaListener { listening: self.listening.secured(security), config, limits, open_files })
    }
}

impl KafkaListener {
    /// The future that serves until `stop`, and then answers the requests in flight.
    pub(crate) fn serve(
        self,
        operations: Operations,
        settings: &Effective,
        clock: Arc<dyn Clock>,
        registry: &Registry,
        stop: CancellationToken,
    ) -> Result<impl Future<Output = ()> + use<>, StartError> {
        let sessions = SessionCache::new(startup::session_config(settings), RealEntropy.next_u64());
        let gateway = Gateway::with_limits(
            self.config,
            self.limits,
            KafkaBackend::new(operations, sessions, clock),
            registry,
        )?;
        Ok(async move {
            match gateway.serve(vec![self.listening], stop).await {
                Ok(0) => {}
                Ok(cut) => tracing::warn!(connections = cut, "closed connections with requests in flight"),
                Err(error) => tracing::error!(%error, "kafka listener failed"),
            }
        })
    }
}
