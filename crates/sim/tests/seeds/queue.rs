//! A small share of what `scripts/simulate --queue` does.

use semel_sim::{QueueFlaw, run_queue};

const ONE_RESULT: &str = "each job has exactly one result";
const NOT_AGAIN: &str = "no job is delivered after its acknowledgement was confirmed";
const CURSOR: &str = "22: no restored cursor lies beyond its source";

/// A seed breaks the invariant without the rule, and passes with it. The search goes on from the pinned seed.
fn find(flaw: QueueFlaw, pinned: u64, invariant: &str) {
    let is_found = |seed: &u64| {
        run_queue(*seed, Some(flaw), 0).violation.is_some_and(|broken| broken.invariant == invariant)
    };
    let seed = (pinned..pinned + 300).find(is_found).unwrap_or_else(|| panic!("no seed finds {flaw:?}"));
    println!("{flaw:?}: pinned {pinned}, found {seed}");
    assert_eq!(
        run_queue(seed, None, 0).violation,
        None,
        "scripts/simulate --queue --seed {seed} --replay 200"
    );
}

#[test]
fn a_queue_breaks_no_promise() {
    let outcomes = (1..=20).map(|seed| {
        let outcome = run_queue(seed, None, 0);
        assert_eq!(outcome.violation, None, "scripts/simulate --queue --seed {seed} --replay 200");
        assert!(
            outcome.messaging.outputs > 0 && outcome.backup.restored > 0,
            "seed {seed} has shown nothing"
        );
        outcome
    });
    let outcomes: Vec<_> = outcomes.collect();
    assert!(outcomes.iter().any(|one| one.messaging.redriven > 0), "no job was redriven");
    assert_eq!(run_queue(1, None, 1).trace, outcomes[0].trace);
}

#[test]
fn an_owner_must_append_in_its_own_leader_epoch() {
    find(QueueFlaw::NewLeaderFollowed, 18, ONE_RESULT);
    find(QueueFlaw::EpochUnchecked, 85, ONE_RESULT);
}

#[test]
fn an_owner_must_know_the_outcome_of_every_transaction() {
    find(QueueFlaw::ServedBeforeLoaded, 4, ONE_RESULT);
    find(QueueFlaw::UnknownTakenForAborted, 5, ONE_RESULT);
}

#[test]
fn transactions_and_replies_must_wait_for_a_write() {
    find(QueueFlaw::SlotWrittenTwice, 124, ONE_RESULT);
    find(QueueFlaw::RepliedBeforeCommit, 8, NOT_AGAIN);
}

#[test]
fn a_cut_must_note_the_end_of_the_state_first() {
    find(QueueFlaw::StateNotedWithSources, 70, CURSOR);
}
