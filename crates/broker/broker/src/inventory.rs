//! After a recovery of the metadata, tells the controllers which logs this broker holds besides those assigned to it, and
//! which settings and unclean elections it knows better.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use semel_broker_object_storage::bucket::ObjectStorage;
use semel_broker_replicas::{Partitions, membership::Membership};
use semel_metadata::{ClusterImage, CoordinatorKind};
use semel_node::controller_client::RECONNECT_PAUSE;
use semel_proto::{
    internal::v1::{
        ReportInventoryRequest,
        report_inventory_request::{Election, Log, Setting},
    },
    metadata::topic_id_bytes,
};

const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(10);
const STORE_RETRY: Duration = Duration::from_secs(2);

/// Runs for as long as the broker.
pub(crate) async fn report(
    membership: Arc<Membership>,
    partitions: Arc<Partitions>,
    storage: Arc<ObjectStorage>,
) {
    let mut applied = membership.metadata.follow();
    loop {
        let image = membership.metadata.image();
        // Logs that were found at the start are set aside with the first image that has this registration.
        if image.history().awaits_inventory(membership.id)
            && image.has_registration(membership.id, membership.registration.epoch())
        {
            if let Err(error) = send(&membership, partitions.clone(), &storage, image).await {
                tracing::debug!(error = format!("{error:#}"), "cannot report the inventory yet");
            }
            tokio::time::sleep(RECONNECT_PAUSE * 4).await;
        } else {
            // The sender lives in the membership.
            let _ = applied.changed().await;
        }
    }
}

async fn send(
    membership: &Membership,
    partitions: Arc<Partitions>,
    storage: &ObjectStorage,
    image: Arc<ClusterImage>,
) -> anyhow::Result<()> {
    let restore_index = image.history().restore().map_or(0, |restore| restore.index.get());
    let earlier_reports =
        image.history().restore().and_then(|restore| restore.inventoried.len().try_into().ok());
    let mut stored = BTreeSet::new();
    if partitions.has_forgotten_tiering(&image) {
        match semel_broker_object_storage::tiering::stored_topics(storage).await {
            Ok(topics) => stored = topics,
            Err(error) => {
                tracing::warn!(
                    error,
                    "semel-retention is lost, and only the object store tells which topics are tiered; waiting for it"
                );
                tokio::time::sleep(STORE_RETRY).await;
                anyhow::bail!(error);
            }
        }
    }
    // No cut is deleted before the report.
    for (name, value) in partitions.lost_backup_settings(&image) {
        tracing::warn!(
            setting = name,
            value,
            "the restored metadata would keep fewer backups than the most recent setting; reapplying that setting"
        );
        // Partitions wait for the report, so a refusal must not hold it up.
        if let Some(error) =
            membership.set_cluster_config(name, value.to_string(), CONTROLLER_TIMEOUT).await?
        {
            tracing::error!(setting = name, value, %error, "cannot reapply the setting");
        }
    }
    let mut settings = Vec::new();
    for (topic, name, value) in partitions.lost_settings(&image, &stored) {
        tracing::warn!(
            topic = image.topic_or_trashed(topic).map(|topic| topic.name.as_str()),
            setting = name,
            value,
            "the restored metadata would delete records that this broker's last setting for the topic kept; changing the setting"
        );
        settings.push(Setting { topic_id: topic_id_bytes(topic), name: name.to_owned(), value });
    }
    let elections = (partitions.forced_elections().iter())
        .map(|(id, (epoch, time))| Election {
            topic_id: topic_id_bytes(id.topic),
            partition: id.partition.get(),
            forced_epoch: epoch.get(),
            forced_at_ms: time.get(),
        })
        .collect();
    let logs = tokio::task::spawn_blocking(move || partitions.unassigned_logs(&image)).await??;
    let request = ReportInventoryRequest {
        broker_id: membership.id.get(),
        broker_epoch: membership.registration.epoch().get(),
        restore_index,
        settings,
        earlier_reports,
        elections,
        logs: logs
            .iter()
            .map(|(id, kind)| Log {
                topic_id: topic_id_bytes(id.topic),
                partition: id.partition.get(),
                topic_name: kind.map_or("", CoordinatorKind::topic).to_owned(),
            })
            .collect(),
    };
    Ok(membership.controller.report_inventory(request).await?)
}
