//! What every process of Semel runs on: the async runtime, [`signals`] and [`shutdown`], each principal's [`budget`], [`metrics`] and
//! [`telemetry`].

pub mod audit;
pub mod budget;
pub mod changes;
pub mod critical;
pub mod health;
pub mod metrics;
pub mod recent;
pub mod shutdown;
pub mod signals;
pub mod telemetry;

use std::{io, num::NonZeroUsize, pin::Pin, time::Duration};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::runtime::{Builder, Handle, Runtime, RuntimeFlavor};

/// Hides a large future's type. A future is compiled in each crate that polls it; one that a function without type parameters
/// returns through here is compiled once, in that function's crate, and not again in each `main.rs`.
pub fn boxed<'a, T>(
    future: impl Future<Output = T> + Send + 'a,
) -> Pin<Box<dyn Future<Output = T> + Send + 'a>> {
    Box::pin(future)
}

/// The stack of each runtime thread, in bytes. Only touched pages count as resident; this bounds the rest. A deeply nested schema
/// or payload may use 2 MiB.
pub const THREAD_STACK_BYTES: usize = 3 << 20;

/// The most threads for blocking calls. They end after ten idle seconds. Each connection that waits for a disk takes one.
///
/// `ulimit -d` and `ulimit -v` count whole stacks, so these get a quarter of such a limit.
#[must_use]
pub fn blocking_threads_max() -> usize {
    let fitting =
        budget::memory::address_limit().map_or(u64::MAX, |bytes| bytes / 4 / THREAD_STACK_BYTES as u64);
    fitting.clamp(32, 512) as usize
}

/// A multi-threaded runtime whose threads carry `name`, with `threads` workers, at most one per core; `None` is one
/// per core.
///
/// Errors: the system refused the threads or the poller.
pub fn build(threads: Option<NonZeroUsize>, name: &str) -> io::Result<Runtime> {
    let cores = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
    // Every role serves connections, and the cache of descriptors is sized by the limit.
    raise_open_files();
    semel_env::set_hand_over(hand_over);
    let workers = threads.map_or(cores, |threads| threads.get().min(cores));
    Builder::new_multi_thread()
        .worker_threads(workers)
        .max_blocking_threads(blocking_threads_max())
        .thread_keep_alive(Duration::from_secs(10))
        .thread_stack_size(THREAD_STACK_BYTES)
        .thread_name(name)
        .enable_all()
        .build()
}

/// On a worker, another thread takes its place for the time of the call. Any other thread just makes it.
fn hand_over(call: &mut dyn FnMut()) {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(call),
        _ => call(),
    }
}

/// Makes a call. If it `is_long`, other tasks go on meanwhile.
pub fn off_worker_if<T>(is_long: bool, call: impl FnOnce() -> T) -> T {
    if is_long { semel_env::blocking(call) } else { call() }
}

/// Raises how many files and sockets this process may have open to the most that it may ask for, and answers how many
/// that is. The usual 1024 is for programs that use `select`; a server meets it long before its other bounds.
///
/// Where the system refuses, what holds already is the answer.
pub fn raise_open_files() -> u64 {
    let limit = getrlimit(Resource::Nofile);
    // macOS reports no maximum, and refuses more than its OPEN_MAX.
    let most = limit.maximum.or(limit.current.map(|current| current.max(10_240)));
    let raised = Rlimit { current: most, ..limit };
    let in_force =
        if raised == limit || setrlimit(Resource::Nofile, raised).is_ok() { raised } else { limit };
    in_force.current.unwrap_or(u64::MAX)
}

/// This process's environment. Unlike [`std::env::vars`] it does not panic on another program's variable that is not UTF-8.
pub fn variables() -> impl Iterator<Item = (String, String)> {
    std::env::vars_os().map(|(name, value)| (name.to_string_lossy().into(), value.to_string_lossy().into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_that_waits_for_a_disk_stops_no_other() {
        let runtime = build(NonZeroUsize::new(1), "test").unwrap();
        let (answer, disk) = std::sync::mpsc::channel();
        let waiting = runtime.spawn(async move {
            tokio::spawn(async move { answer.send(()) });
            semel_env::blocking(|| disk.recv_timeout(Duration::from_secs(30)))
        });
        assert_eq!(runtime.block_on(waiting).unwrap(), Ok(()));
    }

    #[test]
    fn the_limit_of_open_files_is_raised_once_and_for_all() {
        let raised = raise_open_files();
        assert!(raised >= 256, "{raised}");
        assert_eq!(raise_open_files(), raised);
        assert_eq!(getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX), raised);
    }
}
