//! Fixtures of the table tests: one partition, whose replica on broker 1 is the one under test.

use semel_metadata::{
    ClusterImage, PartitionState, Record,
    testing::{in_sync, registration, topic_created},
};
use semel_model::{
    BrokerId, LeaderEpoch, MetadataIndex, Offset, PartitionEpoch, PartitionIndex, Timestamp, TopicId,
    TopicPartition,
};

use crate::{Config, LeaderState, RecoveredLog, Replica};

pub(crate) const ME: BrokerId = BrokerId(1);
pub(crate) const ID: TopicPartition =
    TopicPartition { topic: TopicId::from_bytes([7; 16]), partition: PartitionIndex(0) };

/// A log from offset 0 to `end`, all flushed.
pub(crate) fn log_of(end: Offset, high_watermark: Offset) -> RecoveredLog {
    RecoveredLog { log_start_offset: Offset(0), log_end_offset: end, high_watermark, flushed_end: end }
}

/// The leader of `isr`, with a log that is committed up to `end`; `epoch` is its leader epoch and its partition epoch.
pub(crate) fn leader_of(
    isr: &[BrokerId],
    config: Config,
    end: Offset,
    epoch: i32,
    now: Timestamp,
) -> Replica {
    let mut replica = Replica::recovered(ME, config, log_of(end, end), &[], now);
    let state = LeaderState {
        leader_epoch: LeaderEpoch(epoch),
        partition_epoch: PartitionEpoch(epoch),
        isr: isr.iter().copied().collect(),
        replicas: isr.iter().copied().collect(),
    };
    replica.become_leader(state, now).unwrap();
    replica
}

/// An unassigned replica with the offsets 0 to 10, all flushed, and a high watermark of 5.
pub(crate) fn replica(min_insync_replicas: usize) -> Replica {
    let log = log_of(Offset(10), Offset(5));
    Replica::recovered(
        ME,
        Config {
            min_insync_replicas: semel_metadata::min_isr::MinIsr::Fixed(min_insync_replicas),
            ..Config::default()
        },
        log,
        &[],
        Timestamp(0),
    )
}

/// The partition on brokers 1 and 2; `epoch` is its leader epoch and its partition epoch.
pub(crate) fn image(leader: Option<i32>, isr: &[i32], epoch: i32) -> ClusterImage {
    let mut image = ClusterImage::new();
    let state = PartitionState {
        isr: isr.iter().copied().map(BrokerId).collect(),
        leader: leader.map(BrokerId),
        ..in_sync(&[ME, BrokerId(2)], epoch).to_state(ID)
    };
    image.apply(MetadataIndex(1), &topic_created("t", ID.topic));
    image.apply(MetadataIndex(2), &Record::PartitionState(state));
    image
}

/// Registers a broker with broker epoch 5. It is fenced.
pub(crate) fn register(image: &mut ClusterImage, broker: BrokerId) {
    let registered = registration(broker, "localhost", 9092, "localhost:9190");
    image.apply(MetadataIndex(5), &Record::RegisterBroker(registered));
}
