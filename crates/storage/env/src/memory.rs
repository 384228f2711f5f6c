//! What the allocator of the C library and the processor's cache must be told about a server.

/// Lets the allocator keep freed memory that will be wanted again in a moment: single pieces up to `bytes`, and at most
/// as much for each thread that allocates.
///
/// Left alone, glibc gives a megabyte back to the system as soon as it is free, and the system must find, clear and map it
/// anew for the next request. Does nothing where the C library is another one.
pub fn keep_freed_memory(bytes: i32) {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    #[expect(unsafe_code, reason = "mallopt has no safe form")]
    // SAFETY: `mallopt` takes two integers, and may be called at any time.
    unsafe {
        // Both: setting one ends glibc's own adjustment of the other.
        libc::mallopt(libc::M_MMAP_THRESHOLD, bytes);
        libc::mallopt(libc::M_TRIM_THRESHOLD, bytes);
    }
    #[cfg(not(all(target_os = "linux", target_env = "gnu")))]
    let _ = bytes;
}

/// Asks the processor to bring all of `value` into its cache, and does not wait for it.
#[inline]
pub fn prefetch<T>(value: &T) {
    // SAFETY: every x86-64 has SSE, and a prefetch changes nothing that a program can see.
    #[cfg(target_arch = "x86_64")]
    #[expect(unsafe_code, reason = "the instruction has no safe form")]
    unsafe {
        use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
        const LINE: usize = 64;
        let (start, size) = (std::ptr::from_ref(value).cast::<i8>(), size_of::<T>());
        for at in (0..size).step_by(LINE).chain(size.checked_sub(1).filter(|_| size > align_of::<T>())) {
            _mm_prefetch::<_MM_HINT_T0>(start.wrapping_add(at));
        }
    }
    #[cfg(not(target_arch = "x86_64"))]
    let _ = value;
}
