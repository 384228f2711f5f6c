//! Space that a directory holds back for the writes that end a full disk.
//!
//! The reserve is a file whose blocks are allocated beyond its end, so it costs no write, and a copy of it is empty. It is given up
//! in steps, and only when a call fails for lack of space: whoever else fills the disk gets next to nothing of it.

use std::{
    cell::RefCell,
    fs::{self, File},
    io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

use crate::{Disk as _, RealDisk, blocking};

/// Each step is an extent of its own: btrfs frees no part of an extent that is still in use.
const STEP: u64 = 128 << 10;
/// A reserve takes at most one part in so many of its file system.
const SHARE: u64 = 16;

thread_local! {
    /// The reserve that this thread's calls draw on, and whether they must leave half of it.
    static COVER: RefCell<Option<(Reserve, bool)>> = const { RefCell::new(None) };
}

/// The disk space reserve of one directory of the [`RealDisk`]. Cheap to clone; all clones are one.
#[derive(Clone, Debug)]
pub struct Reserve(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    dir: PathBuf,
    /// The bytes that it has when it is complete. Held while the file changes.
    size: Mutex<u64>,
    is_short: AtomicBool,
}

impl Reserve {
    /// The name of its file.
    pub const FILE_NAME: &str = "semel-reserve";

    /// The reserve in `dir`, if there is one. Nothing is written before [`refill`](Self::refill).
    #[must_use]
    pub fn of(dir: &Path) -> Self {
        Self(Arc::new(Shared { dir: dir.to_owned(), size: Mutex::new(0), is_short: AtomicBool::new(false) }))
    }

    /// Runs `work`. A call of the [`RealDisk`] that it makes on this thread, and that finds no space, gets some of the reserve.
    pub fn cover<T>(&self, work: impl FnOnce() -> T) -> T {
        let _outer = Restore(COVER.replace(Some((self.clone(), false))));
        work()
    }

    /// As [`cover`](Self::cover), for work that frees no space: it leaves half of the reserve.
    pub fn cover_with_half<T>(&self, work: impl FnOnce() -> T) -> T {
        let _outer = Restore(COVER.replace(Some((self.clone(), true))));
        work()
    }

    /// Whether it lacks space: some was drawn since the last [`refill`](Self::refill), or that found too little.
    #[must_use]
    pub fn is_short(&self) -> bool {
        self.0.is_short.load(Ordering::Relaxed)
    }

    /// Grows it to `bytes`, or to a sixteenth of the file system if that is less. A file system without `fallocate` has no reserve.
    ///
    /// Errors: the system's. What was allocated before one stays.
    pub fn refill(&self, bytes: u64) -> io::Result<()> {
        let mut size = self.size();
        *size = bytes.min(RealDisk.space(&self.0.dir)?.total / SHARE) / STEP * STEP;
        let held = self.held();
        let grown = if held < *size { blocking(|| self.grow(held, *size)) } else { Ok(()) };
        self.0.is_short.store(grown.as_ref().is_err_and(lacks_space), Ordering::Relaxed);
        grown.or_else(|cause| if cause.kind() == io::ErrorKind::Unsupported { Ok(()) } else { Err(cause) })
    }

    /// Whether a new file of `bytes` fits into the directory. It is tried: the free space that a file system reports lags behind
    /// deletions, and says nothing of inodes and quotas.
    #[must_use]
    pub fn has_space_for(&self, bytes: u64) -> bool {
        let path = self.path().with_extension("tmp");
        let tried = blocking(|| {
            let tried = File::create(&path).and_then(|file| allocate(&file, 0, bytes));
            // One that stays is replaced by the next attempt.
            let _ = fs::remove_file(&path);
            tried
        });
        match tried {
            Ok(()) => true,
            Err(cause) if lacks_space(&cause) => false,
            Err(_) => !RealDisk.space(&self.0.dir).is_ok_and(|space| space.free < bytes),
        }
    }

    fn path(&self) -> PathBuf {
        self.0.dir.join(Self::FILE_NAME)
    }

    fn size(&self) -> MutexGuard<'_, u64> {
        self.0.size.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn held(&self) -> u64 {
        fs::metadata(self.path()).map_or(0, |found| found.blocks() * 512)
    }

    fn grow(&self, held: u64, size: u64) -> io::Result<()> {
        let file = File::options().write(true).create(true).truncate(false).open(self.path())?;
        // A sparse copy may have holes anywhere.
        let from = if held < file.metadata()?.len() { 0 } else { held / STEP };
        (from..size / STEP).try_for_each(|step| allocate(&file, step * STEP, STEP))
    }

    /// Gives up a step. `kept` is what the last step for the same call left. Returns whether there was one.
    fn draw(&self, kept: &mut u64, leaves_half: bool) -> bool {
        let (mut size, held, path) = (self.size(), self.held(), self.path());
        if *size == 0 {
            *size = held;
        }
        self.0.is_short.store(true, Ordering::Relaxed);
        let Some(below) = held.min(*kept).checked_sub(1) else {
            // It may be an inode that is lacking.
            return !leaves_half && fs::remove_file(path).is_ok();
        };
        *kept = below / STEP * STEP;
        if leaves_half && *kept < *size / 2 {
            return false;
        }
        // Twice: a call that makes the file longer frees nothing beyond its end.
        let shrink = |file: File| file.set_len(*kept).and_then(|()| file.set_len(*kept));
        File::options().write(true).open(&path).and_then(shrink).or_else(|_| fs::remove_file(path)).is_ok()
    }
}

/// Puts the cover from before back, also after a panic.
struct Restore(Option<(Reserve, bool)>);

impl Drop for Restore {
    fn drop(&mut self) {
        COVER.set(self.0.take());
    }
}

/// Makes a call, and repeats it for as long as it lacks space and the reserve that [covers](Reserve::cover) this thread has some.
pub(crate) fn with_reserve<T>(mut call: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    let mut kept = u64::MAX;
    let mut draw = || {
        let cover = COVER.with_borrow(Clone::clone);
        cover.is_some_and(|(reserve, leaves_half)| blocking(|| reserve.draw(&mut kept, leaves_half)))
    };
    loop {
        match call() {
            Err(cause) if lacks_space(&cause) && draw() => {}
            result => return result,
        }
    }
}

pub(crate) fn lacks_space(cause: &io::Error) -> bool {
    matches!(cause.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

#[cfg(target_os = "linux")]
fn allocate(file: &File, offset: u64, len: u64) -> io::Result<()> {
    match rustix::fs::fallocate(file, rustix::fs::FallocateFlags::KEEP_SIZE, offset, len) {
        Err(rustix::io::Errno::OPNOTSUPP) => Err(io::ErrorKind::Unsupported.into()),
        allocated => Ok(allocated?),
    }
}

#[cfg(not(target_os = "linux"))]
fn allocate(_: &File, _: u64, _: u64) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    /// A call that lacks space so many times.
    fn lacking(mut times: u32) -> io::Result<()> {
        with_reserve(|| {
            times = times.checked_sub(1).ok_or(io::ErrorKind::Other)?;
            Err::<(), _>(io::ErrorKind::StorageFull.into())
        })
        .or_else(|cause| if lacks_space(&cause) { Err(cause) } else { Ok(()) })
    }

    #[test]
    fn only_covered_calls_draw_and_no_more_than_they_need() {
        let folder = tempfile::tempdir().unwrap();
        let reserve = Reserve::of(folder.path());
        // The blocks that list a file's extents count too.
        let state = || (reserve.held() / STEP, reserve.is_short());
        reserve.refill(8 * STEP).unwrap();
        assert_eq!(fs::metadata(reserve.path()).unwrap().len(), 0, "a copy has nothing to copy");
        assert!(lacking(1).is_err());
        assert_eq!(state(), (8, false));

        reserve.cover(|| lacking(2)).unwrap();
        assert!(matches!(state(), (6 | 7, true)), "{:?}", state());
        assert!(lacking(1).is_err(), "the cover has ended");
        assert!(reserve.cover_with_half(|| lacking(20)).is_err());
        assert_eq!(state(), (4, true));
        assert!(reserve.cover(|| lacking(20)).is_err());
        assert!(!reserve.path().exists());

        reserve.refill(8 * STEP).unwrap();
        assert_eq!(state(), (8, false));
        assert!(reserve.has_space_for(STEP));
        assert_eq!(RealDisk.read_dir(folder.path()).unwrap().len(), 1);
    }
}
