//! The shape of the repository, which `crates/ARCHITECTURE.md` describes.

mod checks;
mod layers;
mod packages;

use std::collections::BTreeSet;
use std::process::Command;

use anyhow::{Result, ensure};
use semel_tests::tools;

/// What cargo prints, with the lock file as it is and without the network.
fn cargo(arguments: &[&str]) -> Result<String> {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let output = Command::new(cargo).args(arguments).arg("--frozen").current_dir(tools::root()).output()?;
    ensure!(output.status.success(), "cargo {arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

/// `scripts/start`, `scripts/test unit -p` and `scripts/test e2e` rely on it; crates/semel/Cargo.toml says how.
#[test]
fn any_package_beside_semel_has_the_features_of_the_workspace() -> Result<()> {
    let features = |packages: &[&str]| {
        let lines = cargo(&[&["tree", "--prefix=none", "--format={p} with {f}"], packages].concat())?;
        anyhow::Ok(
            lines.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect::<BTreeSet<_>>(),
        )
    };
    let (whole, part) = (features(&["--workspace", "--exclude=semel-sim"])?, features(&["--package=semel"])?);
    let other: Vec<_> = part.difference(&whole).collect();
    ensure!(other.is_empty(), "built with other features than in the workspace: {other:#?}");
    Ok(())
}

/// The work tree's top level is part of the design: nothing else may settle there.
#[test]
fn the_top_level_holds_what_the_design_names() -> Result<()> {
    let allowed = ["crates", "proto", "deploy", "docs", "helm", "scripts", "tests"];
    let files = [
        "Cargo.toml",
        "Cargo.lock",
        "pyproject.toml",
        "README.md",
        "CHANGELOG.md",
        "SECURITY.md",
        "LICENSE",
        "rust-toolchain.toml",
        "rustfmt.toml",
        "clippy.toml",
        "deny.toml",
    ];
    let output = Command::new("git").args(["ls-files"]).current_dir(tools::root()).output()?;
    if !output.status.success() {
        // An unpacked archive has no index to ask.
        return Ok(());
    }
    let listed = String::from_utf8(output.stdout)?;
    let wrong: BTreeSet<_> = listed
        .lines()
        .map(|l| l.split_once('/').map_or((l, false), |(top, _)| (top, true)))
        .filter(|(top, dir)| {
            !top.starts_with('.') && !if *dir { allowed.contains(top) } else { files.contains(top) }
        })
        .map(|(top, _)| top)
        .collect();
    ensure!(wrong.is_empty(), "the design has no place for {wrong:?}");
    Ok(())
}

#[test]
fn reported_faults_name_tests_that_exist() -> Result<()> {
    let table = include_str!("../cases.md");
    for name in table.split('`').skip(1).step_by(2).filter(|name| !name.starts_with("scripts/")) {
        let arguments = ["-rqF", "--include=*.rs", &format!("fn {name}("), "crates", "tests/e2e"];
        let found = Command::new("grep").args(arguments).current_dir(tools::root()).status()?;
        ensure!(found.success(), "tests/cases.md names {name}, which is no test");
    }
    Ok(())
}

#[test]
fn what_principals_share_is_a_budget_in_the_manual() -> Result<()> {
    /// Each belongs to one connection or stream, has callers of one kind only, or is behind a budget.
    const SEMAPHORES: &[&str] = &[
        "broker/broker-grpc/src/fetch_many.rs",
        "broker/broker-grpc/src/once.rs",
        "broker/broker-messaging/src/subscribe/reader.rs",
        "broker/broker-replicas/src/slow_checks.rs",
        "remote/bucket/src/directory.rs",
        "client/src/login/mod.rs",
        "tools/console/src/auth/tokens.rs",
        "tools/console/src/schemas/decode.rs",
        "services/registry/src/service.rs",
        "chassis/node/src/transport/grpc/authenticate/logins.rs",
        "chassis/node/src/transport/grpc/authenticate/peer.rs",
        "chassis/node/src/transport/grpc/connection.rs",
        "chassis/node/src/transport/grpc/linger.rs",
        "chassis/node/src/transport/http/monitoring.rs",
    ];
    let grep = |flags, pattern| -> Result<String> {
        let found = Command::new("grep")
            .args([flags, "--include=*.rs", pattern])
            .current_dir(tools::root().join("crates"))
            .output()?;
        Ok(String::from_utf8(found.stdout)?)
    };
    assert_eq!(
        grep("-rlE", "Semaphore::(const_)?new")?.lines().collect::<BTreeSet<_>>(),
        SEMAPHORES.iter().copied().collect()
    );
    let manual = std::fs::read_to_string(tools::root().join("docs/reference/budgets.md"))?;
    for name in grep("-rhoE", r#"Budget::new\("[a-z]+_[a-z_]+""#)?.split('"').skip(1).step_by(2) {
        ensure!(manual.contains(&format!("`{name}`")), "docs/reference/budgets.md lacks the budget {name}");
    }
    Ok(())
}
