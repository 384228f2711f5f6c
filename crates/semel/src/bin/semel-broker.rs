//! `semel-broker`: one broker as a process of its own.

#[path = "../allocator.rs"]
mod allocator;
#[path = "../arenas.rs"]
mod arenas;

use std::process::ExitCode;

/// mimalloc begins every block of this size at a page, and moves it when it grows. AMD's processors copy several times slower
/// between addresses that lie nearly alike in their pages, as a replicated batch does before and behind the header of a frame.
const LARGE_BYTES: usize = 64 << 10;

#[global_allocator]
static ALLOCATOR: allocator::ByLayout<LARGE_BYTES> = allocator::ByLayout;

fn main() -> ExitCode {
    semel_broker::process::main()
}
