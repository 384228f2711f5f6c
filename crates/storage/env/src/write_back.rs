//! Writing a file's dirty pages ahead of its sync.

use std::{fs::File, io, ops::Range};

/// See [`DiskFile::write_back`](crate::DiskFile::write_back).
#[cfg(target_os = "linux")]
#[expect(unsafe_code, reason = "sync_file_range has no safe form")]
pub(crate) fn write_back(file: &File, range: &Range<u64>, waits: bool) -> io::Result<()> {
    use std::os::fd::AsRawFd as _;

    let flags = libc::SYNC_FILE_RANGE_WRITE | if waits { libc::SYNC_FILE_RANGE_WAIT_AFTER } else { 0 };
    let (offset, len) = (range.start.cast_signed(), (range.end - range.start).cast_signed());
    // SAFETY: the descriptor is open, and the call takes no pointer.
    let succeeds = |flags| unsafe { libc::sync_file_range(file.as_raw_fd(), offset, len, flags) } == 0;
    if succeeds(flags) {
        return Ok(());
    }
    let cause = io::Error::last_os_error();
    // Without flags the call does nothing, so it fails only where a sandbox refuses it.
    if cause.raw_os_error() == Some(libc::ENOSYS) || cause.raw_os_error() == Some(libc::EPERM) && !succeeds(0)
    {
        Ok(())
    } else {
        Err(cause)
    }
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn write_back(_: &File, _: &Range<u64>, _: bool) -> io::Result<()> {
    Ok(())
}
