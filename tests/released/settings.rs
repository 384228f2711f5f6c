//! Released configuration files still start their programs, and released settings are still known.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use semel_kafka_wire::messages as m;
use semel_kafka_wire::messages::describe_configs::DescribeConfigsResource;
use semel_tests::node::{Dev, Process, free_port};
use semel_tests::programs::Programs;
use semel_tests::tools;
use semel_tests::typed::Client;
use semel_tests::wire::Conn;

use crate::{LAST_RELEASE, LIMIT, released, still_offered};

const ROLES: [&str; 5] = ["controller", "broker", "transaction-coordinator", "group-coordinator", "registry"];

#[test]
fn every_setting_is_still_described() -> Result<()> {
    let mut node = Dev::start()?;
    Conn::open(node.kafka())?.create_topic("t", 1, &[])?;
    let mut lines = BTreeSet::new();
    for (of, resource_type, name) in [("topic", 2, "t"), ("broker", 4, "0"), ("group", 32, "g")] {
        let resources = vec![DescribeConfigsResource {
            resource_type,
            resource_name: name.into(),
            configuration_keys: None,
        }];
        let request = m::DescribeConfigsRequest { resources, ..Default::default() };
        for entry in Client::open(node.kafka())?.ask(4, request)?.results.remove(0).configs {
            lines.insert(format!("{of} {}", entry.name));
            if !entry.read_only {
                lines.insert(format!("{of} {} may change while running", entry.name));
            }
        }
    }
    still_offered("settings.txt", &lines)?;
    node.stop()
}

/// Each role's file has every key that the release knew. The cluster forms, over TLS.
#[test]
fn configuration_files_still_start_a_cluster() -> Result<()> {
    let dir = tempfile::tempdir()?;
    write_certificates(dir.path())?;
    let mut places = vec![("@DIR@".to_owned(), dir.path().display().to_string())];
    for name in ["CONTROLLER", "KAFKA", "BROKER", "TRANSACTION", "GROUP", "COLLECTOR", "REST", "REGISTRY"] {
        places.push((format!("@{name}@"), format!("127.0.0.1:{}", free_port()?)));
    }
    let placed =
        |text: &str| places.iter().fold(text.to_owned(), |text, (mark, place)| text.replace(mark, place));
    let mut processes = Vec::new();
    for role in ROLES {
        let (program, file) = (format!("semel-{role}"), dir.path().join(format!("{role}.toml")));
        fs::write(
            &file,
            placed(&fs::read_to_string(released(&format!("{LAST_RELEASE}/config/{role}.toml")))?),
        )?;
        let mut command = Programs::default().command(&program)?;
        // A variable wins over the file, which has no address that can be bound.
        command.arg("--config").arg(&file).env("SEMEL_HTTP__LISTEN", "127.0.0.1:0");
        let mut process = Process::spawn(&program, command, &file.with_extension("log"))?;
        process.line("the ready line", LIMIT, |line| {
            line.starts_with(&format!("{program} ready ")).then_some(())
        })?;
        processes.push(process);
    }
    let semel = |words: &str| {
        let mut command = Programs::default().command("semel")?;
        command.args(placed(&format!("{words} --server @BROKER@ --tls-dir @DIR@ --output json")).split(' '));
        tools::run(command, None, LIMIT)?.ok().context(words.to_owned())
    };
    semel("topic create t")?;
    for (words, expected) in [
        ("cluster status", "of-the-file"),
        ("cluster brokers", "zone-a"),
        ("topic describe t", "\"partition\": 1"),
        ("group reset-offsets g -t t --to end --yes", "after"),
        ("txn list", "["),
    ] {
        let printed = semel(words)?;
        ensure!(printed.contains(expected), "{words} lacks {expected}: {printed}");
    }
    for mut process in processes.into_iter().rev() {
        ensure!(process.stop()?.success(), "{}", process.tail());
    }
    Ok(())
}

/// `in-force.txt` has the values that the release took from the file.
#[test]
fn server_properties_still_mean_the_same() -> Result<()> {
    let config = released(LAST_RELEASE).join("config");
    let mut today = BTreeSet::new();
    for role in ROLES {
        let mut command = Programs::default().command(&format!("semel-{role}"))?;
        command.args(["--check-config", "--config"]).arg(config.join("server.properties"));
        let printed = tools::run(command, None, LIMIT)?.ok()?;
        today.extend(
            printed.lines().filter_map(|line| Some(format!("{role}: {}", line.split_once('#')?.0.trim()))),
        );
    }
    for line in fs::read_to_string(config.join("in-force.txt"))?.lines() {
        ensure!(today.contains(line), "released, and gone or changed: {line}");
    }
    Ok(())
}

fn write_certificates(dir: &Path) -> Result<()> {
    let own = rcgen::generate_simple_self_signed(["semel.test".to_owned(), "127.0.0.1".to_owned()])?;
    fs::write(dir.join("tls.key"), own.signing_key.serialize_pem())?;
    Ok(["ca.crt", "tls.crt"].iter().try_for_each(|name| fs::write(dir.join(name), own.cert.pem()))?)
}
