//! A small share of what `scripts/simulate --tiered` does.

use semel_sim::{Flaw, TieredCounts, run_tiered};

const READABLE: &str = "every committed offset from the public start on can be read";
const LISTED: &str = "no listed object is missing";
const GIVEN_ONCE: &str = "no uploaded offset is given twice";
const DECIDED: &str = "5: readers see what is committed and nothing else";

#[test]
fn a_few_seeds_keep_every_promise() {
    let mut total = TieredCounts::default();
    for seed in [1, 18] {
        let outcome = run_tiered(seed, None, 0);
        assert_eq!(outcome.violation, None, "seed {seed}");
        total += outcome.tiered;
    }
    assert!(total.reads > 100 && total.yields > 0 && total.rebuilt > 0, "{total:?}");
}

#[test]
fn each_flaw_is_found() {
    for (flaw, first_seed, invariant) in [
        (Flaw::DeletedBeforeUpload, 1, READABLE),
        (Flaw::UndecidedUploaded, 1, DECIDED),
        (Flaw::PendingUploadSwept, 6, LISTED),
        (Flaw::UploadsOverruled, 17, GIVEN_ONCE),
    ] {
        let found = (first_seed..first_seed + 20).find_map(|seed| run_tiered(seed, Some(flaw), 0).violation);
        assert_eq!(found.map(|violation| violation.invariant), Some(invariant), "{flaw:?}");
    }
}

#[test]
fn long_a_seed_is_one_run() {
    for seed in 0..4 {
        assert_eq!(run_tiered(seed, None, 0), run_tiered(seed, None, 0));
    }
}
