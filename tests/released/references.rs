//! The tables of the last release's manual still hold. Other tests keep today's tables true to the code.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use semel_tests::tools;

use crate::{LIMIT, RELEASES};

#[test]
fn defaults_client_metrics_and_health_causes_are_as_released() -> Result<()> {
    for (page, columns) in
        [("docs/reference/settings.md", 3), ("docs/reference/metrics.md", 2), ("docs/health.md", 1)]
    {
        let mut show = Command::new("git");
        show.args(["show", &format!("{}:{page}", RELEASES[1])]).current_dir(tools::root());
        let then =
            tools::run(show, None, LIMIT)?.ok().context("this needs the history: git fetch --unshallow")?;
        let today =
            fs::read_to_string(tools::root().join(page.replace("docs/health", "docs/reference/health")))?;
        let (then, today) = (rows(&then, columns), rows(&today, columns));
        ensure!(!then.is_empty(), "the released {page} has no table");
        let gone: Vec<_> = then.difference(&today).collect();
        ensure!(gone.is_empty(), "released in {page}, and gone or changed: {gone:?}");
    }
    Ok(())
}

#[test]
fn pages_that_programs_and_the_chart_name_exist() -> Result<()> {
    // The last release, and the work tree.
    for commit in [Some(RELEASES[1]), None] {
        let mut grep = Command::new("git");
        grep.args(["grep", "-ohE", r"docs/[a-z/-]+\.md(#[a-z0-9-]+)?"]).args(commit);
        grep.args(["--", "crates", "deploy", "helm", "proto"]).current_dir(tools::root());
        for link in tools::run(grep, None, LIMIT)?.ok()?.lines() {
            let (path, section) = link.split_once('#').unwrap_or((link, ""));
            let page = fs::read_to_string(tools::root().join(path)).with_context(|| link.to_owned())?;
            let anchors = page.to_lowercase().replace(['`', '\'', ','], "").replace(' ', "-");
            ensure!(
                section.is_empty() || anchors.contains(&format!("#-{section}\n")),
                "{link} has no heading"
            );
        }
    }
    Ok(())
}

/// The first cells of each row that begins with a name.
fn rows(page: &str, columns: usize) -> BTreeSet<Vec<&str>> {
    let named = page.lines().filter(|line| line.starts_with("| `"));
    named.map(|line| line.split('|').skip(1).take(columns).map(str::trim).collect()).collect()
}
