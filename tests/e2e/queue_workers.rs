//! The Python package, and the workers of named queues in four languages. The scenarios are in `tests/workers/`.

use std::time::Duration;

use anyhow::Result;
use semel_tests::node::binary;
use semel_tests::tools;

#[test]
fn the_manuals_workers_run_from_the_wheel_and_from_a_git_url() -> Result<()> {
    run(&["wheel", "git"])
}

#[test]
fn the_package_of_the_last_release_works_on_todays_servers() -> Result<()> {
    run(&["released"])
}

#[test]
fn the_package_publishes_and_logs_in() -> Result<()> {
    run(&["publishing", "logins"])
}

#[test]
fn each_result_of_a_handler_settles_its_job() -> Result<()> {
    run(&["decisions", "handlers"])
}

#[test]
fn the_package_drains_on_signals() -> Result<()> {
    run(&["drains"])
}

#[test]
fn go_and_typescript_extend_leases_and_drain() -> Result<()> {
    run(&["examples"])
}

#[test]
fn four_languages_give_each_job_one_result_under_kills() -> Result<()> {
    run(&["kills"])
}

#[test]
fn long_four_languages_give_each_job_one_result_across_a_restore() -> Result<()> {
    run(&["restore"])
}

fn run(scenarios: &[&str]) -> Result<()> {
    let mut command = tools::python_module(Some("wheel"), "workers");
    command.arg(binary("semel")?.with_file_name("")).args(scenarios);
    println!("{}", tools::run(command, None, Duration::from_secs(600))?.ok()?);
    Ok(())
}
