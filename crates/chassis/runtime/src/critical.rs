//! Threads and tasks without which a node must not go on. If one panics, or ends before it is told to, the process ends.
//!
//! The state that it shared may be half changed, and whoever waits for it would wait for ever. A process that ends is fenced at once,
//! and its next start recovers as after any crash. Tasks that serve one connection or one request are not critical.

use std::{
    any::Any,
    panic::{AssertUnwindSafe, catch_unwind},
};

use futures::FutureExt as _;
use tokio_util::sync::CancellationToken;

/// `EX_SOFTWARE` of `sysexits.h`.
const EXIT_CODE: i32 = 70;

/// Wraps the body of a named thread. The process ends if it panics.
pub fn thread<T>(body: impl FnOnce() -> T) -> impl FnOnce() -> T {
    || call(std::thread::current().name().unwrap_or("unnamed"), body)
}

/// Runs a step that must not be left half done. The process ends if it panics.
pub fn call<T>(name: &str, step: impl FnOnce() -> T) -> T {
    catch_unwind(AssertUnwindSafe(step)).unwrap_or_else(|panic| exit(name, message(&*panic)))
}

/// Wraps a task. The process ends if it panics.
pub fn task<F: Future>(name: &'static str, task: F) -> impl Future<Output = F::Output> {
    AssertUnwindSafe(task)
        .catch_unwind()
        .map(move |end| end.unwrap_or_else(|panic| exit(name, message(&*panic))))
}

/// Wraps a task that runs until `stop`. The process ends if it panics, or returns before that.
pub fn until<F: Future>(
    name: &'static str,
    stop: &CancellationToken,
    work: F,
) -> impl Future<Output = F::Output> + use<F> {
    let stop = stop.clone();
    task(name, work)
        .map(move |output| if stop.is_cancelled() { output } else { exit(name, "it stopped unexpectedly") })
}

/// As [`until`], for a server, whose error is logged as the cause.
pub fn server<E: std::error::Error + 'static, F: Future<Output = Result<(), E>>>(
    name: &'static str,
    stop: &CancellationToken,
    serving: F,
) -> impl Future<Output = Result<(), E>> + use<E, F> {
    let stopped = stop.clone();
    let serving = serving.inspect(move |end| match end {
        Err(error) if !stopped.is_cancelled() => exit(name, &semel_model::causes::one_line(error)),
        _ => {}
    });
    until(name, stop, serving)
}

/// Ends the process at once. Nothing is closed: that could need what has failed.
pub fn exit(task: &str, cause: &str) -> ! {
    tracing::error!(task, cause, "a background thread or task has failed, the process exits");
    std::process::exit(EXIT_CODE)
}

fn message(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("it has panicked")
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    const CASE: &str = "CRITICAL_CASE";

    fn block_on<F: Future>(ready: F) -> F::Output {
        ready.now_or_never().unwrap()
    }

    fn run(case: &str) {
        let stop = CancellationToken::new();
        match case {
            "thread panics" => drop(std::thread::spawn(thread(|| panic!("on purpose"))).join()),
            "task panics" => block_on(task("t", async { panic!("on purpose") })),
            "task ends early" => block_on(until("t", &stop, async {})),
            "server fails" => drop(block_on(server("t", &stop, async { Err(std::fmt::Error) }))),
            _ => block_on(until("t", &stop, async { stop.cancel() })),
        }
    }

    /// Each case runs in a process of its own.
    #[test]
    fn a_failure_ends_the_process() {
        if let Ok(case) = std::env::var(CASE) {
            return run(&case);
        }
        for case in ["thread panics", "task panics", "task ends early", "server fails", "task is stopped"] {
            let mut own = Command::new(std::env::current_exe().unwrap());
            let ended =
                own.arg("critical::tests::a_failure_ends_the_process").env(CASE, case).output().unwrap();
            assert_eq!(
                ended.status.code(),
                Some(if case == "task is stopped" { 0 } else { EXIT_CODE }),
                "{case}"
            );
        }
    }
}
