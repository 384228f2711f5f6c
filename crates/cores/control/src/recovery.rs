//! Going on from one controller's log, or from a backup of it, when a majority of the voters is gone for good.
//!
//! What the others had committed beyond it is lost, but brokers and coordinators may have acted on that. So every number that must
//! never repeat or go back leaps ahead of what can have been given out since, also by an earlier recovery from the same copy: the
//! leaps grow with the time of day. A node that has seen more makes them leap again (`ops::history`). No partition is led until
//! the brokers have reported where its logs are (`ops::inventory`).

use raft::eraftpb as pb;
use semel_metadata::{
    ClusterImage, CoordinatorKind, Partition, Record, ShardLease,
    history::{Leadership, Restore},
    recovery::PartitionRecovery,
};
use semel_model::{
    BrokerEpoch, BrokerId, ControllerEpoch, ControllerId, CoordinatorEpoch, LeaderEpoch, MetadataIndex,
    PartitionEpoch, ProducerEpoch, ProducerId, Timestamp, TopicPartition,
};

use crate::{Codec, NodeError, log_store::LogStore, node::delta_of, raft_log::RaftLog};

/// How far an epoch goes ahead of the last one that is known, at the least.
pub const EPOCH_LEAP: i32 = 100_000;
const INDEX_LEAP: u64 = 1 << 32;
pub(crate) const PRODUCER_ID_LEAP: u64 = 1 << 40;
/// 2026-01-01 in seconds since the Unix epoch: epochs have only 31 bits.
const EPOCHS_BEGIN: i64 = 1_767_225_600;

/// A log that is about to become that of a quorum of one.
pub struct Recovery<S> {
    log: RaftLog<S>,
    image: ClusterImage,
    /// Whether the metadata is a copy from some time ago, and was not put together from the logs as they are.
    is_copy: bool,
    now: Timestamp,
}

impl<S: LogStore> Recovery<S> {
    /// Metadata that was put together from elsewhere, for a store that is empty. Nothing of it is stored before
    /// [`commit`](Self::commit).
    ///
    /// Errors: the store has a log, or failed.
    pub fn of_image(store: S, image: ClusterImage) -> Result<Self, NodeError> {
        let (log, snapshot) = RaftLog::open(store, &[])?;
        if log.last() > 0 || snapshot.is_some() {
            return Err(NodeError::Config("this log already contains a cluster".to_owned()));
        }
        Ok(Self { log, image, is_copy: false, now: Timestamp(0) })
    }

    /// Reads the log to its end, and changes nothing. Entries that are not known to be committed count: they may have been.
    ///
    /// Errors: the log is empty, or does not open.
    pub fn read(store: S, codec: &impl Codec) -> Result<Self, NodeError> {
        let (log, snapshot) = RaftLog::open_begun(store)?;
        let index = log.snapshot_index();
        let snapshot = snapshot.map(|bytes| codec.decode_image(bytes)).transpose();
        let mut image = snapshot
            .map_err(|cause| NodeError::Metadata { index, cause: Box::new(cause) })?
            .unwrap_or_default();
        for entry in log.read_entries(index + 1, log.last() + 1, u64::MAX)? {
            image.apply_delta(&delta_of(codec, &entry)?);
        }
        if image.cluster_id().is_none() {
            return Err(NodeError::Config("this log does not contain a cluster".to_owned()));
        }
        Ok(Self { log, image, is_copy: true, now: Timestamp(0) })
    }

    /// The metadata that the cluster would go on with.
    pub fn image(&self) -> &ClusterImage {
        &self.image
    }

    /// With the time of day, so that it gives out other numbers than an earlier recovery from the same copy did.
    #[must_use]
    pub fn at(self, now: Timestamp) -> Self {
        Self { now, ..self }
    }

    /// Makes this controller the only voter, in one durable step.
    ///
    /// Errors: the store failed.
    pub fn commit(self, codec: &impl Codec, id: ControllerId, grpc_address: &str) -> Result<(), NodeError> {
        let joined = Record::ControllerJoined { id, grpc_address: grpc_address.into(), is_voter: true };
        self.commit_with(codec, &[id], Some(joined))
    }

    /// Makes `voters` the quorum, in one durable step. Several voters must all start from the same metadata and time. Without a
    /// `joined` record, their first leader records their addresses.
    pub fn commit_with(
        mut self,
        codec: &impl Codec,
        voters: &[ControllerId],
        joined: Option<Record>,
    ) -> Result<(), NodeError> {
        let last = MetadataIndex(self.log.last().max(self.image.index().0));
        let index = MetadataIndex(serial_after(last.0, INDEX_LEAP, self.now));
        let known = i32::try_from(self.log.current_term()).ok().map(|term| term.max(self.image.epoch_max()));
        let epoch = known.and_then(|known| epoch_after(known, self.now));
        let epoch = epoch.ok_or(NodeError::Corrupt("no controller epoch is left"))?;
        let term = u64::from(epoch.unsigned_abs());
        let next = serial_after(self.image.next_producer_id().0.unsigned_abs(), PRODUCER_ID_LEAP, self.now);
        let first_producer_id = producer_id(next);

        let mut records: Vec<_> =
            self.image.controllers().map(|known| Record::ControllerLeft { id: known.id }).collect();
        records.extend(joined);
        // One in the trash may have been restored and written to since: it stays until somebody has looked.
        for trashed in self.image.trash() {
            let (id, deleted_at) = (trashed.topic.id, trashed.deleted_at);
            records.push(Record::TopicTrashed { id, deleted_at, until: Timestamp(i64::MAX) });
        }
        if self.is_copy {
            records.extend(
                partitions(&self.image).flat_map(|(id, state)| unlocated(&self.image, id, state.clone())),
            );
        }
        if self.image.check_not_outdated().is_err() {
            records.push(crate::ops::create_cluster::raise_to_oldest());
        }
        let leadership = Leadership { epoch: ControllerEpoch(epoch), id: index.0, since: last.next() };
        records.push(Record::Leadership(leadership));
        records.push(Record::Restore(Restore {
            index,
            first_epoch: epoch,
            first_producer_id,
            brokers: self.image.known_brokers(),
            brokers_as_of: last,
            inventoried: [].into(),
            absent: [].into(),
            unregistered: [].into(),
        }));
        records.iter().for_each(|record| self.image.apply(index, record));
        leap(&self.image, epoch, first_producer_id).iter().for_each(|record| self.image.apply(index, record));
        self.image.advance(index, ControllerEpoch(epoch));
        let mut snapshot = pb::Snapshot::default();
        snapshot.set_data(codec.encode_image(&self.image));
        let metadata = snapshot.mut_metadata();
        (metadata.index, metadata.term) = (index.0, term);
        metadata.mut_conf_state().set_voters(voters.iter().map(|id| id.0).collect());
        self.log.persist(&snapshot, &[], None, true)?;
        self.log.set_admitted(true)
    }
}

/// The time as an index or a producer id. It runs faster than either is given out, and stays below 2^53 for readers of JSON.
pub(crate) fn serial_at(now: Timestamp) -> u64 {
    now.0.clamp(0, 1 << 42).unsigned_abs() << 10
}

pub(crate) fn producer_id(serial: u64) -> ProducerId {
    ProducerId(i64::try_from(serial).unwrap_or(i64::MAX))
}

/// An index or a producer id beyond `known` and all that can have followed it.
fn serial_after(known: u64, leap: u64, now: Timestamp) -> u64 {
    let by_clock = serial_at(now);
    if by_clock > known { by_clock } else { known.saturating_add(leap + by_clock % leap) }
}

/// The same for epochs, which can go by the clock only at one a second.
fn epoch_after(known: i32, now: Timestamp) -> Option<i32> {
    let by_clock = i32::try_from((now.0 / 1000 - EPOCHS_BEGIN).clamp(0, 1 << 30)).ok()?;
    Some(known.checked_add(EPOCH_LEAP + by_clock % EPOCH_LEAP)?.max(by_clock))
}

fn partitions(image: &ClusterImage) -> impl Iterator<Item = (TopicPartition, &Partition)> {
    image.topics().chain(image.trash().map(|trashed| &trashed.topic)).flat_map(|topic| topic.iter())
}

/// The records of a partition that is not led before its logs are found and compared.
pub(crate) fn unlocated(image: &ClusterImage, id: TopicPartition, state: Partition) -> [Record; 2] {
    let PartitionRecovery { forced_epoch, forced_at, deleted_in, added_at, .. } =
        image.recovery(id).cloned().unwrap_or_default();
    let recovery = PartitionRecovery {
        restored: true,
        forced_epoch,
        forced_at,
        deleted_in,
        added_at,
        ..PartitionRecovery::default()
    };
    [
        Record::PartitionState(Partition { leader: None, ..state }.to_state(id)),
        Record::PartitionRecovery { partition: id, recovery },
    ]
}

/// The records by which every partition and every lease goes on at `epoch`, which is above all of theirs.
pub(crate) fn leap(image: &ClusterImage, epoch: i32, next_producer_id: ProducerId) -> Vec<Record> {
    let mut records =
        vec![Record::ProducerIdBlock { broker: BrokerId::NONE, epoch: BrokerEpoch::NONE, next_producer_id }];
    for (of, partition) in partitions(image) {
        let mut state = partition.to_state(of);
        (state.leader_epoch, state.partition_epoch) = (LeaderEpoch(epoch), PartitionEpoch(epoch));
        records.push(Record::PartitionState(state));
    }
    for lease in CoordinatorKind::ALL.into_iter().flat_map(|kind| image.leases(kind)) {
        records.push(Record::ShardLease(ShardLease {
            owner: None,
            successor: None,
            lease_epoch: CoordinatorEpoch(epoch),
            // The last of its producer id: the next lease gets a new one, and fences every epoch of this.
            producer_epoch: ProducerEpoch(ProducerEpoch::EXHAUSTED.0 - 1),
            ..lease.clone()
        }));
    }
    records
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_recovery_from_one_copy_leaps_further() {
        let at = |seconds: i64| Timestamp((EPOCHS_BEGIN + 30_000_000 + seconds) * 1000);
        // A copy of a cluster that was never recovered, one of a cluster that was, and one from a clock that ran ahead.
        for (epoch, serial) in [(7, 7), (30_000_000, serial_at(at(-1))), (90_000_000, serial_at(at(9999)))] {
            let [first, second] = [0, 60].map(|seconds| epoch_after(epoch, at(seconds)).unwrap());
            assert!(first >= epoch + EPOCH_LEAP && second >= first + 60, "{first} {second}");
            let [first, second] = [0, 1].map(|seconds| serial_after(serial, PRODUCER_ID_LEAP, at(seconds)));
            assert!(first > serial + 1_000_000 && second > first + 1_000_000, "{first} {second}");
        }
    }
}
