//! Smaller arenas for mimalloc under `ulimit -d` and `ulimit -v`. It sets a gibibyte of addresses aside at a time, and those limits
//! count them as used, so that little would be left for the system's allocator and for threads.
#![cfg(target_os = "linux")]

const ARENA_KIB: std::ffi::c_long = 32 << 10;

/// Rust's runtime allocates before `main`, and so makes the first arena.
// SAFETY: the loader calls each entry of this section once, and this one needs nothing of the runtime.
#[expect(unsafe_code, reason = "a constructor has no safe form")]
#[unsafe(link_section = ".init_array")]
#[used]
static CONSTRUCTOR: extern "C" fn() = fit_address_limits;

extern "C" fn fit_address_limits() {
    if semel_runtime::budget::memory::address_limit().is_some() {
        mimalloc::option_set(mimalloc::sys::mi_option_arena_reserve, ARENA_KIB);
    }
}
