//! `semel completion`: scripts for shells.

use clap::Args;
use clap_complete::Shell;
use serde_json::json;

use crate::{
    failure::Failure,
    global::{Global, Output},
    output::Io,
};

/// The arguments of `completion`.
#[derive(Args, Debug)]
pub struct CompletionArgs {
    /// The shell
    shell: Shell,
}

pub(crate) fn run(
    args: &CompletionArgs,
    mut command: clap::Command,
    global: &Global,
    io: &mut Io,
) -> Result<(), Failure> {
    // Into memory, because the generator panics when a write fails.
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut command, "semel", &mut script);
    match global.output {
        Output::Text => io.write(&script),
        Output::Json => {
            io.json(&json!({"shell": args.shell.to_string(), "script": String::from_utf8_lossy(&script)}))
        }
    }
}
