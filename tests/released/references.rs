//! The tables of the last release's manual still hold. Other tests keep today's tables true to the code.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use semel_tests::tools;

use crate::{LAST_RELEASE, LIMIT, RELEASES};

#[test]
fn defaults_client_metrics_and_health_causes_are_as_released() -> Result<()> {
    for (page, columns) in [("settings", 3), ("metrics", 2), ("health", 1)] {
        let (then, today) = versions(page)?;
        let (then, today) = (rows(&then, columns), rows(&today, columns));
        let gone: Vec<_> = then.difference(&today).collect();
        ensure!(gone.is_empty(), "released in {page}.md, and gone or changed: {gone:?}");
    }
    Ok(())
}

/// These pages are not generated, so their wording may change. What is removed needs its step in the changelog.
#[test]
fn keys_findings_and_requests_are_still_documented() -> Result<()> {
    let changelog = fs::read_to_string(tools::root().join("CHANGELOG.md"))?;
    let steps = changelog.split("\n### ").nth(1).context("the steps of the next release")?;
    for page in [
        "budgets",
        "configuration",
        "connection-strings",
        "explain",
        "mirror",
        "mirror-credentials",
        "registry-api",
    ] {
        let (then, today) = versions(page)?;
        let names = rows(&then, 1).into_iter().flatten().flat_map(|cell| cell.split('`').skip(1).step_by(2));
        let is_named = |name: &&str| {
            today.contains(&format!("`{name}`")) || steps.contains(&format!("`{name}` is gone"))
        };
        let gone: Vec<_> = names.filter(|name| !is_named(name)).collect();
        ensure!(gone.is_empty(), "released in {page}.md, and gone: {gone:?}");
    }
    Ok(())
}

#[test]
fn the_manual_has_the_commit_of_each_release_and_format_version() -> Result<()> {
    let formats = [
        "c12d60a", "b4adfa2", "be7d1cc", "d0af9f4", "cec2328", "6375b04", "cf51790", "cf1c9db", "d71bfb9e",
        "0c697e53",
    ];
    for (page, commits) in
        [("docs/how-to/upgrade.md", &RELEASES[..]), ("docs/reference/formats.md", &formats)]
    {
        let text = fs::read_to_string(tools::root().join(page))?;
        for commit in commits {
            ensure!(text.contains(&format!("| {commit} |")), "{page} lacks {commit}");
        }
    }
    Ok(())
}

#[test]
fn pages_that_programs_and_the_chart_name_exist() -> Result<()> {
    // `None` is the work tree.
    for commit in [Some(LAST_RELEASE), None] {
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

/// A reference page as it was released, and as it is today.
fn versions(page: &str) -> Result<(String, String)> {
    let path = format!("docs/reference/{page}.md");
    let then = fs::read_to_string(tools::last_release()?.join(&path))?;
    ensure!(!rows(&then, 1).is_empty(), "the released {path} has no table");
    Ok((then, fs::read_to_string(tools::root().join(path))?))
}

/// The first cells of each row that begins with a name.
fn rows(page: &str, columns: usize) -> BTreeSet<Vec<&str>> {
    let named = page.lines().filter(|line| line.starts_with("| `"));
    named.map(|line| line.split('|').skip(1).take(columns).map(str::trim).collect()).collect()
}
