//! The cluster's health check.

use semel_proto::v1::{self, ErrorCode, health_service_client::HealthServiceClient};
use tokio::task::JoinSet;

use crate::{
    Admin, Config, Connector, Error, Tried,
    cluster::reason,
    error::{Failed, Safety},
};

/// Has a broker check every node, and returns the causes of ill health that it found: none in a healthy cluster.
///
/// It needs no [`Cluster`](crate::Cluster), since connecting waits for the controllers. All `servers` are asked at once, and the first response
/// counts; a broker needs up to 2 s, and is given `config.request_timeout`.
///
/// Errors: [`Error::NoServers`], [`Error::Address`]; [`Error::Unreachable`] if none of them responds.
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let health = semel_client::check_health(&["127.0.0.1:9190"], Default::default(), Default::default()).await?;
/// for cause in health.causes {
///     println!("{}: {}", cause.subject, cause.message);
/// }
/// # Ok(()) }
/// ```
pub async fn check_health(
    servers: &[impl AsRef<str>],
    config: Config,
    request: v1::CheckHealthRequest,
) -> Result<v1::CheckHealthResponse, Error> {
    Connector::new(config).check_health(servers, request).await
}

impl Admin {
    /// As [`check_health`], on this client's connections and with its login. One broker is asked at a time.
    ///
    /// ```no_run
    /// # async fn example(admin: semel_client::Admin) -> Result<(), Box<dyn std::error::Error>> {
    /// let is_healthy = admin.check_health(Default::default()).await?.causes.is_empty();
    /// # Ok(()) }
    /// ```
    pub async fn check_health(
        &self,
        request: v1::CheckHealthRequest,
    ) -> Result<v1::CheckHealthResponse, Error> {
        self.call_any("check the cluster's health", Safety::Read, |channel| async move {
            HealthServiceClient::new(channel).check_health(request).await
        })
        .await
    }
}

impl Connector {
    /// As [`check_health`], with this login. Needs DESCRIBE on the cluster.
    ///
    /// ```no_run
    /// # async fn example(connector: semel_client::Connector) -> Result<(), Box<dyn std::error::Error>> {
    /// let is_healthy = connector.check_health(&["127.0.0.1:9190"], Default::default()).await?.causes.is_empty();
    /// # Ok(()) }
    /// ```
    pub async fn check_health(
        &self,
        servers: &[impl AsRef<str>],
        request: v1::CheckHealthRequest,
    ) -> Result<v1::CheckHealthResponse, Error> {
        self.unconnected(servers)?;
        let mut calls = JoinSet::new();
        for server in servers {
            // A login for each: one that waits for a broker which hangs must not hold up the others.
            let (cluster, address) = (self.unconnected(&[server])?, server.as_ref().trim().to_owned());
            calls.spawn(async move {
                let mut client = HealthServiceClient::new(cluster.channel(&address)?)
                    .max_decoding_message_size(cluster.config().message_bytes_max);
                cluster.settle(&address, client.check_health(request)).await
            });
        }
        let mut failures: Vec<Failed> = Vec::new();
        while let Some(ended) = calls.join_next().await {
            match ended {
                Ok(Ok(response)) => return Ok(response),
                Ok(Err(failed)) => failures.push(failed),
                Err(error) => tracing::warn!(%error, "a health check did not finish"),
            }
        }
        failures.sort_by(|a, b| a.address.cmp(&b.address));
        let is_refusal = |failed: &Failed| {
            failed.is_denial()
                || matches!(failed.code(), ErrorCode::UnsupportedVersion | ErrorCode::InvalidRequest)
        };
        if let Some(at) = failures.iter().position(is_refusal) {
            return Err(failures.swap_remove(at).into_error("check the cluster's health", 1, false));
        }
        let tried =
            failures.iter().map(|failed| Tried { address: failed.address.clone(), reason: reason(failed) });
        Err(Error::Unreachable { tried: tried.collect() })
    }
}
