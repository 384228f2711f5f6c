//! The manual's shell blocks, run as they are written by the scripts in `scripts/`. `prelude.sh` has the functions that these use.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use semel_tests::programs::Programs;
use semel_tests::tools;

use super::pages;

/// Declares a test for each script. `scripts/test` installs clients by the test's name.
macro_rules! scripts {
    ($($test:ident: $script:literal,)*) => {
        const SCRIPTS: &[&str] = &[$($script),*];
        $(
            #[test]
            fn $test() -> Result<()> {
                run(&tools::root(), $script)
            }
        )*
    };
}

scripts! {
    the_kcat_tour_and_its_sequels_with_java_tools: "tour.sh",
    the_short_path_runs_on_one_cluster: "short-path.sh",
    the_readmes_worker_bills_once: "readme.sh",
    long_the_readmes_bank: "bank.sh",
    curl_publishes_once_and_reads: "http.sh",
    curl_works_on_a_queue: "work-queue.sh",
    long_grpcurl_publishes_once: "grpcurl.sh",
    a_cluster_on_one_machine: "operations.sh",
    offsets_are_reset_and_partitions_added: "topics-and-groups.sh",
    schemas_are_used_and_moved_with_kcat: "schemas.sh",
    kcat_logs_in_over_tls: "logins.sh",
    kcat_logs_in_and_sees_what_acls_allow: "security.sh",
    kcat_writes_to_a_new_secure_cluster: "secure-cluster.sh",
    certificates_are_renewed_and_the_ca_is_rotated: "certificates.sh",
    python_processes_exactly_once: "python.sh",
    go_processes_exactly_once: "go.sh",
    long_java_processes_exactly_once: "java.sh",
    profiles_and_configuration_files: "configuration.sh",
    python_blocks_a_consumer_and_a_disk_fills_up: "health.sh",
    topics_and_metadata_are_recovered: "recovery.sh",
    records_are_validated_against_schemas: "schema-validation.sh",
    long_records_are_backed_up_and_restored: "backup.sh",
    long_a_cluster_is_restored_from_its_continuous_backup: "continuous-backup.sh",
    long_java_kafkas_directories_are_imported: "import.sh",
    long_a_topic_is_tiered: "tiered-storage.sh",
    topics_are_mirrored_there_and_back: "mirror.sh",
    long_the_released_commit_is_upgraded: "upgrade.sh",
    helm_renders_the_charts_examples: "kubernetes.sh",
}

/// Shell blocks that no script runs, by the start of their ids, with the reason.
const NOT_RUN: &[(&str, &str)] = &[
    ("README/run-it.", "builds, and runs these tests"),
    ("deploy/README/", "builds images"),
    ("docs/reference/configuration/in-a-container.", "needs a container runtime"),
    ("docs/contributing/README/references.", "builds, and runs these tests"),
    ("docs/how-to/elections/", "needs a loss; a test in health.rs brings one about, and runs these commands"),
    (
        "docs/how-to/explain/",
        "shows output; the tests of explain bring that cause about, and run its command",
    ),
    ("docs/how-to/identity-providers/", "needs a provider; console::providers runs the console commands"),
    ("docs/examples/README/", "`tests/install/run examples` runs them in the unpacked archive"),
    ("docs/getting-started/install/", "`scripts/test long install` runs them"),
    ("docs/how-to/kubernetes/", "needs Kubernetes; kubernetes.sh renders each helm install and upgrade"),
];

/// The folder of the scripts, from the top of the sources.
pub(super) const FOLDER: &str = "tests/e2e/manual/scripts";

/// The namespaces leave the default ports free, and end every process with the shell.
fn unshare() -> Command {
    let mut command = Command::new("unshare");
    command.args(["--net", "--pid", "--fork", "--kill-child", "--mount-proc"]);
    command
}

/// Runs a script of the sources at `root`, with their manual and today's programs.
pub(super) fn run(root: &Path, script: &str) -> Result<()> {
    let limit = Duration::from_secs(560);
    let mut probe = unshare();
    probe.args(["ip", "link", "set", "lo", "up"]);
    if let Err(refused) = tools::run(probe, None, limit).and_then(tools::Output::ok) {
        ensure!(!tools::is_ci(), "CI needs a network namespace: {refused:#}");
        println!("SKIPPED: this test needs a network namespace: {refused:#}");
        return Ok(());
    }
    let scratch = tempfile::tempdir()?;
    for block in pages::blocks(root)? {
        let file = scratch.path().join("blocks").join(block.id);
        fs::create_dir_all(file.parent().context("the page's folder")?)?;
        fs::write(file, block.code)?;
    }
    let semel = Programs::default().path("semel")?.canonicalize()?;
    let mut shell = unshare();
    shell.args(["bash", "-c", r#". "$0/prelude.sh"; . "$0/$1""#]).arg(root.join(FOLDER)).arg(script);
    shell.env("SCRATCH", scratch.path()).env("SOURCE", root);
    shell.env("PROGRAMS", semel.parent().context("the programs' folder")?);
    tools::run(shell, None, limit)?.ok().map(drop)
}

#[test]
fn every_shell_block_is_run_or_has_a_reason() -> Result<()> {
    let mut run = BTreeSet::new();
    for script in SCRIPTS {
        let text = fs::read_to_string(tools::root().join(FOLDER).join(script))?;
        let calls = text.lines().map(str::trim).filter_map(|line| line.split_once(' '));
        run.extend(
            calls
                .filter(|(function, _)| ["run", "run_failing", "run_serving", "run_on"].contains(function))
                .filter_map(|(_, arguments)| arguments.split(' ').next().map(String::from)),
        );
    }
    let is_shell =
        |id: &String| [".sh", ".bash", ".shell", ".console", "."].iter().any(|end| id.ends_with(end));
    let blocks = pages::blocks(&tools::root())?.into_iter().map(|block| block.id).filter(is_shell);
    let left: Vec<_> = blocks
        .filter(|id| !run.contains(id) && !NOT_RUN.iter().any(|(start, _)| id.starts_with(start)))
        .collect();
    ensure!(left.is_empty(), "run these in a script of {FOLDER}, or give the reason in NOT_RUN: {left:#?}");
    Ok(())
}
