//! `semel man`: the man pages of all six programs, from the declarations of their command lines.

use std::path::PathBuf;

use anyhow::Context as _;
use semel_coordinators::{
    group::GroupCoordinator, runtime::process as coordinator, transaction::TransactionCoordinator,
};
use semel_env::{Disk as _, RealDisk};

#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:\n  semel man /usr/local/share/man/man1")]
pub(crate) struct Arguments {
    /// The directory for the pages; it is created if necessary
    #[arg(value_name = "DIR")]
    dir: PathBuf,
}

/// Writes one page for each service, and one for each command of `semel`.
pub(crate) fn write(Arguments { dir }: &Arguments, semel: clap::Command) -> anyhow::Result<()> {
    RealDisk.create_dir_all(dir).with_context(|| format!("cannot create the directory {}", dir.display()))?;
    let programs = [
        semel,
        semel_broker::process::command(),
        semel_controller::process::command(),
        coordinator::command::<GroupCoordinator>(),
        coordinator::command::<TransactionCoordinator>(),
        semel_registry::process::command(),
    ];
    programs
        .into_iter()
        .try_for_each(|program| clap_mangen::generate_to(program, dir))
        .with_context(|| format!("cannot write man pages into {}", dir.display()))
}
