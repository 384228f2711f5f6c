//! The directories that are imported, held against any broker's start.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    io,
    path::Path,
};

use anyhow::{Context as _, Result, bail, ensure};
use rustix::fs::{FlockOperation, fcntl_lock};
use semel_env::{Entropy as _, RealDisk, RealEntropy};
use semel_log::{
    DirectoryId, PartitionDir,
    survey::{Survey, Tail},
};
use semel_model::{BrokerId, Offset};

use crate::import::{
    Arguments,
    kraft_copies::{KraftCopies, MIGRATE},
    repeated,
};

/// One replica that was found.
pub(crate) struct Replica {
    pub(crate) broker: BrokerId,
    pub(crate) at: PartitionDir,
    pub(crate) tail: Tail,
    pub(crate) high_watermark: Offset,
}

/// The directories of one cluster.
pub(crate) struct Source {
    /// By node id.
    pub(crate) dirs: Vec<Survey>,
    pub(crate) replicas: Vec<Replica>,
    /// `None` if no directory has Kafka's metadata.
    pub(crate) kraft: Option<KraftCopies>,
    /// Whether a dry run has left a journal unreplayed.
    pub(crate) has_journal: bool,
    _locks: Vec<File>,
}

impl Source {
    /// Errors: a directory is in use or cannot be read, they do not belong together, or their Kafka must be upgraded first.
    pub(crate) fn open(arguments: &Arguments) -> Result<Self> {
        let (mut dirs, mut locks) = (Vec::new(), Vec::new());
        let (mut ids, mut real_paths) = (BTreeMap::new(), BTreeMap::new());
        for path in &arguments.sources {
            locks.extend(lock(path)?);
            ensure!(
                !path.join("version-2").is_dir() || path.join("meta.properties").exists(),
                "{} is a ZooKeeper data directory, which cannot be imported: {MIGRATE}",
                path.display()
            );
            let mut dir = Survey::of(&RealDisk, path)?;
            if dir.meta.directory_id == DirectoryId::UNASSIGNED {
                dir.meta.directory_id = DirectoryId::from_bytes(RealEntropy.uuid().into_bytes());
            }
            if let Some(other) =
                ids.insert(dir.meta.directory_id, path).or(real_paths.insert(path.canonicalize()?, path))
            {
                bail!(
                    "{} and {} are the same log directory, or copies of one",
                    other.display(),
                    path.display()
                );
            }
            dirs.push(dir);
        }
        dirs.sort_by_key(|dir| dir.meta.node_id);
        for pair in dirs.windows(2) {
            let [one, other] = [&pair[0], &pair[1]].map(|dir| (dir.path.display(), &dir.meta.cluster_id));
            ensure!(
                one.1 == other.1,
                "{} belongs to cluster {:?}, but {} belongs to {:?}",
                one.0,
                one.1,
                other.0,
                other.1
            );
        }
        repeated::check(&dirs, arguments)?;
        let kraft = KraftCopies::read(&dirs, arguments.logs_only)?;
        for dir in dirs.iter().filter(|_| !arguments.dry_run) {
            let siblings = dirs.iter().filter(|other| other.meta.node_id == dir.meta.node_id);
            let siblings: Vec<_> = siblings.map(|other| other.path.clone()).collect();
            semel_log::survey::replay_journal(&RealDisk, &dir.path, &siblings)?;
        }
        let has_journal = dirs.iter().any(|dir| dir.has_journal(&RealDisk));
        let is_migrated = kraft.as_ref().is_some_and(|kraft| kraft.is_migrated);
        let mut replicas = Vec::new();
        let mut seen = BTreeMap::new();
        for (dir, at) in dirs.iter().flat_map(|dir| dir.partitions.iter().map(move |at| (dir, at))) {
            let broker = dir.meta.node_id;
            if let Some(other) = seen.insert((broker, &at.name), &at.path) {
                bail!("broker {broker} has {} twice: {} and {}", at.name, other.display(), at.path.display());
            }
            if is_migrated {
                semel_log::survey::check_message_formats(&RealDisk, &at.path)?;
            }
            let high_watermark = dir.high_watermarks.get(&at.name).copied().unwrap_or(Offset::ZERO);
            replicas.push(Replica {
                broker,
                at: at.clone(),
                tail: Tail::of(&RealDisk, &at.path)?,
                high_watermark,
            });
        }
        Ok(Self { dirs, replicas, kraft, has_journal, _locks: locks })
    }

    pub(crate) fn cluster_id(&self) -> &str {
        self.dirs.first().map_or("", |dir| &dir.meta.cluster_id)
    }

    pub(crate) fn is_kafkas(&self) -> bool {
        self.dirs.iter().any(|dir| dir.is_kafkas)
    }

    pub(crate) fn broker_dirs(&self) -> impl Iterator<Item = &Survey> {
        self.dirs.iter().filter(|dir| dir.is_brokers)
    }

    pub(crate) fn brokers(&self) -> BTreeSet<BrokerId> {
        self.broker_dirs().map(|dir| dir.meta.node_id).collect()
    }

    /// Of all segments.
    pub(crate) fn bytes(&self) -> u64 {
        self.replicas.iter().map(|replica| replica.tail.bytes).sum()
    }
}

/// Shared locks of both kinds, which need no right to write: Java locks with `fcntl`, Semel with `flock`, and neither sees the other.
fn lock(dir: &Path) -> Result<Option<File>> {
    let path = dir.join(".lock");
    let file = match File::open(&path) {
        Ok(file) => file,
        // Kafka removes it when it stops.
        Err(cause) if matches!(cause.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
            return Ok(None);
        }
        Err(cause) => return Err(cause).with_context(|| format!("cannot open {}", path.display())),
    };
    let locked = file.try_lock_shared().map_err(io::Error::from);
    match locked.and_then(|()| Ok(fcntl_lock(&file, FlockOperation::NonBlockingLockShared)?)) {
        Ok(()) => Ok(Some(file)),
        Err(cause) if matches!(cause.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::PermissionDenied) => {
            bail!("{} is in use: stop every node of the cluster first", dir.display())
        }
        Err(cause) => Err(cause).with_context(|| format!("cannot lock {}", path.display())),
    }
}
