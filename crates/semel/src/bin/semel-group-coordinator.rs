//! `semel-group-coordinator`: one group coordinator as a process of its own.

use std::process::ExitCode;

use semel_group_coordinator::GroupCoordinator;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    semel_coordinator_runtime::process::main::<GroupCoordinator>()
}
