//! `semel-broker`: one broker as a process of its own.

mod allocator;

use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: allocator::ByLayout = allocator::ByLayout;

fn main() -> ExitCode {
    semel_broker::process::main()
}
