//! Reads that tell what is in the page cache from what has to come from the disk.

use std::{
    fs::File,
    io,
    os::{fd::AsRawFd as _, unix::fs::FileExt as _},
};

use crate::blocking;

/// The distance between the pages that are looked for. Pages leave memory in long runs, and each look costs a system call.
const STRIDE_MIN: u64 = 128 << 10;
const STRIDE_MAX: u64 = 512 << 10;
/// So much comes with the page before it, which the caller has read.
pub(crate) const READ_AHEAD_MIN: u64 = 16 << 10;

/// As `pread`, which is a [`blocking`] call only if it may have to wait for the disk.
pub(crate) fn read_at(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    match read_cached(file, buffer, offset) {
        Err(cause) if cause.kind() == io::ErrorKind::WouldBlock => blocking(|| file.read_at(buffer, offset)),
        // Linux 5.9 and 5.10 may report an end where there is none.
        Ok(0) | Err(_) => file.read_at(buffer, offset),
        read => read,
    }
}

/// See [`DiskFile::page_in`](crate::DiskFile::page_in); for more than [`READ_AHEAD_MIN`] bytes.
pub(crate) fn page_in(file: &File, offset: u64, len: u64) {
    let end = offset + len;
    // Some must be in the middle: both ends are often warm from the reading of headers.
    let stride = (len / 4).clamp(STRIDE_MIN, STRIDE_MAX);
    let mut probes = (offset + READ_AHEAD_MIN..end).step_by(stride as usize).chain([end - 1]);
    if probes.any(|at| is_cold(file, at)) {
        blocking(|| {
            let (mut scratch, mut at) = (vec![0; len.min(STRIDE_MAX) as usize], offset);
            while at < end
                && let Ok(read @ 1..) = file.read_at(&mut scratch, at)
            {
                at += read as u64;
            }
        });
    }
}

fn is_cold(file: &File, offset: u64) -> bool {
    read_cached(file, &mut [0], offset).is_err_and(|cause| cause.kind() == io::ErrorKind::WouldBlock)
}

/// Drops a synced file's pages from memory, so that reads go to the drive. Returns whether the system took that advice.
#[cfg(target_os = "linux")]
pub(crate) fn evict(file: &File) -> bool {
    rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed).is_ok()
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn evict(_: &File) -> bool {
    false
}

/// Errors: [`io::ErrorKind::WouldBlock`] unless the bytes are known to be in memory.
#[cfg(target_os = "linux")]
fn read_cached(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    use rustix::io::{Errno, ReadWriteFlags, preadv2};
    // To this call, that offset means the file's cursor.
    if offset == u64::MAX {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    match preadv2(file, &mut [io::IoSliceMut::new(buffer)], offset, ReadWriteFlags::NOWAIT) {
        // overlayfs, NFS and FUSE don't know the flag, and a sandbox may refuse the call.
        Err(Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL | Errno::PERM) => {
            read_resident(file, buffer, offset)
        }
        read => Ok(read?),
    }
}

#[cfg(not(target_os = "linux"))]
use read_resident as read_cached;

/// As `read_cached`, by `mincore`, which takes several system calls.
fn read_resident(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    let len = file.metadata()?.len().saturating_sub(offset).min(buffer.len() as u64) as usize;
    if len == 0 || is_resident(file, offset, len) {
        file.read_at(&mut buffer[..len], offset)
    } else {
        Err(io::ErrorKind::WouldBlock.into())
    }
}

/// Whether all pages of the range are in memory; false also if the file system maps no files.
#[expect(unsafe_code, reason = "mmap and mincore have no safe form")]
fn is_resident(file: &File, offset: u64, len: usize) -> bool {
    // SAFETY: the call only returns a number.
    let Ok(page @ 1..) = usize::try_from(unsafe { libc::sysconf(libc::_SC_PAGESIZE) }) else { return false };
    let before = (offset % page as u64) as usize;
    let Ok(start) = libc::off_t::try_from(offset - before as u64) else { return false };
    let len = before + len;
    let mut pages = vec![0_u8; len.div_ceil(page)];
    // SAFETY: the kernel chooses an address that is not in use, nothing accesses the mapping, and `pages` has a byte for each of
    // its pages.
    let is_known = unsafe {
        let address =
            libc::mmap(std::ptr::null_mut(), len, libc::PROT_NONE, libc::MAP_SHARED, file.as_raw_fd(), start);
        if address == libc::MAP_FAILED {
            return false;
        }
        let code = libc::mincore(address, len, pages.as_mut_ptr().cast());
        libc::munmap(address, len);
        code == 0
    };
    is_known && pages.iter().all(|flags| flags & 1 == 1)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::io::Write as _;

    use rustix::fs::{Advice, fadvise};

    use super::*;

    #[test]
    fn what_has_left_memory_is_read_and_paged_in() {
        const LEN: u64 = 8 << 20;
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(&vec![7; LEN as usize]).unwrap();
        file.sync_all().unwrap();
        fadvise(&file, 0, None, Advice::DontNeed).unwrap();
        let mut read = [0; 2];
        assert_eq!((read_at(&file, &mut read, 5).unwrap(), read), (2, [7; 2]));
        assert_eq!(read_at(&file, &mut read, LEN).unwrap(), 0);
        page_in(&file, LEN / 2, LEN / 2);
        assert_eq!((LEN / 2..LEN).step_by(4096).find(|at| is_cold(&file, *at)), None);
    }

    #[test]
    fn without_nowait_only_pages_known_to_be_in_memory_are_read() {
        let file = File::open("/proc/self/exe").unwrap();
        file.read_at(&mut [0], 0).unwrap();
        assert_eq!(read_resident(&file, &mut [0; 4], 1).unwrap(), 4);
        assert_eq!(read_resident(&file, &mut [0; 4], file.metadata().unwrap().len()).unwrap(), 0);
        assert!(!is_resident(&File::open("/proc/self/status").unwrap(), 0, 1));

        let hole = tempfile::tempfile().unwrap();
        hole.set_len(1 << 20).unwrap();
        assert_eq!(read_resident(&hole, &mut [0], 5000).unwrap_err().kind(), io::ErrorKind::WouldBlock);
    }
}
