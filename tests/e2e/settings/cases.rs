//! Tables of cases. Every case runs, so that one wrong setting hides no other.

use std::fmt::Debug;
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use semel_tests::{clock, wait, wire};

/// How long something must fail to happen where no later event can prove that it never will.
pub(super) const QUIET: Duration = Duration::from_millis(700);

/// Fails with every error among `results`.
pub(super) fn all(results: impl IntoIterator<Item = Result<()>>) -> Result<()> {
    let errors: Vec<_> =
        results.into_iter().filter_map(Result::err).map(|error| format!("{error:#}")).collect();
    ensure!(errors.is_empty(), "{}", errors.join("\n"));
    Ok(())
}

/// Runs the cases one after another.
pub(super) fn each<C: Copy + Debug>(cases: &[C], mut check: impl FnMut(C) -> Result<()>) -> Result<()> {
    all(cases.iter().map(|case| check(*case).with_context(|| format!("{case:?}"))))
}

/// Runs the cases side by side.
pub(super) fn at_once<C: Copy + Debug + Sync>(
    cases: &[C],
    check: impl Fn(C) -> Result<()> + Sync,
) -> Result<()> {
    thread::scope(|scope| {
        let threads: Vec<_> = cases
            .iter()
            .map(|case| scope.spawn(|| check(*case).with_context(|| format!("{:?}", *case))))
            .collect();
        all(threads.into_iter().map(|thread| thread.join().unwrap_or_else(|_| Err(anyhow!("panicked")))))
    })
}

pub(super) fn same<T: PartialEq + Debug>(seen: T, expected: T) -> Result<()> {
    ensure!(seen == expected, "seen {seen:?}, expected {expected:?}");
    Ok(())
}

/// Waits until `observe` gives `expected`.
pub(super) fn becomes<T: PartialEq + Debug>(
    expected: T,
    mut observe: impl FnMut() -> Result<T>,
) -> Result<()> {
    let mut seen = None;
    let waited = wait::until(format!("{expected:?}"), wire::LIMIT, || {
        Ok((*seen.insert(observe()?) == expected).then_some(()))
    });
    waited.with_context(|| format!("last seen {seen:?}"))
}

/// Checks that `observe` gives `expected` throughout `span`.
pub(super) fn stays<T: PartialEq + Debug>(
    expected: T,
    span: Duration,
    mut observe: impl FnMut() -> Result<T>,
) -> Result<()> {
    let began = clock::now();
    wait::until("the end of the span", span + wire::LIMIT, || {
        let seen = observe()?;
        ensure!(seen == expected, "{expected:?} became {seen:?} after {:?}", began.elapsed());
        Ok((began.elapsed() >= span).then_some(()))
    })
}

/// Checks that `work` takes `millis` or longer, less a twentieth for the granularity of timers.
pub(super) fn takes_at_least(millis: u64, work: impl FnOnce() -> Result<()>) -> Result<()> {
    let began = clock::now();
    work()?;
    let took = began.elapsed();
    ensure!(took >= Duration::from_millis(millis - millis / 20), "took {took:?}, less than {millis} ms");
    Ok(())
}
