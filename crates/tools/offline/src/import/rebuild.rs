//! Topics as the logs alone tell them, for a cluster of Semel whose controllers are all gone.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result, bail, ensure};
use semel_env::RealDisk;
use semel_log::{ListedLog, PartitionName, survey::Survey};
use semel_metadata::{ConfigResource, CoordinatorKind, Record, recovery::ForcedElections};
use semel_model::{
    BrokerId, Completeness, LeaderEpoch, Offset, PartitionIndex, TopicId, TopicName, TopicPartition,
};

use crate::import::{
    in_sync::{complete, diverges},
    plan::{Plan, leaderless, some_of},
    source::{Replica, Source},
};

/// The most partitions of a topic; a directory may have any number in its name.
const PARTITIONS_MAX: i32 = 1_000_000;
/// The partitions of each of the coordinators' topics, unless a setting said otherwise.
const SHARDS: i32 = 50;

pub(crate) fn from_logs(source: &Source, plan: &mut Plan) -> Result<()> {
    let mut topics: BTreeMap<&TopicName, Vec<&Replica>> = BTreeMap::new();
    for replica in &source.replicas {
        topics.entry(&replica.at.name.topic).or_default().push(replica);
    }
    let brokers: Vec<BrokerId> = source.brokers().into_iter().collect();
    let mut elections = ForcedElections::default();
    source.dirs.iter().filter_map(|dir| dir.retention(&RealDisk)).for_each(|text| elections.merge(&text));
    let committed = committed_by_manifests(source, &elections);
    for (name, replicas) in topics {
        let id = topic_id(&replicas)?;
        ensure!(
            plan.image().topic(id).is_none(),
            "{name} has the id of another topic: was a directory copied or renamed?"
        );
        plan.push(&Record::TopicCreated { name: name.clone(), id });
        let count = add_partitions(
            id,
            name,
            committed.get(&id).unwrap_or(&BTreeMap::new()),
            &replicas,
            &brokers,
            &elections,
            plan,
        )?;
        if CoordinatorKind::of_topic(name.as_str()).is_some() {
            for (key, value) in [("cleanup.policy", "compact"), ("segment.bytes", "104857600")] {
                let resource = ConfigResource::Topic(name.clone());
                plan.push(&Record::ConfigChange { resource, key: key.into(), value: Some(value.into()) });
            }
            if count != SHARDS {
                plan.notes.push(format!(
                    "{name} has {count} partitions here, and {SHARDS} by default: if it had more, a broker's directory is missing, \
                     and groups or transactions would not find their state"
                ));
            }
        }
    }
    let image = plan.image();
    let gone = source.dirs.iter().flat_map(kept).filter(|(_, log)| {
        known_committed(log) > Offset::ZERO && log.topic_id.is_some_and(|id| image.topic(id).is_none())
    });
    if let Some(gone) = some_of(gone.map(|(name, _)| name.topic)) {
        plan.losses
            .push(format!("these topics had logs when their brokers stopped, but have none now: {gone}"));
    }
    let is_imported = |log: &ListedLog| log.topic_id.is_some_and(|id| image.topic(id).is_some());
    let unbounded = source.dirs.iter().flat_map(lost_without_end).filter(|(_, log)| is_imported(log));
    if let Some(names) = some_of(unbounded.map(|(name, _)| name)) {
        plan.losses.push(format!(
            "these partitions lost a replica that may have had more records than the others: {names}"
        ));
    }
    for mut record in elections.missing_in(&plan.image()) {
        // A replica that has been down since gives up what the election did.
        if let Record::PartitionRecovery { recovery, .. } = &mut record {
            recovery.unclean_epoch = recovery.forced_epoch;
        }
        plan.push(&record);
    }
    plan.notes.push(
        "ACLs, settings, users and quotas cannot be recovered from logs: set them again, starting with cleanup.policy and min.insync.replicas".to_owned(),
    );
    plan.notes.push(
        "replicas and highest-numbered partitions that exist only in a missing directory cannot be detected: check the counts"
            .to_owned(),
    );
    Ok(())
}

/// The logs of a directory's manifest. After a crash that may still list one that was renamed to be deleted.
fn kept(dir: &Survey) -> impl Iterator<Item = (PartitionName, ListedLog)> {
    let is_renamed = |prefix: String| dir.others.iter().any(|other| other.starts_with(&prefix));
    dir.listed(&RealDisk).into_iter().filter(move |(name, _)| dir.is_clean || !is_renamed(format!("{name}.")))
}

/// Those that have lost records after a crash, when the checkpoint does not tell how many were committed.
fn lost_without_end(dir: &Survey) -> impl Iterator<Item = (PartitionName, ListedLog)> {
    let found: BTreeSet<_> = dir.partitions.iter().map(|at| &at.name).collect();
    kept(dir).filter(move |(name, log)| {
        matches!(log.completeness, Completeness::Incomplete { tip: None, .. })
            || !dir.is_clean && !found.contains(name)
    })
}

/// The highest high watermark of each partition that a manifest lists, but for what an unclean election has given up.
fn committed_by_manifests(
    source: &Source,
    elections: &ForcedElections,
) -> BTreeMap<TopicId, BTreeMap<i32, Offset>> {
    let mut committed = BTreeMap::<_, BTreeMap<_, _>>::new();
    for (name, log) in source.dirs.iter().flat_map(|dir| dir.listed(&RealDisk)) {
        let Some(topic) = log.topic_id else { continue };
        let end = committed.entry(topic).or_default().entry(name.partition.get()).or_insert(Offset::ZERO);
        let tip = match log.completeness {
            Completeness::Incomplete { tip, .. } => tip.or(log.tip),
            _ => log.tip,
        };
        if tip.map(|tip| tip.leader_epoch)
            >= elections.epoch_of(TopicPartition { topic, partition: name.partition })
        {
            *end = known_committed(&log).max(*end);
        }
    }
    committed
}

/// Also where the log has been found to lack it.
fn known_committed(log: &ListedLog) -> Offset {
    match log.completeness {
        Completeness::Incomplete { high_watermark, .. } => high_watermark.max(log.high_watermark),
        _ => log.high_watermark,
    }
}

/// Errors: the logs do not tell it, or differ.
fn topic_id(replicas: &[&Replica]) -> Result<TopicId> {
    let mut ids = BTreeMap::new();
    for replica in replicas {
        let path = replica.at.path.display();
        let id =
            replica.at.topic_id.with_context(|| format!("{path} has no partition.metadata: move it away"))?;
        ids.entry(id).or_insert(path);
    }
    let mut ids = ids.into_iter();
    match (ids.next(), ids.next()) {
        (Some((_, one)), Some((_, other))) => {
            bail!(
                "{one} and {other} belong to different topics with the same name: move away every directory of the deleted topic"
            )
        }
        (first, _) => Ok(first.map_or(TopicId::ZERO, |(id, _)| id)),
    }
}

/// Returns how many.
fn add_partitions(
    id: TopicId,
    name: &TopicName,
    committed: &BTreeMap<i32, Offset>,
    replicas: &[&Replica],
    brokers: &[BrokerId],
    elections: &ForcedElections,
    plan: &mut Plan,
) -> Result<i32> {
    let mut partitions: BTreeMap<i32, Vec<&Replica>> = BTreeMap::new();
    for replica in replicas {
        partitions.entry(replica.at.name.partition.get()).or_default().push(replica);
    }
    // A last partition whose folder is gone must not shrink its topic, which would move the keys of the others.
    let last = partitions.keys().chain(committed.keys()).copied().max().unwrap_or(0);
    let is_short = |(index, found): &(&i32, &Vec<&Replica>)| {
        found.iter().all(|one| Some(&one.tail.tip.end_offset) < committed.get(index))
    };
    if let Some(short) = some_of(partitions.iter().filter(is_short).map(|(index, _)| index)) {
        plan.losses
            .push(format!("no directory has all committed records of these partitions of {name}: {short}"));
    }
    ensure!(last < PARTITIONS_MAX, "{name} cannot have a partition {last}");
    let factor = partitions.values().map(Vec::len).max().unwrap_or(1);
    let mut diverging = Vec::new();
    for index in 0..=last {
        let found = partitions.get(&index).map_or(&[][..], Vec::as_slice);
        let mut holders: Vec<BrokerId> = found.iter().map(|one| one.broker).collect();
        let partition = TopicPartition { topic: id, partition: PartitionIndex(index) };
        // What was written since an unclean election may be committed, though no checkpoint says so yet.
        let is_later = |one: &&Replica| Some(one.tail.tip.leader_epoch) >= elections.epoch_of(partition);
        let later: Vec<_> = found.iter().copied().filter(is_later).collect();
        let candidates = if later.is_empty() { found } else { &later };
        let leaders = complete(candidates);
        let others =
            candidates.iter().filter(|one| leaders.first().is_some_and(|leader| diverges(one, leader)));
        diverging.extend(others.map(|one| format!("{name}-{index} of broker {}", one.broker)));
        let mut isr: Vec<BrokerId> = leaders.iter().map(|one| one.broker).collect();
        if found.is_empty() {
            holders = brokers.iter().copied().take(factor).collect();
            isr.clone_from(&holders);
        }
        // The first is the preferred leader.
        let turn = index.unsigned_abs() as usize % holders.len().max(1);
        holders.rotate_left(turn);
        plan.push(&Record::PartitionState(leaderless(partition, &holders, &isr, LeaderEpoch::FIRST, found)));
    }
    if let Some(logs) = some_of(diverging) {
        plan.losses.push(format!(
            "these logs end with records that the new leader does not have, and that seem uncommitted; check them with `semel log read`: {logs}"
        ));
    }
    if let Some(missing) = some_of((0..=last).filter(|index| !partitions.contains_key(index))) {
        plan.losses
            .push(format!("no directory has these partitions of {name}, which would begin empty: {missing}"));
    }
    Ok(last + 1)
}
