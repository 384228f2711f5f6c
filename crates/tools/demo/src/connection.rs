//! Reaching a cluster that may be starting or restarting.

use std::{path::Path, time::Duration};

use anyhow::Context as _;
use semel_client::{Cluster, Config, Connector, Credentials, Tls, TlsSettings, v1};
use tokio::time::Instant;

/// How long nodes may take to serve, and the services to finish once nothing is killed any more.
pub(crate) const PATIENCE: Duration = Duration::from_secs(90);
/// Between two looks.
pub(crate) const LOOK: Duration = Duration::from_millis(100);

/// A client that outlasts the restart of any node.
pub(crate) async fn connect(
    server: &str,
    tls: Option<&TlsSettings>,
    node_secret_file: Option<&Path>,
) -> anyhow::Result<Cluster> {
    let config = Config {
        tls: tls.map(Tls::load_client).transpose()?,
        attempts: 100,
        operation_timeout: Duration::from_secs(30),
        request_timeout: Duration::from_secs(10),
        backoff_max: Duration::from_millis(250),
        ..Config::default()
    };
    let servers: Vec<String> = server.split(',').map(str::to_owned).collect();
    let mut connector = Connector::new(config);
    if let Some(file) = node_secret_file {
        let secret = std::fs::File::open(file)
            .and_then(|file| semel_model::input::read_bytes(file, 1 << 20))
            .with_context(|| format!("cannot read {}", file.display()))?;
        connector = connector.credentials(Credentials::node_secret(secret));
    }
    connector.connect(&servers).await.with_context(|| format!("cannot reach {server}"))
}

/// Creates a topic, as soon as the cluster can.
pub(crate) async fn create_topic(cluster: &Cluster, topic: v1::NewTopic) -> anyhow::Result<()> {
    let create = || async { anyhow::Ok(cluster.admin().create_topic(topic.clone(), false).await?) };
    within("cannot create a topic", create).await.map(drop)
}

/// Repeats until it succeeds.
pub(crate) async fn within<T, F>(what: &str, mut attempt: impl FnMut() -> F) -> anyhow::Result<T>
where
    F: Future<Output = anyhow::Result<T>>,
{
    let deadline = Instant::now() + PATIENCE;
    loop {
        match attempt().await {
            Ok(done) => return Ok(done),
            Err(error) if Instant::now() > deadline || is_denial(&error) => {
                return Err(error.context(what.to_owned()));
            }
            Err(_) => tokio::time::sleep(LOOK).await,
        }
    }
}

fn is_denial(error: &anyhow::Error) -> bool {
    error
        .downcast_ref::<semel_client::Error>()
        .is_some_and(|error| error.is_unauthenticated() || error.is_permission_denied())
}
