//! A partition's recovery, to and from its stored and sent form.

use semel_metadata::{
    Record,
    recovery::{EPOCHS_MAX, LogReport, Objection, PartitionRecovery, ReplicaLog},
};
use semel_model::{
    BrokerEpoch, BrokerId, Completeness, EpochEnd, LeaderEpoch, Offset, Timestamp, TopicPartition,
};

use crate::{
    internal::v1::{self as pb, log_report},
    metadata::{MalformedMetadata, partition_id, topic_id_bytes},
};

pub(crate) fn to_record(id: TopicPartition, recovery: &PartitionRecovery) -> pb::PartitionRecovery {
    pb::PartitionRecovery {
        topic_id: topic_id_bytes(id.topic),
        partition: id.partition.0,
        reports: recovery.reports.iter().map(|(broker, report)| (broker.0, report.into())).collect(),
        objections: recovery.objections.iter().map(|(broker, one)| (broker.0, (*one).into())).collect(),
        unclean_epoch: recovery.unclean_epoch.map(LeaderEpoch::get),
        unverified_epoch: recovery.unverified_epoch.map(LeaderEpoch::get),
        forced_epoch: recovery.forced_epoch.map(LeaderEpoch::get),
        forced_at_ms: recovery.forced_at.map(Timestamp::get),
        deleted_in: recovery.deleted_in.map(LeaderEpoch::get),
        added_at_ms: recovery.added_at.map(Timestamp::get),
        restored: recovery.restored,
        damaged: recovery.damaged.iter().map(|broker| broker.0).collect(),
        scrubbed: recovery.scrubbed.map(BrokerId::get),
    }
}

pub(crate) fn from_record(record: pb::PartitionRecovery) -> Result<Record, MalformedMetadata> {
    let reports =
        record.reports.into_iter().map(|(broker, report)| Ok((BrokerId(broker), report.try_into()?)));
    Ok(Record::PartitionRecovery {
        partition: partition_id(&record.topic_id, record.partition)?,
        recovery: PartitionRecovery {
            reports: reports.collect::<Result<_, MalformedMetadata>>()?,
            objections: record
                .objections
                .into_iter()
                .map(|(broker, one)| (BrokerId(broker), one.into()))
                .collect(),
            unclean_epoch: record.unclean_epoch.map(LeaderEpoch),
            unverified_epoch: record.unverified_epoch.map(LeaderEpoch),
            forced_epoch: record.forced_epoch.map(LeaderEpoch),
            forced_at: record.forced_at_ms.map(Timestamp),
            deleted_in: record.deleted_in.map(LeaderEpoch),
            added_at: record.added_at_ms.map(Timestamp),
            restored: record.restored,
            damaged: record.damaged.into_iter().map(BrokerId).collect(),
            scrubbed: record.scrubbed.map(BrokerId),
        },
    })
}

impl From<&LogReport> for pb::LogReport {
    fn from(report: &LogReport) -> Self {
        let encoded = |end: &EpochEnd| log_report::EpochEnd {
            leader_epoch: end.leader_epoch.0,
            end_offset: end.end_offset.0,
        };
        let log = &report.log;
        let (completeness, earlier_high_watermark, earlier_tip) = match log.completeness {
            Completeness::Complete => (log_report::Completeness::Complete, 0, None),
            Completeness::Unverified => (log_report::Completeness::Unverified, 0, None),
            Completeness::Unsynced => (log_report::Completeness::Unsynced, 0, None),
            Completeness::Incomplete { high_watermark, tip } => {
                (log_report::Completeness::Incomplete, high_watermark.0, tip.as_ref().map(encoded))
            }
        };
        Self {
            broker_epoch: report.broker_epoch.0,
            leader_epoch: report.leader_epoch.0,
            completeness: completeness.into(),
            earlier_high_watermark,
            earlier_tip,
            damaged: log.is_damaged,
            high_watermark: log.high_watermark.0,
            epochs_start: log.epochs_start.0,
            epochs: log.epochs.iter().map(encoded).collect(),
            timed_out: report.has_timed_out,
        }
    }
}

impl TryFrom<pb::LogReport> for LogReport {
    type Error = MalformedMetadata;

    fn try_from(report: pb::LogReport) -> Result<Self, MalformedMetadata> {
        let decoded = |end: &log_report::EpochEnd| EpochEnd {
            leader_epoch: LeaderEpoch(end.leader_epoch),
            end_offset: Offset(end.end_offset),
        };
        let completeness = match report.completeness() {
            log_report::Completeness::Complete => Completeness::Complete,
            log_report::Completeness::Unverified => Completeness::Unverified,
            log_report::Completeness::Unsynced => Completeness::Unsynced,
            log_report::Completeness::Incomplete => Completeness::Incomplete {
                high_watermark: Offset(report.earlier_high_watermark),
                tip: report.earlier_tip.as_ref().map(decoded),
            },
            log_report::Completeness::Unspecified => return Err(MalformedMetadata::UnknownRecord),
        };
        if report.epochs.len() > EPOCHS_MAX {
            return Err(MalformedMetadata::UnknownRecord);
        }
        let log = ReplicaLog {
            completeness,
            is_damaged: report.damaged,
            high_watermark: Offset(report.high_watermark),
            epochs_start: Offset(report.epochs_start),
            epochs: report.epochs.iter().map(decoded).collect(),
        };
        let (broker_epoch, leader_epoch) =
            (BrokerEpoch(report.broker_epoch), LeaderEpoch(report.leader_epoch));
        Ok(Self { broker_epoch, leader_epoch, log, has_timed_out: report.timed_out })
    }
}

impl From<Objection> for pb::Objection {
    fn from(Objection { truncate_to, high_watermark, log_end_offset }: Objection) -> Self {
        Self {
            truncate_to: truncate_to.0,
            high_watermark: high_watermark.0,
            log_end_offset: log_end_offset.0,
        }
    }
}

impl From<pb::Objection> for Objection {
    fn from(objection: pb::Objection) -> Self {
        Self {
            truncate_to: Offset(objection.truncate_to),
            high_watermark: Offset(objection.high_watermark),
            log_end_offset: Offset(objection.log_end_offset),
        }
    }
}
