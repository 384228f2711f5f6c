//! Generates `docs/reference/`, and fails if a page there is stale.

mod cli;
mod client_metrics;
mod grpc;
mod metrics;
mod settings;

use std::fs;

use expect_test::expect_file;
use semel_tests::tools;

use super::pages::anchor;

const UPDATE: &str = "UPDATE_EXPECT=1 scripts/test e2e manual::reference";

/// A page that is being generated.
struct Markdown(String);

impl Markdown {
    fn new(title: &str, introduction: &str) -> Self {
        Self(format!(
            "<!-- Generated from the code. Do not edit; run: {UPDATE} -->\n\n# {title}\n\n{introduction}\n"
        ))
    }

    fn heading(&mut self, level: usize, text: &str) {
        self.paragraph(&format!("{} {text}", "#".repeat(level)));
    }

    fn paragraph(&mut self, text: &str) {
        if !text.is_empty() {
            self.0 += &format!("\n{text}\n");
        }
    }

    /// Leaves out a column that is empty in every row.
    fn table<const N: usize>(&mut self, head: [&str; N], rows: impl IntoIterator<Item = [String; N]>) {
        let rows: Vec<_> = rows.into_iter().collect();
        if rows.is_empty() {
            return;
        }
        let used: Vec<_> = (0..N).filter(|&at| rows.iter().any(|row| !row[at].is_empty())).collect();
        let line = |row: &[String; N]| {
            let cells: Vec<_> = used.iter().map(|&at| row[at].replace('|', "\\|")).collect();
            format!("| {} |\n", cells.join(" | "))
        };
        self.0 += &format!("\n{}|{}\n", line(&head.map(String::from)), "---|".repeat(used.len()));
        self.0.extend(rows.iter().map(line));
    }

    /// Compares the page with `docs/reference/NAME`, or writes it there under `UPDATE_EXPECT=1`.
    fn check(&self, name: &str) {
        let path = tools::root().join("docs/reference").join(name);
        if fs::read_to_string(&path).ok().as_ref() != Some(&self.0) {
            eprintln!("docs/reference/{name} is stale. To generate it again: {UPDATE}");
        }
        expect_file![path].assert_eq(&self.0);
    }
}

/// Plain text as Markdown: outside of backticks, `<default>` would be a tag and `*` emphasis.
fn escaped(text: &str) -> String {
    let parts = text.split('`').enumerate().map(|(at, part)| match at % 2 {
        0 => part.replace('\\', "\\\\").replace('<', "\\<").replace('*', "\\*").replace("__", "\\_\\_"),
        _ => part.to_owned(),
    });
    parts.collect::<Vec<_>>().join("`")
}

/// Each in backticks, separated by commas.
fn code_list<'a>(items: impl IntoIterator<Item = &'a str>) -> String {
    let items = items.into_iter().filter(|item| !item.is_empty()).map(|item| format!("`{item}`"));
    items.collect::<Vec<_>>().join(", ")
}

/// A link to a heading of the same page.
fn link(heading: &str) -> String {
    format!("[{heading}](#{})", anchor(heading))
}
