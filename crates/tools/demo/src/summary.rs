//! The last line of a demonstration.

use std::{io::Write as _, process::ExitCode};

/// Prints `counts`, which are words of the form `name=value`, and returns the exit code.
pub(crate) fn print(demo: &str, counts: &str, json: bool, has_passed: bool) -> ExitCode {
    let line = if json { as_json(counts).to_string() } else { format!("{demo} {counts}") };
    let _ = writeln!(std::io::stdout(), "{line}");
    if has_passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// `name=value` words as an object, with numbers as numbers.
fn as_json(counts: &str) -> serde_json::Value {
    let pairs = counts.split(' ').filter_map(|word| word.split_once('='));
    let value = |text: &str| {
        text.parse::<i64>().map_or_else(|_| serde_json::Value::from(text), serde_json::Value::from)
    };
    pairs.map(|(name, text)| (name.replace('-', "_"), value(text))).collect()
}
