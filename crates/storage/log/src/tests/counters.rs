//! Files whose counters are at the largest value that their format can hold.

use std::{path::Path, sync::Arc};

use semel_env::{Disk as _, sim::SimDisk};
use semel_model::{BrokerEpoch, BrokerId, Millis, Timestamp};

use crate::{
    Config, DirectoryId, Identity, Known, LogDir, Opened, PartitionLog,
    keys::{KeyBudget, KeyLimits, KeyStart},
};

fn open(disk: &SimDisk) -> (LogDir<SimDisk>, Opened) {
    let identity = Identity {
        cluster_id: None,
        node_id: BrokerId(1),
        new_directory_id: DirectoryId::from_bytes([7; 16]),
    };
    let (dir, opened) = LogDir::open(disk.clone(), "/data".into(), &identity).unwrap();
    dir.enable_manifest();
    dir.update_manifest(|_| true).unwrap();
    (dir, opened)
}

fn with_crc(bytes: &[u8]) -> Vec<u8> {
    [bytes, &crc32c::crc32c(bytes).to_be_bytes()].concat()
}

/// A directory whose manifest has `u64::MAX` at this position.
fn with_largest_at(position: usize) -> SimDisk {
    let disk = SimDisk::new(1);
    drop(open(&disk));
    for path in ["/data/semel-checkpoint-0", "/data/semel-checkpoint-1"].map(Path::new) {
        let mut bytes = disk.read(path, 4096).unwrap();
        bytes[position..position + 8].fill(0xff);
        disk.write_atomic(path, &with_crc(&bytes[..bytes.len() - 4])).unwrap();
    }
    disk
}

#[test]
fn the_sequence_of_a_manifest_does_not_wrap() {
    let disk = with_largest_at(12);
    open(&disk).0.mark_clean(BrokerEpoch(1)).unwrap();
    assert_eq!(open(&disk).0.found_sequence(), u64::MAX);
}

#[test]
fn a_journal_of_the_last_generation_needs_the_one_before() {
    let disk = with_largest_at(21);
    let mut header = with_crc(&[&b"SEMELJNL\0\0\0\x01"[..], &[0xff; 8], &[0; 8]].concat());
    header.resize(512, 0);
    disk.write_atomic(Path::new("/data/semel-journal-1"), &header).unwrap();
    assert!(open(&disk).1.replayed.is_damaged);
}

#[test]
fn a_stray_file_does_not_use_up_the_ids_of_key_runs() {
    let (disk, dir, now) = (SimDisk::new(1), Path::new("/data/t-0"), Timestamp(1));
    disk.create_dir_all(dir).unwrap();
    disk.write_atomic(&dir.join(format!("{}.keys", u64::MAX)), b"").unwrap();
    let (mut log, _) = PartitionLog::open(
        disk,
        dir.into(),
        Config::default(),
        crate::OpenOptions { known: Known::default(), is_start_exact: false },
        now,
    )
    .unwrap();
    let budget = Arc::new(KeyBudget::new(KeyLimits { memory_bytes: 1 << 20, disk_bytes: 1 << 20 }, 1));
    log.keep_keys(Some(Millis(1000)), KeyStart { leads: true, indexes: 1 }, &budget, now).unwrap();
}
