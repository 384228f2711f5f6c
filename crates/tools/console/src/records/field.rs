//! A condition on one field of a JSON value, such as `customer.name=Ada` or `items[0].cents>=500`.

use std::{borrow::Cow, cmp::Ordering, fmt, sync::LazyLock};

use regex::bytes::Regex;
use serde::de::{Deserializer as _, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

use super::{
    filter::term,
    json::{Decimal, unescape},
};
use crate::{
    error::{Failure, Result},
    schemas::unions::UnionTags,
};

/// Bounds the stack, and how often a nested value is parsed.
const DEPTH_MAX: usize = 32;
/// Longer operators come before their prefixes.
const OPERATORS: [&str; 8] = ["==", "!=", "<=", ">=", "=", "<", ">", "~"];

static PATH: LazyLock<Option<Regex>> =
    LazyLock::new(|| Regex::new(r#"^(\.[^.\[\]"]+|\[([0-9]+|\*)?\])+$"#).ok());

#[derive(Debug)]
pub(super) struct FieldFilter {
    /// Each name and each array index follows a dot: `.items.0.cents`.
    path: String,
    condition: Condition,
}

#[derive(Debug)]
enum Condition {
    Exists,
    Equals(Operand),
    Differs(Operand),
    Contains(Regex),
    Compares(fn(Ordering) -> bool, Decimal),
}

#[derive(Debug)]
struct Operand {
    text: Vec<u8>,
    /// A quoted operand equals only a string.
    is_quoted: bool,
    number: Option<Decimal>,
}

impl FieldFilter {
    pub(super) fn parse(text: &str) -> Result<Self> {
        let invalid = |why: &str| Failure::bad_request(format!("invalid JSON field filter: {why}"));
        let split = text.char_indices().find_map(|(at, _)| {
            OPERATORS
                .iter()
                .find_map(|operator| Some((&text[..at], *operator, text[at..].strip_prefix(operator)?)))
        });
        let (path, operator, operand) = split.unwrap_or((text, "", ""));
        let path = normalize(path.trim()).ok_or_else(|| {
            invalid("expected a path and a value, such as customer.name=Ada or items[0].cents>500")
        })?;
        let operand = operand.trim();
        let is_quoted = operand.starts_with('"');
        if operand.starts_with(['=', '<', '>', '~', '\'', '{', '['])
            || !is_quoted && (operand.contains("&&") || operand.contains("||"))
        {
            return Err(invalid(
                "use one condition with =, !=, ~, <, <=, > or >=, and put text with special characters in double quotes",
            ));
        }
        let text = match is_quoted {
            true => serde_json::from_str(operand)
                .map_err(|_| invalid("the quoted value is not a valid JSON string"))?,
            false => operand.to_owned(),
        };
        let number = || {
            Decimal::parse(operand)
                .ok_or_else(|| invalid(&format!("{operator} must be followed by a number")))
        };
        let equal_to =
            |text: String| Operand { text: text.into(), is_quoted, number: Decimal::parse(operand) };
        let condition = match operator {
            "" => Condition::Exists,
            "~" => Condition::Contains(term(&text)?.ok_or_else(|| invalid("~ must be followed by text"))?),
            "<" => Condition::Compares(Ordering::is_lt, number()?),
            "<=" => Condition::Compares(Ordering::is_le, number()?),
            ">" => Condition::Compares(Ordering::is_gt, number()?),
            ">=" => Condition::Compares(Ordering::is_ge, number()?),
            "!=" => Condition::Differs(equal_to(text)),
            _ => Condition::Equals(equal_to(text)),
        };
        Ok(Self { path, condition })
    }

    /// A value that is not JSON never matches.
    pub(super) fn matches(&self, value: &[u8], tags: Option<&UnionTags>) -> bool {
        // Skips a schema registry's header, or a byte order mark.
        let ([0, _, _, _, _, json @ ..] | [0xef, 0xbb, 0xbf, json @ ..] | json) = value;
        let lookup = Lookup { path: &self.path, condition: &self.condition, tags, depth: 0 };
        str::from_utf8(json).is_ok_and(|json| lookup.matches(json.trim_start()))
    }
}

/// Also accepts the spellings of JSONPath and jq: `$.items[*].id`, `.items[].id`.
fn normalize(path: &str) -> Option<String> {
    let is_rooted = |path: &&str| path.starts_with(['.', '[']);
    let path = path.strip_prefix('$').filter(is_rooted).unwrap_or(path);
    let path = if is_rooted(&path) { path.replace(".[", "[") } else { format!(".{path}") };
    PATH.as_ref()?
        .is_match(path.as_bytes())
        .then(|| path.replace("[]", "[*]").replace('[', ".").replace(']', ""))
}

/// The content of a JSON string, or any other JSON value as it is written.
fn content(json: &str) -> &str {
    json.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or(json)
}

fn text_of(json: &str) -> Cow<'_, [u8]> {
    unescape(content(json).as_bytes())
}

impl Condition {
    fn holds(&self, json: &str) -> bool {
        match self {
            Self::Exists => true,
            Self::Equals(operand) => operand.equals(json),
            Self::Differs(operand) => !operand.equals(json),
            Self::Contains(term) => term.is_match(&text_of(json)),
            Self::Compares(accepts, bound) => {
                Decimal::parse(content(json)).is_some_and(|number| accepts(number.compare(bound)))
            }
        }
    }
}

impl Operand {
    fn equals(&self, json: &str) -> bool {
        match &self.number {
            _ if json.starts_with('"') => *text_of(json) == *self.text,
            Some(number) => Decimal::parse(json).as_ref() == Some(number),
            None => !self.is_quoted && json.as_bytes() == self.text,
        }
    }
}

/// Follows the rest of a path through a JSON value, without building a tree of it.
#[derive(Clone, Copy)]
struct Lookup<'a> {
    path: &'a str,
    condition: &'a Condition,
    tags: Option<&'a UnionTags>,
    depth: usize,
}

impl Lookup<'_> {
    fn matches(self, json: &str) -> bool {
        if self.depth < DEPTH_MAX
            && let Some(value) = self.branch_value(json)
        {
            return Self { depth: self.depth + 1, ..self }.matches(value);
        }
        if self.path.is_empty() && (!json.starts_with('[') || matches!(self.condition, Condition::Exists)) {
            return self.condition.holds(json);
        }
        if self.depth == DEPTH_MAX || !json.starts_with(['{', '[']) {
            return false;
        }
        let mut parser = serde_json::Deserializer::from_str(json);
        parser.deserialize_any(Self { depth: self.depth + 1, ..self }).unwrap_or(false)
            && parser.end().is_ok()
    }

    /// The value in a union's `{"long":7}`, unless the path names the branch. Decoded Avro has no whitespace.
    fn branch_value(self, json: &str) -> Option<&str> {
        let tags = self.tags?;
        let (name, value) = json.strip_prefix("{\"")?.strip_suffix('}')?.split_once("\":")?;
        let is_only_member = || serde_json::from_str::<&RawValue>(value).is_ok();
        (tags.contains(name) && self.enter(name.as_bytes()).is_none() && is_only_member()).then_some(value)
    }

    /// The lookup inside the member `name`, if the path leads there. The name may contain dots.
    fn enter(self, name: &[u8]) -> Option<Self> {
        let (first, path) = self.path.strip_prefix('.')?.split_at_checked(name.len())?;
        (first.as_bytes() == name && (path.is_empty() || path.starts_with('.')))
            .then_some(Self { path, ..self })
    }
}

impl<'de> Visitor<'de> for Lookup<'_> {
    type Value = bool;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object or an array")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<bool, A::Error> {
        let mut found = false;
        while let Some((name, value)) = members.next_entry::<&RawValue, &RawValue>()? {
            found = found || self.enter(&text_of(name.get())).is_some_and(|inner| inner.matches(value.get()));
        }
        Ok(found)
    }

    /// Without an index in the path, any element may match.
    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<bool, A::Error> {
        let segment = self.path.split('.').nth(1).unwrap_or_default();
        let wanted = segment.parse::<usize>().ok();
        let inner =
            self.enter(segment.as_bytes()).filter(|_| wanted.is_some() || segment == "*").unwrap_or(self);
        let (mut found, mut index) = (false, 0);
        while let Some(element) = elements.next_element::<&RawValue>()? {
            found = found || wanted.is_none_or(|wanted| wanted == index) && inner.matches(element.get());
            index += 1;
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matches(filter: &str, value: &[u8]) -> bool {
        FieldFilter::parse(filter).unwrap().matches(value, None)
    }

    #[test]
    fn a_path_may_leave_out_the_branch_of_an_avro_union() {
        let text = r#"[{"type":"record","name":"paid","fields":[]}]"#;
        let tags =
            UnionTags::of(&semel_schema::Schema::parse(semel_schema::SchemaType::Avro, text, &[]).unwrap());
        let value =
            br#"{"paid":{"n":{"long":7},"all":[{"a.B":{"id":1}}],"m":{"US":7},"at":{"long":7,"lat":1}}}"#;
        for (filters, expected) in [
            ("n=7 n>0 n.long=7 paid.n=7 all.id=1 all.a.B.id=1", true),
            ("n!=7 n~long n.int=7 m=7 at=7", false),
        ] {
            for filter in filters.split(' ') {
                assert_eq!(
                    FieldFilter::parse(filter).unwrap().matches(value, tags.as_ref()),
                    expected,
                    "{filter}"
                );
            }
        }
        assert!(!matches("paid.n=7", value));
    }

    #[test]
    fn conditions_apply_to_the_named_field_only() {
        let value = br#" {"id": 9007199254740993, "to": {"name": "M\u00fcller", "zip": "007"}, "http.status": 200, "\u00e9": null,
            "items": [{"cents": 12.50}, {"cents": 900}], "tags": ["a", "b=c"], "none": []}"#;
        let matching = r#"id=9007199254740993; to.name=Müller; $.to.name == "Müller"; to.name~MÜL; to.zip=007; http.status!=500; é=null;
            items.cents=12.5; items[1].cents>=900; .items[].cents<13; tags=b=c; tags.0=a; none"#;
        for filter in matching.split(';') {
            assert!(matches(filter, value), "{filter}");
        }
        let others = r#"id=9007199254740992; name; to.name=Müll; to.zip=7; http.status="200"; é="null"; items[0].cents>13; i; no!=1"#;
        for filter in others.split(';') {
            assert!(!matches(filter, value), "{filter}");
        }
    }

    #[test]
    fn invalid_filters_are_rejected_and_invalid_values_do_not_match() {
        for filter in [
            " ",
            "=1",
            "a..b",
            "a[x]",
            "a[0",
            "a>b",
            "a~",
            "a=\"b",
            "a===1",
            "a='b'",
            "a=1 && b=2",
            r#""a": 1"#,
        ] {
            assert!(FieldFilter::parse(filter).is_err(), "{filter}");
        }
        let deep = ["[".repeat(10_000), "]".repeat(10_000)].concat();
        for value in [&b""[..], b"a", b"\xff", br#"{"a": 1"#, br#"{"a": 1}}"#, deep.as_bytes()] {
            assert!(!matches("a", value));
        }
        assert!(matches("a=1", b"\0\0\0\0\x07{\"a\": 1}"));
    }
}
