//! Threads that each download and check one thing at a time, and their progress bar.

use std::{
    sync::{
        OnceLock,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
};

use anyhow::Result;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};

pub(crate) const THREADS: usize = 8;

/// Begins the items in order, and no further one after the first error.
pub(crate) fn for_each<'a, T: Sync>(items: &'a [T], work: impl Fn(&'a T) -> Result<()> + Sync) -> Result<()> {
    let (next, failure) = (AtomicUsize::new(0), OnceLock::new());
    thread::scope(|scope| {
        for _ in 0..THREADS.min(items.len()) {
            scope.spawn(|| {
                while failure.get().is_none()
                    && let Some(item) = items.get(next.fetch_add(1, Ordering::Relaxed))
                {
                    if let Err(error) = work(item) {
                        failure.get_or_init(|| error);
                    }
                }
            });
        }
    });
    failure.into_inner().map_or(Ok(()), Err)
}

/// Drawn on standard error, if that is a terminal.
pub(crate) fn progress_bar(cut: u64, bytes: u64) -> ProgressBar {
    let style = ProgressStyle::with_template(
        "cut {msg} {bar:32} {bytes}/{total_bytes}  {bytes_per_sec}, {eta} to go",
    );
    ProgressBar::new(bytes)
        .with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
        .with_message(cut.to_string())
        .with_finish(ProgressFinish::AndClear)
}
