//! Programs that show what Semel promises, by breaking everything around it.
//!
//! `semel demo bank` runs a small bank on a cluster of its own and kills its processes at random; then it counts the money.
//! This crate is a user of [`semel_client`] like any other and must never know more of a node than its addresses.
//!
//! Start with [`bank`].

pub mod bank;

use std::process::ExitCode;

use clap::Subcommand;

/// The demonstrations.
#[derive(Subcommand, Debug)]
pub enum Command {
    /// Move money between accounts while every process is killed at random, and check the books
    Bank(bank::Arguments),
    /// One of the bank's services: `semel demo bank` starts them
    #[command(hide = true)]
    BankService(bank::ServiceArguments),
}

/// Runs a demonstration. Exit code 0: what it shows held.
pub async fn run(command: Command, tls: Option<&semel_client::TlsSettings>) -> anyhow::Result<ExitCode> {
    run_with_output(command, tls, false).await
}

/// [`run`], with the result as a JSON object if `json`.
pub async fn run_with_output(
    command: Command,
    tls: Option<&semel_client::TlsSettings>,
    json: bool,
) -> anyhow::Result<ExitCode> {
    match command {
        Command::Bank(arguments) => bank::run(&arguments, tls, json).await,
        Command::BankService(arguments) => {
            bank::serve(&arguments, tls).await?;
            Ok(ExitCode::SUCCESS)
        }
    }
}
