//! The `semel` binary: the command line over gRPC, and `semel dev`, every role in one process.

mod dev;

use std::{io::Write as _, process::ExitCode};

use clap::{Parser, Subcommand};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Semel: an exactly-once event log.
#[derive(Parser, Debug)]
#[command(name = "semel", version)]
struct Cli {
    #[command(flatten)]
    global: semel_cli::Global,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Run a whole node in this process: controller and broker, for development
    Dev(dev::Arguments),
    /// See what Semel promises, with everything around it breaking
    #[command(subcommand)]
    Demo(semel_demo::Command),
    /// Adopt the log directories of a stopped Apache Kafka, or rebuild topics from Semel's when all controllers are gone
    Import(semel_import::Arguments),
    #[command(flatten)]
    Client(semel_cli::Command),
}

fn main() -> ExitCode {
    let Cli { global, command } = Cli::parse();
    let ran = match command {
        Command::Dev(arguments) => dev::run(&arguments, global.tls().as_ref()).map(|()| ExitCode::SUCCESS),
        Command::Demo(command) => demo(command, &global),
        Command::Import(arguments) => import(&arguments, &global),
        Command::Client(command) => client(command, global),
    };
    ran.unwrap_or_else(|error| {
        eprintln!("semel: {error:#}");
        ExitCode::FAILURE
    })
}

fn client(command: semel_cli::Command, global: semel_cli::Global) -> anyhow::Result<ExitCode> {
    let runtime = semel_service::runtime::build(None, "semel")?;
    let code = runtime.block_on(semel_cli::run(command, global));
    // A reader of standard input can't be interrupted; the process must not wait for it.
    runtime.shutdown_background();
    Ok(code)
}

fn import(arguments: &semel_import::Arguments, global: &semel_cli::Global) -> anyhow::Result<ExitCode> {
    // A reader that has gone is no reason to stop half way.
    let mut print = |text: &str| drop(std::io::stdout().write_all(text.as_bytes()));
    semel_import::run(arguments, global.output == semel_cli::Output::Json, &mut print)
        .map(|()| ExitCode::SUCCESS)
}

fn demo(command: semel_demo::Command, global: &semel_cli::Global) -> anyhow::Result<ExitCode> {
    let runtime = semel_service::runtime::build(None, "semel-demo")?;
    let code = runtime.block_on(semel_demo::run(command, global.tls().as_ref()));
    runtime.shutdown_background();
    code
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    #[test]
    fn the_command_line_is_consistent() {
        super::Cli::command().debug_assert();
    }
}
