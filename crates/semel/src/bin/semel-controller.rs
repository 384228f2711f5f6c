//! `semel-controller`: one controller as a process of its own.

use std::process::ExitCode;

fn main() -> ExitCode {
    semel_controller::process::main()
}
