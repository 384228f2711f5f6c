//! A controller's data directory: its lock, its format, and the Raft log in it.
//!
//! ```text
//!   .lock      held while a controller runs
//!   conf       marks format version 2; a controller of version 1 takes it for sled's, and does not start
//!   semel-reserve   space for when the disk is full
//!   raft.log, raft.synced   see semel_raft_store
//!   raft.log.N-damaged      a log that did not open, and that the other controllers replaced; empty if it was missing
//! ```

mod format_v1;

use std::{
    collections::BTreeMap,
    io,
    ops::Range,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use semel_control::log_store::{Batch, Key, LogStore};
use semel_env::{Clock, Disk, RealDisk, Reserve};
use semel_model::causes;
use semel_raft_store::RaftStore;
use semel_runtime::metrics::Histogram;

const LOCK: &str = ".lock";
const MARK: &str = "conf";
const DAMAGED: &str = "-damaged";
/// For appends on a full disk. The reserve also has space to write the log anew, which every start does.
const RESERVE_BYTES: u64 = 4 << 20;
/// In the syntax of sled's settings, of which it reads all but the last four bytes, and with a version that it refuses.
const MARK_TEXT: &[u8] = b"semel: controller store format 2, in raft.log\n\
    segment_size: 524288\nuse_compression: false\nversion: 2.0\nend\n";

/// Why the store failed.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The directory cannot be prepared.
    #[error("cannot prepare directory {path}")]
    Directory {
        /// The data directory.
        path: PathBuf,
        /// The system's error.
        #[source]
        cause: io::Error,
    },
    /// Another process has the directory.
    #[error("data directory {0} is in use by another process")]
    Locked(PathBuf),
    /// There is nothing to recover from.
    #[error("{0} is not a directory with a raft.log in it")]
    Missing(PathBuf),
    /// The Raft log failed.
    #[error(transparent)]
    Log(#[from] semel_raft_store::Error),
    /// A store of format version 1 is damaged. It was left as it is.
    #[error(
        "cannot migrate the store of format version 1 in {path}, which is left unchanged; if a majority of the other \
         controllers is intact, empty this directory and start again: the log is copied from them"
    )]
    Open {
        /// The data directory.
        path: PathBuf,
        /// sled's error.
        #[source]
        cause: sled::Error,
    },
    /// A store of format version 1 has a key that Semel does not write.
    #[error("the store has a malformed key")]
    Key,
}

/// What to do about a log that is damaged, or lacks what was synced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OnDamage {
    /// There is no other copy.
    Refuse,
    /// Set it aside and begin an empty one, which the other controllers refill.
    SetAside,
    /// Take one that has lost its end: the operator recovers from it.
    TakeIfShort,
}

/// An open data directory.
pub(crate) struct Store {
    log: RaftStore<RealDisk>,
    dir: PathBuf,
    reserve: Reserve,
    /// As last logged.
    is_full: bool,
    clock: Arc<dyn Clock>,
    sync_seconds: Histogram,
    /// The lock of a store of format version 1, which counts until the first write: a controller of that version knows no other.
    migrating: Option<<RealDisk as Disk>::Lock>,
    _lock: <RealDisk as Disk>::Lock,
}

impl Store {
    /// Whether a directory has a store, of either format version.
    pub(crate) fn is_in(dir: &Path) -> bool {
        [semel_raft_store::FILE_NAME, format_v1::DATABASE].iter().any(|name| dir.join(name).is_file())
    }

    /// Makes the directory if it is missing, and reads it if it is of format version 1. The first write migrates that.
    pub(crate) fn open(
        dir: &Path,
        on_damage: OnDamage,
        cache_bytes: u64,
        clock: Arc<dyn Clock>,
        sync_seconds: Histogram,
    ) -> Result<Self, StoreError> {
        RealDisk.create_dir_durably(dir).map_err(in_directory(dir))?;
        let reserve = Reserve::of(dir);
        let lock = reserve.cover(|| lock(&RealDisk, dir, LOCK))?;
        let (log, migrating) =
            reserve.cover(|| open_log(&RealDisk, dir, on_damage, || format_v1::read(dir, cache_bytes)))?;
        let mut store = Self {
            log,
            dir: dir.to_owned(),
            reserve,
            is_full: false,
            clock,
            sync_seconds,
            migrating,
            _lock: lock,
        };
        store.refill_reserve();
        Ok(store)
    }

    /// Returns whether the disk is too full for that.
    pub(crate) fn refill_reserve(&mut self) -> bool {
        let log_bytes = RealDisk.file_len(&self.dir.join(semel_raft_store::FILE_NAME)).unwrap_or(0);
        let (refilled, directory) = (self.reserve.refill(RESERVE_BYTES + 2 * log_bytes), self.dir.display());
        match (std::mem::replace(&mut self.is_full, self.reserve.is_short()), self.is_full, refilled) {
            (false, true, _) => tracing::error!(
                %directory, "disk is full; the controller is using its reserved space, and will stop when that is used up"
            ),
            (true, false, _) => tracing::info!(%directory, "disk has free space again"),
            (_, _, Err(error)) => tracing::debug!(%directory, %error, "cannot refill the reserve"),
            _ => {}
        }
        self.is_full
    }

    /// Whether a log was ever set aside in this directory: then a cluster exists, whatever the present log says.
    pub(crate) fn has_set_aside(dir: &Path) -> bool {
        RealDisk.read_dir(dir).is_ok_and(|names| names.iter().any(|entry| entry.name.ends_with(DAMAGED)))
    }

    /// See [`RaftStore::scrub`].
    pub(crate) fn scrub(&mut self) -> Result<bool, semel_raft_store::Error> {
        self.reserve.cover(|| self.log.scrub())
    }
}

/// Also returns the lock of a store of format version 1, which is untouched and counts until [`mark`].
fn open_log<D: Disk>(
    disk: &D,
    dir: &Path,
    on_damage: OnDamage,
    read_v1: impl FnOnce() -> Result<BTreeMap<Key, Bytes>, StoreError>,
) -> Result<(RaftStore<D>, Option<D::Lock>), StoreError> {
    let names = disk.read_dir(dir).map_err(in_directory(dir))?;
    let has = |name: &str| names.iter().any(|entry| entry.name == name);
    let is_marked = match has(MARK).then(|| disk.read(&dir.join(MARK), 1 << 20)) {
        Some(Ok(text)) => text == MARK_TEXT,
        // It says which of two stores counts. With only one it is written again.
        Some(Err(cause)) if has(format_v1::DATABASE) => return Err(in_directory(dir)(cause)),
        Some(Err(_)) | None => false,
    };
    let is_v1 = !is_marked && has(format_v1::DATABASE);
    let old_lock = is_v1.then(|| lock(disk, dir, format_v1::DATABASE)).transpose()?;
    let log = if is_v1 {
        let values = read_v1()?;
        tracing::info!(directory = %dir.display(), values = values.len(), "migrating the store to format version 2");
        RaftStore::create(disk.clone(), dir, values)?
    } else if is_marked || has(semel_raft_store::FILE_NAME) {
        match RaftStore::open(disk.clone(), dir, on_damage == OnDamage::TakeIfShort) {
            Err(error) if on_damage == OnDamage::SetAside && is_damage(&error) => {
                let aside = set_aside(disk, dir, has).map_err(in_directory(dir))?;
                tracing::error!(
                    error = causes::one_line(&error), kept_as = %aside.display(),
                    "the Raft log is damaged or missing, and is set aside; this controller will not vote until it has copied \
                     the log from the others"
                );
                RaftStore::create(disk.clone(), dir, BTreeMap::<Key, Bytes>::new())?
            }
            opened => opened?,
        }
    } else {
        RaftStore::create(disk.clone(), dir, BTreeMap::<Key, Bytes>::new())?
    };
    if is_marked {
        format_v1::remove(disk, dir).map_err(in_directory(dir))?;
    } else if !is_v1 {
        mark(disk, dir).map_err(in_directory(dir))?;
    }
    Ok((log, old_lock))
}

/// The one step that a migration takes effect by.
fn mark<D: Disk>(disk: &D, dir: &Path) -> io::Result<()> {
    disk.write_atomic(&dir.join(MARK), MARK_TEXT)?;
    format_v1::remove(disk, dir)
}

fn is_damage(error: &semel_raft_store::Error) -> bool {
    const EIO: i32 = 5;
    match error {
        semel_raft_store::Error::Damaged { .. } => true,
        semel_raft_store::Error::Io { doing, cause, .. } => {
            *doing == "read" && (cause.kind() == io::ErrorKind::NotFound || cause.raw_os_error() == Some(EIO))
        }
        semel_raft_store::Error::Version { .. } | semel_raft_store::Error::Failed => false,
    }
}

fn set_aside<D: Disk>(disk: &D, dir: &Path, has: impl Fn(&str) -> bool) -> io::Result<PathBuf> {
    let log = semel_raft_store::FILE_NAME;
    let name = (1..u32::MAX).map(|number| format!("{log}.{number}{DAMAGED}")).find(|name| !has(name));
    let aside = dir.join(name.unwrap_or_default());
    if has(log) {
        disk.rename(&dir.join(log), &aside)?;
        disk.sync_dir(dir)?;
    } else {
        disk.write_atomic(&aside, b"")?;
    }
    Ok(aside)
}

fn lock<D: Disk>(disk: &D, dir: &Path, name: &str) -> Result<D::Lock, StoreError> {
    // A process that was killed may hold it for a moment longer.
    for _ in 0..20 {
        if let Some(lock) = disk.try_lock(&dir.join(name)).map_err(in_directory(dir))? {
            return Ok(lock);
        }
        std::thread::sleep(Duration::from_millis(25));
    }
    Err(StoreError::Locked(dir.to_owned()))
}

fn in_directory(dir: &Path) -> impl FnOnce(io::Error) -> StoreError {
    move |cause| StoreError::Directory { path: dir.to_owned(), cause }
}

impl LogStore for Store {
    type Error = semel_raft_store::Error;

    fn get(&self, key: Key) -> Result<Option<Bytes>, Self::Error> {
        self.log.get(key)
    }

    fn entries(&self, range: Range<u64>, bytes_max: u64) -> Result<Vec<(u64, Bytes)>, Self::Error> {
        self.log.entries(range, bytes_max)
    }

    fn write(&mut self, batch: Batch) -> Result<(), Self::Error> {
        if self.migrating.is_some() {
            let failed = |cause| Self::Error::Io { doing: "migrate", path: self.dir.clone(), cause };
            self.reserve.cover(|| mark(&RealDisk, &self.dir).map_err(failed))?;
            self.migrating = None;
        }
        let start = batch.sync.then(|| self.clock.monotonic());
        let is_rewrite = batch.put.iter().any(|(key, _)| *key == Key::Snapshot);
        self.reserve.cover(|| self.log.write(batch))?;
        // Before anybody else takes the space of the old file.
        if is_rewrite {
            self.refill_reserve();
        }
        if let Some(start) = start {
            self.sync_seconds.observe(self.clock.monotonic().saturating_sub(start).as_secs_f64());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use semel_env::{RealClock, sim::SimDisk};
    use semel_runtime::metrics::{LATENCY_BUCKETS, Registry};

    use super::*;

    fn open(dir: &Path) -> Result<Store, StoreError> {
        let seconds = Registry::new().histogram("test_seconds", "test", LATENCY_BUCKETS);
        Store::open(dir, OnDamage::Refuse, 1 << 20, Arc::new(RealClock::new()), seconds)
    }

    /// As format version 1 has it, with a value that sled keeps in a file of its own.
    fn write_v1(dir: &Path) -> sled::Db {
        let old = sled::open(dir).unwrap();
        old.insert(b"L\0\0\0\0\0\0\0\x07", b"seven").unwrap();
        old.insert(b"Mhard", b"h").unwrap();
        old.insert(b"Msnapshot", vec![9; 1 << 20]).unwrap();
        old.flush().unwrap();
        old
    }

    #[test]
    fn a_batch_replaces_the_tail_and_survives() {
        let dir = tempfile::tempdir().unwrap();
        let entry = |index: u64, text: &'static str| (Key::Entry(index), Bytes::from_static(text.as_bytes()));
        {
            let mut store = open(dir.path()).unwrap();
            let put = vec![entry(1, "a"), entry(2, "b"), entry(3, "c"), (Key::HardState, "h".into())];
            store.write(Batch { put, sync: true, ..Batch::default() }).unwrap();
            let mut batch = Batch { put: vec![entry(2, "B")], sync: true, ..Batch::default() };
            batch.remove.push(2..4);
            store.write(batch).unwrap();
            assert!(matches!(open(dir.path()), Err(StoreError::Locked(_))));
        }
        let store = open(dir.path()).unwrap();
        let all = store.entries(0..u64::MAX, u64::MAX).unwrap();
        assert_eq!(all, [(1, Bytes::from_static(b"a")), (2, Bytes::from_static(b"B"))]);
        assert_eq!(store.entries(1..9, 1).unwrap().len(), 1);
        assert_eq!(store.get(Key::HardState).unwrap().as_deref(), Some(&b"h"[..]));
        assert_eq!(store.get(Key::Snapshot).unwrap(), None);
    }

    #[test]
    fn version_1_is_migrated_once_nobody_uses_it_and_does_not_start_afterwards() {
        let dir = tempfile::tempdir().unwrap();
        let old = write_v1(dir.path());
        assert!(matches!(open(dir.path()), Err(StoreError::Locked(_))));
        drop(old);
        drop(open(dir.path()).unwrap());
        assert_eq!(
            sled::open(dir.path()).unwrap().get(b"Mhard").unwrap().unwrap(),
            b"h",
            "nothing was written"
        );
        // What a crash may leave behind.
        fs::write(dir.path().join("snap.0000000000000FFF"), b"").unwrap();
        fs::write(dir.path().join("snap.0000000000001FFF.generating"), b"half").unwrap();
        for _ in 0..2 {
            let mut store = open(dir.path()).unwrap();
            store.write(Batch::default()).unwrap();
            assert_eq!(store.entries(0..u64::MAX, u64::MAX).unwrap(), [(7, Bytes::from_static(b"seven"))]);
            assert_eq!(store.get(Key::HardState).unwrap().as_deref(), Some(&b"h"[..]));
            assert_eq!(store.get(Key::Snapshot).unwrap().unwrap(), vec![9; 1 << 20]);
            let names = RealDisk.read_dir(dir.path()).unwrap();
            let left = names.iter().map(|entry| &entry.name).filter(|name| *name != Reserve::FILE_NAME);
            assert!(left.eq([".lock", "conf", "raft.log"]), "{names:?}");
            assert!(matches!(sled::open(dir.path()), Err(sled::Error::Unsupported(_))));
        }
    }

    #[test]
    fn a_version_1_that_does_not_open_is_refused_and_kept() {
        let dir = tempfile::tempdir().unwrap();
        drop(write_v1(dir.path()));
        fs::write(dir.path().join("conf"), b"not what sled wrote").unwrap();
        let before = fs::read(dir.path().join("db")).unwrap();
        assert!(matches!(open(dir.path()), Err(StoreError::Open { .. })));
        assert!(fs::read(dir.path().join("db")).unwrap() == before && !dir.path().join("raft.log").exists());
    }

    #[test]
    fn a_missing_log_begins_no_new_cluster() {
        let dir = tempfile::tempdir().unwrap();
        drop(open(dir.path()).unwrap());
        fs::remove_file(dir.path().join("raft.log")).unwrap();
        assert!(matches!(open(dir.path()), Err(StoreError::Log(_))));
    }

    #[test]
    fn a_power_cut_at_any_step_of_a_migration_loses_nothing() {
        let dir = Path::new("/c");
        for (step, seed) in (0..20).flat_map(|step| (0..20).map(move |seed| (step, seed))) {
            let disk = SimDisk::new(seed);
            disk.create_dir_durably(dir).unwrap();
            disk.write_atomic(&dir.join("conf"), b"sled's").unwrap();
            disk.write_atomic(&dir.join("db"), b"state").unwrap();
            let migrate = || {
                let (log, _lock) = open_log(&disk, dir, OnDamage::Refuse, || {
                    assert_eq!(disk.read(&dir.join("conf"), 99).unwrap(), b"sled's");
                    Ok([(Key::HardState, disk.read(&dir.join("db"), 99).unwrap().into())].into())
                })?;
                mark(&disk, dir).map(|()| log).map_err(in_directory(dir))
            };
            disk.halt_after(step);
            let is_done = migrate().is_ok();
            assert!(is_done || step < 19, "a migration has more steps than are tried");
            disk.crash();
            assert_eq!(migrate().unwrap().get(Key::HardState).unwrap().unwrap(), "state", "step {step}");
        }
    }
}
