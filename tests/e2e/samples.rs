//! Samples of the test programs that `scripts/test long` runs whole. As tests, they run side by side with the others.

use std::process::Command;

use anyhow::{Result, ensure};
use semel_tests::node::binary;
use semel_tests::tools;

#[test]
fn oracle_finds_no_difference_from_kafka() -> Result<()> {
    run("scripts/oracle", "--seed 1 --sequences 14")
}

#[test]
fn sweep_of_faults_loses_nothing() -> Result<()> {
    run("scripts/sweep", "--seed 1 --sample 1 --jobs 1")
}

#[test]
fn interruptions_of_starts_and_stops_lose_nothing() -> Result<()> {
    run("scripts/interruptions", "--short")
}

#[test]
fn matrix_of_clients_reads_exactly() -> Result<()> {
    run("scripts/matrix", "--short kafka-go kafkajs librdkafka")
}

#[test]
fn tables_follow_their_model() -> Result<()> {
    run("scripts/tables", "--short")
}

#[test]
fn year_of_routine_stays_exact_and_quiet() -> Result<()> {
    run("scripts/year", "--short")
}

#[test]
fn packages_install() -> Result<()> {
    run("tests/install/run", "quick archive chart")
}

#[test]
fn packaged_examples_build_and_run() -> Result<()> {
    run("tests/install/run", "quick examples")
}

/// The time limit is the test runner's, whose signal lets the script stop its nodes.
fn run(script: &str, arguments: &str) -> Result<()> {
    let status = Command::new(tools::root().join(script))
        .args(arguments.split(' '))
        .env("SEMEL_BIN_DIR", binary("semel")?.with_file_name(""))
        .current_dir(tools::root())
        .status()?;
    ensure!(status.success(), "{script} {arguments}: {status}");
    Ok(())
}
