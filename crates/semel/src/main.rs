//! The `semel` binary: the command line over gRPC, and `semel dev`, every role in one process.

mod allocator;
mod arenas;
mod console;
mod dev;
mod man;

use std::{io::Write as _, process::ExitCode};

use clap::{Parser, Subcommand};
use semel_runtime::signals::ProgramKind;

/// The system takes a block of this size back when it is freed. mimalloc keeps it for a while, so that batches which decompress to
/// the limit one after the other would add up.
const LARGE_BYTES: usize = 32 << 20;

#[global_allocator]
static ALLOCATOR: allocator::ByLayout<LARGE_BYTES> = allocator::ByLayout;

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
    /// Run a controller, a broker and both coordinators in this process, for development
    Dev(dev::Arguments),
    /// Serve the web console for a cluster
    Console(semel_console::Arguments),
    /// Demonstrate exactly-once processing while processes are killed
    #[command(subcommand, arg = semel_cli::shadowed_node_secret_file())]
    Demo(semel_demo::Demonstration),
    /// Write the certificates and configuration files of a secure cluster, add a host, and renew certificates
    Setup(semel_offline::setup::Arguments),
    /// Import the log directories of a stopped Apache Kafka cluster, or rebuild metadata from Semel's logs after losing all
    /// controllers
    Import {
        #[command(flatten)]
        arguments: semel_offline::import::Arguments,
        #[command(flatten)]
        yes: semel_cli::Yes,
    },
    /// List, verify and restore the backups in an object store
    #[command(subcommand)]
    Backup(semel_offline::restore::Command),
    /// Read a partition's files without a broker
    #[command(subcommand)]
    Log(LogCommand),
    #[command(flatten)]
    Client(semel_cli::Command),
    /// Write the man pages of Semel's programs into a directory
    Man(man::Arguments),
}

#[derive(Subcommand, Debug)]
enum LogCommand {
    /// Print the records in a partition's directory, such as those that an unclean election has set aside
    Read(semel_offline::import::read::Arguments),
}

/// `semel dev` alone. Declaring every other command would take a tenth of a node's start.
#[derive(Parser, Debug)]
struct DevCli {
    #[command(flatten)]
    global: semel_cli::Global,
    #[command(subcommand)]
    command: DevCommand,
}

#[derive(Subcommand, Debug)]
enum DevCommand {
    Dev(dev::Arguments),
}

/// Help and errors always come from the full declaration.
fn parse() -> Result<(Cli, semel_cli::Invocation), clap::Error> {
    if std::env::args_os().nth(1).is_some_and(|word| word == "dev")
        && let Ok((DevCli { global, command: DevCommand::Dev(arguments) }, invocation)) =
            semel_cli::parse(std::env::args_os())
    {
        return Ok((Cli { global, command: Command::Dev(arguments) }, invocation));
    }
    semel_cli::parse(std::env::args_os())
}

fn main() -> ExitCode {
    let (Cli { global, command }, invocation) = parse().unwrap_or_else(|error| error.exit());
    run(command, global, invocation).unwrap_or_else(|error| {
        let _ = writeln!(std::io::stderr(), "semel: {error:#}");
        ExitCode::FAILURE
    })
}

fn run(
    command: Command,
    global: semel_cli::Global,
    invocation: semel_cli::Invocation,
) -> anyhow::Result<ExitCode> {
    semel_runtime::signals::install(match command {
        Command::Dev(_) | Command::Console(_) => ProgramKind::daemon_unless_interactive(),
        _ => ProgramKind::Foreground,
    })?;
    if matches!(command, Command::Dev(_) | Command::Demo(_) | Command::Import { .. } | Command::Backup(_)) {
        semel_env::create_private_files();
    }
    match command {
        Command::Client(command) => client(command, global, invocation),
        Command::Console(arguments) => console::run(arguments, global).map(|()| ExitCode::SUCCESS),
        Command::Backup(command) if command.needs_cluster() => backup(&command, global),
        // A profile says how to reach a cluster, and must never change a node that is started here.
        _ if global.given.profile || global.given.connect_wait => Err(anyhow::anyhow!(
            "--profile and --connect-wait apply only to commands that connect to a cluster"
        )),
        _ if global.has_login_flag() => {
            Err(anyhow::anyhow!("login flags apply only to commands that connect to a cluster"))
        }
        Command::Dev(arguments) => dev::run(&arguments, global.tls().as_ref()).map(|()| ExitCode::SUCCESS),
        Command::Setup(arguments) => {
            let text = semel_offline::setup::run(&arguments, global.output == semel_cli::Output::Json)?;
            drop(std::io::stdout().write_all(text.as_bytes()));
            Ok(ExitCode::SUCCESS)
        }
        Command::Demo(command) => demo(command, &global),
        Command::Import { arguments, yes } => import(&arguments, &global, yes),
        Command::Backup(command) => backup(&command, global),
        Command::Log(LogCommand::Read(arguments)) => read_log(&arguments, &global),
        Command::Man(arguments) => {
            man::write(&arguments, invocation.declaration()).map(|()| ExitCode::SUCCESS)
        }
    }
}

fn client(
    command: semel_cli::Command,
    global: semel_cli::Global,
    invocation: semel_cli::Invocation,
) -> anyhow::Result<ExitCode> {
    let runtime = semel_runtime::build(None, "semel")?;
    let code = runtime.block_on(semel_cli::run(command, global, invocation));
    // A reader of standard input can't be interrupted; the process must not wait for it.
    runtime.shutdown_background();
    Ok(code)
}

fn import(
    arguments: &semel_offline::import::Arguments,
    global: &semel_cli::Global,
    yes: semel_cli::Yes,
) -> anyhow::Result<ExitCode> {
    if arguments.converts_in_place() {
        let action = "convert the log directories in place, after which Kafka no longer runs on them";
        semel_cli::ask(action, yes).map_err(anyhow::Error::from_boxed)?;
    }
    // A reader that has gone is no reason to stop half way.
    let mut print = |text: &str| drop(std::io::stdout().write_all(text.as_bytes()));
    semel_offline::import::run(arguments, global.output == semel_cli::Output::Json, &mut print)
        .map(|()| ExitCode::SUCCESS)
}

fn backup(command: &semel_offline::restore::Command, global: semel_cli::Global) -> anyhow::Result<ExitCode> {
    let json = global.output == semel_cli::Output::Json;
    let runtime = command.needs_cluster().then(|| semel_runtime::build(None, "semel")).transpose()?;
    let cluster = runtime.as_ref().map(|runtime| {
        runtime.block_on(semel_cli::connect(global)).map(|cluster| (runtime.handle().clone(), cluster))
    });
    let terminal = semel_offline::restore::Terminal {
        json,
        print: &|text| drop(std::io::stdout().write_all(text.as_bytes())),
        parse_time: semel_cli::parse_time,
        cluster: cluster.transpose().map_err(anyhow::Error::msg)?,
    };
    let result = semel_offline::restore::run(command, &terminal);
    runtime.into_iter().for_each(tokio::runtime::Runtime::shutdown_background);
    result.map(|()| ExitCode::SUCCESS)
}

fn read_log(
    arguments: &semel_offline::import::read::Arguments,
    global: &semel_cli::Global,
) -> anyhow::Result<ExitCode> {
    let mut out = std::io::BufWriter::new(std::io::stdout().lock());
    let mut note = |line| drop(writeln!(std::io::stderr(), "{line}"));
    let is_broken_pipe = |error: &std::io::Error| error.kind() == std::io::ErrorKind::BrokenPipe;
    match semel_offline::import::read::run(
        arguments,
        global.output == semel_cli::Output::Json,
        &mut out,
        &mut note,
    ) {
        // Whoever read the output has seen enough.
        Err(error) if !error.downcast_ref().is_some_and(is_broken_pipe) => Err(error),
        _ => Ok(ExitCode::SUCCESS),
    }
}

fn demo(command: semel_demo::Demonstration, global: &semel_cli::Global) -> anyhow::Result<ExitCode> {
    let runtime = semel_runtime::build(None, "semel-demo")?;
    let code = runtime.block_on(command.run(global.tls().as_ref(), global.output == semel_cli::Output::Json));
    runtime.shutdown_background();
    code
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory as _, Subcommand as _};

    #[test]
    fn the_command_line_is_consistent() {
        semel_cli::refine(super::Cli::command()).debug_assert();
    }

    /// The library tests the examples of its own commands.
    #[test]
    fn the_commands_of_the_binary_have_examples_that_parse() {
        let root = semel_cli::refine(super::Cli::command());
        let mut commands: Vec<_> = root
            .get_subcommands()
            .filter(|one| !semel_cli::Command::has_subcommand(one.get_name()))
            .collect();
        while let Some(command) = commands.pop() {
            commands.extend(command.get_subcommands().filter(|inner| !inner.is_hide_set()));
            if !command.has_subcommands() {
                let help = command
                    .get_after_help()
                    .unwrap_or_else(|| panic!("{command} has no example"))
                    .to_string();
                for example in help.lines().skip(1) {
                    semel_cli::parse::<super::Cli>(example.split_whitespace()).expect(example);
                }
            }
        }
    }
}
