//! Programs that show what Semel promises, by breaking everything around it.
//!
//! `semel demo bank` runs a small bank on a cluster of its own and kills its processes at random; then it counts the money.
//! `semel demo orders` kills a service before it hears that its order was stored; then it counts the duplicates.
//! `semel demo restore` destroys the bank's cluster with its disks, and restores it from a backup.
//! This crate is a user of [`semel_client`] like any other and must never know more of a node than its addresses.
//!
//! Start with [`orders`], then [`bank`].

/// Like `eprintln!`, but does not panic if the terminal or pipe is closed.
macro_rules! progress {
    ($($format:tt)*) => {{
        use std::io::Write as _;
        let _ = writeln!(std::io::stderr(), $($format)*);
    }};
}

pub mod bank;
mod connection;
mod nodes;
pub mod orders;
mod summary;

use std::process::ExitCode;

use clap::Subcommand;

/// The subcommands of `semel demo`.
#[derive(Subcommand, Debug)]
pub enum Demonstration {
    /// Move money between accounts while processes are killed at random, then audit the balances
    Bank(bank::Arguments),
    /// One of the bank's services: `semel demo bank` starts them
    #[command(hide = true)]
    BankService(bank::ServiceArguments),
    /// Kill a service between storing an order and confirming it, and count duplicates without and with idempotency keys
    Orders(orders::Arguments),
    /// The order service: `semel demo orders` starts it
    #[command(hide = true)]
    OrdersService(orders::ServiceArguments),
    /// Destroy a running bank's cluster and all its disks, restore it from a backup, and audit the balances
    Restore(bank::RestoreArguments),
}

impl Demonstration {
    /// Runs it, with the result as a JSON object if `json`. Exit code 0: what it shows held.
    pub async fn run(self, tls: Option<&semel_client::TlsSettings>, json: bool) -> anyhow::Result<ExitCode> {
        match self {
            Self::Bank(arguments) => bank::run(&arguments, tls, json).await,
            Self::BankService(arguments) => bank::serve(&arguments, tls).await.map(|()| ExitCode::SUCCESS),
            Self::Restore(arguments) => bank::restore::run(&arguments, tls, json).await,
            Self::Orders(arguments) => orders::run(&arguments, tls, json).await,
            Self::OrdersService(arguments) => {
                orders::serve(&arguments, tls).await.map(|()| ExitCode::SUCCESS)
            }
        }
    }
}
