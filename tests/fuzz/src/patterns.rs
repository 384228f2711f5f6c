//! The translations of regular expressions. Each input is an expression and a text to match.

use std::sync::LazyLock;

use regex::bytes::{Regex, RegexBuilder};
use semel_model::input::whole_re2;
use semel_schema::{Schema, SchemaType, json::Quoted};

use crate::{Check, input::texts};

pub(crate) const CHECKS: &[Check] = &[re2, re2_quoted, ecmascript];

const COMPILED_BYTES_MAX: usize = 64 << 10;

/// The syntax that means the same in RE2, in ECMAScript and in the `regex` crate.
static COMMON_SYNTAX: LazyLock<Regex> = LazyLock::new(|| {
    let class = r"\[\^?(\w(-\w)?|\\[dDsSwW])+\]";
    Regex::new(&[r"(?-u)^([\w.^$|()*+?]|\\[dDsSwW.]|\\[bB]\w|\{\d\d?(,\d?\d?)?\}|", class, ")*$"].concat())
        .expect("the expression is valid")
});

fn re2(data: &[u8]) -> Option<()> {
    let [expression, text] = texts(data)?;
    let found = whole_re2(expression, COMPILED_BYTES_MAX).ok()?.find(text);
    assert!(found.is_none_or(|found| found.as_str() == text), "a part of the text matched");
    if let Some(expected) = reference_match(&format!("^({expression})$"), text) {
        assert_eq!(found.is_some(), expected);
    }
    Some(())
}

fn re2_quoted(data: &[u8]) -> Option<()> {
    let [literal, text] =
        texts(data).filter(|[literal, _]| literal.len() < 100 && !literal.contains(r"\E"))?;
    let compiled = whole_re2(&format!(r"\Q{literal}\E"), COMPILED_BYTES_MAX).expect("any text can be quoted");
    assert!(compiled.is_match(literal));
    assert_eq!(compiled.is_match(text), text == literal);
    Some(())
}

/// JSON Schema's `pattern`. A search that gives up fails both a schema and its negation.
fn ecmascript(data: &[u8]) -> Option<()> {
    let [expression, text] = texts(data)?;
    let accepts = |schema: &str| {
        let schema = Schema::parse(SchemaType::Json, schema, &[]).ok()?;
        Some(schema.validate(&[], Quoted(text).to_string().as_bytes()).is_ok())
    };
    let schema = format!(r#"{{"pattern":{}}}"#, Quoted(expression));
    let is_match = accepts(&schema)?;
    if !is_match && !accepts(&format!(r#"{{"not":{schema}}}"#))? {
        return None;
    }
    if let Some(expected) = reference_match(expression, text) {
        assert_eq!(is_match, expected);
    }
    Some(())
}

/// The verdict of the `regex` crate without any translation, where the dialects agree.
fn reference_match(expression: &str, text: &str) -> Option<bool> {
    let is_printable = text.bytes().all(|byte| matches!(byte, b' '..=b'~'));
    if !is_printable || expression.contains("(?") || !COMMON_SYNTAX.is_match(expression.as_bytes()) {
        return None;
    }
    let compiled = RegexBuilder::new(expression).unicode(false).size_limit(COMPILED_BYTES_MAX).build();
    Some(compiled.ok()?.is_match(text.as_bytes()))
}
