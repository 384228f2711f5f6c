//! `semel-transaction-coordinator`: one transaction coordinator as a process of its own.

use std::process::ExitCode;

use semel_transaction_coordinator::TransactionCoordinator;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    semel_coordinator_runtime::process::main::<TransactionCoordinator>()
}
