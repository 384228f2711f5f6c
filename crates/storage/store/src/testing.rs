//! Fixtures of the table tests: the replica on broker 1 of a partition on brokers 1 and 2.

use semel_env::{Disk as _, sim::SimDisk};
use semel_log::{Known, PartitionLog};
use semel_metadata::{Partition, testing::in_sync};
use semel_model::{BrokerId, LeaderEpoch, Offset, Timestamp};
use semel_partition::{Config, Isolation, Verifications};
use semel_record::{Batch, BatchBuilder};

use crate::{Store, read::ReadSpec};

pub(crate) const NOW: Timestamp = Timestamp(1000);
pub(crate) const EPOCH: LeaderEpoch = LeaderEpoch(3);

pub(crate) fn state(leader: i32, leader_epoch: LeaderEpoch) -> Partition {
    Partition { replicas: [BrokerId(1), BrokerId(2)].into(), ..in_sync(&[BrokerId(leader)], leader_epoch.0) }
}

pub(crate) fn batch() -> Batch {
    let mut builder = BatchBuilder::new();
    builder.push(NOW, None, Some(b"v"), &[]);
    builder.build().unwrap()
}

/// The leader of [`EPOCH`], alone in sync, with four batches of one record and a high watermark of 3.
pub(crate) fn leader() -> Store<SimDisk> {
    let disk = SimDisk::new(1);
    disk.create_dir_all("/t-0".as_ref()).unwrap();
    let (log, _) = PartitionLog::open(
        disk,
        "/t-0".into(),
        semel_log::Config::default(),
        semel_log::OpenOptions { known: Known::default(), is_start_exact: false },
        NOW,
    )
    .unwrap();
    let mut store = Store::open(
        semel_metadata::mirror::MirrorRole::NONE,
        BrokerId(1),
        Config::default(),
        log,
        Offset::ZERO,
        NOW,
    )
    .unwrap();
    store.replica.take_role(&state(1, EPOCH), &mut Verifications::<()>::default(), NOW);
    for offset in 0..4 {
        if let Some(ticket) = store.flush_ticket() {
            store.flushed(&ticket);
        }
        store
            .write(crate::ToWrite {
                awaits_commit: true,
                batch: &batch(),
                marker: None,
                base_offset: Offset(offset),
                leader_epoch: EPOCH,
                now: NOW,
                keys: None,
            })
            .unwrap();
    }
    store
}

pub(crate) const fn spec(offset: i64) -> ReadSpec {
    ReadSpec::new(Offset(offset), 1 << 20, Isolation::ReadUncommitted)
}
