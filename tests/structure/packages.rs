//! What is packaged: the client's crates stand alone, and every package has one version.

use std::{collections::BTreeSet, fs};

use anyhow::{Result, ensure};
use semel_tests::tools;

use crate::cargo;

/// Semel's crates that a user of `semel-client` and `semel-sql` builds.
const CLIENT: &[&str] = &["client", "client-core", "env", "model", "proto", "record", "sasl", "sql", "tls"];

/// Libraries that only servers have a use for.
const SERVER_LIBRARIES: &[&str] =
    &["figment", "imbl", "mimalloc", "prometheus", "raft", "sled", "tonic-reflection"];

#[test]
fn the_client_builds_no_server_code() -> Result<()> {
    let tree = cargo(&[
        "tree",
        "--package=semel-client",
        "--package=semel-sql",
        "--all-features",
        "--edges=normal,build",
        "--prefix=none",
        "--format={p} with {f}",
    ])?;
    let names: BTreeSet<_> = tree.lines().filter_map(|line| line.split(' ').next()).collect();
    let own: Vec<_> = names.iter().filter_map(|name| name.strip_prefix("semel-")).collect();
    assert_eq!(own, CLIENT);
    let found: Vec<_> = SERVER_LIBRARIES.iter().filter(|name| names.contains(**name)).collect();
    ensure!(found.is_empty(), "the client builds {found:?}");
    let mut proto = tree.lines().filter(|line| line.starts_with("semel-proto "));
    ensure!(proto.all(|line| !line.contains("internal")), "the client builds the interfaces between nodes");
    Ok(())
}

/// `scripts/test long install` builds from the packages; this finds the usual omissions sooner.
#[test]
fn the_clients_packages_have_their_files() -> Result<()> {
    for name in CLIENT {
        let files = cargo(&["package", "--list", "--allow-dirty", &format!("--package=semel-{name}")])?;
        let own = match *name {
            "proto" => "proto/semel/v1/log.proto",
            "client" => "GUIDE.md",
            "sql" => "src/schema.sql",
            _ => "src/lib.rs",
        };
        for file in ["LICENSE", "README.md", own] {
            ensure!(files.lines().any(|line| line == file), "the package of semel-{name} lacks {file}");
        }
    }
    Ok(())
}

/// These files are also used from a checkout, where `scripts/package` gives them no version.
#[test]
fn the_chart_and_the_compose_file_have_the_version_of_the_workspace() -> Result<()> {
    let version = env!("CARGO_PKG_VERSION");
    let chart = fs::read_to_string(tools::root().join("helm/semel/Chart.yaml"))?;
    for key in ["version", "appVersion"] {
        ensure!(chart.contains(&format!("\n{key}: {version}\n")), "Chart.yaml must have {key}: {version}");
    }
    let compose = fs::read_to_string(tools::root().join("deploy/compose.yaml"))?;
    let mut tags = compose.split("${SEMEL_TAG:-").skip(1);
    ensure!(
        tags.all(|rest| rest.starts_with(&format!("{version}}}"))),
        "compose.yaml must default to {version}"
    );
    Ok(())
}

#[test]
fn a_build_at_the_root_has_no_planted_bugs() -> Result<()> {
    let tree = cargo(&["tree", "--edges=normal,build", "--prefix=none", "--format={p} with {f}"])?;
    ensure!(tree.contains("semel-broker ") && !tree.contains("regressions") && !tree.contains("semel-sim "));
    Ok(())
}
