//! Flag values that other tools write differently from Semel.

use clap::Error;

use super::{split_flag, usage_error};
use crate::format::Template;

/// The tool that a command line was written for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Dialect {
    Semel,
    Rpk,
    Other,
}

/// Returns Semel's form of a flag whose name is the same in both tools, or `None` if it needs no change.
pub(super) fn translate(
    dialect: Dialect,
    path: &str,
    flag: &str,
    value: &str,
) -> Result<Option<String>, Error> {
    Ok(match (dialect, path, flag) {
        (Dialect::Other, "consume", "-o") => value.strip_prefix("e@").map(|time| format!("--to=@{time}")),
        (Dialect::Rpk, "produce", "-H" | "--header") => value
            .split_once(':')
            .filter(|(name, _)| !name.contains('='))
            .map(|(name, value)| format!("--header={name}={value}")),
        (Dialect::Rpk, "group reset-offsets", "--to")
            if value.parse::<u64>().is_ok() && value.len() >= 10 =>
        {
            Some(format!("--to=@{value}"))
        }
        (Dialect::Rpk, "consume", "-f" | "--format")
            if Template::tokens(value).any(|(token, has_modifier)| has_modifier || token == 'T') =>
        {
            return Err(usage_error(
                "Semel's formats have no modifiers such as {hex}, and %T is the timestamp",
                "use `semel consume TOPIC --json` for headers and binary data, or see --format in `semel consume --help`",
            ));
        }
        _ => None,
    })
}

/// Splits `group reset-offsets` into one command line per topic: rpk accepts `a,b`, and Kafka's tool repeats `--topic a:0,1`.
pub(super) fn split_by_topic(words: &[String]) -> Vec<Vec<String>> {
    let (mut common, mut selections, mut at) = (Vec::new(), Vec::new(), 0);
    let mut rest = words.iter().map(String::as_str);
    while let Some(word) = rest.next() {
        if let Some((flag @ ("--topic" | "-t"), attached)) = split_flag(word)
            && let Some(value) = attached.or_else(|| rest.next())
        {
            at = common.len();
            match value.split_once(':') {
                Some((topic, partitions)) => selections.push(vec![flag, topic, "--partition", partitions]),
                None => selections.extend(semel_model::input::list(value).map(|topic| vec![flag, topic])),
            }
        } else {
            common.push(word);
        }
    }
    if selections.is_empty() {
        return vec![words.to_vec()];
    }
    let (before, after) = common.split_at(at);
    selections
        .iter()
        .map(|selection| [before, selection, after].concat().into_iter().map(str::to_owned).collect())
        .collect()
}
