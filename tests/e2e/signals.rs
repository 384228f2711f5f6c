//! The table in `docs/reference/signals.md`. The cases are in Python, whose standard library has pseudo-terminals.

use std::time::Duration;

use anyhow::Result;
use semel_tests::node::binary;
use semel_tests::tools;

fn run(case: &str) -> Result<()> {
    let mut python = tools::python_module(None, "e2e.signals");
    python.arg(binary("semel")?).arg(case);
    tools::run(python, None, Duration::from_secs(180))?.ok().map(drop)
}

#[test]
fn nodes_survive_sighup_and_a_closed_terminal() -> Result<()> {
    run("nodes")
}

#[test]
fn dev_and_the_console_stop_only_with_their_terminal() -> Result<()> {
    run("servers")
}

#[test]
fn signals_work_during_startup_also_as_pid_1() -> Result<()> {
    run("startup")
}

#[test]
fn a_stop_does_not_wait_for_a_name_lookup() -> Result<()> {
    run("lookup")
}

#[test]
fn a_stop_does_not_wait_for_the_recovery_of_all_logs() -> Result<()> {
    run("recovery")
}

#[test]
fn a_new_broker_that_is_killed_once_unfenced_has_lost_nothing() -> Result<()> {
    run("unfenced")
}

#[test]
fn commands_stop_cleanly() -> Result<()> {
    run("commands")
}

#[test]
fn demos_leave_no_processes_behind() -> Result<()> {
    run("demos")
}
