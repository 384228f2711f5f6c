//! Partitions without a leader, or with a follower that refuses to truncate, as operators are shown them. Pure.

use semel_metadata::{
    ClusterImage, Partition, Topic,
    recovery::{Objection, Verdict, assess},
};
use semel_model::{BrokerId, Completeness, LeaderEpoch, TopicPartition};
use semel_proto::recovery_v1::{PartitionRecovery, ReplicaRecovery};

// The values of `PartitionRecovery::state`.
pub(crate) const WAITING: &str = "waiting";
pub(crate) const NEEDS_OPERATOR: &str = "needs_operator";
pub(crate) const CONTESTED: &str = "contested";
const OFFLINE: &str = "offline";

/// The partitions of `topic` that an unclean election is for, each with what that would do.
#[must_use]
pub fn describe_recoveries(image: &ClusterImage, topic: &Topic) -> Vec<PartitionRecovery> {
    let described = topic.iter().filter_map(|(id, state)| {
        let outcome = match state.leader {
            Some(leader) => contested(image, id, leader)?,
            None => leaderless(image, id)?,
        };
        Some(PartitionRecovery {
            topic: topic.name.to_string(),
            partition: id.partition.get(),
            replicas: state.replicas.iter().map(|broker| replica(image, id, state, *broker)).collect(),
            ..outcome
        })
    });
    described.collect()
}

fn objections(image: &ClusterImage, id: TopicPartition) -> impl Iterator<Item = (&BrokerId, &Objection)> {
    let all = image.recovery(id).into_iter().flat_map(|recovery| &recovery.objections);
    all.filter(|(_, objection)| objection.committed_offsets() > 0)
}

fn contested(image: &ClusterImage, id: TopicPartition, leader: BrokerId) -> Option<PartitionRecovery> {
    Some(PartitionRecovery {
        lost_offsets: objections(image, id).map(|(_, objection)| objection.committed_offsets()).max()?,
        state: CONTESTED.to_owned(),
        candidate: Some(leader.get()),
        ..Default::default()
    })
}

fn leaderless(image: &ClusterImage, id: TopicPartition) -> Option<PartitionRecovery> {
    let assessment = assess(image, id)?;
    let is_about_to_report = assessment.awaited.iter().any(|broker| image.is_online(id, *broker));
    let state = match (assessment.candidate, assessment.verdict) {
        (None, _) if !is_about_to_report => OFFLINE,
        (Some(_), Verdict::NeedsOperator) => NEEDS_OPERATOR,
        _ => WAITING,
    };
    let is_damaged = |broker| {
        image
            .recovery(id)
            .and_then(|one| one.reports.get(&broker))
            .is_some_and(|report| report.log.is_damaged)
    };
    let uncertainty = match assessment.candidate {
        Some(candidate) if !assessment.may_lose_more && is_damaged(candidate) => {
            "batches of the most complete replica are damaged"
        }
        _ if !assessment.may_lose_more => "",
        None => "no replica that is online has reported its log",
        Some(_) => "no replica that had every committed record can report where its log ended",
    };
    Some(PartitionRecovery {
        state: state.to_owned(),
        candidate: assessment.candidate.map(BrokerId::get),
        lost_offsets: assessment.lost_offsets,
        uncertainty: uncertainty.to_owned(),
        ..Default::default()
    })
}

fn replica(image: &ClusterImage, id: TopicPartition, state: &Partition, broker: BrokerId) -> ReplicaRecovery {
    let with_state = |name: &str| ReplicaRecovery {
        broker: broker.get(),
        state: name.to_owned(),
        online: image.is_online(id, broker),
        in_sync: state.isr.contains(&broker) || state.elr.contains(&broker),
        ..Default::default()
    };
    if let Some(leader) = state.leader {
        return match objections(image, id).find(|(of, _)| **of == broker) {
            Some((_, objection)) if leader != broker => ReplicaRecovery {
                log_end_offset: Some(objection.log_end_offset.get()),
                high_watermark: Some(objection.high_watermark.get()),
                ..with_state("objecting")
            },
            _ => with_state(if leader == broker { "leader" } else { "follower" }),
        };
    }
    let Some((_, report)) = image.log_reports(id).find(|(of, _)| *of == broker) else {
        return with_state("unreported");
    };
    let log = &report.log;
    let (name, high_watermark) = match log.completeness {
        Completeness::Complete => ("complete", log.high_watermark),
        Completeness::Unverified => ("unverified", log.high_watermark),
        Completeness::Unsynced => ("unsynced", log.high_watermark),
        Completeness::Incomplete { high_watermark, .. } => {
            ("incomplete", high_watermark.max(log.high_watermark))
        }
    };
    ReplicaRecovery {
        damaged: log.is_damaged,
        log_end_offset: Some(log.log_end_offset().get()),
        high_watermark: Some(high_watermark.get()),
        last_leader_epoch: Some(log.tip().leader_epoch)
            .filter(|epoch| *epoch != LeaderEpoch::NONE)
            .map(LeaderEpoch::get),
        ..with_state(name)
    }
}
