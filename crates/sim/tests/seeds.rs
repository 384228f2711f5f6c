//! Seeds that run with every test: a small share of what `scripts/simulate` does for hours.

use std::time::Duration;

use semel_sim::{Flaw, run};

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
        let found = (1..=SEEDS).find(|seed| run(*seed, Some(flaw), 0).violation.is_some());
        assert!(found.is_some(), "{flaw:?} was not found in {SEEDS} seeds");
    }
}

/// Each found a fault. They meet it as long as the simulation draws as it does.
#[test]
fn seeds_that_failed_pass() {
    for (seed, fault) in [
        (35, "a static member started again between the rounds of a cooperative rebalance"),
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
