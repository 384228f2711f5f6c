//! Released items that the product no longer uses.

use std::{pin::Pin, process::ExitCode};

use crate::{AnyCommand, Command, Global, Options, run_any};

/// Does what `command` says with the process's own standard streams.
///
/// Returns 0, or 1 after the reason was printed to standard error.
pub fn run(command: Command, global: Global) -> Pin<Box<dyn Future<Output = ExitCode>>> {
    run_with_options(command, global, Options::default())
}

/// [`run`] with the options that [`parse`](crate::parse) found: a profile, `--dry-run`, and questions at a terminal.
pub fn run_with_options(
    command: Command,
    global: Global,
    options: Options,
) -> Pin<Box<dyn Future<Output = ExitCode>>> {
    run_any(AnyCommand::Released(Box::new(command)), global, options)
}
