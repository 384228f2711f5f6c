//! Seeds that run with every test: a small share of what `scripts/simulate` does for hours.
//!
//! A whole run belongs here, not in a unit test: that would compile the simulator a second time, which takes minutes.

mod backup;
mod outages;
mod queue;
mod tiered;

use std::time::Duration;

use semel_model::Regression;
use semel_sim::{
    Flaw, MirrorEnding, has_damage, has_deletions, has_resends, has_streams, is_wide, run, run_aimed,
    run_messaging, run_mirror,
};

/// How much time these seeds simulate, at least.
const SIMULATED: Duration = Duration::from_secs(15 * 60);

#[test]
fn a_quarter_of_an_hour_of_faults_breaks_no_promise() {
    let (mut simulated, mut committed) = (Duration::ZERO, 0);
    for seed in 1.. {
        let outcome = run(seed, None, 0);
        assert_eq!(outcome.violation, None, "scripts/simulate --seed {seed} --replay 200");
        assert!(outcome.acknowledged > 0, "seed {seed} has shown nothing");
        simulated += outcome.simulated;
        committed += outcome.committed;
        if simulated >= SIMULATED {
            break;
        }
    }
    assert!(committed > 0, "no transaction was committed");
}

#[test]
fn compaction_share_groups_keys_and_lost_disks_break_no_promise() {
    let (mut accepted, mut duplicates, mut races) = (0, 0, 0);
    for seed in (1..).filter(|seed| is_wide(*seed)).take(3) {
        let outcome = run(seed, None, 0);
        assert_eq!(outcome.violation, None, "scripts/simulate --seed {seed} --replay 200");
        accepted += outcome.accepted;
        duplicates += outcome.duplicates;
        races += outcome.conditional.0.min(outcome.conditional.1);
    }
    assert!(accepted > 0, "no share group got anywhere");
    assert!(duplicates > 0, "no order was sent twice");
    assert!(races > 0, "no conditional appends raced");
}

#[test]
fn a_streams_group_breaks_no_promise() {
    for seed in (1..).filter(|seed| has_streams(*seed)).take(2) {
        let outcome = run(seed, None, 0);
        assert_eq!(outcome.violation, None, "scripts/simulate --seed {seed} --replay 200");
        assert!(outcome.streams_commits > 0, "seed {seed} has shown nothing");
    }
}

#[test]
fn one_broker_with_damaged_files_breaks_no_promise() {
    for seed in (1..).filter(|seed| has_damage(*seed)).take(3) {
        let outcome = run(seed, None, 0);
        assert_eq!(outcome.violation, None, "scripts/simulate --seed {seed} --replay 200");
        assert!(outcome.acknowledged > 0, "seed {seed} has shown nothing");
    }
}

#[test]
fn a_topic_that_is_deleted_and_restored_breaks_no_promise() {
    for seed in (1..).filter(|seed| has_deletions(*seed)).take(2) {
        let outcome = run(seed, None, 0);
        assert_eq!(outcome.violation, None, "scripts/simulate --seed {seed} --replay 200");
        assert!(outcome.duplicates > 0, "seed {seed} has shown nothing");
    }
}

#[test]
fn batches_that_are_sent_again_under_a_new_epoch_are_stored_once() {
    for seed in (1..).filter(|seed| has_resends(*seed)).take(2) {
        let outcome = run(seed, None, 0);
        assert_eq!(outcome.violation, None, "scripts/simulate --seed {seed} --replay 200");
        assert!(outcome.duplicates > 0, "seed {seed} has shown nothing");
    }
}

#[test]
fn messaging_breaks_no_promise() {
    let outcomes = [1, 3, 5].map(|seed| {
        let outcome = run_messaging(seed, None, 0);
        assert_eq!(outcome.violation, None, "scripts/simulate --messaging --seed {seed} --replay 200");
        assert!(outcome.messaging.outputs > 0, "seed {seed} has shown nothing");
        outcome
    });
    assert!(outcomes.iter().any(|one| one.messaging.safe_failures > 0), "no Publish was safe to retry");
    assert!(outcomes.iter().any(|one| one.messaging.orphans > 0), "no broker left an orphan");
    assert_eq!(run_messaging(1, None, 1).trace, outcomes[0].trace);
}

#[test]
fn messaging_flaws_are_found() {
    const SEEDS: u64 = 50;
    const SAFE_TO_RETRY: &str = "a Publish that is safe to retry has stored nothing";
    for (flaw, pinned, invariant) in [
        (Flaw::LostResponseCalledSafe, 11, SAFE_TO_RETRY),
        (Flaw::AbortSkipped, 16, SAFE_TO_RETRY),
        (Flaw::FailedCommitSkipped, 6, "each input has exactly one output"),
        (Flaw::StrayCommitIgnored, 78, "8: offsets count exactly when their transaction's records do"),
    ] {
        let found = (pinned..pinned + SEEDS).find(|seed| {
            run_messaging(*seed, Some(flaw), 0).violation.is_some_and(|broken| broken.invariant == invariant)
        });
        assert!(found.is_some(), "{flaw:?} was not found in {SEEDS} seeds");
        println!("{flaw:?}: pinned {pinned}, found {found:?}");
    }
}

#[test]
fn topics_move_to_a_second_cluster_and_back() {
    let outcome = run_mirror(3, None, 0);
    assert_eq!(outcome.violation, None, "scripts/simulate --mirror --seed 3 --replay 200");
    assert_eq!(outcome.mirror, Some(MirrorEnding::RolledBack));
    assert!(outcome.committed > 0 && outcome.acknowledged > 0, "the seed has shown nothing");
}

#[test]
fn three_mirrors_of_one_source_move_and_come_back() {
    let outcome = run_mirror(2, None, 0);
    assert_eq!(outcome.violation, None, "scripts/simulate --mirror --seed 2 --replay 200");
    assert_eq!(outcome.mirror, Some(MirrorEnding::RolledBack));
}

#[test]
fn long_mirror_flaws_are_found() {
    const SEEDS: u64 = 100;
    for (flaw, pinned, invariant) in [
        (Flaw::ComparisonSkipped, 1, "the same committed records"),
        (Flaw::SourceUnobserved, 10, "splits no transaction"),
        (Flaw::ForeignProducersKept, 2, "whatever its producer id"),
        (Flaw::GapsUnsearched, 1, "the topics move"),
        (Flaw::LastObservationSkipped, 4, "move"),
    ] {
        let found = (pinned..pinned + SEEDS).find(|seed| {
            run_mirror(*seed, Some(flaw), 0)
                .violation
                .is_some_and(|broken| broken.invariant.contains(invariant))
        });
        assert!(found.is_some(), "{flaw:?} was not found in {SEEDS} seeds");
        println!("{flaw:?}: pinned {pinned}, found {found:?}");
    }
    assert_eq!(run_mirror(1, None, 0).trace, run_mirror(1, None, 1).trace);
}

#[test]
fn a_seed_is_one_run() {
    for seed in [3, 9] {
        // The story is no part of it.
        let (first, again) = (run(seed, None, 0), run(seed, None, 1));
        assert_eq!((first.trace, first.events), (again.trace, again.events), "seed {seed}");
        assert_ne!(first.trace, run(seed + 1, None, 0).trace);
    }
}

/// Each guard is off in turn, and the checks notice: else they would not notice a fault of ours either.
#[test]
fn known_flaws_are_found() {
    // Most show in the first few, some need a rare meeting of faults.
    const SEEDS: u64 = 200;
    for flaw in Flaw::ALL {
        let pinned = match flaw {
            Flaw::VerificationOff => 13,
            Flaw::OldLeadersBelieved => 346,
            Flaw::LateRequestsTaken => 8,
            Flaw::GenerationUnchecked => 2,
            Flaw::UnstableOffsetsTold => 23,
            Flaw::IsrAssumed => 4,
            _ => 1,
        };
        let found = (pinned..pinned + SEEDS).find(|seed| run(*seed, Some(flaw), 0).violation.is_some());
        assert!(found.is_some(), "{flaw:?} was not found in {SEEDS} seeds");
        println!("{flaw:?}: pinned {pinned}, found {found:?}");
    }
}

/// Each found a fault once. Whether a fault is still reached is the next test's to show.
#[test]
fn long_seeds_that_failed_pass() {
    for (seed, fault) in [
        (35, "a static member started again between the rounds of a cooperative rebalance"),
        (458, "a follower kept uncommitted keys, as its log ended where its leader's began"),
        (506, "a broker sent a heartbeat again, and its assignment was lost"),
        (723, "a commit that was given up waited for a shard, and stood over later ones"),
        (856, "a commit that was held up undid later ones of its member"),
        (1205, "a power cut left a hole in a log that no checkpoint named"),
        (1226, "a replica was in sync again before it had heard that it was taken away"),
        (1888, "late offsets of an older client entered its next transaction"),
        (4272, "a partition that was given up between join and sync stayed nobody's"),
    ] {
        assert_eq!(run(seed, None, 0).violation, None, "{fault}");
    }
}

/// A change of the simulation's draws moves a fault to other seeds, so the search goes on from the pinned one.
#[test]
fn pinned_seeds_reach_their_faults_and_pass_with_the_fixes() {
    const FURTHER_SEEDS: u64 = 300;
    const HEALS: &str = "the cluster heals when all faults are over";
    const NOT_LOST: &str = "1: what was acknowledged is not lost";
    const SAME_TABLE: &str = "2: all replicas of a compacted topic give the same table";
    const METADATA: &str = "13: acknowledged metadata survives";
    const KEYS_KNOWN: &str = "16: a replica that may lead knows every stored key";
    const KEY_STORED: &str = "16: an acknowledged idempotency key is stored";
    for regression in Regression::ALL {
        let (pinned, invariant) = match regression {
            Regression::SecondRoundSkipped => (96, HEALS),
            Regression::HeartbeatRepeated => (20, HEALS),
            Regression::ClaimForgotten => (216, HEALS),
            Regression::RollNotSynced => (158, NOT_LOST),
            Regression::LeaderEpochKept => (9, NOT_LOST),
            Regression::RaftLogNotSynced => (1, METADATA),
            Regression::EmptyLogVotes => (16, METADATA),
            Regression::TombstoneMissed => (1, SAME_TABLE),
            Regression::CopiedFromTwo => (3, SAME_TABLE),
            Regression::EpochStartRemoved => (245, SAME_TABLE),
            Regression::StartInsideBatch => (3, HEALS),
            Regression::CommitGoesBack => (1, "11: nobody commits from an older generation"),
            Regression::TaskAssignedBeforeRevoked => (1, "11: an active task has at most one owner"),
            Regression::StaleTaskCommitAccepted => (15, "11: only a task's latest owner commits for it"),
            Regression::KeysNotCopied => (12, KEYS_KNOWN),
            Regression::InSyncWithoutKeys => (1, KEYS_KNOWN),
            Regression::DuplicateAnsweredEarly => (2, KEY_STORED),
            Regression::AbortedKeysKept => (1, KEY_STORED),
            Regression::DamageBelieved => {
                (5, "18: one damaged replica loses no record that another has acknowledged")
            }
            Regression::ConditionUnchecked => {
                (1, "17: a conditional append is stored where it says or not at all")
            }
            Regression::LateOffsetsTaken => {
                (35, "7: no late request of an ended transaction joins the next one")
            }
        };
        let reached = (pinned..pinned + FURTHER_SEEDS)
            .find_map(|seed| Some((seed, regression.planted(|| run_aimed(seed, regression, 0)).violation?)));
        let (seed, violation) = reached.unwrap_or_else(|| panic!("no seed reaches {regression:?}"));
        println!("{regression:?}: pinned {pinned}, found {seed}");
        assert_eq!(violation.invariant, invariant, "{regression:?}, seed {seed}: {violation:?}");
        assert_eq!(run_aimed(seed, regression, 0).violation, None, "{regression:?}, seed {seed}");
    }
}
