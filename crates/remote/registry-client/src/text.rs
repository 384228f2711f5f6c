//! Schemas for people to read: indented text, and the lines in which two texts differ.

use semel_schema::SchemaType;
use serde::{Serialize, de::IgnoredAny};

/// Deeper levels are not indented further, which bounds the size of the text.
const INDENT_LEVELS_MAX: usize = 24;
/// Beyond this many changed lines, a diff replaces the whole differing section.
const EDITS_MAX: usize = 1000;

/// A line of a diff.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct DiffLine<'a> {
    /// Which of the texts have it.
    pub change: Change,
    /// The line, without its ending.
    pub text: &'a str,
}

/// What happened to a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Change {
    /// Both texts have it.
    Same,
    /// Only the old text has it.
    Removed,
    /// Only the new text has it.
    Added,
}

/// Indents a schema that is JSON. Only white space changes, so numbers and the order of keys are kept.
pub fn pretty(schema_type: SchemaType, text: &str) -> String {
    if schema_type == SchemaType::Protobuf || serde_json::from_str::<IgnoredAny>(text).is_err() {
        return text.trim_end().to_owned();
    }
    let mut shown = String::with_capacity(text.len() * 2);
    let (mut depth, mut previous) = (0, ' ');
    let mut chars = text.chars();
    while let Some(c) = chars.find(|c| !c.is_ascii_whitespace()) {
        let (follows_opening, is_closing) = (matches!(previous, '{' | '['), matches!(c, '}' | ']'));
        depth = depth + usize::from(follows_opening) - usize::from(is_closing);
        if follows_opening != is_closing || previous == ',' {
            shown.push('\n');
            shown.extend(std::iter::repeat_n("  ", depth.min(INDENT_LEVELS_MAX)));
        } else if previous == ':' {
            shown.push(' ');
        }
        shown.push(c);
        previous = c;
        if c == '"' {
            while let Some(inner) = chars.next() {
                shown.push(inner);
                match inner {
                    '\\' => shown.extend(chars.next()),
                    '"' => break,
                    _ => {}
                }
            }
        }
    }
    shown
}

/// Every line of both texts, in order.
pub fn diff<'a>(old: &'a str, new: &'a str) -> Vec<DiffLine<'a>> {
    let (old, new): (Vec<_>, Vec<_>) = (old.lines().collect(), new.lines().collect());
    let head = common(old.iter(), new.iter());
    let tail = common(old[head..].iter().rev(), new[head..].iter().rev());
    let (removed, added) = (&old[head..old.len() - tail], &new[head..new.len() - tail]);
    let middle = shortest_edit(removed, added)
        .unwrap_or_else(|| marked(Change::Removed, removed).chain(marked(Change::Added, added)).collect());
    marked(Change::Same, &old[..head])
        .chain(middle)
        .chain(marked(Change::Same, &old[old.len() - tail..]))
        .collect()
}

/// Myers' algorithm. `reach[d][r]` is how many old lines are consumed after `d` edits, of which `r` are removals.
fn shortest_edit<'a>(old: &[&'a str], new: &[&'a str]) -> Option<Vec<DiffLine<'a>>> {
    // The best last edit, and the old lines consumed right after it.
    let step = |before: &[usize], removals: usize| match (
        removals.checked_sub(1).map(|r| before[r]),
        before.get(removals),
    ) {
        (Some(left), right) if right.is_none_or(|right| left >= *right) => (Change::Removed, left + 1),
        (_, right) => (Change::Added, right.copied().unwrap_or(0)),
    };
    let mut reach: Vec<Vec<usize>> = Vec::new();
    let mut removals = loop {
        let edits = reach.len();
        if edits > EDITS_MAX {
            return None;
        }
        let furthest = |removals| {
            let (_, x) = step(reach.last().map_or(&[], Vec::as_slice), removals);
            x + common(old.iter().skip(x), new.iter().skip(x + edits - 2 * removals))
        };
        let row: Vec<_> = (0..=edits).map(furthest).collect();
        let end = (0..=edits).find(|r| row[*r] == old.len() && old.len() + edits == new.len() + 2 * r);
        reach.push(row);
        if let Some(end) = end {
            break end;
        }
    };
    let mut lines = Vec::new();
    for edits in (1..reach.len()).rev() {
        let (change, x) = step(&reach[edits - 1], removals);
        lines.extend(marked(Change::Same, &old[x..reach[edits][removals]]).rev());
        let text = if change == Change::Removed { old[x - 1] } else { new[x + edits - 2 * removals - 1] };
        lines.push(DiffLine { change, text });
        removals -= usize::from(change == Change::Removed);
    }
    lines.extend(marked(Change::Same, &old[..reach[0][0]]).rev());
    lines.reverse();
    Some(lines)
}

fn common<T: PartialEq>(left: impl Iterator<Item = T>, right: impl Iterator<Item = T>) -> usize {
    left.zip(right).take_while(|(left, right)| left == right).count()
}

fn marked<'a>(change: Change, lines: &[&'a str]) -> impl DoubleEndedIterator<Item = DiffLine<'a>> {
    lines.iter().map(move |text| DiffLine { change, text })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn indenting_changes_only_white_space() {
        let shown = pretty(SchemaType::Json, r#" {"z" :[1.10,{ }],"a, \"{":18446744073709551617}"#);
        assert_eq!(shown, "{\n  \"z\": [\n    1.10,\n    {}\n  ],\n  \"a, \\\"{\": 18446744073709551617\n}");
        assert_eq!(pretty(SchemaType::Avro, "]]"), "]]");
    }

    #[test]
    fn a_diff_contains_both_texts() {
        let short =
            |bits: u32| (0..bits.ilog2()).map(|at| format!("{}\n", bits >> at & 1)).collect::<String>();
        let long = |name| (0..EDITS_MAX).map(|at| format!("{name}{at}\n")).collect::<String>();
        let pairs = (1..64).flat_map(|old| (1..64).map(move |new| (short(old), short(new))));
        for (old, new) in pairs.chain([(long("a"), long("b"))]) {
            let lines = diff(&old, &new);
            for (text, other) in [(&old, Change::Added), (&new, Change::Removed)] {
                assert!(
                    lines.iter().filter(|line| line.change != other).map(|line| line.text).eq(text.lines())
                );
            }
        }
        let changes: Vec<_> = diff("a\nb\nc", "x\nb").iter().map(|line| line.change).collect();
        assert_eq!(changes, [Change::Removed, Change::Added, Change::Same, Change::Removed]);
    }
}
