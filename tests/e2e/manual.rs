//! The manual: its examples run as they are written, its references match the code, and its links lead somewhere.

mod last_release;
pub(crate) mod pages;
mod reference;
mod rust;
mod shell;

use std::fs;

use anyhow::{Context as _, Result, ensure};
use semel_tests::tools;

use pages::{Page, anchor};

#[test]
fn links_lead_somewhere_and_the_index_has_every_page() -> Result<()> {
    let index = Page::read("docs/README.md")?.text;
    for page in pages::all()? {
        let path = &page.path;
        // The pages beside the index only forward the links of released programs.
        let listed = path.strip_prefix("docs/").filter(|name| name.contains('/'));
        ensure!(
            listed.is_none_or(|name| index.contains(&format!("]({name})"))),
            "docs/README.md does not link to {path}"
        );
        let file = tools::root().join(path);
        let prose = page.prose();
        let links = prose.split("](").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0));
        for link in links.filter(|link| !link.starts_with("https://")) {
            let (name, section) = link.split_once('#').unwrap_or((link, ""));
            let target = if name.is_empty() { file.clone() } else { file.with_file_name(name) };
            let broken = || format!("{path} links to {link}, which is not there");
            let there = String::from_utf8_lossy(&fs::read(&target).with_context(broken)?).into_owned();
            let mut anchors = there.lines().filter(|line| line.starts_with('#')).map(anchor);
            ensure!(section.is_empty() || anchors.any(|anchor| anchor == section), broken());
        }
    }
    Ok(())
}

#[test]
fn every_alert_has_a_runbook_and_every_runbook_an_alert() -> Result<()> {
    let rules = fs::read_to_string(tools::root().join("helm/semel/alerts.yaml"))?;
    let page = Page::read("docs/how-to/runbooks.md")?;
    let mut runbooks: Vec<_> = page.text.split("\n### ").skip(1).collect();
    for rule in rules.split("- alert: ").skip(1) {
        let alert = rule.lines().next().unwrap_or_default();
        let at = runbooks.iter().position(|runbook| runbook.lines().next() == Some(alert));
        let runbook =
            runbooks.remove(at.with_context(|| format!("docs/how-to/runbooks.md lacks ### {alert}"))?);
        let severity = if rule.contains("severity: page") { "Page" } else { "Ticket" };
        for part in [&format!("\n\n{severity}"), "\n- **Look:** ", "\n- **Do:** "] {
            ensure!(runbook.contains(part), "the runbook of {alert} lacks {part:?}");
        }
        let link = format!("runbook: docs/how-to/runbooks.md#{}\n", anchor(alert));
        ensure!(rule.contains(&link), "{alert} lacks the annotation {link}");
    }
    ensure!(runbooks.is_empty(), "runbooks without an alert: {runbooks:#?}");
    Ok(())
}
