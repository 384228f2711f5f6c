//! Copying back.

use super::*;

fn promoted(script: &str) -> Pair {
    let mut pair = Pair::copied(false, "a=1");
    pair.promote();
    pair.here.write(script);
    pair
}

fn first_write(pair: &mut Pair) -> Write {
    (0..100).find_map(|_| pair.next_write()).unwrap()
}

#[test]
fn only_committed_records_go_back_and_keep_their_offsets() {
    let mut pair = promoted("1:b=2 2:c=3,d=4 e=5 2- 1+ 2:f=6");
    (0..50).for_each(|_| pair.round());
    assert_eq!(pair.source.end, 7, "the open transaction waits");
    pair.here.write("2+");
    pair.assert_converges();
    assert_eq!(pair.source.committed().into_keys().collect::<Vec<_>>(), [0, 1, 4, 7].map(Offset));
}

#[test]
fn batches_fit_the_sources_limit() {
    let mut pair = promoted(&["key=value"; 100].join(","));
    pair.batch_bytes_max = 500;
    pair.assert_converges();
    assert!(pair.source.batches.iter().all(|batch| batch.bytes.len() <= 500));
}

#[test]
fn a_source_may_stamp_its_own_time() {
    let mut pair = promoted("b=2");
    pair.source.stamps_time = true;
    assert_eq!(pair.settle(), Ok(()));
}

#[test]
fn a_gap_may_be_longer_than_a_producer_has_epochs() {
    let mut pair = promoted("");
    pair.here.end = 33_000;
    pair.here.write("b=2");
    pair.here.delete_before(33_000);
    pair.assert_converges();
    assert_eq!(pair.mirror.skipped(), 32_999);
}

#[test]
fn a_late_request_takes_no_offset_twice() {
    for (script, changes_leader) in [("b=2", false), ("b=2", true), ("1:b=2 1-", false), ("1:b=2 1-", true)] {
        for rounds in [0, 1, 5, 40] {
            let mut pair = promoted(script);
            let late = first_write(&mut pair);
            if changes_leader {
                pair.change_leader()
            } else {
                pair.time_out()
            }
            (0..rounds).for_each(|_| pair.round());
            _ = pair.source.handle(&late);
            pair.here.write("c=3");
            pair.assert_converges();
        }
    }
}

#[test]
fn a_late_batch_is_refused_after_either_side_has_deleted_records() {
    for is_source in [false, true] {
        let mut pair = promoted("1:b=2 1+");
        pair.assert_converges();
        pair.here.write("c=3");
        let late = first_write(&mut pair);
        pair.time_out();
        if is_source { &mut pair.source } else { &mut pair.here }.delete_before(4);
        pair.here.write("d=4");
        let retry = first_write(&mut pair);
        pair.deliver(&retry);
        _ = pair.source.handle(&late);
        pair.assert_converges();
    }
}

#[test]
fn a_log_that_was_deleted_entirely_goes_back_as_markers() {
    let mut pair = promoted("b=2 c=3");
    pair.here.delete_before(3);
    pair.assert_converges();
}

#[test]
fn what_the_source_loses_after_the_cut_is_written_again() {
    let mut pair = promoted("b=2 1:c=3 1- d=4");
    pair.assert_converges();
    pair.source.truncate(3);
    pair.assert_converges();
    pair.source.truncate(0);
    pair.assert_stops("the cutover was at 1");
}

#[test]
fn another_writer_at_the_source_stops_the_copy() {
    for script in ["", "b=2 c=3"] {
        let mut pair = promoted(script);
        pair.source.write("x=1");
        pair.assert_stops("written to after the cutover");
    }
    for (script, reason) in [
        ("b=2", "offset 1 was stored at 2"),
        ("1:b=2 1- c=3", "the source has a committed record at offset 1"),
    ] {
        let mut pair = promoted(script);
        let write = first_write(&mut pair);
        pair.source.write("x=1");
        pair.deliver(&write);
        pair.assert_stops(reason);
    }
}

#[test]
fn deleting_a_stray_write_does_not_hide_it() {
    let mut pair = promoted("b=2 c=3");
    pair.source.write("x=9");
    pair.source.delete_before(2);
    assert!(pair.settle().unwrap_err().contains("deleted offsets 1 to 1 before they were compared"));
    pair.here.delete_before(2);
    pair.assert_converges();
}

#[test]
fn a_source_that_was_rewritten_up_to_the_cut_stops_the_topic() {
    let mut pair = promoted("b=2");
    pair.source.truncate(0);
    pair.source.write("a=9");
    pair.assert_stops("offset 0 differs");
}
