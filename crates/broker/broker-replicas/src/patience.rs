//! Locks whose holders may wait for a disk.

use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

/// Whoever holds such a lock for longer waits for the disk.
const PATIENCE: Duration = Duration::from_millis(5);

/// Takes such a lock. A long wait for it is a [blocking](semel_env::blocking) call, so that it holds up no other connection.
pub fn lock_patiently<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.try_lock_for(PATIENCE).unwrap_or_else(|| crate::wakeups::blocking(|| mutex.lock()))
}
