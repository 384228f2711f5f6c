//! The causes that come from the replicas' reports and objections.

use semel_metadata::{health::HealthSubject, history::awaited_brokers, retention::without_policy};
use semel_proto::recovery_v1::{PartitionRecovery, ReplicaRecovery};

use super::Diagnosis;
use crate::health::{
    kind::{self, Kind},
    recoveries::{CONTESTED, NEEDS_OPERATOR, WAITING, describe_recoveries},
    sample::{LISTED_MAX, sample},
};

impl Diagnosis<'_> {
    pub(super) fn recoveries(&mut self) {
        let image = &self.facts.image;
        let unreported = image.history().restore().into_iter().flat_map(|restore| restore.unreported());
        // Those that the metadata knows are reported as fenced already.
        for broker in unreported.filter(|broker| image.broker(*broker).is_none()) {
            let message = "it was added after the backup of the metadata, or the metadata was imported, and it has not started since; partitions that only it has are missing";
            let remedy = "start it; if it is permanently lost: semel cluster unregister ID --force";
            self.add(
                Kind { remedy, ..kind::BROKER_FENCED },
                HealthSubject::Broker(broker),
                message.to_owned(),
                None,
            );
        }
        let is_partial =
            |broker| image.history().restore().is_some_and(|one| one.absent.values().any(|of| *of == broker));
        for broker in awaited_brokers(image) {
            let lacks = match (is_partial(broker), image.is_alive(broker)) {
                (true, _) => "it has started without one of its log directories",
                (false, false) => "it has not started",
                // It is about to report.
                (false, true) => continue,
            };
            let message = format!(
                "{lacks} since the metadata was recovered, and may know later settings; retention and compaction are paused"
            );
            self.add(kind::RETENTION_PAUSED, HealthSubject::Broker(broker), message, None);
        }
        let names: Vec<_> = without_policy(image).map(|topic| topic.name.to_string()).collect();
        if let Some(first) = names.first() {
            let others = match names.len() - 1 {
                0 => String::new(),
                count => format!(" and of {count} more"),
            };
            let message = format!(
                "the cleanup.policy of topic {first}{others} is empty since the metadata was recovered, so no records are removed"
            );
            self.add(kind::CLEANUP_POLICY_UNKNOWN, HealthSubject::Cluster, message, None);
        }
        let all: Vec<_> = image.topics().flat_map(|topic| describe_recoveries(image, topic)).collect();
        let in_state = |state| all.iter().filter(|one| one.state == state).collect::<Vec<_>>();
        let waiting = in_state(WAITING);
        if let Some(first) = waiting.first() {
            let awaited = brokers(first, |one| !one.online || one.log_end_offset.is_none());
            let detail =
                awaited.map(|brokers| format!("; {} waits for {brokers}", name(first))).unwrap_or_default();
            let message =
                format!("partitions get a leader once enough replicas have reported their logs{detail}");
            self.add(
                kind::PARTITIONS_RECOVERING,
                HealthSubject::Cluster,
                message,
                Some(sample(waiting, name)),
            );
        }
        for (kind, state, explain) in [
            (kind::ELECTION_NEEDED, NEEDS_OPERATOR, election as fn(&[&PartitionRecovery]) -> String),
            (kind::TRUNCATION_REFUSED, CONTESTED, objection),
        ] {
            for of_topic in in_state(state).chunk_by(|a, b| a.topic == b.topic).take(LISTED_MAX) {
                let topic = &of_topic[0].topic;
                let affected = sample(of_topic.iter().copied(), name);
                self.add(kind, format!("topic {topic}"), explain(of_topic), Some(affected));
                if let Some(cause) = self.causes.last_mut() {
                    cause.remedy = cause.remedy.replace("TOPIC", topic);
                }
            }
        }
    }
}

fn election(partitions: &[&PartitionRecovery]) -> String {
    let lost: i64 = partitions.iter().map(|one| one.lost_offsets).sum();
    let loss = match partitions.iter().find(|one| !one.uncertainty.is_empty()) {
        None => format!("{lost} committed offsets"),
        Some(one) if lost == 0 => format!("an unknown number of offsets, as {}", one.uncertainty),
        Some(one) => format!("at least {lost} committed offsets, and perhaps more, as {}", one.uncertainty),
    };
    let absent =
        partitions.iter().find_map(|one| Some((name(one), brokers(one, |replica| !replica.online)?)));
    let absent = absent.map(|(partition, brokers)| format!("; {partition} is not online on {brokers}"));
    format!(
        "no replica that is online is known to have every committed record; an unclean election would lose {loss}{}",
        absent.unwrap_or_default()
    )
}

fn objection(partitions: &[&PartitionRecovery]) -> String {
    let (first, lost) = (partitions[0], partitions.iter().map(|one| one.lost_offsets).sum::<i64>());
    format!(
        "followers refuse to truncate {lost} committed offsets that their leaders do not have, and stay out of sync; those of {} are on {}",
        name(first),
        brokers(first, |one| one.log_end_offset.is_some()).unwrap_or_default()
    )
}

fn name(one: &PartitionRecovery) -> String {
    format!("{}-{}", one.topic, one.partition)
}

/// As `broker 1 and broker 3`; `None` if no replica is chosen.
fn brokers(partition: &PartitionRecovery, is_chosen: impl Fn(&ReplicaRecovery) -> bool) -> Option<String> {
    let chosen = partition.replicas.iter().filter(|one| is_chosen(one));
    let names: Vec<String> = chosen.map(|one| format!("broker {}", one.broker)).collect();
    (!names.is_empty()).then(|| names.join(" and "))
}
