//! Which differences the comparison accepts.

use super::*;

#[test]
fn every_kind_of_difference_is_found() {
    for (source, here, reason) in [
        ("a=1,b=2", "a=1,b=3", "offset 1 differs"),
        ("a=1", "b=1", "offset 0 differs"),
        ("a=1", "a=", "offset 0 differs"),
        ("1:a=1 1+", "1:a=1 1-", "the source has a committed record at offset 0"),
        ("1:a=1 1-", "1:a=1 1+", "offset 0"),
        ("a=1 1:a= 1+", "a=1 1:a= 1-", "the source has a committed record at offset 1"),
    ] {
        for is_compacted in [false, true] {
            let mut pair = Pair::new(is_compacted, &format!("{source} z=1"));
            pair.here.write(&format!("{here} z=1"));
            pair.change_leader();
            pair.assert_stops(reason);
        }
    }
}

#[test]
fn either_side_may_be_compacted_however_few_keys_fit_in_memory() {
    for (unmatched_max, cleans_source) in [(1, true), (1, false), (100, true), (100, false)] {
        let mut pair = Pair::new(true, "a=1,b=1 c=1 1:d=1 1- b=2 c= a=2,e=1");
        pair.copy();
        if cleans_source {
            pair.expire_source(Keeps::Headers)
        } else {
            pair.clean_here()
        }
        (pair.unmatched_max, pair.fetch_batches) = (unmatched_max, 1);
        pair.assert_converges();
    }
}

#[test]
fn a_tombstone_that_expired_before_it_was_copied_is_missed_by_no_leader() {
    for (rest, changes_leader) in [("a= c=1", false), ("a=,c=1", false), ("a= c=1", true), ("c=1,a=", true)] {
        let mut pair = Pair::copied(true, "a=1 b=1");
        pair.source.write(rest);
        pair.expire_source(Keeps::Headers);
        pair.copy();
        if changes_leader {
            pair.checkpoint();
            pair.change_leader();
        }
        pair.assert_stops("no longer has the key of offset 0");
    }
}

#[test]
fn a_tombstone_that_another_replica_still_has_matters_only_if_the_key_was_copied() {
    for (copied_first, unmatched_max) in [(false, 1), (false, 100), (true, 1), (true, 100)] {
        let mut pair = Pair::new(true, "a=1 b=1 c=1");
        if copied_first {
            pair.copy();
        }
        pair.source.write("a= c= z=1");
        let mut slower = pair.source.clone();
        slower.clean(0, Keeps::Headers);
        pair.expire_source(Keeps::Headers);
        (0..3).for_each(|_| pair.copy());
        (pair.source, pair.unmatched_max) = (slower, unmatched_max);
        pair.change_leader();
        if copied_first { pair.assert_stops("offset") } else { pair.assert_converges() }
    }
}

#[test]
fn a_tombstone_whose_commit_marker_expired_is_missed_too() {
    for changes_leader in [false, true] {
        let mut pair = Pair::copied(true, "a=1 1:a=");
        pair.source.write("1+ b=1");
        pair.expire_source(Keeps::Headers);
        pair.copy();
        if changes_leader {
            pair.change_leader();
        }
        pair.assert_stops("no longer has the key of offset 0");
    }
}

#[test]
fn a_new_leader_starts_shortly_before_the_checkpoint_unless_the_topic_was_resumed() {
    let mut pair = Pair::copied(false, &["a=1"; 1_002].join(","));
    for (needs_recheck, compared) in [(false, 2), (true, 0)] {
        pair.topic.needs_recheck = needs_recheck;
        pair.change_leader();
        assert_eq!(pair.report().progress.compared, Offset(compared));
    }
}
