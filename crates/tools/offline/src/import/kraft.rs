//! Kafka's own metadata: its last snapshot, and the log behind that (KIP-630, KIP-631).
//!
//! A record's value is three unsigned varints (1, the kind, the version) and a message. Entries that are not known to be committed
//! count: they may have been.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
};

use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use semel_env::RealDisk;
use semel_kafka_wire::{
    decode_body,
    messages::kraft_log::{
        KraftAcl, KraftClearElr, KraftClientQuota, KraftConfig, KraftPartition, KraftPartitionChange,
        KraftProducerIds, KraftRemoveScramCredential, KraftRemoveTopic, KraftScramCredential, KraftTopic,
    },
};
use semel_model::{Offset, TopicId};
use semel_record::{Batch, ControlRecord, DecodeLimits};

use crate::import::batches;

/// Kafka's number for topics among the kinds of resources.
pub(crate) const TOPIC: i8 = 2;

/// The first level of `metadata.version` of Kafka 3.3.
pub(crate) const KAFKA_3_3: i16 = 4;
/// The first level of `metadata.version` of Kafka 4.0.
pub(crate) const KAFKA_4_0: i16 = 22;

/// The state of a migration from ZooKeeper (KIP-866).
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum ZkMigration {
    #[default]
    None,
    InProgress,
    Finalized,
}

/// Of users, client ids and addresses, in order: each kind with a name, or `None` for the default.
pub(crate) type QuotaEntity = Vec<(String, Option<String>)>;

/// What an import needs of it.
#[derive(Clone, Default)]
pub(crate) struct Metadata {
    /// The level of `metadata.version`; 0 if none is recorded, as before Kafka 3.3.
    pub(crate) version: i16,
    pub(crate) migration: ZkMigration,
    pub(crate) has_issued_tokens: bool,
    pub(crate) topics: BTreeMap<TopicId, (String, BTreeMap<i32, KraftPartition>)>,
    /// By the kind and name of a resource.
    pub(crate) configs: BTreeMap<(i8, String), BTreeMap<String, String>>,
    pub(crate) quotas: BTreeMap<(QuotaEntity, String), f64>,
    /// By user and mechanism.
    pub(crate) credentials: BTreeMap<(String, i8), KraftScramCredential>,
    pub(crate) next_producer_id: i64,
    pub(crate) controllers: BTreeSet<i32>,
    /// By their ids.
    pub(crate) acls: BTreeMap<TopicId, KraftAcl>,
}

/// A copy of the metadata log, read to its end.
#[derive(Default)]
pub(crate) struct MetadataLog {
    pub(crate) metadata: Metadata,
    /// As it was when the transaction began that is open (KIP-868).
    before_transaction: Option<Metadata>,
    /// The quorum's epoch at the end.
    pub(crate) epoch: i32,
    /// Exclusive.
    pub(crate) end_offset: i64,
}

impl MetadataLog {
    /// Errors: it is damaged, has a hole, or has records of a newer Kafka.
    pub(crate) fn read(dir: &Path) -> Result<Self> {
        let mut log = Self::default();
        let names = fs::read_dir(dir).with_context(|| format!("cannot list {}", dir.display()))?;
        let snapshots = names.flatten().filter_map(|entry| {
            let name = entry.file_name().into_string().ok()?;
            let (offset, epoch) = name.strip_suffix(".checkpoint")?.split_once('-')?;
            Some((offset.parse().ok()?, epoch.parse().ok()?, entry.path()))
        });
        if let Some((end_offset, epoch, path)) = snapshots.max() {
            let mut lacks_footer = fs::metadata(&path)?.len() == 0;
            batches::each(&path, false, |batch| {
                match ControlRecord::of(&batch, &DecodeLimits::default())? {
                    Some(ControlRecord::SnapshotHeader) => lacks_footer = true,
                    Some(ControlRecord::SnapshotFooter) => lacks_footer = false,
                    _ => {}
                }
                log.apply_batch(&batch, 0)
            })?;
            ensure!(!lacks_footer, "the snapshot {} is truncated", path.display());
            (log.end_offset, log.epoch) = (end_offset, epoch);
        }
        let snapshot_end = log.end_offset;
        let segments = semel_log::survey::segments(&RealDisk, dir)?;
        let first = segments.partition_point(|(base, _)| *base <= Offset(log.end_offset)).saturating_sub(1);
        for (at, (_, path)) in segments.iter().enumerate().skip(first) {
            batches::each(path, at + 1 == segments.len(), |batch| {
                let (base, end) = (batch.header.base_offset.get(), batch.header.next_offset().get());
                if end <= log.end_offset {
                    return Ok(());
                }
                ensure!(
                    base <= log.end_offset,
                    "offset {base} follows {}: the metadata log has a gap",
                    log.end_offset
                );
                // A snapshot may end inside a batch.
                let applied = usize::try_from(log.end_offset.saturating_sub(base))?;
                ensure!(
                    applied == 0 || log.end_offset == snapshot_end,
                    "the metadata log has offset {base} twice"
                );
                (log.end_offset, log.epoch) = (end, batch.header.leader_epoch.get());
                log.apply_batch(&batch, applied)
            })?;
        }
        log.abort_transaction();
        Ok(log)
    }

    pub(crate) fn apply_batch(&mut self, batch: &Batch, skipped: usize) -> Result<()> {
        if batch.header.attributes.is_control() {
            return Ok(());
        }
        for view in batch.payload(&DecodeLimits::default())?.views().skip(skipped) {
            match view?.value.context("a metadata record without a value")? {
                // No kind and no version is so great that its varint has a second byte.
                [1, kind @ 0..0x80, version @ 0..0x80, body @ ..] => self
                    .apply(*kind, i16::from(*version), Bytes::copy_from_slice(body))
                    .with_context(|| format!("a metadata record of kind {kind} in version {version}"))?,
                [0, ..] => bail!(
                    "it was written by the KRaft preview of Kafka 2.8, which cannot be upgraded: copy the topics to Semel with MirrorMaker 2"
                ),
                _ => bail!("a metadata record of an unknown form"),
            }
        }
        Ok(())
    }

    fn apply(&mut self, kind: u8, version: i16, body: Bytes) -> Result<()> {
        let metadata = &mut self.metadata;
        // Versions are those of each kind, and only partitions' records have more than one.
        let known = if matches!(kind, 3 | 5) { 2 } else { 0 };
        ensure!(
            version <= known || !matches!(kind, 2..=5 | 9 | 11 | 12 | 14 | 15 | 18 | 21 | 22 | 28),
            "it was written by a Kafka version newer than 4.4"
        );
        match kind {
            2 => {
                let topic: KraftTopic = decode_body(body, version)?;
                metadata.topics.insert(topic.topic_id, (topic.name.to_string(), BTreeMap::new()));
            }
            3 => {
                let partition: KraftPartition = decode_body(body, version)?;
                metadata.partitions_of(partition.topic_id)?.insert(partition.partition, partition);
            }
            4 => metadata.configure(&decode_body(body, version)?),
            5 => metadata.change_partition(decode_body(body, version)?)?,
            9 => {
                let topic: KraftRemoveTopic = decode_body(body, version)?;
                if let Some((name, _)) = metadata.topics.remove(&topic.topic_id) {
                    metadata.configs.remove(&(TOPIC, name));
                }
            }
            10 => metadata.has_issued_tokens = true,
            11 => {
                let credential: KraftScramCredential = decode_body(body, version)?;
                metadata.credentials.insert((credential.name.to_string(), credential.mechanism), credential);
            }
            // The feature's name as a compact string, and then its level.
            12 => {
                if let Some(level) = body.strip_prefix(b"\x11metadata.version") {
                    metadata.version = i16::from_be_bytes(*level.first_chunk().context("it has no level")?);
                }
            }
            14 => metadata.set_quota(&decode_body(body, version)?),
            15 => {
                metadata.next_producer_id = decode_body::<KraftProducerIds>(body, version)?.next_producer_id
            }
            18 => {
                let acl: KraftAcl = decode_body(body, version)?;
                metadata.acls.insert(acl.id, acl);
            }
            19 => {
                drop(metadata.acls.remove(&TopicId::from_bytes(*body.first_chunk().context("it has no id")?)))
            }
            21 => {
                metadata.migration = match body.first().context("it has no state")? {
                    0 => ZkMigration::None,
                    3 => ZkMigration::Finalized,
                    _ => ZkMigration::InProgress,
                }
            }
            22 => {
                let gone: KraftRemoveScramCredential = decode_body(body, version)?;
                metadata.credentials.remove(&(gone.name.to_string(), gone.mechanism));
            }
            23 => self.before_transaction = Some(metadata.clone()),
            24 => self.before_transaction = None,
            25 => self.abort_transaction(),
            27 => drop(metadata.controllers.insert(controller_id(&body)?)),
            28 => {
                let cleared: KraftClearElr = decode_body(body, version)?;
                let topics = metadata
                    .topics
                    .values_mut()
                    .filter(|(name, _)| cleared.name.is_empty() || **name == *cleared.name);
                for partition in topics.flat_map(|(_, partitions)| partitions.values_mut()) {
                    (partition.eligible_leader_replicas, partition.last_known_elr) = (None, None);
                }
            }
            29 => drop(metadata.controllers.remove(&controller_id(&body)?)),
            // Brokers' registrations, no-ops, and removals of delegation tokens.
            0 | 1 | 7 | 8 | 17 | 20 | 26 => {}
            _ => bail!("it was written by a Kafka version newer than 4.4"),
        }
        Ok(())
    }

    fn abort_transaction(&mut self) {
        if let Some(before) = self.before_transaction.take() {
            self.metadata = before;
        }
    }
}

/// The first field of a controller's registration or removal, in every version.
fn controller_id(body: &[u8]) -> Result<i32> {
    Ok(i32::from_be_bytes(*body.first_chunk().context("it has no id")?))
}

impl Metadata {
    fn partitions_of(&mut self, topic: TopicId) -> Result<&mut BTreeMap<i32, KraftPartition>> {
        Ok(&mut self.topics.get_mut(&topic).with_context(|| format!("there is no topic {topic}"))?.1)
    }

    fn change_partition(&mut self, change: KraftPartitionChange) -> Result<()> {
        let partition = self.partitions_of(change.topic_id)?.get_mut(&change.partition);
        let partition = partition.with_context(|| format!("there is no partition {}", change.partition))?;
        for (now, next) in [
            (&mut partition.isr, change.isr),
            (&mut partition.replicas, change.replicas),
            (&mut partition.removing_replicas, change.removing_replicas),
            (&mut partition.adding_replicas, change.adding_replicas),
        ] {
            *now = next.unwrap_or_else(|| std::mem::take(now));
        }
        partition.eligible_leader_replicas =
            change.eligible_leader_replicas.or(partition.eligible_leader_replicas.take());
        partition.last_known_elr = change.last_known_elr.or(partition.last_known_elr.take());
        if change.leader != KraftPartitionChange::default().leader {
            partition.leader_epoch = partition.leader_epoch.saturating_add(1);
        }
        Ok(())
    }

    fn configure(&mut self, config: &KraftConfig) {
        let entries =
            self.configs.entry((config.resource_type, config.resource_name.to_string())).or_default();
        match &config.value {
            Some(value) => entries.insert(config.name.to_string(), value.to_string()),
            None => entries.remove(&*config.name),
        };
    }

    fn set_quota(&mut self, quota: &KraftClientQuota) {
        let parts = quota
            .entity
            .iter()
            .map(|part| (part.entity_type.to_string(), part.entity_name.as_deref().map(str::to_owned)));
        let mut entity: QuotaEntity = parts.collect();
        entity.sort();
        let key = (entity, quota.key.to_string());
        if quota.remove {
            self.quotas.remove(&key)
        } else {
            self.quotas.insert(key, quota.value)
        };
    }
}

#[cfg(test)]
mod tests {
    use semel_kafka_wire::{Message, encode_body};
    use semel_model::{LeaderEpoch, Timestamp};
    use semel_record::BatchBuilder;

    use super::*;

    fn record(kind: u8, message: &impl Message) -> Vec<u8> {
        [&[1, kind, 0][..], &encode_body(message, 0).unwrap()].concat()
    }

    fn topic(name: &str) -> Vec<u8> {
        record(2, &KraftTopic { name: name.into(), topic_id: TopicId::from_bytes([name.as_bytes()[0]; 16]) })
    }

    fn batches(first: i64, values: &[Vec<u8>]) -> Vec<u8> {
        let batch = |(value, offset): (&Vec<u8>, i64)| {
            let mut batch = BatchBuilder::new();
            batch.push(Timestamp(1), None, Some(value), &[]);
            let batch = batch.build().unwrap();
            let head = batch.stamped_head(Offset(offset), LeaderEpoch(3));
            [&head[..], &batch.bytes[head.len()..]].concat()
        };
        values.iter().zip(first..).flat_map(batch).collect()
    }

    fn read(files: &[(&str, &[u8])]) -> Result<String, String> {
        let dir = tempfile::tempdir().unwrap();
        files.iter().for_each(|(name, bytes)| fs::write(dir.path().join(name), bytes).unwrap());
        let log = MetadataLog::read(dir.path()).map_err(|error| error.root_cause().to_string())?;
        let names: Vec<_> = log.metadata.topics.into_values().map(|(name, _)| name).collect();
        Ok(format!("{} to {}", names.join(","), log.end_offset))
    }

    const FIRST: &str = "00000000000000000000.log";

    #[test]
    fn the_log_goes_on_from_the_newest_snapshot() {
        let (old, new) = (batches(0, &[topic("x")]), batches(0, &[topic("a"), topic("b")]));
        let log = batches(0, &[topic("y"), topic("z"), topic("z"), topic("c")]);
        let old = ("00000000000000000001-0000000001.checkpoint", &old[..]);
        let new = ("00000000000000000003-0000000002.checkpoint", &new[..]);
        assert_eq!(read(&[old, new, (FIRST, &log)]), Ok("a,b,c to 4".to_owned()));
        let later = batches(5, &[topic("c")]);
        assert!(read(&[new, ("00000000000000000005.log", &later)]).unwrap_err().contains("has a gap"));
    }

    #[test]
    fn a_snapshot_may_end_inside_a_batch() {
        let mut batch = BatchBuilder::new();
        for name in ["x", "b"] {
            batch.push(Timestamp(1), None, Some(&topic(name)), &[]);
        }
        let snapshot = ("00000000000000000001-0000000001.checkpoint", &batches(0, &[topic("a")])[..]);
        assert_eq!(read(&[snapshot, (FIRST, &batch.build().unwrap().bytes)]), Ok("a,b to 2".to_owned()));
    }

    #[test]
    fn a_transaction_counts_once_it_has_ended() {
        let [begin, end, abort] = [23, 24, 25].map(|kind| vec![1, kind, 0, 0]);
        let values =
            [begin.clone(), topic("a"), end, begin.clone(), topic("b"), abort, topic("c"), begin, topic("d")];
        assert_eq!(read(&[(FIRST, &batches(0, &values))]), Ok("a,c to 9".to_owned()));
    }

    #[test]
    fn a_torn_end_is_passed_over_and_damage_is_not() {
        let log = batches(0, &[topic("a"), topic("b")]);
        assert_eq!(read(&[(FIRST, &log[..log.len() - 1])]), Ok("a to 1".to_owned()));
        assert_eq!(read(&[(FIRST, &[&log[..], &[0; 500]].concat())]), Ok("a,b to 2".to_owned()));
        for (range, byte) in [(0..61, 0), (70..71, 0xff)] {
            let mut damaged = log.clone();
            damaged[range].fill(byte);
            assert!(read(&[(FIRST, &damaged)]).is_err());
        }
        for newer in [vec![1, 99, 0, 0], vec![1, 2, 1, 0]] {
            assert!(read(&[(FIRST, &batches(0, &[newer]))]).unwrap_err().contains("newer than 4.4"));
        }
    }
}
