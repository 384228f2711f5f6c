//! Copying from a source that deletes, compacts, truncates and answers badly.

use super::*;

#[test]
fn batches_keep_their_offsets_and_bytes() {
    let mut pair = Pair::copied(false, "a=1,b=2 1:c=3 2:d=4 1- 1:e=5 2+");
    assert_eq!(pair.here.batches, pair.source.batches);
    assert_eq!(pair.report().progress.compared, Offset(5), "the open transaction is not compared yet");
    pair.source.write("1+");
    pair.assert_converges();
}

#[test]
fn a_source_may_start_far_from_zero_and_inside_a_batch() {
    let mut pair = Pair::new(false, "");
    pair.source.end = 5 << 30;
    pair.source.write("a=1,b=2,c=3");
    pair.source.delete_before((5 << 30) + 1);
    pair.assert_converges();
    assert_eq!((pair.here.committed().len(), pair.mirror.skipped()), (2, 0));
}

#[test]
fn offsets_that_retention_took_first_are_counted() {
    for start in [3, 4] {
        let mut pair = Pair::copied(false, "a=1");
        pair.source.write("b=2 c=3 d=4");
        pair.source.delete_before(start);
        pair.assert_converges();
        assert_eq!((pair.here.start, pair.mirror.skipped()), (start, start - 1));
    }
}

#[test]
fn retention_may_pass_transactions_that_are_open_in_the_copy() {
    for start in 0..=8 {
        let mut pair = Pair::copied(false, "1:a=1 2:b=2");
        pair.source.write("c=3 1- 2:d=4 1:e=5 1+ 2+");
        pair.source.delete_before(start);
        pair.assert_converges();
    }
}

#[test]
fn a_log_may_end_in_a_gap() {
    let mut pair = Pair::new(true, "a=1 b=2 b=");
    pair.expire_source(Keeps::Nothing);
    assert_eq!(pair.source.batches.len(), 1);
    pair.assert_converges();
    pair.change_leader();
    pair.assert_converges();
}

#[test]
fn an_empty_response_is_no_gap() {
    for (is_compacted, responses) in [(false, 100), (true, 5)] {
        let mut pair = Pair::new(is_compacted, "a=1");
        (0..responses).for_each(|_| pair.copy_with(Vec::clear));
        pair.assert_converges();
    }
}

#[test]
fn an_expired_abort_marker_does_not_expose_its_records() {
    for (rest, keeps) in
        [("1- 1:b=2 1+", Keeps::Headers), ("1- b=2", Keeps::Headers), ("b=2 1-", Keeps::Nothing)]
    {
        let mut pair = Pair::copied(true, "1:a=aborted");
        pair.source.write(rest);
        pair.expire_source(keeps);
        pair.assert_converges();
        assert_eq!(pair.here.committed().len(), 1);
    }
}

#[test]
fn a_gap_inside_a_transaction_does_not_abort_it() {
    let mut pair = Pair::copied(true, "1:a=1");
    pair.source.write("b=1 b=2 1+");
    pair.expire_source(Keeps::Headers);
    pair.assert_converges();
}

#[test]
fn a_gap_may_be_too_small_for_the_markers_of_all_open_transactions() {
    let compacted = |rest| {
        let mut pair = Pair::copied(true, "1:a=1 2:b=1");
        pair.source.write(rest);
        pair.source.clean(0, Keeps::Headers);
        pair
    };
    compacted("c=1 2- 1+ a=2,c=2").assert_converges();
    // Either could have been aborted in the gap.
    compacted("c=1 2+ 1+ a=2,b=2,c=2").assert_stops("may have removed the marker");
}

#[test]
fn a_truncated_source_stops_the_copy() {
    for (written, reason) in [
        ("", "its log ends at 1"),
        ("x=1 y=2 z=3", "written again"),
        ("x=1,y=2,z=3", "written again"),
        ("x=1 c=3", "offset 1 differs"),
    ] {
        let mut pair = Pair::copied(false, "a=1 b=2 c=3");
        pair.source.truncate(1);
        pair.source.write(written);
        pair.mirror.reconnected();
        pair.assert_stops(reason);
        assert_eq!(pair.here.end, 3);
    }
}

#[test]
fn a_replaced_leader_of_the_source_is_no_truncation() {
    let mut pair = Pair::copied(false, "a=1 b=2 c=3");
    let current = pair.source.clone();
    pair.source.truncate(1);
    (0..5).for_each(|_| pair.round());
    assert!(pair.report().error.is_some());
    pair.source = current;
    pair.assert_converges();
    assert_eq!(pair.report().error, None);
}

#[test]
fn a_damaged_or_partial_response_is_fetched_again() {
    let script = "b=2,c=3 1:d=4 1+";
    let length = Pair::new(false, script).source.fetch(Offset::ZERO, false, 3).unwrap().0.len();
    for (at, flip) in (0..length).flat_map(|at| [0, 1, 0x80].map(|flip| (at, flip))) {
        let mut pair = Pair::copied(false, "a=1");
        pair.source.write(script);
        pair.copy_with(|bytes| if flip == 0 { bytes.truncate(at) } else { bytes[at] ^= flip });
        assert_eq!((pair.settle(), pair.is_same()), (Ok(()), true), "byte {at}, bits {flip}");
    }
}

#[test]
fn redpandas_control_batches_end_no_transaction() {
    let mut pair = Pair::new(false, "");
    for script in ["1:a=1", "1:b=2 1-", "1:c=3", "1+"] {
        pair.source.fence_as_redpanda(1, &[0, 0, 0xff, 0xff]);
        pair.source.write(script);
        pair.round();
    }
    pair.assert_converges();
    assert_eq!(pair.here.committed().len(), 1);
}

#[test]
fn redpanda_may_clear_the_transactional_bit() {
    for (copied, rest, keeps_markers) in
        [("1:a=1 1+", "b=2", false), ("", "1:a=1 1+ b=2", false), ("1:a=1", "1+", true)]
    {
        let mut pair = Pair::copied(true, copied);
        pair.source.write(rest);
        pair.source.clean_as_redpanda(keeps_markers);
        pair.change_leader();
        pair.assert_converges();
    }
}

#[test]
fn a_commit_marker_that_redpanda_removed_stops_the_copy() {
    for rest in ["1+ b=2", "1:b=2 1+ c=3"] {
        let mut pair = Pair::copied(true, "1:a=1");
        pair.source.write(rest);
        pair.source.clean_as_redpanda(false);
        pair.assert_stops("removed the marker of the transaction at offset 0");
    }
}

#[test]
fn a_new_leader_finds_a_rewrite_below_an_identical_last_batch() {
    for (same_offsets, leader_epoch) in [(1, 0), (2_000, 1)] {
        let tail = vec!["z=0"; same_offsets].join(",");
        let mut pair = Pair::copied(false, &format!("a=1 {tail}"));
        pair.source.truncate(0);
        pair.source.leader_epoch = leader_epoch;
        pair.source.write(&format!("a=2 {tail}"));
        pair.change_leader();
        pair.assert_stops("offset 0 differs");
    }
}

#[test]
fn one_wrong_log_start_offset_deletes_nothing() {
    let mut pair = Pair::copied(false, "a=1 b=2");
    pair.source.start = 1;
    pair.copy();
    pair.source.start = 0;
    pair.assert_converges();
    assert_eq!(pair.here.start, 0);
}

#[test]
fn a_quota_that_withholds_every_fetch_is_named() {
    let mut pair = Pair::copied(false, "a=1");
    pair.source.write("b=2");
    pair.mirror.throttled(&pair.here.local(), Offset(2), pair.now);
    assert_eq!((pair.report().error, pair.report().progress.source_end.unwrap().0), (None, Offset(2)));
    pair.now.monotonic += Duration::from_secs(20);
    assert!(pair.report().error.unwrap().contains("quota"));
    pair.assert_converges();
    assert_eq!(pair.report().error, None);
}
