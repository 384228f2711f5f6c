//! The order service: stores an order, and confirms it when the log has acknowledged it.

use std::time::Duration;

use anyhow::Context as _;
use semel_client::{ProducerConfig, ProducerRecord, TlsSettings};
use serde_json::json;

use super::ServiceArguments;
use crate::connection::connect;

/// A service that nobody kills ends by itself after this.
const STALL_MAX: Duration = Duration::from_secs(120);

/// Sends the orders one by one, and prints a line of JSON for each that it can confirm.
pub(crate) async fn serve(arguments: &ServiceArguments, tls: Option<&TlsSettings>) -> anyhow::Result<()> {
    let cluster = connect(&arguments.server, tls, arguments.node_secret_file.as_deref()).await?;
    // Idempotent, as Kafka's producers are. That does not outlast the process.
    let producer =
        cluster.producer(ProducerConfig { linger: Duration::ZERO, ..ProducerConfig::default() }).await?;
    for order in arguments.from..=arguments.to {
        let value = json!({"order": order, "total": 10 + order % 90}).to_string();
        let record = ProducerRecord::to(&arguments.topic).value(&value);
        let receipt = if arguments.keys {
            producer.send_once(format!("order-{order}"), record).await?
        } else {
            producer.send(record).await?
        };
        if arguments.stall && order == arguments.to {
            // The moment between storing and confirming is short. This holds it open for the kill.
            tokio::time::sleep(STALL_MAX).await;
            anyhow::bail!("the service was not killed as expected");
        }
        let stored = receipt.confirmation().await?;
        let offset = stored.appended.offset.context("the broker returned no offset")?;
        let partition = stored.appended.partition.get();
        let confirmed = json!({"order": order, "partition": partition, "offset": offset.get(), "duplicate": stored.is_duplicate});
        println!("{confirmed}");
    }
    Ok(())
}
