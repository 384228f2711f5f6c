//! Keeping records and credentials from the machine's other users.

use std::{fs, io, os::unix::fs::PermissionsExt as _, path::Path};

use rustix::{fs::Mode, process::umask};

/// From now on, this process creates nothing that others can read. What its group may do stays the operator's choice.
pub fn create_private_files() {
    umask(umask(Mode::RWXG | Mode::RWXO) | Mode::RWXO);
}

/// Takes all access to a directory from others, and returns whether they had any. One that all users share, like `/tmp`, is left alone.
pub fn make_private(dir: &Path) -> io::Result<bool> {
    let mode = Mode::from_raw_mode(fs::metadata(dir)?.permissions().mode() as _);
    let is_changed = mode.intersects(Mode::RWXO) && !mode.contains(Mode::SVTX);
    if is_changed {
        rustix::fs::chmod(dir, mode - Mode::RWXO)?;
    }
    Ok(is_changed)
}
