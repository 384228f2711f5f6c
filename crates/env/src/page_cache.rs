//! Reads that tell what is in the page cache from what has to come from the disk.

use std::{fs::File, io, os::unix::fs::FileExt as _};

use crate::blocking;

/// The distance between the pages that are looked for. Pages leave memory in long runs, and each look costs a system call.
const STRIDE_MIN: u64 = 128 << 10;
const STRIDE_MAX: u64 = 512 << 10;
/// So much comes with the page before it, which the caller has read.
pub(crate) const READ_AHEAD_MIN: u64 = 16 << 10;

/// As `pread`, which is a [`blocking`] call only if the first byte is not in memory.
pub(crate) fn read_at(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    match read_cached(file, buffer, offset) {
        Err(cause) if cause.kind() == io::ErrorKind::WouldBlock => blocking(|| file.read_at(buffer, offset)),
        // Not every file system can tell, and Linux 5.9 and 5.10 may report an end where there is none.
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

#[cfg(target_os = "linux")]
fn read_cached(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    use rustix::io::{ReadWriteFlags, preadv2};
    // To this call, that offset means the file's cursor.
    if offset == u64::MAX {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    Ok(preadv2(file, &mut [io::IoSliceMut::new(buffer)], offset, ReadWriteFlags::NOWAIT)?)
}

#[cfg(not(target_os = "linux"))]
fn read_cached(_: &File, _: &mut [u8], _: u64) -> io::Result<usize> {
    Err(io::ErrorKind::Unsupported.into())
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
}
