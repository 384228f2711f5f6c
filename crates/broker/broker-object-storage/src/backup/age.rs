//! The time of the last cut, for a broker that begins to take cuts and cannot list them.
//!
//! It is stored only while cuts are overdue, and as a file's name. Without the file, the age of the last cut merely starts at zero.

use std::{fs, path::Path};

use semel_model::Timestamp;

const PREFIX: &str = "semel-last-cut-";

/// The time that [`store`] has left in a log directory.
pub(crate) fn stored(dir: &Path) -> Option<Timestamp> {
    let names = fs::read_dir(dir).ok()?.flatten().map(|entry| entry.file_name());
    names.filter_map(|name| name.to_str()?.strip_prefix(PREFIX)?.parse().ok()).max().map(Timestamp)
}

/// Replaces the `earlier` time, or removes it.
pub(crate) fn store(dir: &Path, earlier: Option<Timestamp>, time: Option<Timestamp>) {
    let path = |time: Timestamp| dir.join(format!("{PREFIX}{}", time.0));
    drop(time.map(|time| fs::File::create(path(time))));
    drop(earlier.map(|time| fs::remove_file(path(time))));
}
