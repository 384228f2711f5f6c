//! A sample of the scenarios in `tests/tiering/`. `scripts/test long tiering` runs them all.

use std::time::Duration;

use anyhow::Result;
use semel_tests::node::binary;
use semel_tests::tools;

#[test]
fn readers_and_lookups_cross_from_the_bucket_to_the_local_tail() -> Result<()> {
    run(&["--dev", "boundary", "lookups", "caught_up"])
}

#[test]
fn records_written_after_an_unclean_election_stay() -> Result<()> {
    run(&["emptied_replica", "old_and_unclean"])
}

#[test]
fn tiering_outlasts_recovered_settings() -> Result<()> {
    run(&["lost_settings"])
}

fn run(arguments: &[&str]) -> Result<()> {
    let mut command = tools::python_module(Some("clients"), "tiering");
    command.args(arguments);
    command.arg("--programs").arg(binary("semel")?.with_file_name(""));
    println!("{}", tools::run(command, None, Duration::from_secs(600))?.ok()?);
    Ok(())
}
