//! The Rust items that a release offers keep their paths and shapes. Both sides are read from source.

mod auto_traits;
mod compare;
mod macros;
mod planted;
mod shape;
mod source;

use std::collections::BTreeSet;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use semel_tests::tools;

use self::compare::Api;
use crate::{LIMIT, RELEASES};

/// The index of 0.1.2. What it had already broken is admitted, and nothing later.
const LAST_WITH_BREAKS: usize = 2;

#[test]
fn offered_items_keep_their_shapes() -> Result<()> {
    let mut releases = Vec::new();
    for commit in RELEASES {
        releases.push(read_release(commit, releases.last()).context(commit)?);
    }
    let today = Api::read(&tools::root(), None)?;
    let (mut admitted, mut broken) = (BTreeSet::new(), Vec::new());
    for (index, (commit, release)) in RELEASES.iter().zip(&releases).enumerate() {
        let mut breaks = release.broken_by(&today);
        if index < LAST_WITH_BREAKS {
            for member in release.broken_by(&releases[LAST_WITH_BREAKS]).keys() {
                breaks.remove(member);
                admitted.insert(format!("{commit} {}", member.0));
            }
        }
        broken.extend(compare::lines(&breaks).iter().map(|line| format!("{commit} {line}")));
    }
    ensure!(broken.is_empty(), "released, and changed:\n{}", broken.join("\n"));

    // Only released commits decide this, so a difference means that the guard itself has changed.
    let listed = include_str!("items/admitted.txt").lines().filter(|line| !line.starts_with('#'));
    let differing = &admitted ^ &listed.map(str::to_owned).collect();
    ensure!(differing.is_empty(), "admitted.txt differs from the breaks between releases: {differing:#?}");
    Ok(())
}

fn read_release(commit: &str, previous: Option<&Api>) -> Result<Api> {
    let dir = tempfile::tempdir()?;
    let mut unpack = Command::new("bash");
    unpack.args(["-o", "pipefail", "-c", r#"git archive "$0" crates | tar -x -C "$1""#, commit]);
    unpack.arg(dir.path()).current_dir(tools::root());
    tools::run(unpack, None, LIMIT)?.ok().context("this needs the history: git fetch --unshallow")?;
    let release = Api::read(dir.path(), previous)?;
    ensure!(release.offered.len() > 500, "only {} items were found", release.offered.len());
    Ok(release)
}
