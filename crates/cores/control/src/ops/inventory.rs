//! Restored metadata finds its partitions where they are.
//!
//! After a recovery each broker reports the logs that it holds and that the metadata does not assign to it. It is added to those
//! partitions, opens the logs and reports on them like any replica. The election then takes away the replicas that had nothing.

use std::collections::{BTreeMap, BTreeSet};

use semel_metadata::{
    ClusterImage, ConfigResource, CoordinatorKind, DirectoryId, Partition, Record, RegisterBroker,
    config::broker,
    history::{Restore, first_awaited},
    recovery::ForcedElections,
    retention::keeps_more,
};
use semel_model::{
    BrokerEpoch, BrokerId, LeaderEpoch, MetadataIndex, PartitionEpoch, PartitionIndex, TopicId, TopicName,
    TopicPartition,
};
use semel_rsm::{Ctx, Outcome};

use crate::{
    election::{Draft, settle_one},
    error::Error,
    machine::{Changes, Control, Reply},
    ops::{coordinators::settle_all, create_partitions::note_added, file_settings::setting},
    recovery::unlocated,
};

/// One broker's logs that are not assigned to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReportInventory {
    /// The broker.
    pub broker: BrokerId,
    /// Its broker epoch.
    pub epoch: BrokerEpoch,
    /// The index of the recovery that it answers.
    pub restore: MetadataIndex,
    /// The logs.
    pub logs: BTreeSet<TopicPartition>,
    /// The coordinators' topics among them that the metadata lacks. They are created on first use, which may be after a backup.
    pub coordinator_topics: BTreeMap<CoordinatorKind, TopicId>,
    /// The names and values of [topic settings that were lost](semel_metadata::retention).
    pub settings: Vec<(TopicId, String, String)>,
    /// How many brokers had reported when it compared the settings. If more have by now, it must compare them again.
    pub earlier_reports: Option<usize>,
    /// The unclean elections that it has heard of.
    pub elections: ForcedElections,
}

impl Control {
    /// Errors: [`Error::StaleBrokerEpoch`].
    pub(crate) fn report_inventory(
        &self,
        ctx: &Ctx,
        request: &ReportInventory,
    ) -> Result<Outcome<Self>, Error> {
        let broker = request.broker;
        self.live_broker(broker, request.epoch)?;
        let mut changes = Changes::on(self, ctx);
        let is_awaited = |one: &&Restore| {
            one.index == request.restore
                && !one.inventoried.contains(&broker)
                && request.earlier_reports.is_none_or(|count| count == one.inventoried.len())
        };
        if let Some(mut restore) = self.image.history().restore().filter(is_awaited).cloned() {
            let mut budget = self.partition_budget();
            for (kind, id) in &request.coordinator_topics {
                create_again(&mut changes, *kind, *id)?;
            }
            for id in &request.logs {
                let Some(topic) = changes.image().topic_or_trashed(id.topic) else { continue };
                let has_leases = CoordinatorKind::of_topic(topic.name.as_str()).is_some();
                let missing = topic.partition_count()..id.partition.0.saturating_add(1);
                if missing.is_empty() {
                    add_replica(&mut changes, *id, broker);
                } else if let Some(left) = budget.partitions.checked_sub(missing.len()) {
                    budget.partitions = left;
                    for index in missing {
                        let partition = TopicPartition { topic: id.topic, partition: PartitionIndex(index) };
                        add_partition(&mut changes, partition, broker, partition == *id, restore.first_epoch);
                    }
                    if has_leases {
                        settle_all(&mut changes);
                    }
                }
            }
            for (topic, name, value) in &request.settings {
                // An earlier build may have compared them before another broker brought a value that keeps more.
                let now =
                    self.image.topic_or_trashed(*topic).and_then(|topic| topic.configs.get(name.as_str()));
                if request.earlier_reports.is_some() || now.is_none_or(|now| keeps_more(name, value, now)) {
                    set_again(&mut changes, *topic, name, value);
                }
            }
            request.elections.missing_in(changes.image()).into_iter().for_each(|record| changes.push(record));
            restore.inventoried.insert(broker);
            changes.push(Record::Restore(restore));
            settle_restored(&mut changes);
        }
        Ok(changes.finish(false, Reply::Done))
    }
}

/// Before a broker's registration is recorded: its inventory will lack the directories that are gone, and is due again when one is back.
pub(crate) fn note_directories(changes: &mut Changes<'_>, new: &RegisterBroker, is_blank: bool) {
    let image = changes.image();
    let Some(before) = image.history().restore() else { return };
    let mut restore = before.clone();
    restore.absent.retain(|id, _| !new.directories.contains(id));
    let (known, unknown) = (image.broker(new.broker), unknown_directory(new.broker));
    if !is_blank
        && known.is_some_and(|known| new.directories.iter().any(|id| !known.directories.contains(id)))
    {
        restore.absent.remove(&unknown);
    }
    if restore.absent.len() < before.absent.len() {
        restore.inventoried.remove(&new.broker);
    }
    if let Some(known) = known.filter(|_| !before.inventoried.contains(&new.broker)) {
        let gone = known.directories.iter().filter(|id| !new.directories.contains(id));
        restore.absent.extend(gone.map(|id| (*id, new.broker)));
        // The new epoch no longer tells that it is from before the recovery.
        restore.brokers.extend((known.epoch.0.unsigned_abs() < before.index.0).then_some(new.broker));
    }
    if is_blank && known.is_none() && before.unreported().any(|broker| broker == new.broker) {
        restore.absent.insert(unknown, new.broker);
    }
    if restore != *before {
        changes.push(Record::Restore(restore));
    }
}

/// Stands for the log directories of a broker that was added after the copy was taken, and has started without them.
fn unknown_directory(broker: BrokerId) -> DirectoryId {
    DirectoryId((u128::MAX - u128::from(broker.0.unsigned_abs())).to_be_bytes())
}

/// Without partitions, which the logs bring.
fn create_again(changes: &mut Changes<'_>, kind: CoordinatorKind, id: TopicId) -> Result<(), Error> {
    let (name, image) = (TopicName::new(kind.topic())?, changes.image());
    if image.topic_by_name(kind.topic()).is_some()
        || image.topic_or_trashed(id).is_some()
        || image.was_deleted(id)
    {
        return Ok(());
    }
    changes.push(Record::TopicCreated { name: name.clone(), id });
    for (key, value) in
        [("cleanup.policy", "compact"), ("compression.type", "producer"), ("segment.bytes", "104857600")]
    {
        let resource = ConfigResource::Topic(name.clone());
        changes.push(Record::ConfigChange { resource, key: key.into(), value: Some(value.into()) });
    }
    let minimum = setting(changes.image(), broker::TRANSACTION_STATE_LOG_MIN_ISR).flatten();
    if let Some(minimum) = minimum.filter(|_| kind == CoordinatorKind::Transaction) {
        let (key, value) = (broker::MIN_INSYNC_REPLICAS.name().into(), Some(minimum.to_string().into()));
        changes.push(Record::ConfigChange { resource: ConfigResource::Topic(name), key, value });
    }
    Ok(())
}

/// Errors: [`Error::PolicyViolation`] for a coordinators' topic while a broker may yet report logs of it.
pub(crate) fn check_not_awaited(image: &ClusterImage, name: &TopicName) -> Result<(), Error> {
    if CoordinatorKind::of_topic(name.as_str()).is_none() {
        return Ok(());
    }
    match first_awaited(image, image.alive_brokers().map(|broker| broker.id)) {
        Some(broker) => Err(Error::PolicyViolation(format!(
            "the metadata was restored, and broker {broker} has not reported yet whether it has {name}; see semel cluster health"
        ))),
        None => Ok(()),
    }
}

/// Errors: [`Error::PolicyViolation`] while a topic with `factor` replicas may have partitions that no broker has reported.
pub(crate) fn check_partitions_are_known(
    image: &ClusterImage,
    name: &str,
    factor: usize,
) -> Result<(), Error> {
    let Some(restore) = image.history().restore() else { return Ok(()) };
    let partial: BTreeSet<BrokerId> = restore.absent.values().copied().collect();
    let (broker, lacks, remedy) = match (restore.unreported().next(), partial.first()) {
        (Some(broker), _) => (broker, "has not reported yet", "start it, or if it is permanently lost"),
        (None, Some(broker)) if factor <= partial.len() => (
            *broker,
            "has started without one of its log directories",
            "restore that directory, or if it is permanently lost, stop the broker and run",
        ),
        (None, _) => return Ok(()),
    };
    Err(Error::PolicyViolation(format!(
        "the metadata was restored, and broker {broker} {lacks}, so it may have more partitions of '{name}'; {remedy}: semel cluster \
         unregister {broker} --force"
    )))
}

fn set_again(changes: &mut Changes<'_>, topic: TopicId, name: &str, value: &str) {
    let Some(topic) = changes.image().topic_or_trashed(topic) else { return };
    let record = if changes.image().trashed(topic.id).is_some() {
        Record::TrashedTopicConfig(topic.id, name.into(), value.into())
    } else {
        let resource = ConfigResource::Topic(topic.name.clone());
        Record::ConfigChange { resource, key: name.into(), value: Some(value.into()) }
    };
    changes.push(record);
}

/// A partition that has been led since the recovery stays as it is, and the broker keeps its log aside.
fn add_replica(changes: &mut Changes<'_>, id: TopicPartition, broker: BrokerId) {
    let image = changes.image();
    let Some(current) = image.topic_or_trashed(id.topic).and_then(|topic| topic.partition(id.partition))
    else {
        return;
    };
    if current.replicas.contains(&broker) || !is_restored(image, id) {
        return;
    }
    let next = Partition {
        // First, so that it wins among logs that are all empty.
        replicas: [&[broker][..], &current.replicas[..]].concat().into(),
        adding_replicas: [&[broker][..], &current.adding_replicas[..]].concat().into(),
        partition_epoch: current.partition_epoch.next(),
        ..current.clone()
    };
    changes.push(Record::PartitionState(next.to_state(id)));
}

/// One that was added after the copy was taken. A topic has no gaps, so `broker` also stands in where it has no log.
fn add_partition(changes: &mut Changes<'_>, id: TopicPartition, broker: BrokerId, has_log: bool, epoch: i32) {
    let state = Partition {
        replicas: [broker].into(),
        isr: [broker].into(),
        leader: None,
        leader_epoch: LeaderEpoch(epoch),
        partition_epoch: PartitionEpoch(epoch),
        adding_replicas: has_log.then_some(broker).into_iter().collect(),
        removing_replicas: [].into(),
        elr: [].into(),
    };
    unlocated(changes.image(), id, state).into_iter().for_each(|record| changes.push(record));
    // Nobody knows which of them were added together.
    note_added(changes, id);
}

pub(crate) fn is_restored(image: &ClusterImage, id: TopicPartition) -> bool {
    image.recovery(id).is_some_and(|recovery| recovery.restored)
}

/// Elects where nobody is waited for any more.
pub(crate) fn settle_restored(changes: &mut Changes<'_>) {
    let image = changes.image().clone();
    for (id, _) in image.recoveries().filter(|(_, recovery)| recovery.restored) {
        if let Some(state) = image.partition(id) {
            settle_one(changes, id, Draft::of(state.clone()));
        }
    }
}

/// Leaves a restored partition with the replicas that have its log, and with as many others as it needs to have its former number.
pub(crate) fn keep_holders(
    image: &ClusterImage,
    id: TopicPartition,
    state: &mut Partition,
    isr: &[BrokerId],
) {
    let exists =
        |broker: &BrokerId| image.history().restore().is_none_or(|restore| restore.has_broker(*broker));
    let is_added = |broker: &BrokerId| state.adding_replicas.contains(broker);
    let may_hold = |broker: &BrokerId| match image.log_reports(id).find(|(of, _)| of == broker) {
        Some((_, report)) => {
            isr.contains(broker) || is_added(broker) || report.log.log_end_offset().get() > 0
        }
        None => exists(broker),
    };
    let (mut kept, mut empty): (Vec<BrokerId>, Vec<BrokerId>) =
        state.replicas.iter().copied().partition(may_hold);
    empty.sort_by_key(|broker| (!exists(broker), state.removing_replicas.contains(broker)));
    let lacking = (state.replicas.len() - state.adding_replicas.len()).saturating_sub(kept.len());
    kept.extend(empty.into_iter().take(lacking));

    let among =
        |brokers: &[BrokerId]| brokers.iter().copied().filter(|one| kept.contains(one)).collect::<Vec<_>>();
    let (mut replicas, removing) = (among(&state.replicas), among(&state.removing_replicas));
    replicas.sort_by_key(|broker| (removing.contains(broker), is_added(broker)));
    // Only a reassignment that was under way in the copy, and has not ended since, goes on.
    let adding = if removing.is_empty() { Vec::new() } else { among(&state.adding_replicas) };
    (state.replicas, state.adding_replicas, state.removing_replicas) =
        (replicas.into(), adding.into(), removing.into());
}
