//! A source that requires TLS and SCRAM.

use std::fs;
use std::process::Command;

use anyhow::{Result, ensure};
use semel_tests::node::Dev;
use semel_tests::{tools, wait};

use super::{Clusters, LIMIT, json, semel};
use crate::security::Certificates;

/// The right and the wrong password both contain it.
const SECRET: &str = "correct-horse";

#[test]
fn a_mirror_logs_in_with_its_credentials_file_and_stores_no_secret() -> Result<()> {
    let files = Certificates::new()?;
    let tls = files.option();
    let mut clusters = Clusters {
        source: Dev::start_with(&[
            &tls,
            crate::security::AS_NODE,
            "--set=sasl.enabled.mechanisms=SCRAM-SHA-256",
        ])?,
        target: Dev::set(&[&format!("semel.mirror.credentials.dir={}", files.path(""))])?,
    };
    let Clusters { source, target } = &clusters;
    fs::create_dir(files.path("users"))?;
    fs::write(files.path("users/alice"), SECRET)?;
    semel(source, &[&tls, "user", "apply", &files.path("users")])?.ok()?;
    semel(source, &[&tls, "topic", "create", "orders", "--partitions", "1"])?.ok()?;

    let (from, path) = (source.kafka().to_string(), files.path("old.properties"));
    let properties = format!(
        "bootstrap.servers={from}\nsecurity.protocol=SASL_SSL\nssl.ca.location={}\n\
         sasl.mechanism=SCRAM-SHA-256\nsasl.username=alice\nsasl.password={SECRET}",
        files.path("ca.crt")
    );
    fs::write(&path, format!("{properties}-wrong\n"))?;
    let refused =
        semel(target, &["mirror", "check", "--from", &from, "--topics=orders", "--credentials=old"])?;
    let output = format!("{}{}", refused.stdout, refused.stderr);
    ensure!(refused.code == Some(1) && output.contains("authentication failed"), "{output}");
    ensure!(!output.contains(SECRET), "{output}");

    let unrestricted = properties.replace(&format!("bootstrap.servers={from}\n"), "");
    for (text, warns) in [(&unrestricted, true), (&properties, false)] {
        fs::write(&path, format!("{text}\n"))?;
        let check =
            semel(target, &["mirror", "check", "--from", &from, "--topics=orders", "--credentials=old"])?;
        let output = format!("{}{}", check.stdout, check.stderr);
        ensure!(check.code == Some(0) && output.contains("has no bootstrap.servers") == warns, "{output}");
    }
    fs::write(files.path("records"), "one\ntwo\n")?;
    tools::run(tools::kcat(&["-F", &path, "-P", "-t", "orders", "-l", &files.path("records")]), None, LIMIT)?
        .ok()?;
    clusters.create("old", "orders", &["--credentials=old"])?;
    let status = wait::until("the records to be copied and compared", LIMIT, || {
        let status = json(target, &["mirror", "describe", "old", "--partitions"])?;
        Ok((status["topics"][0]["partitions"][0]["compared_offset"] == 2).then_some(status))
    })?;
    ensure!(!status.to_string().contains(SECRET), "{status}");

    clusters.target.stop()?;
    let mut search = Command::new("grep");
    search.args(["-rl", SECRET]).arg(clusters.target.data()).arg(clusters.target.scratch().join("node.log"));
    let found = tools::run(search, None, LIMIT)?;
    ensure!(found.code == Some(1), "{}{}", found.stdout, found.stderr);
    Ok(())
}
