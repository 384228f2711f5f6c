//! The scenarios in `tests/mirror/`, which start their own clusters and check them with Kafka clients.

use std::time::Duration;

use anyhow::Result;
use semel_tests::node::binary;
use semel_tests::tools;

const LIMIT: Duration = Duration::from_secs(1_100);

#[test]
fn topics_move_from_kafka_and_back() -> Result<()> {
    run("kafka", &["round_trip", "producer_ids", "codecs", "gaps"])
}

#[test]
fn topics_move_from_semel_and_back() -> Result<()> {
    run("semel", &["writers", "changes", "throttle", "recreated", "purges", "bystanders", "disaster"])
}

#[test]
fn a_cutover_shuts_the_producers_of_kafka_out() -> Result<()> {
    run("kafka", &["--authorizer", "fence"])
}

#[test]
fn long_a_cutover_shuts_the_producers_of_semel_out() -> Result<()> {
    run("semel", &["--authorizer", "fence"])
}

#[test]
fn long_every_scenario_from_kafka_4() -> Result<()> {
    run("kafka", &[])
}

#[test]
fn long_every_scenario_from_semel() -> Result<()> {
    run("semel", &[])
}

#[test]
fn long_every_scenario_to_three_brokers() -> Result<()> {
    run("kafka", &["--separate"])
}

#[test]
fn long_every_scenario_from_kafka_3() -> Result<()> {
    run("kafka3", &[])
}

#[test]
fn long_every_scenario_from_kafka_2() -> Result<()> {
    run("kafka2", &[])
}

#[test]
fn long_java_streams_and_two_other_teams_move_in_waves_from_three_distant_brokers() -> Result<()> {
    run("far", &["waves"])
}

#[test]
fn long_java_streams_move_from_kafka_4_and_back() -> Result<()> {
    run("kafka", &["streams"])
}

#[test]
fn long_java_streams_move_from_kafka_3_and_back() -> Result<()> {
    run("kafka3", &["streams"])
}

fn run(source: &str, arguments: &[&str]) -> Result<()> {
    let mut command = tools::python_module(Some("clients"), "mirror");
    command.args(["--source", source]).args(arguments);
    command.arg("--programs").arg(binary("semel")?.with_file_name(""));
    println!("{}", tools::run(command, None, LIMIT)?.ok()?);
    Ok(())
}
