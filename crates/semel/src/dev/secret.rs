//! The node secret that `semel dev` makes for itself where its settings need a node identity and give none.

use std::{
    fs::{self, OpenOptions},
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
};

use semel_env::{Disk as _, Entropy as _, RealDisk, RealEntropy};

/// Keeps a file that exists. A new one is its owner's alone, and appears whole or not at all.
pub(super) fn create(path: &Path) -> io::Result<()> {
    if path.try_exists()? {
        return Ok(());
    }
    if let Some(folder) = path.parent().filter(|folder| !folder.as_os_str().is_empty()) {
        RealDisk.create_dir_durably(folder)?;
    }
    let draft = path.with_extension("new");
    // One that was left behind may have another mode.
    drop(fs::remove_file(&draft));
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&draft)?;
    writeln!(file, "{}", [(); 4].map(|()| format!("{:016x}", RealEntropy.next_u64())).concat())?;
    file.sync_all()?;
    fs::rename(draft, path)
}
