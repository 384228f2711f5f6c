//! `semel-group-coordinator`: one group coordinator as a process of its own.

#[path = "../arenas.rs"]
mod arenas;

use std::process::ExitCode;

use semel_coordinators::group::GroupCoordinator;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    semel_coordinators::runtime::process::main::<GroupCoordinator>()
}
