//! The files of the directory, by their names in it.

use std::{
    fs::{self, OpenOptions, Permissions},
    io::{self, Write as _},
    os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};

const TEXT_BYTES_MAX: u64 = 1 << 20;

/// Who may read a file. It does not depend on the umask: a copy on a host keeps the mode, and the user `semel` must read it.
#[derive(Clone, Copy)]
pub(super) enum Readers {
    Everybody = 0o644,
    Owner = 0o600,
}

pub(super) struct Directory {
    root: PathBuf,
    written: Vec<String>,
}

impl Directory {
    pub(super) fn new(root: &Path) -> Self {
        Self { root: root.to_owned(), written: Vec::new() }
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.root.join(name)
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.path(name).exists()
    }

    pub(super) fn check_free(&self, name: &str) -> Result<()> {
        ensure!(!self.has(name), "{} exists already", self.path(name).display());
        Ok(())
    }

    /// The subdirectories that have `file`, by name.
    pub(super) fn those_with(&self, file: &str) -> Result<Vec<String>> {
        let entries = match fs::read_dir(&self.root).and_then(Iterator::collect::<io::Result<Vec<_>>>) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            entries => entries.with_context(|| format!("cannot list {}", self.root.display()))?,
        };
        let names = entries.iter().filter_map(|entry| entry.file_name().into_string().ok());
        let mut names: Vec<_> = names.filter(|name| self.has(&format!("{name}/{file}"))).collect();
        names.sort();
        Ok(names)
    }

    pub(super) fn read(&self, name: &str) -> Result<String> {
        let path = self.path(name);
        let text = fs::File::open(&path).and_then(|file| semel_model::input::read_text(file, TEXT_BYTES_MAX));
        text.with_context(|| format!("cannot read {}", path.display()))
    }

    /// The file appears whole or not at all.
    pub(super) fn write(&mut self, name: &str, text: &str, readers: Readers) -> Result<()> {
        let (path, draft) = (self.path(name), self.path(&format!("{name}.new")));
        let write = || {
            let folder = path.parent().unwrap_or(&self.root);
            fs::create_dir_all(folder)?;
            // One that was left behind may have another mode.
            drop(fs::remove_file(&draft));
            let mut file =
                OpenOptions::new().write(true).create_new(true).mode(readers as u32).open(&draft)?;
            file.set_permissions(Permissions::from_mode(readers as u32))?;
            file.write_all(text.as_bytes())?;
            file.sync_all()?;
            fs::rename(&draft, &path)?;
            fs::File::open(folder)?.sync_all()
        };
        write().with_context(|| format!("cannot write {}", path.display()))?;
        let shown =
            name.split_once("/tls/").map_or_else(|| name.to_owned(), |(owner, _)| format!("{owner}/tls/"));
        if !self.written.contains(&shown) {
            self.written.push(shown);
        }
        Ok(())
    }

    /// A `tls` directory stands for its files.
    pub(super) fn written(self) -> Vec<String> {
        self.written
    }
}
