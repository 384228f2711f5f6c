//! The services of a broker, wired.

use std::sync::Arc;

use semel_broker_replicas::{Partitions, Relocations, membership::Membership};
use semel_env::Clock;
use semel_runtime::metrics::Registry;

use crate::{
    access::Access,
    activity::Activity,
    admin::Admin,
    client_metrics::ClientMetrics,
    cluster::Cluster,
    coordinators::Coordinators,
    diagnostics::Diagnostics,
    health::HealthCheck,
    inspection::Inspection,
    log_dirs::LogDirAdmin,
    quotas::Quotas,
    records::Records,
    shares::{Shares, dead_letters::DeadLetters},
};

/// The services that the APIs call. A handler is given only those that it needs.
#[derive(Clone)]
pub struct Operations {
    /// The rights of clients.
    pub access: Arc<Access>,
    /// The cluster's metadata.
    pub cluster: Arc<Cluster>,
    /// Changes that the controller makes.
    pub admin: Arc<Admin>,
    /// The partitions of this broker.
    pub records: Arc<Records>,
    /// Its log directories.
    pub log_dirs: Arc<LogDirAdmin>,
    /// Groups and transactions.
    pub coordinators: Arc<Coordinators>,
    /// Its partitions as queues of share groups.
    pub shares: Arc<Shares>,
    /// Clients' quotas.
    pub quotas: Arc<Quotas>,
    /// Clients' own metrics.
    pub client_metrics: Arc<ClientMetrics>,
    /// Health checks.
    pub health: Arc<Diagnostics>,
    /// Evidence for diagnosis.
    pub inspection: Arc<Inspection>,
}

impl Operations {
    /// Over the layers below.
    #[must_use]
    pub fn new(
        membership: &Arc<Membership>,
        partitions: &Arc<Partitions>,
        relocations: Arc<Relocations>,
        health: Arc<HealthCheck>,
        clock: &Arc<dyn Clock>,
        registry: &Registry,
    ) -> Self {
        let access = Arc::new(Access::new(membership.clone(), registry));
        let coordinators = Arc::new(Coordinators::new(membership.clone()));
        let quotas = Arc::new(Quotas::new(membership.clone(), clock.clone()));
        let activity = Arc::new(Activity::new(membership.clone(), health.clone()));
        let records = Records::new(
            membership.clone(),
            partitions.clone(),
            coordinators.clone(),
            quotas.clone(),
            access.clone(),
            clock.clone(),
            activity.clone(),
        );
        let log_dirs =
            Arc::new(LogDirAdmin { access: access.clone(), partitions: partitions.clone(), relocations });
        let auto_reassign = crate::AutoReassign::new(membership.clone(), log_dirs.clone(), clock.clone());
        let admin = Arc::new(Admin::new(membership.clone(), access.clone(), quotas.clone(), auto_reassign));
        let dead_letters = DeadLetters::new(
            membership.clone(),
            access.clone(),
            admin.clone(),
            health.clone(),
            clock.clone(),
            registry,
        );
        let shares = Shares::new(
            membership.clone(),
            partitions.clone(),
            coordinators.clone(),
            quotas.clone(),
            access.clone(),
            clock.clone(),
            dead_letters,
            activity,
        );
        let (records, shares) = (Arc::new(records), Arc::new(shares));
        Self {
            cluster: Arc::new(Cluster::new(membership.clone())),
            admin,
            records: records.clone(),
            log_dirs,
            shares: shares.clone(),
            client_metrics: Arc::new(ClientMetrics::new(membership.clone(), registry)),
            health: Arc::new(Diagnostics { access: access.clone(), check: health }),
            inspection: Arc::new(Inspection {
                membership: membership.clone(),
                access: access.clone(),
                quotas: quotas.clone(),
                metrics: partitions.metrics().clone(),
                records,
                shares,
            }),
            access,
            coordinators,
            quotas,
        }
    }
}
