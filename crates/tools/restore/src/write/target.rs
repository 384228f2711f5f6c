//! The nodes' directories. Each has a marker file, which keeps its node from starting, and is renamed when all are complete.

use std::{
    collections::BTreeMap,
    fs::{self, DirEntry, File},
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};
use semel_env::{Disk as _, RealDisk};
use semel_log::survey::RESTORE_UNFINISHED;

use crate::{
    RestoreArgs,
    plan::layout::{Layout, Node},
};

/// Both markers contain `NAME NODE CLUSTER-ID`.
const RESTORE_FINISHED: &str = "restore.finished";

pub(crate) struct Target {
    pub(crate) directories: BTreeMap<Node, PathBuf>,
    /// The markers, locked against a second restore.
    locks: Vec<File>,
}

impl Target {
    pub(crate) fn new(arguments: &RestoreArgs, layout: &Layout) -> Self {
        let path = |node: Node| match node {
            _ if arguments.node.is_some() => arguments.to.clone(),
            _ if !arguments.brokers.is_empty() => arguments.to.join(node.to_string()),
            // As `semel dev` has them.
            Node::Controller(_) => arguments.to.join("controller"),
            Node::Broker(_) => arguments.to.join("log"),
        };
        let nodes = layout.nodes().filter(|node| arguments.node.is_none_or(|only| only == *node));
        Self { directories: nodes.map(|node| (node, path(node))).collect(), locks: Vec::new() }
    }

    /// The new cluster's id, if the restore of this name has finished here.
    pub(crate) fn restored_as(&self, name: &str) -> Option<String> {
        self.marker(RESTORE_FINISHED).filter(|(found, _)| found == name).map(|(_, cluster_id)| cluster_id)
    }

    /// The name of a restore that has not finished here.
    pub(crate) fn interrupted(&self) -> Option<String> {
        self.marker(RESTORE_UNFINISHED).map(|(name, _)| name)
    }

    fn marker(&self, file: &str) -> Option<(String, String)> {
        let (node, path) = self.directories.first_key_value()?;
        let text = fs::read_to_string(path.join(file)).ok()?;
        let (name, cluster_id) = text.trim_end().split_once(&format!(" {node} "))?;
        Some((name.to_owned(), cluster_id.to_owned()))
    }

    /// Errors: a directory has something that no interrupted restore has left.
    pub(crate) fn check_unused(&self) -> Result<()> {
        for path in self.directories.values() {
            let entries = contents(path).with_context(|| format!("cannot use {}", path.display()))?;
            ensure!(
                entries.is_empty() || path.join(RESTORE_UNFINISHED).exists(),
                "{} is not empty: a restore never overwrites data, so move it away or choose another directory",
                path.display()
            );
        }
        Ok(())
    }

    /// Marks the directories, and removes what an interrupted restore has left.
    pub(crate) fn begin(&mut self, name: &str, cluster_id: &str) -> Result<()> {
        self.check_unused()?;
        for (node, path) in &self.directories {
            let lock = mark(path, &format!("{name} {node} {cluster_id}\n"));
            self.locks.push(lock.with_context(|| format!("cannot use {}", path.display()))?);
        }
        Ok(())
    }

    pub(crate) fn finish(&self) -> Result<()> {
        for path in self.directories.values() {
            fs::rename(path.join(RESTORE_UNFINISHED), path.join(RESTORE_FINISHED))
                .and_then(|()| RealDisk.sync_dir(path))
                .with_context(|| format!("cannot finish {}", path.display()))?;
        }
        Ok(())
    }
}

fn mark(path: &Path, text: &str) -> Result<File> {
    RealDisk.create_dir_durably(path)?;
    let mut marker = File::options().create(true).append(true).open(path.join(RESTORE_UNFINISHED))?;
    marker.try_lock().context("another restore is writing to it")?;
    let left = contents(path)?;
    // A controller's directory may be inside a log directory, and restored in the meantime.
    if let Some(other) = left.iter().map(DirEntry::path).find(|inner| inner.join(RESTORE_FINISHED).exists()) {
        anyhow::bail!(
            "{} is another node's directory: move it away until this restore has finished",
            other.display()
        );
    }
    marker.set_len(0)?;
    marker.write_all(text.as_bytes())?;
    marker.sync_all()?;
    for entry in left {
        if entry.file_type()?.is_dir() {
            fs::remove_dir_all(entry.path())
        } else {
            fs::remove_file(entry.path())
        }?;
    }
    RealDisk.sync_dir(path)?;
    Ok(marker)
}

/// Without the marker, and what a new file system has.
fn contents(path: &Path) -> io::Result<Vec<DirEntry>> {
    let mut entries: Vec<DirEntry> = match fs::read_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        listed => listed?.collect::<io::Result<_>>()?,
    };
    entries.retain(|entry| entry.file_name() != RESTORE_UNFINISHED && entry.file_name() != "lost+found");
    Ok(entries)
}
