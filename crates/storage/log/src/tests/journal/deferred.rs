//! Appends that are only in memory, or only there and in the journal.

use semel_model::{Millis, Timestamp};

use super::*;
use crate::{CleanupPolicy, Config, Relocation};

const JOURNAL_BYTES: u64 = 1 << 20;

/// The last of the first log's four batches is deferred.
fn node() -> Node {
    let mut node = Node::start(SimDisk::new(1), JOURNAL_BYTES);
    (0..4).for_each(|_| node.append(0, 20));
    assert!(missing_bytes(&node) > 0);
    node
}

fn committed() -> Node {
    let mut node = node();
    assert!(node.commit(node.tickets()) && missing_bytes(&node) > 0);
    node
}

fn missing_bytes(node: &Node) -> u64 {
    let log = &node.logs[0];
    let active = log.dir().join(format!("{:020}.log", log.segments().last().unwrap().get()));
    u64::from(log.segments.active.size) - node.disk.file_len(&active).unwrap()
}

#[test]
fn a_kill_loses_them_unless_the_journal_has_them() {
    for (node, end) in [(node(), 3), (committed(), 4)] {
        assert_eq!(node.restart(SimDisk::kill, JOURNAL_BYTES).logs[0].log_end_offset(), Offset(end));
    }
}

#[test]
fn they_are_appended_and_read_without_the_disk() {
    let mut node = node();
    node.disk.fail_path(node.logs[0].dir());
    node.append(0, 20);
    let slice = node.logs[0].find_in_tail(Offset(3), 1000, Offset(5), true).unwrap();
    assert!(slice.is_in_memory());
    assert_eq!(slice.read().unwrap().len(), slice.len as usize);
    assert_eq!(slice.headers().map(|header| header.unwrap().1.base_offset.get()).collect::<Vec<_>>(), [3, 4]);
}

#[test]
fn a_failed_log_gives_them_to_its_segment_before_the_journal_forgets_it() {
    let mut node = committed();
    let before = node.contents();
    node.logs.remove(0).mark_failed();
    node.dir.journal().forget(&name(0)).unwrap();
    assert_eq!(node.restart(SimDisk::crash_losing_all, JOURNAL_BYTES).contents(), before);
}

#[test]
fn a_failed_write_keeps_them_in_memory_and_in_the_journal() {
    let operations: [fn(&mut Node) -> bool; 5] = [
        |node| node.dir.journal().write_out().is_err(),
        |node| node.dir.journal().forget(&name(0)).is_err() && node.dir.has_failed(),
        |node| node.logs[0].flush().is_err() && node.dir.has_failed(),
        |node| node.logs[0].roll(NOW, &no_producers).is_err(),
        |node| node.logs[0].close(&[]).is_err(),
    ];
    for (number, fails) in operations.into_iter().enumerate() {
        let mut node = committed();
        let before = node.contents();
        node.disk.halt_after(0);
        assert!(fails(&mut node), "{number}");
        assert_eq!(node.contents(), before);
        assert_eq!(node.restart(SimDisk::crash_losing_all, JOURNAL_BYTES).contents(), before);
    }
}

#[test]
fn a_full_disk_refuses_the_append_and_never_its_write_out() {
    let mut node = committed();
    node.disk.set_capacity(Some(node.disk.used()));
    let log = &mut node.logs[0];
    let taken = (0..10).take_while(|at| crate::tests::append(log, &batch(100 + at, 1, 20)).is_ok()).count();
    assert!((1..10).contains(&taken), "{taken}");
    node.dir.journal().write_out().unwrap();
    assert!(missing_bytes(&node) == 0 && !node.logs[0].has_failed() && !node.dir.has_failed());
}

#[test]
fn nothing_that_was_cut_is_read_from_memory() {
    let mut node = committed();
    let before = node.contents();
    node.logs[0].truncate(Offset(3), crate::TruncateOptions::default(), NOW).unwrap();
    node.append(0, 20);
    let after = node.contents();
    assert!(after[0][..3] == before[0][..3] && after[0][3] != before[0][3]);
    node.logs[0].flush().unwrap();
    assert_eq!(node.restart(SimDisk::crash_losing_all, JOURNAL_BYTES).contents(), after);
}

#[test]
fn a_scrub_and_the_check_for_a_replaced_file_find_nothing_wrong() {
    assert!(!node().logs[0].rescue_unlinked());
    let scrub = node().logs[0].scrub(Offset(0)).unwrap().unwrap();
    assert_eq!(scrub.run(&mut |_| true).unwrap(), None);
}

#[test]
fn they_move_to_another_directory_with_their_log() {
    let mut node = committed();
    let before = node.contents();
    let identity = Identity {
        cluster_id: None,
        node_id: BrokerId(1),
        new_directory_id: DirectoryId::from_bytes([2; 16]),
    };
    let (to, _) = LogDir::open(node.disk.clone(), "/other".into(), &identity).unwrap();
    let mut relocation = Relocation::new(&to, name(0));
    relocation.copy(&node.logs[0].segments_to_copy(), &mut |_| true).unwrap();
    relocation.switch(&mut node.logs[0], &node.dir, &[], 1, NOW).unwrap();
    assert_eq!((node.contents(), node.pool.used()), (before, 0));
}

#[test]
fn retention_takes_them_for_new_although_their_file_is_old() {
    let (mut node, later) = (committed(), Timestamp(NOW.get() + 10_000));
    let cleanup_policy = CleanupPolicy { delete: true, compact: false };
    node.logs[0].set_config(Config {
        retention_ms: Some(Millis(1000)),
        ages_from_append: true,
        cleanup_policy,
        ..small()
    });
    node.dir.journal().write_out().unwrap();
    node.disk.set_now(later);
    node.append(0, 20);
    assert!(missing_bytes(&node) > 0);
    node.logs[0].enforce_retention(later, Offset(5), &no_producers).unwrap();
    assert_eq!(node.logs[0].log_start_offset(), Offset(0));
}

#[test]
fn a_quiet_log_gives_its_memory_back() {
    let node = node();
    let before = node.contents();
    let used = [(); 2].map(|()| node.dir.journal().write_out().map(|()| node.pool.used() > 0).unwrap());
    assert_eq!((used, missing_bytes(&node), node.contents()), ([true, false], 0, before));
}
