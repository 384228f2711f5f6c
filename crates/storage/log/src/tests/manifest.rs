//! One fault in the files at the top of a log directory, against what the directory said before.

use semel_env::DiskFile as _;
use semel_model::{BrokerId, Completeness, EpochEnd, PartitionIndex, TopicId, TopicPartition};

use super::*;
use crate::{DirectoryId, Identity, ListedLog, LogDir, Opened, PartitionName};

type Fault<'a> = &'a dyn Fn(&SimDisk);

const TOPIC: TopicId = TopicId::from_bytes([9; 16]);

fn open_dir(disk: &SimDisk) -> (LogDir<SimDisk>, Opened) {
    let identity = Identity {
        cluster_id: None,
        node_id: BrokerId(1),
        new_directory_id: DirectoryId::from_bytes([7; 16]),
    };
    LogDir::open(disk.clone(), "/data".into(), &identity).unwrap()
}

fn name() -> PartitionName {
    PartitionName::parse("t-0").unwrap()
}

/// A log with 6 offsets that are durable only in the journal, or with them in its segment after a clean shutdown.
fn stopped(is_clean: bool) -> (SimDisk, ListedLog) {
    let disk = disk(1);
    let (dir, _) = open_dir(&disk);
    dir.create_partition(&name(), TOPIC).unwrap();
    dir.enable_manifest();
    dir.journal().enable(1 << 20, 5);
    let mut log = fresh(&disk, Config::default());
    log.flush().unwrap();
    log.attach(dir.journal(), TopicPartition { topic: TOPIC, partition: PartitionIndex(0) });
    for _ in 0..3 {
        fill(&mut log, 1);
        assert!(dir.journal().commit(&[log.journal_ticket(dir.journal()).unwrap()]).unwrap());
    }
    if is_clean {
        log.close(&[]).unwrap();
    }
    let listed = ListedLog {
        topic_id: Some(TOPIC),
        recovery_point: Some(log.flushed_end()),
        high_watermark: Offset(6),
        tip: Some(EpochEnd { leader_epoch: LeaderEpoch(0), end_offset: Offset(6) }),
        completeness: Completeness::Complete,
        ..ListedLog::arriving(Offset(2))
    };
    dir.update_manifest(|logs| logs.insert(name(), listed).is_none()).unwrap();
    dir.write_log_starts(&[(name(), Offset(2))].into()).unwrap();
    if is_clean {
        dir.mark_clean(semel_model::BrokerEpoch(4)).unwrap();
    }
    drop((dir, log));
    disk.crash_losing_all();
    (disk, listed)
}

#[test]
fn no_single_flipped_bit_changes_what_a_directory_says() {
    for is_clean in [false, true] {
        let (intact, listed) = stopped(is_clean);
        let entries = intact.read_dir(Path::new("/data")).unwrap().into_iter().filter(|entry| !entry.is_dir);
        for file_name in entries.map(|entry| entry.name).chain(["t-0/partition.metadata".to_owned()]) {
            let path = Path::new("/data").join(&file_name);
            let used = file(&intact, &path).iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
            for at in 0..used as u64 {
                let (disk, _) = stopped(is_clean);
                disk.rot(&path, at, 1 << (at % 8)).unwrap();
                let (dir, opened) = open_dir(&disk);
                let found =
                    (dir.listed_logs()[&name()], opened.log_starts[&name()], opened.partitions[0].topic_id);
                assert_eq!(found, (listed, Offset(2), Some(TOPIC)), "{file_name} at {at}");
                let (log, _) = open(&disk, Config::default(), unclean(Offset(0)));
                assert_eq!(log.log_end_offset(), Offset(6), "{file_name} at {at}");
            }
        }
    }
}

#[test]
fn a_lost_journal_or_log_is_remembered_through_a_crash() {
    let journal = Path::new("/data/semel-journal-1");
    let faults: [(bool, Fault<'_>); 6] = [
        (false, &|disk| disk.remove_file(journal).unwrap()),
        (false, &|disk| disk.open(journal, Open::Write).unwrap().set_len(1024).unwrap()),
        (false, &|disk| disk.open(journal, Open::Write).unwrap().write_all_at(&[0; 512], 512).unwrap()),
        (false, &|disk| disk.remove_dir_all(Path::new(DIR)).unwrap()),
        (false, &|disk| {
            disk.remove_dir_all(Path::new(DIR)).and_then(|()| disk.create_dir_all(Path::new(DIR))).unwrap()
        }),
        (true, &|disk| disk.remove_dir_all(Path::new(DIR)).unwrap()),
    ];
    for (number, (is_clean, fault)) in faults.into_iter().enumerate() {
        let (disk, listed) = stopped(is_clean);
        fault(&disk);
        open_dir(&disk).0.create_partition(&name(), TOPIC).unwrap();
        disk.crash_losing_all();
        let lost =
            Completeness::Incomplete { high_watermark: Offset(6), tip: listed.tip.filter(|_| is_clean) };
        assert_eq!(open_dir(&disk).0.listed_logs()[&name()].completeness, lost, "fault {number}");
    }
}

#[test]
fn truncated_records_are_kept_whole_and_for_a_while() {
    let disk = disk(1);
    let (dir, _) = open_dir(&disk);
    let mut log = fresh(&disk, small());
    fill(&mut log, 40);
    let cut_off: Vec<u8> =
        contents(&log).into_iter().filter(|(base, _)| *base >= 10).flat_map(|(_, bytes)| bytes).collect();
    let aside =
        log.truncate(Offset(10), crate::TruncateOptions { keeps_records: true }, NOW).unwrap().unwrap();
    disk.crash_losing_all();
    assert_eq!(open(&disk, small(), unclean(Offset(80))).0.log_end_offset(), Offset(10));
    let segments = crate::survey::segments(&disk, &aside).unwrap();
    assert_eq!(segments.iter().flat_map(|(_, path)| file(&disk, path)).collect::<Vec<u8>>(), cut_off);
    for (before, is_kept) in [(NOW, true), (NOW.plus(Millis(1)), false)] {
        dir.remove_truncated_before(before).unwrap();
        assert_eq!(disk.read_dir(&aside).is_ok(), is_kept);
    }
}

#[test]
fn a_damaged_log_is_kept_whole() {
    let disk = disk(1);
    let _dir = open_dir(&disk);
    let mut log = fresh(&disk, small());
    fill(&mut log, 40);
    let all: Vec<u8> = contents(&log).into_iter().flat_map(|(_, bytes)| bytes).collect();
    log.segments.note_corrupt(semel_model::OffsetRange { start: Offset(0), end: Offset(2) });
    let aside = log.keep_all(NOW).unwrap().unwrap();
    disk.crash_losing_all();
    let (log, _) = open(&disk, small(), unclean(Offset(80)));
    assert_eq!((log.log_end_offset(), log.corrupt_ranges()), (Offset(0), Vec::new()));
    let segments = crate::survey::segments(&disk, &aside).unwrap();
    assert_eq!(segments.iter().flat_map(|(_, path)| file(&disk, path)).collect::<Vec<u8>>(), all);
}

/// A log with 4 offsets that were made durable after the manifest was written, and then whatever `then` does.
fn synced_since_manifest(
    is_journaled: bool,
    then: impl FnOnce(&LogDir<SimDisk>, &mut PartitionLog<SimDisk>),
) -> SimDisk {
    let disk = disk(1);
    let (dir, _) = open_dir(&disk);
    dir.create_partition(&name(), TOPIC).unwrap();
    dir.enable_manifest();
    dir.note_syncs();
    dir.journal().enable(1 << 20, 5);
    let mut log = fresh(&disk, Config::default());
    log.flush().unwrap();
    log.attach(dir.journal(), TopicPartition { topic: TOPIC, partition: PartitionIndex(0) });
    let listed = ListedLog {
        topic_id: Some(TOPIC),
        recovery_point: Some(Offset(0)),
        ..ListedLog::arriving(Offset(0))
    };
    dir.update_manifest(|logs| logs.insert(name(), listed).is_none()).unwrap();
    for _ in 0..2 {
        fill(&mut log, 1);
        if is_journaled {
            assert!(dir.journal().commit(&[log.journal_ticket(dir.journal()).unwrap()]).unwrap());
        } else {
            log.flush().unwrap();
        }
    }
    then(&dir, &mut log);
    dir.sync_notes();
    drop((dir, log));
    disk.crash_losing_all();
    disk
}

#[test]
fn a_last_sync_that_is_gone_is_no_torn_write() {
    let nothing = |_: &LogDir<SimDisk>, _: &mut PartitionLog<SimDisk>| ();
    let another_manifest =
        |dir: &LogDir<SimDisk>, _: &mut PartitionLog<SimDisk>| dir.update_manifest(|_| true).unwrap();
    for disk in [synced_since_manifest(false, nothing), synced_since_manifest(false, another_manifest)] {
        for _ in 0..2 {
            assert_eq!(open_dir(&disk).1.recovery_points[&name()], Offset(4));
            disk.crash_losing_all();
        }
    }
    for is_damaged in [false, true] {
        let disk = synced_since_manifest(true, nothing);
        if is_damaged {
            let journal = disk.open(Path::new("/data/semel-journal-1"), Open::Write).unwrap();
            journal.write_all_at(&[0; 512], 1024).unwrap();
        }
        for _ in 0..2 {
            assert_eq!(open_dir(&disk).0.listed_logs()[&name()].completeness.is_incomplete(), is_damaged);
            disk.crash_losing_all();
        }
    }
}

#[test]
fn a_sync_that_was_truncated_since_is_no_loss() {
    for has_checkpoint in [false, true] {
        let disk = synced_since_manifest(false, |dir, log| {
            log.truncate(Offset(2), crate::TruncateOptions::default(), NOW).unwrap();
            dir.update_manifest(|_| has_checkpoint).unwrap();
        });
        let point = open_dir(&disk).1.recovery_points[&name()];
        let (log, recovery) = open(&disk, Config::default(), unclean(point));
        assert_eq!((log.log_end_offset(), recovery.lost), (Offset(2), None));
    }
}

#[test]
fn a_segment_that_the_journal_brings_back_behind_a_hole_is_no_gap() {
    for is_older_copy in [false, true] {
        let disk = synced_since_manifest(false, |dir, log| {
            log.roll(NOW, &Vec::new).unwrap();
            fill(log, 1);
            assert!(dir.journal().commit(&[log.journal_ticket(dir.journal()).unwrap()]).unwrap());
        });
        if is_older_copy {
            for entry in
                disk.read_dir(Path::new(DIR)).unwrap().iter().filter(|entry| entry.name.contains("04."))
            {
                disk.remove_file(&Path::new(DIR).join(&entry.name)).unwrap();
            }
            let first = disk.open(&Path::new(DIR).join("00000000000000000000.log"), Open::Write).unwrap();
            first.set_len(first.len().unwrap() / 2).unwrap();
        }
        let point = open_dir(&disk).1.recovery_points[&name()];
        let (log, _) = open(&disk, Config::default(), unclean(point));
        let hole = is_older_copy.then_some(semel_model::OffsetRange { start: Offset(2), end: Offset(4) });
        assert_eq!((log.log_end_offset(), log.corrupt_ranges()), (Offset(6), Vec::from_iter(hole)));
    }
}

#[test]
fn another_logs_segment_of_the_same_shape_is_damage() {
    let written = |seed: u64, stamp: i64| {
        let disk = disk(seed);
        let mut log = fresh(&disk, Config::default());
        log.enable_seals();
        for at in 0..4 {
            let batch = batch(stamp + at, 2, 10);
            log.append(&batch, None, log.log_end_offset(), LeaderEpoch(0), NOW, &Vec::new).unwrap();
            if at == 1 {
                log.roll(NOW, &Vec::new).unwrap();
            }
        }
        log.close(&[]).unwrap();
        disk
    };
    for base in [0, 4] {
        let (own, other) = (written(1, 1000), written(2, 2000));
        let path = Path::new(DIR).join(format!("{base:020}.log"));
        own.open(&path, Open::Write).unwrap().write_all_at(&file(&other, &path), 0).unwrap();
        let (log, _) = open(&own, Config::default(), crate::Known { clean: true, ..unclean(Offset(8)) });
        assert!(log.read(Offset(base), 1 << 20, Offset(8), true).is_err(), "segment {base}");
    }
}
