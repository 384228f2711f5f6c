//! The allocator of programs with a broker: the system's for the buffers that batches are copied through, and mimalloc for all else.

use std::alloc::{GlobalAlloc, Layout, System};

use mimalloc::MiMalloc;

/// Chooses the allocator by a block's layout: buffers of `LARGE_BYTES` or more are the system's.
pub(crate) struct ByLayout<const LARGE_BYTES: usize>;

impl<const LARGE_BYTES: usize> ByLayout<LARGE_BYTES> {
    /// Only blocks of bytes: with the tables of idempotency keys among them, the system's allocator holds twice the memory.
    const fn is_buffer(layout: Layout) -> bool {
        layout.size() >= LARGE_BYTES && layout.align() == 1
    }
}

// SAFETY: callers name a block's layout whenever they hand it back, so it returns to the allocator that it came from.
#[expect(unsafe_code, reason = "an allocator has no safe form")]
unsafe impl<const LARGE_BYTES: usize> GlobalAlloc for ByLayout<LARGE_BYTES> {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's promises are passed on, here and below.
        unsafe { if Self::is_buffer(layout) { System.alloc(layout) } else { MiMalloc.alloc(layout) } }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: as above.
        unsafe {
            if Self::is_buffer(layout) { System.alloc_zeroed(layout) } else { MiMalloc.alloc_zeroed(layout) }
        }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: as above.
        unsafe {
            if Self::is_buffer(layout) {
                System.dealloc(block, layout)
            } else {
                MiMalloc.dealloc(block, layout)
            }
        }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: the caller promises that `size` is valid with this alignment. A new block can't overlap the old one, which stays
        // if there is no new one.
        unsafe {
            let resized = Layout::from_size_align_unchecked(size, layout.align());
            match (Self::is_buffer(layout), Self::is_buffer(resized)) {
                (false, false) => MiMalloc.realloc(block, layout, size),
                (true, true) => System.realloc(block, layout, size),
                _ => {
                    let moved = self.alloc(resized);
                    if !moved.is_null() {
                        moved.copy_from_nonoverlapping(block, layout.size().min(size));
                        self.dealloc(block, layout);
                    }
                    moved
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::LARGE_BYTES;

    #[test]
    fn a_block_keeps_its_bytes_when_it_grows_and_shrinks_across_the_bound() {
        let sizes = [1, LARGE_BYTES - 1, LARGE_BYTES, 2 * LARGE_BYTES, LARGE_BYTES - 1, LARGE_BYTES + 1, 7];
        let bytes = (0..251).collect::<Vec<u8>>().repeat(LARGE_BYTES / 125);
        let mut block = Vec::new();
        for size in sizes {
            block.truncate(size);
            block.reserve_exact(size - block.len());
            block.extend_from_slice(&bytes[block.len()..size]);
            block.shrink_to_fit();
            assert!(block == bytes[..size], "{size} bytes");
            assert!(vec![0_u8; size] == [0].repeat(size), "{size} zeroed bytes");
        }
    }
}
