//! The manual's Markdown files, and the code in them.

use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result};
use semel_tests::tools;

pub(super) struct Page {
    /// From the top of the work tree.
    pub(super) path: String,
    pub(super) text: String,
}

/// A fenced code block.
pub(super) struct Block {
    /// `docs/reference/cli-usage/profiles.sh`: page, the anchor of its heading, language. A section's second block in that language is `profiles-2.sh`.
    pub(super) id: String,
    pub(super) code: String,
}

/// Every page that is written for users.
pub(super) fn all() -> Result<Vec<Page>> {
    all_in(&tools::root())
}

fn all_in(root: &Path) -> Result<Vec<Page>> {
    let elsewhere = ["crates/client/GUIDE.md", "deploy/README.md", "helm/semel/README.md"];
    let at_the_top = ["README.md", "CHANGELOG.md", "SECURITY.md"];
    let mut paths: Vec<_> = at_the_top.into_iter().chain(elsewhere).map(String::from).collect();
    for dir in [
        "docs",
        "docs/getting-started",
        "docs/examples",
        "docs/how-to",
        "docs/concepts",
        "docs/reference",
        "docs/contributing",
    ] {
        for entry in fs::read_dir(root.join(dir))? {
            paths.push(format!("{dir}/{}", entry?.file_name().display()));
        }
    }
    paths.sort();
    paths.iter().filter(|path| path.ends_with(".md")).map(|path| Page::read_in(root, path)).collect()
}

/// The code blocks of every page that is not generated, in the sources at `root`.
pub(super) fn blocks(root: &Path) -> Result<Vec<Block>> {
    Ok(all_in(root)?.iter().filter(|page| !page.is_generated()).flat_map(Page::blocks).collect())
}

/// The code of the block with this id.
pub(crate) fn code(id: &str) -> Result<String> {
    code_in(&tools::root(), id)
}

pub(super) fn code_in(root: &Path, id: &str) -> Result<String> {
    let block = blocks(root)?.into_iter().find(|block| block.id == id);
    Ok(block.with_context(|| format!("the manual has no block {id}"))?.code)
}

/// The anchor that a forge gives a heading.
pub(super) fn anchor(heading: &str) -> String {
    let kept =
        heading.trim_start_matches('#').trim().chars().filter(|c| c.is_alphanumeric() || " -_".contains(*c));
    kept.collect::<String>().to_lowercase().replace(' ', "-")
}

impl Page {
    pub(super) fn read(path: &str) -> Result<Self> {
        Self::read_in(&tools::root(), path)
    }

    fn read_in(root: &Path, path: &str) -> Result<Self> {
        let text = fs::read_to_string(root.join(path)).with_context(|| path.to_owned())?;
        Ok(Self { path: path.to_owned(), text })
    }

    pub(super) fn is_generated(&self) -> bool {
        let name = self.path.strip_prefix("docs/reference/");
        matches!(name, Some("cli.md" | "grpc.md" | "metrics.md" | "settings.md"))
    }

    /// The text without its code blocks.
    pub(super) fn prose(&self) -> String {
        self.text.split("```").step_by(2).collect()
    }

    /// The inline code, each span on one line.
    pub(super) fn spans(&self) -> Vec<String> {
        let unwrapped = |span: &str| span.split_whitespace().collect::<Vec<_>>().join(" ");
        self.prose().split('`').skip(1).step_by(2).map(unwrapped).collect()
    }

    pub(super) fn blocks(&self) -> Vec<Block> {
        let mut blocks: Vec<Block> = Vec::new();
        let (mut lines, mut section) = (self.text.lines(), String::new());
        while let Some(line) = lines.next() {
            if line.starts_with('#') {
                section = format!("{}/{}", self.path.trim_end_matches(".md"), anchor(line));
            }
            let Some(language) = line.trim_start().strip_prefix("```") else { continue };
            // A block in a list is indented.
            let indent = &line[..line.len() - line.trim_start().len()];
            let inner = lines.by_ref().take_while(|line| line.trim() != "```");
            let code = inner.flat_map(|line| [line.strip_prefix(indent).unwrap_or(line), "\n"]).collect();
            let (mut id, mut number) = (format!("{section}.{language}"), 1);
            while blocks.iter().any(|block| block.id == id) {
                number += 1;
                id = format!("{section}-{number}.{language}");
            }
            blocks.push(Block { id, code });
        }
        blocks
    }
}
