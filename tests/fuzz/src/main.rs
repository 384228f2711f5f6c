//! Runs the target that `SEMEL_FUZZ_TARGET` names under libFuzzer, which takes the command line.
#![no_main]

use std::{env, panic, process, sync::LazyLock};

use semel_fuzz::{TARGETS, Target};

/// The most memory that one input may hold. libFuzzer's own limit on allocations needs a sanitizer.
const ALLOCATED_BYTES_MAX: u64 = 256 << 20;

static TARGET: LazyLock<Target> = LazyLock::new(|| {
    let name = env::var("SEMEL_FUZZ_TARGET").unwrap_or_default();
    TARGETS.into_iter().find(|target| target.name == name).unwrap_or_else(|| {
        eprintln!("set SEMEL_FUZZ_TARGET to one of: {}", TARGETS.map(|target| target.name).join(", "));
        process::exit(2)
    })
});

libfuzzer_sys::fuzz_target!(
    init: {
        LazyLock::force(&TARGET);
        // libFuzzer's hook would also abort on a library's panic that Semel catches and returns as an error.
        drop(panic::take_hook());
    },
    |data: &[u8]| {
        let run = || panic::catch_unwind(|| (TARGET.run)(data)).unwrap_or_else(|_| process::abort());
        let peak = allocation_counter::measure(run).bytes_max;
        assert!(peak < ALLOCATED_BYTES_MAX, "the input took {peak} bytes of memory");
    }
);
