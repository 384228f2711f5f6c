//! The Kafka listeners: bound before the broker registers, served once it is unfenced. One gateway serves all, within one set of limits.

use std::{error::Error, net::SocketAddr, sync::Arc};

use semel_broker_kafka::{KafkaBackend, listener_security};
use semel_broker_ops::{Operations, authn::Authenticator, health::AdvertisedListener};
use semel_broker_replicas::membership::Membership;
use semel_env::{Clock, Entropy as _, RealEntropy};
use semel_kafka_gateway::{
    Config as GatewayConfig, ConnectionLimits, Gateway, Listening, bind, fetch_session::SessionCache,
};
use semel_metadata::{config::Effective, listeners::GRPC};
use semel_node::identity::tls;
use semel_runtime::metrics::Registry;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::{
    error::StartError,
    listeners::{ListenerPlan, ListenerPlans},
    startup,
};

/// gRPC may inherit PLAIN without having TLS. It is then refused at each call: left out, it could leave gRPC without a login.
const GRPC_MAY_HAVE_TLS: bool = true;

/// A bound socket that nobody accepts from yet.
pub(crate) struct BoundSocket {
    listening: Listening,
    pub(crate) plan: ListenerPlan,
    pub(crate) address: SocketAddr,
    /// The host and port that clients are told.
    pub(crate) advertised: (String, u16),
}

/// The listeners with their limits and their security.
pub(crate) struct KafkaListeners {
    listening: Vec<Listening>,
    config: GatewayConfig,
    pub(crate) limits: ConnectionLimits,
    /// How many files the process may have open.
    pub(crate) open_files: u64,
}

/// Whether each listener could be secured, without side effects.
pub(crate) fn check(plans: &ListenerPlans) -> Result<(), StartError> {
    for plan in &plans.kafka {
        let name = &plan.config.name;
        plan.own_certificates().map_err(insecure(name))?;
        Authenticator::check(&plan.settings, plan.speaks.is_some()).map_err(insecure(name))?;
    }
    Authenticator::check(&plans.grpc, GRPC_MAY_HAVE_TLS).map_err(insecure(GRPC))
}

/// What verifies the logins of gRPC clients.
pub(crate) fn grpc_authenticator(
    settings: &Effective,
    membership: &Arc<Membership>,
    registry: &Registry,
) -> Result<Arc<Authenticator>, StartError> {
    Authenticator::new(GRPC, settings, GRPC_MAY_HAVE_TLS, membership.clone(), registry)
        .map_err(insecure(GRPC))
}

fn insecure<E: Error + Send + Sync + 'static>(name: &str) -> impl FnOnce(E) -> StartError {
    move |cause| StartError::Security { name: name.to_owned(), cause: Box::new(cause) }
}

impl BoundSocket {
    pub(crate) fn for_health_check(&self) -> AdvertisedListener {
        AdvertisedListener::new(
            &self.plan.config.name,
            &self.advertised,
            self.address,
            self.plan.speaks.is_some(),
        )
    }

    /// In the order of `plans`.
    pub(crate) async fn bind_all(plans: Vec<ListenerPlan>) -> Result<Vec<Self>, StartError> {
        let mut sockets = Vec::new();
        for plan in plans {
            let failed = |cause| StartError::Listen { address: plan.config.bind.clone(), cause };
            let listening = bind(&plan.config).await.map_err(failed)?;
            let address = listening.local_addr().map_err(failed)?;
            let advertised = plan.config.advertised(address).ok_or_else(|| StartError::Advertised {
                setting: if sockets.is_empty() { "kafka.advertised" } else { "advertised.listeners" },
                address: plan.config.advertised.clone().unwrap_or_default(),
            })?;
            sockets.push(Self { listening, plan, address, advertised });
        }
        Ok(sockets)
    }

    fn secure(self, membership: &Arc<Membership>, registry: &Registry) -> Result<Listening, StartError> {
        let (plan, name) = (&self.plan, &self.plan.config.name);
        let own = plan.own_certificates().map_err(insecure(name))?;
        own.iter().for_each(|own| tls::watch(own, &self.advertised.0));
        let certificates = own.or_else(|| tls::own().cloned());
        assert!(
            plan.speaks.is_none() || certificates.is_some(),
            "a listener was planned with TLS that the process lacks"
        );
        let tls = certificates.zip(plan.speaks);
        let authenticator =
            Authenticator::new(name, &plan.settings, tls.is_some(), membership.clone(), registry)
                .map_err(insecure(name))?;
        Ok(self.listening.secured(listener_security(authenticator, tls)))
    }
}

impl KafkaListeners {
    /// Applies the broker's settings. Raises the process's limit of open files.
    pub(crate) fn configure(
        sockets: Vec<BoundSocket>,
        membership: &Arc<Membership>,
        registry: &Registry,
    ) -> Result<Self, StartError> {
        let open_files = semel_runtime::raise_open_files();
        let config = startup::gateway_config(&membership.settings.now().all, open_files);
        config.validate()?;
        let listening =
            sockets.into_iter().map(|one| one.secure(membership, registry)).collect::<Result<_, _>>()?;
        let limits = ConnectionLimits::new(config.connections_max, config.connections_per_ip_max);
        Ok(Self { listening, config, limits, open_files })
    }

    /// The future that serves until `stop`, and then answers the requests in flight; and the switch that closes all connections.
    pub(crate) fn serve(
        self,
        operations: Operations,
        settings: &Effective,
        clock: Arc<dyn Clock>,
        registry: &Registry,
        stop: CancellationToken,
    ) -> Result<(impl Future<Output = ()> + use<>, watch::Sender<bool>), StartError> {
        let sessions = SessionCache::new(startup::session_config(settings), RealEntropy.next_u64());
        let gateway = Gateway::with_limits(
            self.config,
            self.limits,
            KafkaBackend::new(operations, sessions, clock),
            registry,
        )?;
        let is_closed = gateway.closing_switch();
        let serving = async move {
            match gateway.serve(self.listening, stop).await {
                Ok(0) => {}
                Ok(cut) => tracing::warn!(connections = cut, "closed connections with requests in flight"),
                Err(error) => tracing::error!(%error, "kafka listener failed"),
            }
        };
        Ok((serving, is_closed))
    }
}
