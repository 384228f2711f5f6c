//! `semel-registry`: one instance of the schema registry as a process of its own.

#[path = "../arenas.rs"]
mod arenas;

use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    semel_registry::process::main()
}
