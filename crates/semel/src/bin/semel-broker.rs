//! `semel-broker`: one broker as a process of its own.

use std::process::ExitCode;

fn main() -> ExitCode {
    semel_broker::process::main()
}
