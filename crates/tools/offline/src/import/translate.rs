//! Kafka's metadata in Semel's records, held against the logs that were found.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result, ensure};
use semel_kafka_wire::messages::kraft_log::{KraftAcl, KraftPartition};
use semel_metadata::{
    PartitionState, Record,
    acl::{Acl, Entry, Operation, Pattern, PatternType, Permission, ResourceType},
};
use semel_model::{BrokerId, LeaderEpoch, PartitionIndex, ProducerId, TopicName, TopicPartition};

use crate::import::{
    in_sync::complete,
    kraft::{KAFKA_4_0, Metadata},
    plan::{Plan, leaderless, some_of},
    settings,
    source::{Replica, Source},
};

/// Where Kafka keeps how far share groups are.
const SHARE_STATE: &str = "__share_group_state";

pub(crate) fn kafkas_metadata(source: &Source, plan: &mut Plan) -> Result<()> {
    let metadata = controllers_metadata(source, plan)?;
    let mut found: BTreeMap<TopicPartition, Vec<&Replica>> = BTreeMap::new();
    let mut unknown = Vec::new();
    for replica in &source.replicas {
        match replica.at.topic_id {
            Some(topic) => found
                .entry(TopicPartition { topic, partition: replica.at.name.partition })
                .or_default()
                .push(replica),
            None => unknown.push(replica.at.path.display().to_string()),
        }
    }
    let (given, mut absent, mut empty) = (source.brokers(), BTreeSet::new(), Vec::new());
    for (id, (name, partitions)) in &metadata.topics {
        plan.push(&Record::TopicCreated { name: TopicName::new(name)?, id: *id });
        ensure!(
            partitions.keys().copied().eq((0..).take(partitions.len())),
            "a partition of {name} is missing from Kafka's metadata"
        );
        for (index, partition) in partitions {
            let id = TopicPartition { topic: *id, partition: PartitionIndex(*index) };
            let found = found.remove(&id).unwrap_or_default();
            let (state, is_found) = partition_state(id, partition, &found, &given);
            absent.extend(state.replicas.iter().filter(|broker| !given.contains(broker)));
            empty.extend((!is_found).then(|| format!("{name}-{index}")));
            plan.push(&Record::PartitionState(state));
        }
    }
    unknown.extend(found.values().flatten().map(|replica| replica.at.path.display().to_string()));
    if let Some(brokers) = some_of::<BrokerId>(absent) {
        plan.notes.push(format!(
            "these brokers hold replicas, and their directories were not given: {brokers}; import each with --logs-only"
        ));
    }
    if let Some(partitions) = some_of(empty) {
        plan.losses.push(format!(
            "no in-sync replica of these partitions was found (is a log directory missing?): {partitions}"
        ));
    }
    if let Some(logs) = some_of(unknown) {
        plan.losses
            .push(format!("these logs are not in Kafka's metadata, so brokers would set them aside: {logs}"));
    }
    if metadata.topics.values().any(|(name, _)| name == SHARE_STATE) {
        plan.losses.push(
            "share group offsets are not imported: set them with kafka-share-groups.sh --reset-offsets before the consumers start"
                .to_owned(),
        );
    }
    for stored in metadata.acls.values() {
        plan.push(&Record::AclChange {
            acl: acl(stored).context("an ACL was written by a Kafka version newer than 4.4")?,
            deleted: false,
        });
    }
    if !metadata.acls.is_empty() {
        plan.notes.push(format!(
            "{} ACLs are imported; until the brokers have authorizer.class.name and a node identity, every user has full access",
            metadata.acls.len()
        ));
    }
    if metadata.has_issued_tokens {
        plan.notes.push(
            "delegation tokens are not imported: clients that log in with one need other credentials"
                .to_owned(),
        );
    }
    plan.spend_producer_ids(ProducerId(metadata.next_producer_id));
    settings::carry_over(metadata, plan);
    Ok(())
}

/// Errors: no copy is a controller's. A broker's ends when the broker stopped, and others may have gone on without it.
fn controllers_metadata<'a>(source: &'a Source, plan: &mut Plan) -> Result<&'a Metadata> {
    let kraft = source.kraft.as_ref().filter(|kraft| !kraft.given_voters.is_empty()).with_context(|| {
        let voters = source.kraft.as_ref().and_then(|kraft| some_of(&kraft.voters));
        format!(
            "none of these directories has the metadata of a Kafka controller{}: add a controller's metadata.log.dir, \
             or import a broker's logs alone with --logs-only",
            voters.map(|ids| format!(" (node.id {ids})")).unwrap_or_default()
        )
    })?;
    // Half of the voters overlap with every majority, so one of them has every committed change.
    if kraft.given_voters.len() * 2 < kraft.voters.len() {
        plan.notes.push(format!(
            "the metadata of these controllers was not given, so any changes that only they have are not imported: {}",
            some_of(&kraft.voters - &kraft.given_voters).unwrap_or_default()
        ));
    }
    plan.may_be_kafka_3 = kraft.metadata.version < KAFKA_4_0;
    Ok(&kraft.metadata)
}

/// With whether an in-sync replica was found, or may be on a broker that was not `given`.
fn partition_state(
    id: TopicPartition,
    kafkas: &KraftPartition,
    found: &[&Replica],
    given: &BTreeSet<BrokerId>,
) -> (PartitionState, bool) {
    let ids = |ids: &[i32]| ids.iter().copied().map(BrokerId).collect::<Vec<_>>();
    let replicas = ids(&kafkas.replicas);
    // As Kafka's controller would choose, the best first.
    let choices =
        [Some(&kafkas.isr), kafkas.eligible_leader_replicas.as_ref(), kafkas.last_known_elr.as_ref()];
    let eligible = choices
        .into_iter()
        .flatten()
        .find(|ids| !ids.is_empty())
        .map_or_else(|| replicas.clone(), |best| ids(best));
    let logs_of = |brokers: &[BrokerId]| {
        found.iter().copied().filter(|one| brokers.contains(&one.broker)).collect::<Vec<_>>()
    };
    // Without fsync an in-sync replica may have lost its end, so the logs have the last word.
    let mut isr: Vec<BrokerId> = complete(&logs_of(&eligible)).iter().map(|one| one.broker).collect();
    isr.extend(eligible.iter().filter(|broker| !given.contains(broker)));
    let is_found = !isr.is_empty();
    if !is_found {
        isr = complete(&logs_of(&replicas)).iter().map(|one| one.broker).collect();
    }
    let isr = if isr.is_empty() { eligible } else { isr };
    let state = PartitionState {
        adding_replicas: ids(&kafkas.adding_replicas).into(),
        removing_replicas: ids(&kafkas.removing_replicas).into(),
        ..leaderless(id, &replicas, &isr, LeaderEpoch(kafkas.leader_epoch), found)
    };
    (state, is_found)
}

fn acl(stored: &KraftAcl) -> Option<Acl> {
    let pattern = Pattern {
        kind: ResourceType::of(stored.resource_type.into())?,
        pattern_type: PatternType::of(stored.pattern_type.into())?,
        name: (*stored.resource_name).into(),
    };
    let entry = Entry {
        principal: (*stored.principal).into(),
        host: (*stored.host).into(),
        operation: Operation::of(stored.operation.into())?,
        permission: Permission::of(stored.permission_type.into())?,
    };
    Some(Acl { pattern, entry })
}
