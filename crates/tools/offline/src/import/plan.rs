//! What an import would do: the metadata that the new controller begins with, and what the operator must know of it.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};
use semel_env::RealDisk;
use semel_log::survey::{KAFKA_METADATA, Repairs, segments};
use semel_metadata::{
    ClusterImage, CoordinatorKind, PartitionState, Record, Shard, ShardLease,
    feature::{AUTO_REASSIGN, CLOSED_LISTENERS, FEATURES},
};
use semel_model::{
    BrokerEpoch, BrokerId, ControllerEpoch, CoordinatorEpoch, LeaderEpoch, MetadataIndex, PartitionEpoch,
    ProducerEpoch, ProducerId, TopicPartition,
};

use crate::import::{
    batches, missing, old_settings, rebuild, repeated, settings,
    source::{Replica, Source},
    translate,
};

/// The outcome of reading and checking everything.
#[derive(Default)]
pub(crate) struct Plan {
    /// `None`: only logs are imported. Its epochs and producer ids are the last known; they leap ahead when it is stored.
    pub(crate) image: Option<ClusterImage>,
    /// What the operator should know.
    pub(crate) notes: Vec<String>,
    /// What the operator must accept.
    pub(crate) losses: Vec<String>,
    /// Whether Kafka's `metadata.version` is below 4.0, so that settings may have the meaning that Kafka 3 gave them.
    pub(crate) may_be_kafka_3: bool,
    /// By the partition's directory in the source.
    pub(crate) repairs: BTreeMap<PathBuf, Repairs>,
}

impl Plan {
    pub(crate) fn of_logs(source: &Source) -> Result<Self> {
        ensure!(source.broker_dirs().next().is_some(), "no broker has used these directories");
        let mut plan = Self::default();
        // Nobody compares these logs with the other replicas'.
        if let Some(dirs) = some_of(
            source
                .broker_dirs()
                .filter(|dir| dir.is_kafkas && !dir.is_clean)
                .map(|dir| dir.path.display().to_string()),
        ) {
            plan.losses.push(format!("Kafka did not shut down cleanly on {dirs}: if records are missing there and this broker starts first, the other brokers drop them"));
        }
        plan.notes.extend(missing::directory(source));
        plan.look_at_directories(source)?;
        Ok(plan)
    }

    pub(crate) fn of_cluster(source: &Source, kafka_config: Option<&Path>) -> Result<Self> {
        ensure!(!source.cluster_id().is_empty(), "no broker has joined a cluster with these directories");
        ensure!(
            source.dirs.iter().all(|dir| dir.is_kafkas == source.is_kafkas()),
            "some of these directories are Kafka's, and some are Semel's already; to import the rest, add --logs-only"
        );
        ensure!(
            source.is_kafkas() || kafka_config.is_none(),
            "--kafka-config is for Kafka's directories, and these are Semel's"
        );
        let mut plan = Self { image: Some(ClusterImage::new()), ..Self::default() };
        plan.push(&Record::ClusterCreated { cluster_id: source.cluster_id().into() });
        for feature in FEATURES {
            plan.push(&Record::FeatureLevel { name: feature.name.into(), level: *feature.levels.end() });
        }
        if source.is_kafkas() {
            // To Semel this is a new cluster; one that is rebuilt from its logs is not.
            for name in [CLOSED_LISTENERS, AUTO_REASSIGN] {
                plan.push(&Record::FeatureLevel { name: name.into(), level: 1 });
            }
            translate::kafkas_metadata(source, &mut plan)?;
        } else {
            plan.losses.extend(repeated::loss(&source.dirs));
            rebuild::from_logs(source, &mut plan)?;
        }
        match kafka_config {
            Some(path) => settings::take_defaults(path, &mut plan)?,
            None => settings::keep_records(source.is_kafkas(), &mut plan),
        }
        old_settings::note_changed_default(&mut plan);
        settings::check_dead_letters(&mut plan);
        plan.go_past_the_logs(source);
        plan.look_at_directories(source)?;
        Ok(plan)
    }

    /// Empty if only logs are imported.
    pub(crate) fn image(&self) -> ClusterImage {
        self.image.clone().unwrap_or_default()
    }

    pub(crate) fn push(&mut self, record: &Record) {
        if let Some(image) = &mut self.image {
            image.apply(MetadataIndex::ZERO, record);
        }
    }

    /// Producer ids up to here were handed out.
    pub(crate) fn spend_producer_ids(&mut self, next_producer_id: ProducerId) {
        self.push(&Record::ProducerIdBlock {
            broker: BrokerId::NONE,
            epoch: BrokerEpoch::NONE,
            next_producer_id,
        });
    }

    /// Takes account of the numbers that stand in the logs. Markers carry their coordinator's epoch, and a partition refuses a lower
    /// one: so each shard begins with a lease that nobody holds.
    fn go_past_the_logs(&mut self, source: &Source) {
        let tails = || source.replicas.iter().map(|replica| &replica.tail);
        let used = tails().map(|tail| tail.producer_id).max().unwrap_or(ProducerId::NONE);
        let unused = self.image().next_producer_id().max(ProducerId(used.0.saturating_add(1)));
        self.spend_producer_ids(ProducerId(unused.0.saturating_add(1)));
        let marked = tails().map(|tail| tail.coordinator_epoch).max().unwrap_or(CoordinatorEpoch(0));
        let image = self.image();
        for kind in CoordinatorKind::ALL {
            for (id, partition) in
                image.topic_by_name(kind.topic()).into_iter().flat_map(|topic| topic.iter())
            {
                self.push(&Record::ShardLease(ShardLease {
                    shard: Shard { kind, index: id.partition },
                    owner: None,
                    // Kafka's coordinator epoch is the leader epoch of its partition.
                    lease_epoch: marked.max(CoordinatorEpoch(partition.leader_epoch.get())),
                    producer_id: unused,
                    producer_epoch: ProducerEpoch::FIRST,
                    retired_producer_id: None,
                    successor: None,
                }));
            }
        }
        let seen = source.dirs.iter().filter_map(|dir| dir.metadata_index).max();
        if let (Some(image), Some(seen)) = (&mut self.image, seen) {
            image.advance(seen, ControllerEpoch(0));
        }
    }

    fn look_at_directories(&mut self, source: &Source) -> Result<()> {
        missing::check(source, self)?;
        let mut repaired = BTreeMap::<_, Vec<_>>::new();
        for (path, repairs) in &self.repairs {
            for kind in repairs.kinds() {
                repaired.entry(kind).or_default().push(path.display().to_string());
            }
        }
        for (kind, logs) in repaired {
            self.notes
                .extend(some_of(logs).map(|logs| format!("{kind} are rebuilt from the batches: {logs}")));
        }
        for dir in source.broker_dirs() {
            let path = dir.path.display();
            if dir.is_kafkas && !dir.is_clean {
                self.notes.push(format!(
                    "Kafka did not shut down cleanly on {path}: the first start checks every record there"
                ));
            }
            if let Err(cause) = dir.check_log_starts(&RealDisk) {
                self.losses.push(format!(
                    "records that were deleted with DeleteRecords may become readable again: {:#}",
                    anyhow::Error::from(cause)
                ));
            }
            let others = dir
                .others
                .iter()
                .filter(|name| !name.starts_with(KAFKA_METADATA) && !name.ends_with("-delete"));
            if let Some(named) = some_of(others.filter(|name| *name != "lost+found")) {
                self.notes.push(format!(
                    "{path} contains entries that are not partition logs and are not imported: {named}"
                ));
            }
        }
        if source.has_journal {
            self.notes.push(
                "a broker crashed, and a dry run does not replay its journal: the import does, so it may report different losses, \
                 and only the import checks the state of groups and transactions"
                    .to_owned(),
            );
            return Ok(());
        }
        source.replicas.iter().try_for_each(check_shard)
    }
}

/// A partition that nobody leads yet: the first of its in-sync replicas to start does.
pub(crate) fn leaderless(
    partition: TopicPartition,
    replicas: &[BrokerId],
    isr: &[BrokerId],
    leader_epoch: LeaderEpoch,
    found: &[&Replica],
) -> PartitionState {
    PartitionState {
        partition,
        replicas: replicas.into(),
        isr: isr.into(),
        leader: None,
        leader_epoch: found.iter().map(|one| one.tail.leader_epoch).fold(leader_epoch, LeaderEpoch::max),
        partition_epoch: PartitionEpoch::FIRST,
        adding_replicas: [].into(),
        removing_replicas: [].into(),
        elr: [].into(),
    }
}

/// The first few in order, and how many more there are; `None` if there is none.
pub(crate) fn some_of<T: Ord + ToString>(all: impl IntoIterator<Item = T>) -> Option<String> {
    const NAMED_MAX: usize = 5;
    let all: BTreeSet<T> = all.into_iter().collect();
    let mut named: Vec<String> = all.iter().take(NAMED_MAX).map(T::to_string).collect();
    named.extend((all.len() > NAMED_MAX).then(|| format!("{} more", all.len() - NAMED_MAX)));
    (!named.is_empty()).then(|| named.join(", "))
}

/// Reads a replica of the coordinators' topics as they will: a shard that does not load would stop its groups or transactions.
fn check_shard(replica: &Replica) -> Result<()> {
    let Some(kind) = CoordinatorKind::of_topic(replica.at.name.topic.as_str()) else { return Ok(()) };
    let segments = segments(&RealDisk, &replica.at.path)?;
    for (at, (_, path)) in segments.iter().enumerate() {
        let mut is_unknown_format = false;
        let read = batches::each(path, at + 1 == segments.len(), |batch| {
            Ok(match kind {
                CoordinatorKind::Group => {
                    semel_rsm::shard::read::<semel_group::Group>(batch.bytes, |_| {}, |_| {})
                }
                CoordinatorKind::Transaction => {
                    semel_rsm::shard::read::<semel_txn::Transactions>(batch.bytes, |_| {}, |_| {})
                }
            }
            .inspect_err(|_| is_unknown_format = true)?)
        });
        if is_unknown_format && kind == CoordinatorKind::Group {
            return read.context(
                "a group's state is intact, but its format is not supported, such as that of the early access to \
                 group.protocol=consumer in Kafka 3.7: delete such groups in Kafka, and wait until compaction has removed their records",
            );
        }
        read.context(
            "the coordinators would be unable to load their state; remove this replica's directory if another replica has the data",
        )?;
    }
    Ok(())
}
