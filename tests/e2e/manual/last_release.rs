//! The shell blocks of the last release's manual, run by its own scripts on today's programs.

use std::fs;

use anyhow::{Context as _, Result};
use semel_tests::tools;

use super::shell::{FOLDER, run};

const APPLICATIONS: [&str; 4] = ["readme.sh", "http.sh", "work-queue.sh", "python.sh"];
const OPERATIONS: [&str; 4] = ["topics-and-groups.sh", "configuration.sh", "schemas.sh", "security.sh"];
/// Those that others source, and the one that upgrades to that release.
const NOT_RUN: [&str; 4] = ["prelude.sh", "receipts.sh", "hosts.sh", "upgrade.sh"];

#[test]
fn its_applications_run() -> Result<()> {
    run_each(APPLICATIONS)
}

#[test]
fn its_operations_run() -> Result<()> {
    run_each(OPERATIONS)
}

#[test]
fn long_its_other_pages_run() -> Result<()> {
    let files = fs::read_dir(tools::last_release()?.join(FOLDER))?;
    let names = files.map(|file| Ok(file?.file_name().display().to_string())).collect::<Result<Vec<_>>>()?;
    let done = [APPLICATIONS, OPERATIONS, NOT_RUN].concat();
    run_each(names.iter().map(String::as_str).filter(|name| name.ends_with(".sh") && !done.contains(name)))
}

fn run_each<'a>(scripts: impl IntoIterator<Item = &'a str>) -> Result<()> {
    let root = tools::last_release()?;
    scripts.into_iter().try_for_each(|script| run(&root, script).with_context(|| script.to_owned()))
}
