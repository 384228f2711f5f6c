//! Going on from one controller's log, or from a backup of it, when a majority of the voters is gone for good.
//!
//! What the others had committed beyond it is lost, but brokers and coordinators may have acted on that. So every number that must
//! never repeat or go back leaps ahead of what can have been given out since.

use raft::eraftpb as pb;
use semel_metadata::{ClusterImage, CoordinatorKind, Record, ShardLease};
use semel_model::{
    BrokerEpoch, BrokerId, ControllerEpoch, ControllerId, CoordinatorEpoch, LeaderEpoch, MetadataIndex,
    PartitionEpoch, ProducerEpoch, ProducerId, Timestamp,
};

use crate::{Codec, NodeError, log_store::LogStore, node::delta_of, raft_log::RaftLog};

/// How far an epoch goes ahead of the last one that is known.
pub const EPOCH_LEAP: i32 = 100_000;
const INDEX_LEAP: u64 = 1 << 32;
const PRODUCER_ID_LEAP: i64 = 1 << 40;

/// A log that is about to become that of a quorum of one.
pub struct Recovery<S> {
    log: RaftLog<S>,
    image: ClusterImage,
}

impl<S: LogStore> Recovery<S> {
    /// Metadata that was put together from elsewhere, for a store that is empty. Nothing of it is stored before
    /// [`commit`](Self::commit).
    ///
    /// Errors: the store has a log, or failed.
    pub fn of_image(store: S, image: ClusterImage) -> Result<Self, NodeError> {
        let (log, snapshot) = RaftLog::open(store, &[])?;
        if log.last() > 0 || snapshot.is_some() {
            return Err(NodeError::Config("this log has a cluster in it already".to_owned()));
        }
        Ok(Self { log, image })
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
            return Err(NodeError::Config("this log has no cluster in it".to_owned()));
        }
        Ok(Self { log, image })
    }

    /// The metadata that the cluster would go on with.
    pub fn image(&self) -> &ClusterImage {
        &self.image
    }

    /// Makes this controller the only voter, in one durable step.
    ///
    /// Errors: the store failed.
    pub fn commit(
        mut self,
        codec: &impl Codec,
        id: ControllerId,
        grpc_address: &str,
    ) -> Result<(), NodeError> {
        let index = MetadataIndex(self.log.last().max(self.image.index().0) + INDEX_LEAP);
        let term = self.log.current_term() + u64::from(EPOCH_LEAP.unsigned_abs());
        let epoch = i32::try_from(term).map_err(|_| NodeError::Corrupt("no controller epoch is left"))?;
        for record in leap(&self.image, id, grpc_address) {
            self.image.apply(index, &record);
        }
        self.image.advance(index, ControllerEpoch(epoch));
        let mut snapshot = pb::Snapshot::default();
        snapshot.set_data(codec.encode_image(&self.image));
        let metadata = snapshot.mut_metadata();
        (metadata.index, metadata.term) = (index.0, term);
        metadata.mut_conf_state().set_voters(vec![id.0]);
        self.log.persist(&snapshot, &[], None, true)?;
        self.log.set_admitted(true)
    }
}

fn leap(image: &ClusterImage, id: ControllerId, grpc_address: &str) -> Vec<Record> {
    let mut records: Vec<_> =
        image.controllers().map(|known| Record::ControllerLeft { id: known.id }).collect();
    records.push(Record::ControllerJoined { id, grpc_address: grpc_address.into(), is_voter: true });
    let next_producer_id = ProducerId(image.next_producer_id().0.saturating_add(PRODUCER_ID_LEAP));
    records.push(Record::ProducerIdBlock {
        broker: BrokerId::NONE,
        epoch: BrokerEpoch::NONE,
        next_producer_id,
    });
    let topics = image.topics().chain(image.trash().map(|trashed| &trashed.topic));
    for (of, partition) in topics.flat_map(|topic| topic.iter()) {
        let mut state = partition.to_state(of);
        state.leader_epoch = LeaderEpoch(state.leader_epoch.0.saturating_add(EPOCH_LEAP));
        state.partition_epoch = PartitionEpoch(state.partition_epoch.0.saturating_add(EPOCH_LEAP));
        records.push(Record::PartitionState(state));
    }
    // One in the trash may have been restored and written to since: it stays until somebody has looked.
    for trashed in image.trash() {
        let (id, deleted_at) = (trashed.topic.id, trashed.deleted_at);
        records.push(Record::TopicTrashed { id, deleted_at, until: Timestamp(i64::MAX) });
    }
    for lease in CoordinatorKind::ALL.into_iter().flat_map(|kind| image.leases(kind)) {
        records.push(Record::ShardLease(ShardLease {
            owner: None,
            successor: None,
            lease_epoch: CoordinatorEpoch(lease.lease_epoch.0.saturating_add(EPOCH_LEAP)),
            // The last of its producer id: the next lease gets a new one, and fences every epoch of this.
            producer_epoch: ProducerEpoch(ProducerEpoch::EXHAUSTED.0 - 1),
            ..lease.clone()
        }));
    }
    records
}
