//! Compiles the opening, recovery and closing of logs on the real disk in this crate, for both the broker and the restore.
//!
//! A generic function is compiled in each crate that calls it, unless a dependency has that instance. An optimised build reuses only
//! instances that are `#[inline(never)]`, so each function below is.

use std::hint::black_box;

use semel_env::RealDisk;
use semel_log::LogDir;

use crate::{Checkpoints, ClosedLog, Store};

#[used]
static INSTANCES: fn() = || {
    black_box([
        LogDir::<RealDisk>::open as *const (),
        ClosedLog::open::<RealDisk> as _,
        Checkpoints::write::<RealDisk> as _,
        Store::<RealDisk>::start_over as _,
        Store::<RealDisk>::replicate as _,
        Store::<RealDisk>::close as _,
    ]);
};
