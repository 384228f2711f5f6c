//! Reports of this broker's logs, by which the controller elects leaders: see [`semel_metadata::recovery`].

use std::time::Duration;

use semel_model::{BrokerEpoch, MetadataIndex};
use semel_node::controller_client::Repeat;
use semel_partition::DueReports;
use semel_proto::{
    internal::v1::{
        ReportLogsRequest,
        report_logs_request::{Damage, Log, Refusal, Scrubbed},
    },
    metadata::topic_id_bytes,
};

use crate::{Partitions, membership::Membership};

/// How long the controllers are asked before it is logged that they don't answer.
const ATTEMPT: Duration = Duration::from_secs(5);
/// How often it is looked whether a wait for other replicas has timed out.
const ROUND: Duration = Duration::from_secs(1);

/// Sends what the metadata lacks, for ever.
pub(crate) async fn report_logs(membership: &Membership, partitions: &Partitions) {
    let mut applied = membership.metadata.follow();
    loop {
        applied.mark_unchanged();
        let epoch = membership.registration.epoch();
        if let Some(due) = partitions.due_reports(epoch, &membership.metadata.image()) {
            send(membership, epoch, due).await;
            // Offline replicas return once their reports are in.
            partitions.given_up.look();
        }
        tokio::select! {
            Ok(()) = applied.changed() => {}
            () = partitions.given_up.reports.changed.notified() => {}
            () = tokio::time::sleep(ROUND) => {}
        }
    }
}

/// One attempt; the next round makes another if it is needed.
async fn send(membership: &Membership, epoch: BrokerEpoch, due: DueReports) {
    let logs = due.logs.iter().map(|(id, report)| Log {
        topic_id: topic_id_bytes(id.topic),
        partition: id.partition.get(),
        report: Some(report.into()),
    });
    let refusals = due.objections.iter().map(|(id, leader_epoch, objection)| Refusal {
        topic_id: topic_id_bytes(id.topic),
        partition: id.partition.get(),
        leader_epoch: leader_epoch.get(),
        objection: Some((*objection).into()),
    });
    let damage = due.damage.iter().map(|&(id, damaged)| Damage {
        topic_id: topic_id_bytes(id.topic),
        partition: id.partition.get(),
        damaged,
    });
    let scrubbed = due
        .scrubbed
        .iter()
        .map(|id| Scrubbed { topic_id: topic_id_bytes(id.topic), partition: id.partition.get() });
    let (broker_id, broker_epoch) = (membership.id.get(), epoch.get());
    let request = ReportLogsRequest {
        broker_id,
        broker_epoch,
        logs: logs.collect(),
        refusals: refusals.collect(),
        damage: damage.collect(),
        scrubbed: scrubbed.collect(),
    };
    let asked = membership.controller.call(ATTEMPT, Repeat::Safe, |mut client| {
        let request = request.clone();
        async move { client.report_logs(request).await }
    });
    match asked.await {
        Ok(answer) => membership.metadata.wait_for(MetadataIndex(answer.metadata_index), ATTEMPT).await,
        Err(error) => {
            tracing::warn!(%error, logs = due.logs.len(), "cannot report logs to the controller yet")
        }
    }
}
