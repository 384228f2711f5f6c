//! Keeping a file's inode in the kernel's memory without a descriptor.

use std::{
    fs::File,
    os::fd::AsRawFd as _,
    sync::atomic::{AtomicUsize, Ordering},
};

/// Half of Linux's usual `vm.max_map_count`: the allocator and the threads need mappings too.
const PINS_MAX: usize = 32_000;

static PINS: AtomicUsize = AtomicUsize::new(0);

/// A mapping of a file that can be neither read nor written.
///
/// Linux notes a failed write-back in the inode and reports it to the next sync, by whichever descriptor. But it may drop an inode
/// that nobody has open, and the error with it: a sync would then vouch for pages that were lost.
#[derive(Debug)]
pub(crate) struct InodePin {
    address: usize,
}

impl InodePin {
    /// `None` if there are too many, or the file system maps no files.
    pub(crate) fn new(file: &File) -> Option<Self> {
        if PINS.load(Ordering::Relaxed) >= PINS_MAX {
            return None;
        }
        // SAFETY: the kernel chooses an address that is not in use, and nothing ever accesses it.
        #[expect(unsafe_code, reason = "mmap has no safe form")]
        let address = unsafe {
            libc::mmap(std::ptr::null_mut(), 1, libc::PROT_NONE, libc::MAP_PRIVATE, file.as_raw_fd(), 0)
        };
        (address != libc::MAP_FAILED).then(|| {
            PINS.fetch_add(1, Ordering::Relaxed);
            Self { address: address.addr() }
        })
    }
}

impl Drop for InodePin {
    fn drop(&mut self) {
        // SAFETY: this is the mapping that `new` made, and there is no reference into it.
        #[expect(unsafe_code, reason = "munmap has no safe form")]
        unsafe {
            libc::munmap(std::ptr::without_provenance_mut(self.address), 1);
        }
        PINS.fetch_sub(1, Ordering::Relaxed);
    }
}
