//! The checks leave out no test by mistake: by a manifest, by `.ci/run --changed`, or when a run is resumed.

use std::{fs, path::Path, process::Command, time::Duration};

use anyhow::{Context as _, Result, ensure};
use semel_tests::tools::{self, Output};
use serde_json::Value;

use crate::cargo;

const LIMIT: Duration = Duration::from_secs(120);

#[test]
fn every_test_is_in_a_test_program() -> Result<()> {
    let metadata: Value = serde_json::from_str(&cargo(&["metadata", "--no-deps", "--format-version=1"])?)?;
    let packages = metadata["packages"].as_array().context("packages")?;
    for target in packages.iter().filter_map(|package| package["targets"].as_array()).flatten() {
        let root = Path::new(target["src_path"].as_str().context("a path")?);
        let folder = root.parent().context("a folder")?;
        if target["kind"][0] == "lib" && target["test"] == false {
            let found = Command::new("grep").args(["-rqE", r"#\[(tokio::)?test"]).arg(folder).status()?;
            ensure!(!found.success(), "{} has tests: remove `test = false`", folder.display());
        } else if target["kind"][0] == "test" && root.ends_with("main.rs") {
            let main = fs::read_to_string(root)?;
            for path in fs::read_dir(folder)?.flatten().map(|entry| entry.path()) {
                let is_module =
                    path.extension().is_some_and(|one| one == "rs") || path.join("mod.rs").exists();
                let line = format!("mod {};", path.file_stem().context("a name")?.display());
                ensure!(
                    !is_module || path == root || main.contains(&line),
                    "{} lacks {line}",
                    root.display()
                );
            }
        }
    }
    Ok(())
}

#[test]
fn a_change_selects_what_depends_on_it() -> Result<()> {
    // A file, what its plan has, and what it lacks.
    for (path, has, lacks) in [
        (
            "crates/tools/cli/src/lib.rs",
            "clippy,-p semel-cli,both_protocols,^cli_input::",
            "simulator,semel-log",
        ),
        (
            "crates/storage/log/src/lib.rs",
            "simulator,-p semel-store,-p semel-fuzz,^power::",
            "semel-group,kube",
        ),
        ("crates/storage/store/tests/tiered.rs", "-p semel-store", "semel-broker,both_protocols"),
        ("proto/semel/v1/log.proto", "protos,-p semel-client", "simulator"),
        ("docs/reference/health.md", "manual,-p semel-broker-ops", "both_protocols"),
        ("tests/e2e/java_eos.rs", "^java_eos::,^import::", "unit"),
        ("crates/python/semel/_leases.py", "lint,^queue_workers::", "unit"),
        ("helm/semel/values.yaml", "kube", "unit"),
        ("Cargo.lock", "all,more", "unit"),
        ("scripts/new-command", "all,more", "unit"),
    ] {
        let mut python = Command::new("python3");
        python.args(["-Bc", "import plan, sys; [print(*one) for one in plan.plan(sys.argv[1:])]", path]);
        python.current_dir(tools::root().join(".ci"));
        let plan = tools::run(python, None, LIMIT)?.ok()?;
        ensure!(has.split(',').all(|one| plan.contains(one)), "{path} must select {has}:\n{plan}");
        ensure!(!lacks.split(',').any(|one| plan.contains(one)), "{path} must not select {lacks}:\n{plan}");
    }
    Ok(())
}

#[test]
fn changes_select_modules_that_exist() -> Result<()> {
    let rules: toml::Table = include_str!("../../.config/changes.toml").parse()?;
    let mains = [include_str!("../e2e/main.rs"), include_str!("../released/main.rs")].concat();
    let lists = rules["crates"].as_table().context("a table")?.values().filter_map(toml::Value::as_str);
    for module in lists.flat_map(str::split_whitespace).filter_map(|path| path.split("::").next()) {
        ensure!(mains.contains(&format!("mod {module};")), "there is no end-to-end module {module}");
    }
    Ok(())
}

#[test]
fn slow_tests_exist() -> Result<()> {
    for name in include_str!("../../.config/slow-tests.txt").lines().filter(|line| !line.starts_with('#')) {
        // The last part of a name may be a variant that a macro makes.
        let function = name.trim_end_matches("::postgresql_server").trim_end_matches("::sqlite_file");
        let function = function.rsplit("::").next().context("a name")?;
        let mut grep = Command::new("grep");
        grep.args(["-rqw", function, "tests/e2e", "tests/released", "--include=*.rs"]);
        ensure!(grep.current_dir(tools::root()).status()?.success(), "there is no test {name}");
    }
    Ok(())
}

/// Runs a script with the functions of the checks, which keep their records in `target`.
fn with_checks(target: &Path, script: &str) -> Result<Output> {
    let prelude = "set -euo pipefail; ROOT=$PWD; . scripts/lib.sh; . tests/checks.sh; . tests/long.sh";
    let mut bash = Command::new("bash");
    bash.arg("-c").arg(format!("{prelude}\n{script}")).current_dir(tools::root());
    bash.env("CARGO_TARGET_DIR", target).env("CHECKS_PASSED", target.join("passed"));
    tools::run(bash, None, LIMIT)
}

#[test]
fn a_long_run_continues_with_what_has_not_passed() -> Result<()> {
    let target = tempfile::tempdir()?;
    for (sources, option, second, ran, code) in [
        (1, "", "kill $$", "a", 75),
        (1, "", "false", "c", 1),
        (1, "", "echo b", "b", 0),
        (1, "", "echo b", "", 0),
        (1, "--restart", "false", "ac", 1),
        (2, "--resume", "echo b", "b", 0),
        (3, "", "echo b", "abc", 0),
    ] {
        let script = format!(
            "cargo() {{ :; }}; work_tree() {{ echo {sources}; }}
            long_tables() {{ attempt first echo a; attempt second {second}; attempt third echo c; }}
            long {option} tables"
        );
        let output = with_checks(target.path(), &script)?;
        let letters: String = output.stdout.lines().filter(|line| line.len() == 1).collect();
        assert_eq!((letters.as_str(), output.code), (ran, Some(code)), "{script}\n{}", output.stderr);
    }
    Ok(())
}

#[test]
fn each_part_gets_its_time_whatever_the_earlier_ones_did() -> Result<()> {
    let target = tempfile::tempdir()?;
    let prelude = r#"cargo() { :; }; work_tree() { :; }
        scripts/test() { case $5 in sweep) return 75 ;; year) return 1 ;; *) echo "$5" >>"$CHECKS_PASSED" ;; esac; }"#;
    for (parts, last_lines, code) in [
        ("tables", "tables: passed, 1 checks passed\n", 0),
        ("sweep tables", "sweep: unfinished, 0 checks passed\ntables: passed, 1 checks passed\n", 75),
        ("year sweep", "year: FAILED, 0 checks passed\nsweep: unfinished, 0 checks passed\n", 1),
    ] {
        let output = with_checks(target.path(), &format!("{prelude}\nlong --minutes-each 1 {parts}"))?;
        assert!(output.stdout.ends_with(last_lines), "{}{}", output.stdout, output.stderr);
        assert_eq!(output.code, Some(code), "{parts}");
    }
    Ok(())
}

#[test]
fn an_interrupted_run_reports_its_own_failed_tests() -> Result<()> {
    let target = tempfile::tempdir()?;
    for (status, code) in [("FAIL", 1), ("TIMEOUT", 1), ("SIGSEGV", 1), ("PASS", 75)] {
        let script = format!(
            "cargo() {{ :; }}; work_tree() {{ :; }}
            long_unit() {{
              (record_tests) <<<'
                {status} [   0.010s] (1/2) semel-log tests::first
                Cancelling due to interrupt: 1 test still running
                SIGINT [   0.010s] (2/2) semel-log tests::second'
              kill $$
            }}
            long unit"
        );
        let output = with_checks(target.path(), &script)?;
        let is_named = output.stdout.contains("FAILED: semel-log tests::first");
        assert_eq!((output.code, is_named), (Some(code), code == 1), "{status}: {}", output.stdout);
    }
    Ok(())
}

#[test]
fn a_test_is_left_out_only_if_it_has_passed_in_its_own_program() -> Result<()> {
    let script = r#"
        (record_tests) >/dev/null <<<"
                PASS [   0.010s] (1/4) semel-log tests::passed
                PASS [   0.010s] (2/4) semel-log tests::namesake
                FAIL [   0.010s] (3/4) semel::semel tests::namesake
                SLOW [> 60.000s] (───) semel-log tests::slow"
        nextest() {
          [[ $1 == list ]] || { echo "$*"; return; }
          printf '%s\n' "semel-log tests::"{passed,namesake,slow} "semel::semel tests::namesake"
        }
        run_tests"#;
    let command = with_checks(tempfile::tempdir()?.path(), script)?.ok()?;
    ensure!(command.ends_with("--exact tests::slow tests::namesake\n"), "{command}");
    Ok(())
}
