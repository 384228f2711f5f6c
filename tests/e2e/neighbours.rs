//! No tenant can hurt another. The tests are in `tests/neighbours/`, and start their own clusters.

use std::time::Duration;

use anyhow::Result;
use semel_tests::programs::Programs;
use semel_tests::tools;

const LIMIT: Duration = Duration::from_secs(540);

#[test]
fn no_request_is_amplified() -> Result<()> {
    run(&["amplification"])
}

#[test]
fn a_tenant_sees_no_error_beside_noisy_callers() -> Result<()> {
    let kinds =
        "^noisy (queue_huge_settles|unread_responses|foreign_ids|over_quota)|^unauthenticated half_sent";
    run(&["--only", kinds, "noise"])
}

#[test]
fn long_no_version_of_a_request_is_amplified() -> Result<()> {
    run(&["--full", "amplification"])?;
    run(&["--full", "--separate", "amplification"])
}

#[test]
fn long_a_tenant_sees_no_error_beside_noisy_callers() -> Result<()> {
    run(&["--full", "noise"])?;
    run(&["--full", "--separate", "noise"])
}

#[test]
fn the_costliest_records_are_read_within_512_mib() -> Result<()> {
    run_module("neighbours.costly", &["--partitions=2", "--memory=512"])
}

#[test]
fn long_the_costliest_records_of_256_partitions_are_read_within_the_memory() -> Result<()> {
    run_module("neighbours.costly", &["--memory=2048"])?;
    run_module("neighbours.costly", &["--memory=512"])
}

fn run(arguments: &[&str]) -> Result<()> {
    run_module("neighbours", arguments)
}

fn run_module(module: &str, arguments: &[&str]) -> Result<()> {
    let mut command = tools::python_module(Some("grpc"), module);
    command.args(arguments);
    command.arg(Programs::default().path("semel")?.with_file_name(""));
    println!("{}", tools::run(command, None, LIMIT)?.ok()?);
    Ok(())
}
