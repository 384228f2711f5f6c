//! A broker reports its logs of partitions that have no leader, and its refusals to truncate: see [`semel_metadata::recovery`].

use semel_metadata::{
    Record,
    recovery::{LogReport, Objection, PartitionRecovery},
};
use semel_model::{BrokerEpoch, BrokerId, LeaderEpoch, TopicPartition};
use semel_rsm::{Ctx, Outcome};

use crate::{
    election::{Draft, Election, settle_one},
    error::Error,
    machine::{Changes, Control, Reply},
    ops::give_up_replicas::GivenUpReplicas,
};

/// One broker's reports. Those of an earlier leader epoch are passed over.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReportLogs {
    /// The broker.
    pub broker: BrokerId,
    /// Its broker epoch.
    pub epoch: BrokerEpoch,
    /// Its logs of partitions without a leader.
    pub logs: Vec<(TopicPartition, LogReport)>,
    /// Its refusals to truncate for the leaders of these epochs.
    pub objections: Vec<(TopicPartition, LeaderEpoch, Objection)>,
    /// Its logs that have damaged batches (`true`), or no longer have any.
    pub damage: Vec<(TopicPartition, bool)>,
    /// Its logs that it has scrubbed for a reassignment, and found intact.
    pub scrubbed: Vec<TopicPartition>,
}

impl Control {
    /// Errors: [`Error::StaleBrokerEpoch`].
    pub(crate) fn report_logs(&self, ctx: &Ctx, request: ReportLogs) -> Result<Outcome<Self>, Error> {
        let broker = request.broker;
        self.live_broker(broker, request.epoch)?;
        let mut changes = Changes::on(self, ctx);
        let current = |changes: &Changes<'_>, id, leader_epoch| {
            let image = changes.image();
            let state = image
                .partition(id)
                .filter(|state| state.leader_epoch == leader_epoch && state.replicas.contains(&broker))?;
            Some((state.clone(), image.recovery(id).cloned().unwrap_or_default()))
        };
        for (id, is_damaged) in request.damage {
            let Some(leader_epoch) = changes.image().partition(id).map(|state| state.leader_epoch) else {
                continue;
            };
            let Some((state, mut recovery)) = current(&changes, id, leader_epoch) else { continue };
            let is_news =
                if is_damaged { recovery.damaged.insert(broker) } else { recovery.damaged.remove(&broker) };
            if is_news {
                changes.push(Record::PartitionRecovery { partition: id, recovery });
                // The followers may never get past the damage, and then it has nobody in sync to hand over to.
                let image = changes.image();
                let is_in_the_way = is_damaged
                    && state.leader == Some(broker)
                    && state.isr.len() == 1
                    && state
                        .elr
                        .iter()
                        .any(|other| image.is_online(id, *other) && !image.is_damaged(id, *other));
                let mut draft = Draft::of(state);
                if is_in_the_way {
                    draft.election = Election::Contested;
                }
                settle_one(&mut changes, id, draft);
            }
        }
        for id in request.scrubbed {
            let image = changes.image();
            let Some(state) = image.partition(id).filter(|_| image.is_scrub_due(id, broker)).cloned() else {
                continue;
            };
            let recovery = PartitionRecovery {
                scrubbed: Some(broker),
                ..image.recovery(id).cloned().unwrap_or_default()
            };
            changes.push(Record::PartitionRecovery { partition: id, recovery });
            settle_one(&mut changes, id, Draft::of(state));
        }
        for (id, report) in request.logs {
            let Some((state, mut recovery)) = current(&changes, id, report.leader_epoch) else { continue };
            if state.leader.is_none() && recovery.reports.get(&broker) != Some(&report) {
                recovery.reports.insert(broker, report);
                changes.push(Record::PartitionRecovery { partition: id, recovery });
                settle_one(&mut changes, id, Draft::of(state));
            }
        }
        for (id, leader_epoch, objection) in request.objections {
            let Some((state, mut recovery)) = current(&changes, id, leader_epoch) else { continue };
            // Once for each follower: if the leader wins again, another election would not help.
            if state.leader.is_some() && !recovery.objections.contains_key(&broker) {
                recovery.objections.insert(broker, objection);
                changes.push(Record::PartitionRecovery { partition: id, recovery });
                settle_one(&mut changes, id, Draft { election: Election::Contested, ..Draft::of(state) });
            }
        }
        let index = changes.index();
        Ok(changes.finish(false, Reply::GivenUpReplicas(GivenUpReplicas { index })))
    }
}
