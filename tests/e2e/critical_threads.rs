//! A background thread that panics ends its process.

use std::fs;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use semel_tests::batch::Batch;
use semel_tests::node::Dev;
use semel_tests::programs::Programs;
use semel_tests::wire::{Conn, LIMIT};
use semel_tests::{clock, tools, wait};

/// Rust panics if it can't read the clock. This makes that fail once, for each file `THREAD.CLOCK` in `TRIGGERS`.
const BROKEN_CLOCK: &str = r#"
#include <stdio.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>
int clock_gettime(clockid_t clock, struct timespec *time) {
  char thread[16], path[4096];
  prctl(PR_GET_NAME, thread);
  snprintf(path, sizeof path, "%s/%s.%s", getenv("TRIGGERS"), thread, clock == CLOCK_REALTIME ? "wall" : "monotonic");
  return syscall(SYS_clock_gettime, unlink(path) == 0 ? 9999 : clock, time);
}
"#;

#[test]
fn a_panic_in_a_background_thread_ends_the_process_with_an_error() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let (source, library) = (folder.path().join("clock.c"), folder.path().join("clock.so"));
    fs::write(&source, BROKEN_CLOCK)?;
    let mut cc = Command::new("cc");
    cc.args(["-std=gnu23", "-shared", "-fPIC", "-o"]).arg(&library).arg(source);
    tools::run(cc, None, LIMIT)?.ok()?;
    let programs =
        Programs::default().with_variable("LD_PRELOAD", library).with_variable("TRIGGERS", folder.path());
    let batch = Batch::of(clock::unix_ms(), &[(Some(b"k"), Some(b"x"))]).encode();
    // The wall clock where a thread waits with a timeout: parking_lot reads the other then, and aborts if that panics.
    let threads = [
        ("journal-0", "monotonic"),
        ("housekeeping", "wall"),
        ("upkeep-0", "wall"),
        ("cleaner", "wall"),
        ("controller", "monotonic"),
    ];
    let often = ["--set=log.cleaner.backoff.ms=100", "--set=producer.id.expiration.check.interval.ms=100"];
    for (thread, clock) in threads {
        let mut dev = Dev::planned(programs.clone(), &often)?;
        dev.launch()?;
        let mut conn = Conn::open(dev.kafka())?;
        conn.create_topic("t", 2, &[("cleanup.policy", "compact")])?;
        conn.await_topic("t", 2)?;
        fs::write(folder.path().join(format!("{thread}.{clock}")), "")?;
        wait::until(format!("the end after a panic of {thread}"), LIMIT, || {
            // The journal works only for appends to several partitions. They fail once the process has gone.
            drop([0, 1].map(|partition| conn.produce("t", partition, &batch)));
            Ok((!dev.process()?.alive()?).then_some(()))
        })?;
        let (status, log) = (dev.process()?.wait("its end", LIMIT)?, dev.process()?.tail());
        let error = log
            .lines()
            .rfind(|line| line.contains("ERROR"))
            .with_context(|| format!("{thread}: {status}: {log}"))?;
        ensure!(status.code() == Some(70) && error.contains(thread), "{status}: {log}");
    }
    Ok(())
}
