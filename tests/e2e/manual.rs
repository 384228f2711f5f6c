//! The manual: its examples run as they are written, and its links lead somewhere.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use semel_tests::programs::Programs;
use semel_tests::tools;

/// A checkout after `cargo build --release`, in memory so that the host's free space plays no part in the cluster's health.
const CHECKOUT: &str = r#"
set -euo pipefail
ip link set lo up
mount -t tmpfs manual "$CHECKOUT"
cd "$CHECKOUT"
mkdir target
ln -s "$PROGRAMS" target/release
ln -s "$SOURCE/scripts" scripts
export PATH=$PWD/target/release:$PATH
kafka-topics.sh() { "$SOURCE/scripts/kafka" tool org.apache.kafka.tools.TopicCommand "$@"; }
kafka-consumer-groups.sh() { "$SOURCE/scripts/kafka" tool org.apache.kafka.tools.consumer.group.ConsumerGroupCommand "$@"; }
kafka-dump-log.sh() { "$SOURCE/scripts/kafka" tool org.apache.kafka.tools.DumpLogSegments "$@"; }
"#;

/// What `scripts/start` does after its build.
const START: &str = r"
semel dev --data ./semel-data >ready 2>node.log &
for _ in {1..1200}; do grep -qs ready ready && break; sleep 0.05; done
cat ready
";

/// The blocks in `language` between `heading` and the next heading of `page`, one after the other.
fn example(page: &str, heading: &str, language: &str) -> Result<String> {
    let text = fs::read_to_string(tools::root().join(page))?;
    let (_, below) =
        text.split_once(&format!("# {heading}\n")).with_context(|| format!("{page}: {heading}"))?;
    let section = below.split("\n##").next().unwrap_or(below);
    let opening = format!("{language}\n");
    let code: String =
        section.split("```").skip(1).step_by(2).filter_map(|block| block.strip_prefix(&opening)).collect();
    ensure!(!code.is_empty(), "{page} has no {language} under {heading}");
    Ok(code)
}

/// Runs the steps in one shell, and looks for each expected text in its standard output, in this order. The namespaces leave the
/// default ports free, and end every process with the shell.
fn check(steps: &[&str], expected: &[&str]) -> Result<()> {
    let unshare = |script: &str| {
        let mut command = Command::new("unshare");
        command.args(["--net", "--pid", "--fork", "--kill-child", "--mount-proc", "bash", "-c", script]);
        command
    };
    let limit = Duration::from_secs(280);
    if let Err(refused) = tools::run(unshare("ip link set lo up"), None, limit).and_then(tools::Output::ok) {
        ensure!(!tools::is_ci(), "CI needs a network namespace: {refused:#}");
        println!("SKIPPED: this test needs a network namespace: {refused:#}");
        return Ok(());
    }
    let checkout = tempfile::tempdir()?;
    let semel = Programs::default().path("semel")?.canonicalize()?;
    let mut shell = unshare(&[CHECKOUT, &steps.join("\n")].concat());
    shell.env("CHECKOUT", checkout.path()).env("SOURCE", tools::root());
    shell.env("PROGRAMS", semel.parent().context("the programs' folder")?);
    // No profile of whoever runs the test.
    shell.env("XDG_CONFIG_HOME", checkout.path());
    let said = tools::run(shell, None, limit)?.ok()?;
    let mut rest = said.as_str();
    for text in expected {
        (_, rest) = rest
            .split_once(text)
            .with_context(|| format!("{text:?} is missing, or too early, in:\n{said}"))?;
    }
    Ok(())
}

#[test]
fn the_kcat_tour_and_its_sequels_with_python_and_java_tools() -> Result<()> {
    let ready = example("README.md", "Build, run and test", "text")?;
    let python = example("docs/clients.md", "Python", "python")?;
    check(
        &[
            START,
            &example("README.md", "A tour", "sh")?,
            &format!("\"$SOURCE/.tools/clients/bin/python\" <<'END'\n{python}END"),
            "semel consume receipts --from beginning -e -f '%k %s\\n'",
            &example("docs/kafka.md", "Coming from Kafka", "sh")?,
            &example("docs/settings.md", "Settings", "sh")?,
            "semel config get log.retention.ms; semel quota list",
        ],
        &[
            &ready,
            "0/0 alice=10\n0/1 bob=20\n10\n20\n",
            "topic invoices created",
            "dave=40",
            "lag             0 records",
            "healthy",
            "alice received 10\nbob received 20\n",
            "Created topic orders",
            "payments",
            "key: bob payload: 20",
            "2592000000",
            "billing",
        ],
    )
}

#[test]
fn long_the_readmes_bank() -> Result<()> {
    check(&[&example("README.md", "Exactly once, with everything breaking", "sh")?], &["books=exact"])
}

#[test]
fn a_cluster_on_one_machine() -> Result<()> {
    let page = "docs/operations.md";
    check(
        &[
            &example(page, "On your machine", "sh")?,
            &example(page, "Moving partitions", "sh")?,
            "test ! -e semel-cluster",
        ],
        &[
            "semel cluster ready kafka=127.0.0.1:11092,127.0.0.1:12092,127.0.0.1:13092",
            "topic orders created",
            "semel cluster ready",
            "\nmoved: ",
            "\nwould be moved: ",
            "\nmoved: ",
        ],
    )
}

#[test]
fn kcat_logs_in_over_tls() -> Result<()> {
    check(&[&example("docs/security.md", "Try TLS and a user", "sh")?], &["broker 0 at 127.0.0.1:9092"])
}

/// The anchor that a forge gives a heading.
fn anchor(heading: &str) -> String {
    let kept =
        heading.trim_start_matches('#').trim().chars().filter(|c| c.is_alphanumeric() || " -_".contains(*c));
    kept.collect::<String>().to_lowercase().replace(' ', "-")
}

#[test]
fn links_lead_somewhere_and_the_readme_has_every_page() -> Result<()> {
    let readme = tools::root().join("README.md");
    let index = fs::read_to_string(&readme)?;
    let mut pages = vec![readme];
    for entry in fs::read_dir(tools::root().join("docs"))? {
        let entry = entry?;
        let name = entry.file_name().display().to_string();
        ensure!(index.contains(&format!("](docs/{name})")), "the README does not link to docs/{name}");
        pages.push(entry.path());
    }
    for page in &pages {
        let text = fs::read_to_string(page)?;
        let links = text.split("](").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0));
        for link in links.filter(|link| !link.starts_with("https://")) {
            let (file, section) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() {
                page.clone()
            } else {
                page.parent().unwrap_or(Path::new("")).join(file)
            };
            let broken = || format!("{} links to {link}, which is not there", page.display());
            let there = fs::read_to_string(&target).with_context(broken)?;
            let mut anchors = there.lines().filter(|line| line.starts_with('#')).map(anchor);
            ensure!(section.is_empty() || anchors.any(|anchor| anchor == section), broken());
        }
    }
    Ok(())
}
