//! Health checks, as operators and other brokers ask for them.

use std::sync::{Arc, LazyLock};

use semel_broker_replicas::Failure;
use semel_kafka_wire::ErrorCode;
use semel_proto::{diagnosis_v1::ListenerCheck, internal::v1::ProbeBrokerResponse, v1};
use semel_runtime::budget::Budget;

use crate::{access::Access, context::RequestContext, health::HealthCheck};

/// A check connects to every node.
static CHECKS: LazyLock<Budget> = LazyLock::new(|| Budget::new("health_checks", 4));

/// Checks the cluster's health.
pub struct Diagnostics {
    pub(crate) access: Arc<Access>,
    pub(crate) check: Arc<HealthCheck>,
}

impl Diagnostics {
    /// Asks every node, and names the causes of ill health. Errors: INVALID_REQUEST.
    pub async fn check(
        &self,
        context: &RequestContext,
        request: v1::CheckHealthRequest,
    ) -> Result<v1::CheckHealthResponse, Failure> {
        self.access.require_on_cluster(context, semel_metadata::acl::Operation::Describe)?;
        if request.min_free_disk_percent() > 100 {
            return Err(Failure::new(ErrorCode::InvalidRequest, "min_free_disk_percent must be 0 to 100"));
        }
        let _permit = CHECKS.of(context).acquire(1).await;
        let causes = self.check.check(request).await;
        causes.ok_or_else(|| Failure::new(ErrorCode::UnknownServerError, "the health check panicked"))
    }

    /// Connects to this broker's advertised Kafka addresses. Errors: CLUSTER_AUTHORIZATION_FAILED.
    pub async fn listeners(&self, context: &RequestContext) -> Result<Vec<ListenerCheck>, Failure> {
        self.access.require_on_cluster(context, semel_metadata::acl::Operation::Describe)?;
        let _permit = CHECKS.of(context).acquire(1).await;
        Ok(self.check.check_listeners().await)
    }

    /// What only this broker knows, for the one that checks.
    pub async fn probe(&self, _context: &RequestContext) -> ProbeBrokerResponse {
        self.check.report().await
    }

    /// The headers of the response to a [`probe`](Self::probe).
    #[must_use]
    pub fn probe_headers(&self, _context: &RequestContext) -> tonic::metadata::MetadataMap {
        self.check.report_headers()
    }
}
