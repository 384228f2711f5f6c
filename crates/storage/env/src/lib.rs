//! The one door to the operating system: disks, clocks and entropy, as traits, with the real ones beside them.
//!
//! Everything in Semel that touches a file, reads the time or draws a random number does it through this crate,
//! so that a simulated disk or clock runs under the same code. This crate must never decide anything: it has no
//! retry (but for an interrupted system call, and for one that its caller has given a reserve of disk space), no cache, no policy.
//!
//! Invariants:
//! - A write that returns an error may have written any part of its bytes; one that returns `Ok` wrote all.
//! - Nothing is promised to survive a power cut before `sync_data`/`sync_all` (a file's bytes and length) or
//!   [`Disk::sync_dir`] (a directory's names) returned `Ok`. After a failed sync nothing may be assumed synced,
//!   even if a later sync succeeds.
//! - Traits are synchronous. [`RealDisk`] opens, syncs, renames, removes and reads what is not in memory as [`blocking`] calls.
//!
//! Start with [`Disk`] and [`DiskFile`] (what the log is written on), [`RealDisk`] (the file system), and
//! [`sim::SimDisk`] (a disk that loses what was not synced, tears writes and fails on demand).

mod blocking;
mod clock;
mod descriptors;
mod disk;
mod entropy;
mod inode_pin;
mod memory;
mod page_cache;
mod private;
mod real;
mod reserve;
pub mod sim;
mod write_back;

pub use blocking::{HandOver, blocking, set_hand_over};
pub use clock::{Clock, RealClock};
pub use descriptors::DescriptorUse;
pub use disk::{DirEntry, Disk, DiskFile, Open, Space};
pub use entropy::{Entropy, RealEntropy};
pub use memory::{keep_freed_memory, prefetch};
pub use private::{create_private_files, make_private};
pub use real::{RealDisk, RealFile, RealLock};
pub use reserve::Reserve;
