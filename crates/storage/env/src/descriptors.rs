//! The process's cache of file descriptors: any number of files count as open, and only the lately used ones have a descriptor.
//!
//! A file that has lost its descriptor is opened again by its path, so renames and removals are followed here. One that is removed
//! while somebody holds it keeps its descriptor, outside of the cache's reach.

use std::{
    collections::BTreeMap,
    fs::File,
    io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::{
        Arc, LazyLock, Mutex, MutexGuard, PoisonError, Weak,
        atomic::{AtomicU64, Ordering},
    },
};

use rustix::{
    io::Errno,
    process::{Resource, getrlimit},
};

use crate::{blocking, inode_pin::InodePin, real::without_access_times};

/// The cache's share of `ulimit -n`. Half of that limit is for clients' connections, and the rest for other nodes' and for
/// files that are open for a moment.
const EIGHTHS: u64 = 3;
/// Descriptors that are given up when the system has none left.
const SPARED: usize = 8;

/// Sized at its first use, which comes after a server has raised its limit.
pub(crate) static CACHE: LazyLock<Cache> = LazyLock::new(|| {
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    Cache::new(usize::try_from(limit / 8 * EIGHTHS).unwrap_or(usize::MAX))
});

/// The state of the process's cache of descriptors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DescriptorUse {
    /// Files that have a descriptor.
    pub open: usize,
    /// How many may have one, apart from those in use at this moment.
    pub budget: usize,
    /// How often a file was opened again since the start.
    pub reopened: u64,
}

impl DescriptorUse {
    /// As of now.
    #[must_use]
    pub fn now() -> Self {
        CACHE.usage()
    }
}

/// Its locks are never held across a system call, nor while a [`CachedFile`] is dropped.
#[derive(Debug)]
pub(crate) struct Cache {
    budget: usize,
    next_id: AtomicU64,
    reopened: AtomicU64,
    open: Mutex<Clock>,
    by_path: Mutex<BTreeMap<(PathBuf, u64), Weak<CachedFile>>>,
}

/// The files with a descriptor, in the order of a clock's eviction.
#[derive(Debug, Default)]
struct Clock {
    files: BTreeMap<u64, Weak<CachedFile>>,
    hand: u64,
}

/// A file that is open, with or without a descriptor.
pub(crate) struct CachedFile {
    cache: &'static Cache,
    id: u64,
    is_writable: bool,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    path: PathBuf,
    descriptor: Option<Arc<File>>,
    /// Device and inode; noted when the descriptor is first closed.
    inode: Option<(u64, u64)>,
    /// Since the clock's hand last came by.
    was_used: bool,
    /// Its path leads elsewhere, or nowhere.
    is_unlinked: bool,
    pin: Option<InodePin>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Cache {
    fn new(budget: usize) -> Self {
        Self {
            budget: budget.max(1),
            next_id: AtomicU64::new(0),
            reopened: AtomicU64::new(0),
            open: Mutex::default(),
            by_path: Mutex::default(),
        }
    }

    fn usage(&self) -> DescriptorUse {
        let (open, reopened) = (lock(&self.open).files.len(), self.reopened.load(Ordering::Relaxed));
        DescriptorUse { open, budget: self.budget, reopened }
    }

    /// Takes over a file that was just opened at `path`.
    pub(crate) fn adopt(&'static self, file: File, path: &Path, is_writable: bool) -> Arc<CachedFile> {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let state = State {
            path: path.to_owned(),
            descriptor: Some(Arc::new(file)),
            inode: None,
            was_used: true,
            is_unlinked: false,
            pin: None,
        };
        let cached = Arc::new(CachedFile { cache: self, id, is_writable, state: Mutex::new(state) });
        lock(&self.by_path).insert((path.to_owned(), id), Arc::downgrade(&cached));
        lock(&self.open).files.insert(id, Arc::downgrade(&cached));
        self.shrink_to(self.budget);
        cached
    }

    /// Runs a call that opens something; if the system has no descriptor for it, once more after some were closed.
    pub(crate) fn with_room<T>(&self, mut open: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        match open() {
            Err(cause) if matches!(Errno::from_io_error(&cause), Some(Errno::MFILE | Errno::NFILE)) => {
                self.shrink_to(self.usage().open.saturating_sub(SPARED));
                open()
            }
            opened => opened,
        }
    }

    /// Closes descriptors until `count` are left, or the hand has gone round twice.
    fn shrink_to(&self, count: usize) {
        let steps = 2 * lock(&self.open).files.len();
        for _ in 0..steps {
            let next = {
                let clock = &mut *lock(&self.open);
                let next = clock.files.range(clock.hand..).next().or_else(|| clock.files.first_key_value());
                let Some((id, file)) = next.filter(|_| clock.files.len() > count) else { return };
                clock.hand = id + 1;
                file.clone()
            };
            if let Some(file) = next.upgrade() {
                file.close_if_idle();
            }
        }
    }

    /// The files at `path` and below it, in the order in which their locks are taken.
    fn below(&self, path: &Path) -> Vec<Arc<CachedFile>> {
        let by_path = lock(&self.by_path);
        let below = by_path.range((path.to_owned(), 0)..).take_while(|((at, _), _)| at.starts_with(path));
        let mut files: Vec<_> = below.filter_map(|(_, file)| file.upgrade()).collect();
        drop(by_path);
        files.sort_unstable_by_key(|file| file.id);
        files
    }

    /// To be called before `path` is removed or replaced: whoever holds a file there can go on using it.
    pub(crate) fn unlinking(&self, path: &Path) -> io::Result<()> {
        for file in self.below(path) {
            let mut state = lock(&file.state);
            file.open(&mut state)?;
            state.is_unlinked = true;
            lock(&self.by_path).remove(&(state.path.clone(), file.id));
        }
        Ok(())
    }

    /// Renames a file or directory, and has the files in it found under their new paths.
    pub(crate) fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.unlinking(to)?;
        let files = self.below(from);
        let mut states: Vec<_> = files.iter().map(|file| lock(&file.state)).collect();
        std::fs::rename(from, to)?;
        let mut by_path = lock(&self.by_path);
        for (file, state) in files.iter().zip(&mut states) {
            let Ok(rest) = state.path.strip_prefix(from) else { continue };
            let path = if rest.as_os_str().is_empty() { to.to_owned() } else { to.join(rest) };
            by_path.remove(&(std::mem::replace(&mut state.path, path.clone()), file.id));
            by_path.insert((path, file.id), Arc::downgrade(file));
        }
        Ok(())
    }
}

impl CachedFile {
    /// Its descriptor, which stays open while it is held.
    pub(crate) fn descriptor(self: &Arc<Self>) -> io::Result<Arc<File>> {
        // Whoever holds it may be waiting for the disk.
        let mut state = self.state.try_lock().unwrap_or_else(|_| self.lock_patiently());
        state.was_used = true;
        if let Some(descriptor) = &state.descriptor {
            return Ok(descriptor.clone());
        }
        let descriptor = self.open(&mut state)?;
        drop(state);
        self.cache.shrink_to(self.cache.budget);
        Ok(descriptor)
    }

    fn lock_patiently(&self) -> MutexGuard<'_, State> {
        const TRIES: usize = 64;
        let soon = (0..TRIES).find_map(|_| {
            std::hint::spin_loop();
            self.state.try_lock().ok()
        });
        soon.unwrap_or_else(|| blocking(|| lock(&self.state)))
    }

    fn open(self: &Arc<Self>, state: &mut State) -> io::Result<Arc<File>> {
        if let Some(descriptor) = &state.descriptor {
            return Ok(descriptor.clone());
        }
        let open = || File::options().read(true).write(self.is_writable).open(&state.path);
        let file = without_access_times(blocking(|| self.cache.with_room(open))?);
        if Some(inode_of(&file)?) != state.inode {
            return Err(io::Error::other("another process has replaced the file"));
        }
        self.cache.reopened.fetch_add(1, Ordering::Relaxed);
        lock(&self.cache.open).files.insert(self.id, Arc::downgrade(self));
        Ok(state.descriptor.insert(Arc::new(file)).clone())
    }

    fn close_if_idle(&self) {
        let Ok(mut state) = self.state.try_lock() else { return };
        let state = &mut *state;
        let Some(file) = state.descriptor.as_ref().filter(|file| Arc::strong_count(file) == 1) else {
            return;
        };
        if std::mem::take(&mut state.was_used) || state.is_unlinked {
            return;
        }
        state.inode = state.inode.or_else(|| inode_of(file).ok());
        if self.is_writable && state.pin.is_none() {
            state.pin = InodePin::new(file);
        }
        if state.inode.is_some() && (!self.is_writable || state.pin.is_some()) {
            lock(&self.cache.open).files.remove(&self.id);
            state.descriptor = None;
        }
    }
}

impl Drop for CachedFile {
    fn drop(&mut self) {
        let state = self.state.get_mut().unwrap_or_else(PoisonError::into_inner);
        lock(&self.cache.by_path).remove(&(std::mem::take(&mut state.path), self.id));
        lock(&self.cache.open).files.remove(&self.id);
    }
}

impl std::fmt::Debug for CachedFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.state.fmt(f)
    }
}

fn inode_of(file: &File) -> io::Result<(u64, u64)> {
    file.metadata().map(|found| (found.dev(), found.ino()))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt as _;

    use super::*;

    /// Ten files `dir/N` that hold their number, in a cache of two.
    fn ten(root: &Path) -> (&'static Cache, Vec<Arc<CachedFile>>) {
        let cache: &'static Cache = Box::leak(Box::new(Cache::new(2)));
        std::fs::create_dir(root.join("dir")).unwrap();
        let files = (0..10).map(|number| {
            let path = root.join(format!("dir/{number}"));
            std::fs::write(&path, [number]).unwrap();
            cache.adopt(File::options().read(true).write(true).open(&path).unwrap(), &path, true)
        });
        (cache, files.collect())
    }

    fn read(files: &[Arc<CachedFile>]) -> Vec<u8> {
        let first_byte = |file: &Arc<CachedFile>| {
            let mut byte = [0];
            file.descriptor().unwrap().read_exact_at(&mut byte, 0).unwrap();
            byte[0]
        };
        files.iter().map(first_byte).collect()
    }

    #[test]
    fn more_files_than_descriptors_are_read_and_written() {
        let root = tempfile::tempdir().unwrap();
        let (cache, files) = ten(root.path());
        files[0].descriptor().unwrap().write_all_at(&[77], 0).unwrap();
        assert_eq!(read(&files), [77, 1, 2, 3, 4, 5, 6, 7, 8, 9]);
        assert!(cache.usage().open == 2 && cache.usage().reopened >= 8, "{:?}", cache.usage());
        drop(files);
        assert_eq!((cache.usage().open, lock(&cache.by_path).len()), (0, 0));
    }

    #[test]
    fn a_file_is_followed_through_renames_and_outlives_its_name() {
        let root = tempfile::tempdir().unwrap();
        let (cache, files) = ten(root.path());
        let at = |name| root.path().join(name);
        cache.rename(&at("dir/0"), &at("dir/zero")).unwrap();
        cache.rename(&at("dir/1"), &at("dir/2")).unwrap();
        cache.rename(&at("dir"), &at("moved")).unwrap();
        cache.unlinking(&at("moved/3")).unwrap();
        std::fs::remove_file(at("moved/3")).unwrap();
        for _ in 0..2 {
            assert_eq!(read(&files), [0, 1, 2, 3, 4, 5, 6, 7, 8, 9]);
        }
    }

    #[test]
    fn a_file_that_was_replaced_from_outside_is_not_read() {
        let root = tempfile::tempdir().unwrap();
        let (_, files) = ten(root.path());
        std::fs::rename(root.path().join("dir/1"), root.path().join("dir/0")).unwrap();
        assert_eq!(files[0].descriptor().unwrap_err().to_string(), "another process has replaced the file");
    }
}
