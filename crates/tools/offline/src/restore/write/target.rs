//! The nodes' directories. Each has a marker file, which keeps its node from starting, and is renamed when all are complete.

use std::{
    collections::BTreeMap,
    fs::{self, DirEntry, File},
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};
use indicatif::HumanBytes;
use semel_env::{Disk as _, Entropy as _, RealDisk, RealEntropy};
use semel_log::survey::RESTORE_UNFINISHED;
use semel_model::Timestamp;

use crate::restore::{
    RestoreArgs,
    plan::{
        Plan,
        layout::{Layout, Node},
    },
    store,
};

/// Both markers contain the lines `NAME NODE CLUSTER-ID` and `SOURCE-ID CUT USERS-CUT TIME`.
const RESTORE_FINISHED: &str = "restore.finished";

pub(crate) struct Target {
    pub(crate) directories: BTreeMap<Node, PathBuf>,
    /// The markers, locked against a second restore.
    locks: Vec<File>,
}

/// A restore that has not finished.
pub(crate) struct Interrupted {
    pub(crate) name: String,
    /// The new cluster's.
    pub(crate) cluster_id: String,
    /// An earlier release has not recorded them.
    pub(crate) inputs: Option<Inputs>,
}

/// What a restore has chosen at its start.
pub(crate) struct Inputs {
    pub(crate) source: String,
    pub(crate) cut: u64,
    pub(crate) users_cut: u64,
    pub(crate) time: Timestamp,
}

impl Inputs {
    fn parse(line: &str) -> Option<Self> {
        let [time, users_cut, cut, source] = line.rsplitn(4, ' ').collect::<Vec<_>>()[..] else {
            return None;
        };
        let (cut, users_cut, time) =
            (cut.parse().ok()?, users_cut.parse().ok()?, Timestamp(time.parse().ok()?));
        Some(Self { source: source.to_owned(), cut, users_cut, time })
    }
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
        self.marker(RESTORE_FINISHED).filter(|run| run.name == name).map(|run| run.cluster_id)
    }

    pub(crate) fn interrupted(&self) -> Option<Interrupted> {
        self.marker(RESTORE_UNFINISHED)
    }

    /// The new cluster's id, if a restore was interrupted while it renamed its markers.
    pub(crate) fn half_finished(&self) -> Option<String> {
        let finished = self.marker(RESTORE_FINISHED)?.cluster_id;
        let has = |file, (node, path): (&Node, &PathBuf)| {
            read_marker(*node, &path.join(file)).is_some_and(|run| run.cluster_id == finished)
        };
        let mut left = self.directories.iter().skip_while(|one| has(RESTORE_FINISHED, *one)).peekable();
        (left.peek().is_some() && left.all(|one| has(RESTORE_UNFINISHED, one))).then(|| finished.clone())
    }

    fn marker(&self, file: &str) -> Option<Interrupted> {
        let (node, path) = self.directories.first_key_value()?;
        read_marker(*node, &path.join(file))
    }

    /// Warns if the logs will not fit, as far as that can be told: a file system may compress them.
    pub(crate) fn check_writable(&self, plan: &Plan) -> Result<()> {
        let mut needed = BTreeMap::<_, u64>::new();
        for (node, path) in &self.directories {
            let path = std::path::absolute(path)?;
            let Some(existing) = path.ancestors().find(|dir| dir.exists()) else { continue };
            let probe = existing.join(format!(".restore-{}", RealEntropy.uuid()));
            // An empty directory must stay empty, also after a kill.
            if existing != path {
                File::create_new(&probe)
                    .and_then(|_| fs::remove_file(&probe))
                    .with_context(|| format!("cannot create {}", path.display()))?;
            }
            let is_here = |saved: &&_| matches!(node, Node::Broker(id) if plan.placed(saved).1.contains(id));
            let bytes: u64 = plan.partitions.iter().filter(is_here).map(|saved| saved.copy.bytes()).sum();
            if !path.join(RESTORE_UNFINISHED).exists() {
                *needed.entry(existing.to_owned()).or_default() += bytes;
            }
        }
        for (dir, bytes) in needed {
            if let Some(space) = RealDisk.space(&dir).ok().filter(|space| space.free < bytes) {
                let (dir, bytes, free) = (dir.display(), HumanBytes(bytes), HumanBytes(space.free));
                store::warn(&format!("warning: the logs take about {bytes}, and {dir} has {free} free"));
            }
        }
        Ok(())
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

    /// Marks the directories. Of what an interrupted restore has left, it keeps the logs if they are of the same plan.
    pub(crate) fn begin(&mut self, plan: &Plan) -> Result<()> {
        self.check_unused()?;
        let Plan { attempt, cluster_id, source_id, cut, users_cut, .. } = plan;
        for (node, path) in &self.directories {
            let (name, time) = (&attempt.name, attempt.time.0);
            let text = format!(
                "{name} {node} {cluster_id}\n{source_id} {} {} {time}\n",
                cut.number, users_cut.number
            );
            let lock = mark(path, &text, matches!(node, Node::Broker(_)));
            self.locks.push(lock.with_context(|| format!("cannot use {}", path.display()))?);
        }
        Ok(())
    }

    pub(crate) fn finish(&self) -> Result<()> {
        for path in self.directories.values().filter(|path| !path.join(RESTORE_FINISHED).exists()) {
            fs::rename(path.join(RESTORE_UNFINISHED), path.join(RESTORE_FINISHED))
                .and_then(|()| RealDisk.sync_dir(path))
                .with_context(|| format!("cannot finish {}", path.display()))?;
        }
        Ok(())
    }
}

fn read_marker(node: Node, path: &Path) -> Option<Interrupted> {
    let text = fs::read_to_string(path).ok()?;
    let mut lines = text.lines();
    let (name, cluster_id) = lines.next()?.split_once(&format!(" {node} "))?;
    let inputs = lines.next().and_then(Inputs::parse);
    Some(Interrupted { name: name.to_owned(), cluster_id: cluster_id.to_owned(), inputs })
}

fn mark(path: &Path, text: &str, has_logs: bool) -> Result<File> {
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
    if has_logs && fs::read(path.join(RESTORE_UNFINISHED))? == text.as_bytes() {
        return Ok(marker);
    }
    // The text comes last, as it vouches for whatever is in the directory.
    marker.set_len(0)?;
    marker.sync_all()?;
    RealDisk.sync_dir(path)?;
    for entry in left {
        if entry.file_type()?.is_dir() {
            fs::remove_dir_all(entry.path())
        } else {
            fs::remove_file(entry.path())
        }?;
    }
    RealDisk.sync_dir(path)?;
    marker.write_all(text.as_bytes())?;
    marker.sync_all()?;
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
