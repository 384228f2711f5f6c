//! A log that moves to another directory.

use semel_model::{BrokerId, TopicId};

use super::*;
use crate::{DirectoryId, Identity, LogDir, Opened, PartitionName, Relocation, finish_relocations};

fn name() -> PartitionName {
    PartitionName::parse("t-0").unwrap()
}

fn start(disk: &SimDisk) -> [(LogDir<SimDisk>, Opened); 2] {
    let identity = Identity {
        cluster_id: None,
        node_id: BrokerId(1),
        new_directory_id: DirectoryId::from_bytes([7; 16]),
    };
    let mut dirs =
        ["/data", "/other"].map(|path| LogDir::open(disk.clone(), path.into(), &identity).unwrap());
    finish_relocations(&mut dirs, true).unwrap();
    dirs
}

fn log_in(disk: &SimDisk, from: &LogDir<SimDisk>) -> PartitionLog<SimDisk> {
    from.create_partition(&name(), TopicId::from_bytes([1; 16])).unwrap();
    let mut log = fresh(disk, small());
    fill(&mut log, 30);
    log
}

#[test]
fn what_happens_to_a_log_while_it_is_copied_is_in_the_copy() {
    let meanwhile: [fn(&mut PartitionLog<SimDisk>); 4] = [
        |_| {},
        |log| fill(log, 25),
        |log| {
            log.truncate(Offset(50), crate::TruncateOptions::default(), NOW).unwrap();
            (0..20).for_each(|_| _ = append(log, &batch(7, 1, 33)).unwrap());
        },
        |log| {
            log.delete_before(Offset(40), Offset(60)).unwrap();
            assert!(log.enforce_retention(NOW, Offset(60), &no_producers).unwrap().segments > 0);
        },
    ];
    for change in meanwhile {
        let disk = disk(0);
        let [(from, _), (to, _)] = start(&disk);
        let (mut log, mut relocation) = (log_in(&disk, &from), Relocation::new(&to, name()));
        let segments = log.segments_to_copy();
        assert!(relocation.copy(&segments, &mut |_| true).unwrap() >= log.size_in_bytes());
        assert_eq!(relocation.copy(&segments, &mut |_| true).unwrap(), 0);
        change(&mut log);
        let before = (contents(&log), log.segments().collect::<Vec<_>>());
        let doomed = relocation.switch(&mut log, &from, &[], 1, NOW).unwrap();
        from.remove_doomed(&doomed).unwrap();
        assert_eq!(log.dir(), Path::new("/other/t-0"));
        assert_eq!((contents(&log), log.segments().collect()), before);
        assert_eq!((from.partition_count(), to.partition_count()), (0, 1));
        fill(&mut log, 20);
    }
}

#[test]
fn after_a_power_cut_at_any_step_there_is_one_whole_log() {
    let mut places = std::collections::BTreeSet::new();
    for steps in 0..1000 {
        let disk = disk(steps);
        let [(from, _), (to, _)] = start(&disk);
        let (mut log, mut relocation) = (log_in(&disk, &from), Relocation::new(&to, name()));
        let segments = log.segments_to_copy();
        fill(&mut log, 3);
        log.flush().unwrap();
        let before = contents(&log);
        disk.halt_after(steps);
        let is_done = relocation.copy(&segments, &mut |_| true).is_ok()
            && relocation.switch(&mut log, &from, &[], 1, NOW).is_ok();
        drop((log, from, to));
        disk.crash();
        disk.heal();

        let found: Vec<_> = start(&disk).into_iter().flat_map(|(_, opened)| opened.partitions).collect();
        let [found] = &found[..] else { panic!("after {steps} steps: {found:?}") };
        assert!(found.topic_id.is_some());
        let (log, _) = PartitionLog::open(
            disk.clone(),
            found.path.clone(),
            small(),
            crate::OpenOptions { known: Known::default(), is_start_exact: false },
            NOW,
        )
        .unwrap();
        assert_eq!(contents(&log), before, "after {steps} steps");
        assert!(
            disk.read_dir(Path::new("/other")).unwrap().iter().all(|entry| !entry.name.contains(".arriv"))
        );
        places.insert(found.path.clone());
        if is_done {
            return assert_eq!(places.len(), 2);
        }
    }
    panic!("the move does not end");
}

#[test]
fn a_log_stays_if_another_of_its_name_lies_where_it_would_go() {
    let disk = disk(0);
    let [(from, _), (to, _)] = start(&disk);
    let (mut log, mut relocation) = (log_in(&disk, &from), Relocation::new(&to, name()));
    relocation.copy(&log.segments_to_copy(), &mut |_| true).unwrap();
    to.create_partition(&name(), TopicId::from_bytes([2; 16])).unwrap();
    assert!(matches!(relocation.switch(&mut log, &from, &[], 1, NOW), Err(crate::SwitchError::Stayed(_))));
    fill(&mut log, 1);
    let long = PartitionName::parse(&format!("{}-0", "t".repeat(249))).unwrap();
    assert!(Relocation::new(&to, long).check().is_err());
}
