//! The file system of the operating system.

use std::{
    fs::{self, File},
    io::{self, IoSlice},
    ops::Range,
    os::{
        fd::{AsFd, BorrowedFd},
        unix::fs::FileExt as _,
    },
    path::Path,
    sync::{Arc, OnceLock},
    time::{Duration, UNIX_EPOCH},
};

use rustix::io::Errno;
use semel_model::Timestamp;

use crate::{
    blocking,
    clock::timestamp,
    descriptors::{CACHE, CachedFile},
    disk::{DirEntry, Disk, DiskFile, Open, Space},
    page_cache,
    reserve::{lacks_space, with_reserve},
    write_back::write_back,
};

/// The file system of the operating system.
#[derive(Clone, Copy, Debug, Default)]
pub struct RealDisk;

/// A file of the operating system.
#[derive(Debug)]
pub struct RealFile(Handle);

#[derive(Debug)]
enum Handle {
    Own(Arc<File>),
    /// With the descriptor that [`DiskFile::as_fd`] has lent.
    Cached(Arc<CachedFile>, OnceLock<Arc<File>>),
}

/// Threads of [`Disk::sync_files`]: a file system merges the syncs that several files ask for at once.
const SYNC_THREADS: usize = 16;
/// The size of a file system that states none, such as ramfs or a tmpfs without a limit.
const UNLIMITED_BYTES: u64 = 1 << 50;

impl RealFile {
    fn file(&self) -> io::Result<Arc<File>> {
        match &self.0 {
            Handle::Own(file) => Ok(file.clone()),
            Handle::Cached(cached, _) => cached.descriptor(),
        }
    }
}

/// An advisory lock (`flock`) on a file, given back when it is dropped.
#[derive(Debug)]
pub struct RealLock(#[expect(dead_code, reason = "the lock lasts as long as the open file")] File);

fn retry<T>(mut call: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match call() {
            Err(cause) if cause.kind() == io::ErrorKind::Interrupted => {}
            result => return result,
        }
    }
}

/// No file is opened without blocking: `EAGAIN` comes from btrfs, when it cannot reserve space.
fn write_error(errno: Errno) -> io::Error {
    if errno == Errno::AGAIN { Errno::NOSPC.into() } else { errno.into() }
}

fn open(path: &Path, how: Open) -> io::Result<File> {
    let mut options = File::options();
    options.read(true);
    match how {
        Open::Read => {}
        Open::Write => {
            options.write(true);
        }
        Open::Create => {
            options.write(true).create(true).truncate(false);
        }
        Open::CreateNew => {
            options.write(true).create_new(true);
        }
        Open::Truncate => {
            options.write(true).create(true).truncate(true);
        }
    }
    blocking(|| with_reserve(|| CACHE.with_room(|| options.open(path))))
}

/// Each read behind an append would write the inode's time of access, also under `relatime`. Only a file's owner may turn that off.
pub(crate) fn without_access_times(file: File) -> File {
    #[cfg(target_os = "linux")]
    let _ = rustix::fs::fcntl_setfl(&file, rustix::fs::OFlags::NOATIME);
    file
}

impl DiskFile for RealFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let file = self.file()?;
        retry(|| page_cache::read_at(&file, buffer, offset))
    }

    fn page_in(&self, offset: u64, len: u64) {
        if len > page_cache::READ_AHEAD_MIN
            && let Ok(file) = self.file()
        {
            page_cache::page_in(&file, offset, len);
        }
    }

    /// Straight into new memory: filling a megabyte with zeros first would cost more than the call.
    fn read_vec_at(&self, len: usize, offset: u64) -> io::Result<Vec<u8>> {
        let (file, mut bytes) = (self.file()?, Vec::with_capacity(len));
        while bytes.len() < len {
            let at = offset + bytes.len() as u64;
            match rustix::io::pread(&file, rustix::buffer::spare_capacity(&mut bytes), at) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(_) | Err(Errno::INTR) => {}
                Err(cause) => return Err(cause.into()),
            }
        }
        // The allocator may have given more than was asked for.
        bytes.truncate(len);
        Ok(bytes)
    }

    fn write_all_vectored_at(&self, parts: &mut [IoSlice<'_>], mut offset: u64) -> io::Result<()> {
        // Drop leading empty parts, so that 0 written bytes can only mean a disk that takes no more.
        let (file, mut parts) = (self.file()?, parts);
        IoSlice::advance_slices(&mut parts, 0);
        while !parts.is_empty() {
            match with_reserve(|| retry(|| rustix::io::pwritev(&file, parts, offset).map_err(write_error)))? {
                0 => return Err(io::ErrorKind::WriteZero.into()),
                written => {
                    offset += written as u64;
                    IoSlice::advance_slices(&mut parts, written);
                }
            }
        }
        Ok(())
    }

    fn write_again_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let file = self.file()?;
        match file.write_all_at(bytes, offset) {
            Err(cause) if lacks_space(&cause) => {}
            written => return written,
        }
        // The page cache proves nothing: it keeps pages whose write-back has failed.
        self.sync_data()?;
        let is_stored = page_cache::evict(&file)
            && self.read_vec_at(bytes.len(), offset).is_ok_and(|found| found == bytes);
        if is_stored { Ok(()) } else { self.write_all_at(bytes, offset) }
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        blocking(|| with_reserve(|| self.file()?.set_len(len)))
    }

    // Elsewhere `fallocate` also changes the length, so the hint is not taken.
    #[cfg(target_os = "linux")]
    fn reserve(&self, offset: u64, len: u64) -> io::Result<bool> {
        /// ext4, XFS and tmpfs, as `statfs(2)` numbers them.
        const WRITE_IN_PLACE: [rustix::fs::FsWord; 3] = [0xef53, 0x5846_5342, 0x0102_1994];
        let file = self.file()?;
        rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::KEEP_SIZE, offset, len)?;
        Ok(WRITE_IN_PLACE.contains(&rustix::fs::fstatfs(&file)?.f_type))
    }

    #[cfg(target_os = "linux")]
    fn set_direct(&self, is_direct: bool) -> io::Result<()> {
        let file = self.file()?;
        let mut flags = rustix::fs::fcntl_getfl(&file)?;
        flags.set(rustix::fs::OFlags::DIRECT, is_direct);
        Ok(rustix::fs::fcntl_setfl(&file, flags)?)
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.file()?.metadata()?.len())
    }

    // On macOS the standard library makes both syncs `F_FULLFSYNC`; `fsync` there leaves the bytes in the drive's cache.
    fn sync_data(&self) -> io::Result<()> {
        blocking(|| self.file()?.sync_data())
    }

    fn sync_all(&self) -> io::Result<()> {
        blocking(|| self.file()?.sync_all())
    }

    fn write_back(&self, range: Range<u64>, waits: bool) -> io::Result<()> {
        let file = self.file()?;
        blocking(|| retry(|| write_back(&file, &range, waits)))
    }

    fn modified(&self) -> io::Result<Timestamp> {
        Ok(timestamp(self.file()?.metadata()?.modified()?))
    }

    fn set_modified(&self, time: Timestamp) -> io::Result<()> {
        let since = Duration::from_millis(u64::try_from(time.get()).unwrap_or(0));
        self.file()?.set_modified(UNIX_EPOCH.checked_add(since).unwrap_or(UNIX_EPOCH))
    }

    fn as_fd(&self) -> Option<BorrowedFd<'_>> {
        match &self.0 {
            Handle::Own(file) => Some(file.as_fd()),
            Handle::Cached(cached, lent) => {
                let file = cached.descriptor().ok()?;
                Some(lent.get_or_init(|| file).as_fd())
            }
        }
    }

    fn descriptor(&self) -> Option<Arc<File>> {
        self.file().ok()
    }
}

impl Disk for RealDisk {
    type File = RealFile;
    type Lock = RealLock;

    fn open(&self, path: &Path, how: Open) -> io::Result<RealFile> {
        open(path, how).map(|file| RealFile(Handle::Own(Arc::new(file))))
    }

    fn open_cached(&self, path: &Path, how: Open) -> io::Result<RealFile> {
        let cached = CACHE.adopt(without_access_times(open(path, how)?), path, how != Open::Read);
        Ok(RealFile(Handle::Cached(cached, OnceLock::new())))
    }

    fn sync_files(&self, files: &[RealFile]) -> io::Result<()> {
        let sync = |share: &[RealFile]| share.iter().try_for_each(DiskFile::sync_data);
        std::thread::scope(|scope| {
            let shares = files.chunks(files.len().div_ceil(SYNC_THREADS).max(1));
            let threads: Vec<_> = shares
                .map(|share| std::thread::Builder::new().spawn_scoped(scope, move || sync(share)))
                .collect();
            threads
                .into_iter()
                .try_for_each(|thread| thread?.join().map_err(|_| io::Error::other("a sync has panicked"))?)
        })
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        blocking(|| with_reserve(|| fs::create_dir_all(path)))
    }

    fn read_dir(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        let mut entries = Vec::new();
        for entry in CACHE.with_room(|| fs::read_dir(path))? {
            let entry = entry?;
            if let Ok(name) = entry.file_name().into_string() {
                // A log directory may be a link to another volume: what counts is what it leads to.
                let kind = entry.file_type()?;
                let is_dir = kind.is_dir() || (kind.is_symlink() && entry.path().is_dir());
                entries.push(DirEntry { name, is_dir });
            }
        }
        entries.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        Ok(entries)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        CACHE.unlinking(path)?;
        blocking(|| with_reserve(|| fs::remove_file(path)))
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        CACHE.unlinking(path)?;
        blocking(|| with_reserve(|| CACHE.with_room(|| fs::remove_dir_all(path))))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        blocking(|| with_reserve(|| CACHE.rename(from, to)))
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        blocking(|| open(path, Open::Read)?.sync_all())
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        let found = rustix::fs::statvfs(path)?;
        if found.f_blocks == 0 {
            return Ok(Space { total: UNLIMITED_BYTES, free: UNLIMITED_BYTES });
        }
        let used = found.f_blocks.saturating_sub(found.f_bfree);
        Ok(Space {
            total: used.saturating_add(found.f_bavail).saturating_mul(found.f_frsize),
            free: found.f_bavail.saturating_mul(found.f_frsize),
        })
    }

    fn try_lock(&self, path: &Path) -> io::Result<Option<RealLock>> {
        let file =
            with_reserve(|| File::options().read(true).write(true).create(true).truncate(false).open(path))?;
        match file.try_lock() {
            Ok(()) => Ok(Some(RealLock(file))),
            Err(fs::TryLockError::WouldBlock) => Ok(None),
            Err(fs::TryLockError::Error(cause)) => Err(cause),
        }
    }

    fn file_len(&self, path: &Path) -> io::Result<u64> {
        Ok(fs::metadata(path)?.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn vectored_writes_land_one_after_the_other() {
        let folder = tempfile::tempdir().unwrap();
        let file = RealDisk.open(&folder.path().join("f"), Open::CreateNew).unwrap();
        file.write_all_vectored_at(&mut [IoSlice::new(b""), IoSlice::new(b"ab"), IoSlice::new(b"cde")], 3)
            .unwrap();
        assert_eq!(file.len().unwrap(), 8);
        let mut read = [9; 8];
        file.read_exact_at(&mut read, 0).unwrap();
        assert_eq!(&read, b"\0\0\0abcde");
        assert_eq!(file.read_vec_at(3, 4).unwrap(), b"bcd");
        assert_eq!(file.read_vec_at(5, 4).unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
        assert_eq!(file.read_vec_at(0, 4).unwrap(), b"");
        assert_eq!(file.read_at(&mut read, 8).unwrap(), 0);
        assert_eq!(file.read_exact_at(&mut read, 1).unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
        file.set_modified(Timestamp(1_234_000)).unwrap();
        assert_eq!(file.modified().unwrap(), Timestamp(1_234_000));
        assert!(file.as_fd().is_some());
    }

    #[test]
    fn atomic_writes_replace_and_leave_nothing_behind() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("checkpoint");
        RealDisk.write_atomic(&path, b"one").unwrap();
        RealDisk.write_atomic(&path, b"two!").unwrap();
        assert_eq!(RealDisk.read(&path, 4).unwrap(), b"two!");
        assert_eq!(RealDisk.read(&path, 3).unwrap_err().kind(), io::ErrorKind::InvalidData);
        let names = RealDisk.read_dir(folder.path()).unwrap();
        assert_eq!(names, [DirEntry { name: "checkpoint".into(), is_dir: false }]);
    }

    #[test]
    fn the_free_share_of_a_disk_is_that_of_df() {
        let folder = tempfile::tempdir().unwrap();
        let df = std::process::Command::new("df").arg("--output=pcent").arg(folder.path()).output().unwrap();
        let used: String = String::from_utf8(df.stdout).unwrap().matches(char::is_numeric).collect();
        let Space { total, free } = RealDisk.space(folder.path()).unwrap();
        // `df` rounds, and other tests write meanwhile.
        assert!(
            (100 - free * 100 / total).abs_diff(used.parse().unwrap()) <= 2,
            "{free} of {total}, {used} %"
        );
    }

    #[test]
    fn a_lock_is_held_until_it_is_dropped() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(".lock");
        let held = RealDisk.try_lock(&path).unwrap();
        assert!(held.is_some());
        assert!(RealDisk.try_lock(&path).unwrap().is_none());
        drop(held);
        assert!(RealDisk.try_lock(&path).unwrap().is_some());
    }
}
