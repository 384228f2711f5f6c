//! A small share of what `scripts/simulate --backup` does.

use semel_sim::{Flaw, run_backup};

const ONE_INSTANT: &str =
    "22: a restored cluster holds exactly the transactions that had committed at one instant";
const OFFSETS: &str = "22: a restored group's offsets go with the restored records";

/// The search goes on from the pinned seed, under the same transaction versions.
fn find(flaw: Flaw, pinned: u64, invariant: &str) {
    let found = (pinned..).step_by(3).take(50).find_map(|seed| run_backup(seed, Some(flaw), 0).violation);
    assert_eq!(found.map(|violation| violation.invariant), Some(invariant), "{flaw:?}");
}

#[test]
fn every_cut_restores_to_one_instant() {
    for seed in [2, 3] {
        let outcome = run_backup(seed, None, 0);
        assert_eq!(outcome.violation, None, "scripts/simulate --backup --seed {seed} --replay 200");
        assert!(outcome.committed > 0 && outcome.backup.restored > 1, "seed {seed} has shown nothing");
    }
}

#[test]
fn a_cut_needs_its_hold_its_drain_and_its_release() {
    find(Flaw::HoldSkipped, 2, ONE_INSTANT);
    find(Flaw::DrainSkipped, 2, ONE_INSTANT);
    find(Flaw::ReleaseUnconfirmed, 3, ONE_INSTANT);
}

#[test]
fn long_the_other_flaws_are_found() {
    find(Flaw::CoordinatorLogsRestored, 10, ONE_INSTANT);
    find(Flaw::DataBeforeGroups, 10, OFFSETS);
    find(Flaw::CleanedToHighWatermark, 11, ONE_INSTANT);
    find(Flaw::CompactedIncrementKept, 2, ONE_INSTANT);
    find(Flaw::StartNotedLate, 3, OFFSETS);
    assert_eq!(run_backup(7, None, 0).trace, run_backup(7, None, 1).trace);
}
