//! Reads the records of `_schemas` as consumers print them: `KEY`, a separator and `VALUE` on a line, or an object with both.

use semel_registry_client::import::{Snapshot, TopicReplay};
use serde_json::{Deserializer, Value};

/// How the status lines of kcat and kafka-console-consumer begin.
const STATUS_LINES: [&str; 2] = ["% Reached end of topic", "Processed a total of"];

struct DumpedRecord<'a> {
    key: String,
    value: Option<String>,
    /// The text after the record.
    rest: &'a str,
}

pub(super) fn read(mut text: &str) -> Result<Snapshot, String> {
    let (mut replay, mut number) = (TopicReplay::default(), 1);
    let mut has_begun = false;
    while let Some(line) = text.split_inclusive('\n').next() {
        let mut length = line.len();
        // kafka-console-consumer prints its notices to standard output, before the records.
        has_begun |= line.contains(['{', '}']);
        if has_begun && !line.trim().is_empty() && !STATUS_LINES.iter().any(|start| line.starts_with(start)) {
            let place = format!("line {number}");
            // A timestamp or an offset may come first.
            let start = line.find('{').ok_or_else(|| format!("{place} is not a record"))?;
            let DumpedRecord { key, value, rest } =
                record(&text[start..]).map_err(|cause| format!("{place}: {cause}"))?;
            replay.apply(&place, key.as_bytes(), value.as_deref().map(str::as_bytes))?;
            length = text.len() - rest.len();
        }
        number += text[..length].matches('\n').count();
        text = &text[length..];
    }
    Ok(replay.finish()?)
}

fn record(text: &str) -> Result<DumpedRecord<'_>, &'static str> {
    let mut objects = Deserializer::from_str(text).into_iter::<Value>();
    let first = objects.next().and_then(Result::ok).ok_or("the record is not valid JSON")?;
    let (key, rest) = text.split_at(objects.byte_offset());
    if first.get("keytype").is_none() {
        let field = |name| match &first[name] {
            Value::Null => None,
            Value::String(text) => Some(text.clone()),
            other => Some(other.to_string()),
        };
        let key = field("key")
            .ok_or("the record has no key; kafka-console-consumer needs --property print.key=true")?;
        return Ok(DumpedRecord { key, value: field("payload").or_else(|| field("value")), rest });
    }
    let (line, rest) = rest.split_at(rest.find('\n').unwrap_or(rest.len()));
    let value = match line.trim_start_matches(|c: char| c != '{' && !c.is_alphanumeric()).trim_end() {
        // Taken for a tombstone, it would delete a version.
        "" if rest.is_empty() => return Err("the dump ends after a key; if the value is null, end the line"),
        "" | "null" | "NULL" => None,
        value if serde_json::from_str::<Value>(value).is_ok() => Some(value.to_owned()),
        _ => return Err("the value is not valid JSON"),
    };
    Ok(DumpedRecord { key: key.to_owned(), value, rest })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn dump(print: fn(&str, Option<&str>) -> String) -> String {
        let line = |(version, is_present): (i32, bool)| {
            let key = json!({"keytype": "SCHEMA", "subject": "a:}\t{", "version": version, "magic": 1});
            let value = json!({"id": version + 6, "schema": "\"int\""}).to_string();
            print(&key.to_string(), is_present.then_some(&value)) + "\n"
        };
        [(1, true), (2, true), (2, false)].map(line).concat()
    }

    #[test]
    fn every_consumers_format_gives_the_same_state() {
        for text in [
            dump(|key, value| format!("{key}:{}", value.unwrap_or_default())),
            dump(|key, value| format!("{key} | {}\n", value.unwrap_or("NULL"))),
            "Option --property is deprecated\n".to_owned()
                + &dump(|key, value| format!("CreateTime:1\t{key}\t{}", value.unwrap_or("null")))
                + "Processed a total of 3 messages",
            dump(|key, value| json!({"key": key, "payload": value}).to_string()),
            dump(|key, value| format!("{:#}", json!({"key": key, "value": value}))),
        ] {
            let snapshot = read(&text).unwrap();
            assert_eq!(
                (snapshot.highest_id_in_use(), snapshot.highest_id, snapshot.problems.len()),
                (Some(7), Some(8), 0),
                "{text}"
            );
        }
    }

    #[test]
    fn an_incomplete_dump_is_refused() {
        let whole = dump(|key, value| format!("{key}\t{}", value.unwrap_or_default()));
        for (text, expected) in [
            (&*dump(|_, value| value.unwrap_or("null").to_owned()), "line 1: the record has no key"),
            (&dump(|key, _| key.to_owned()), "it has no records"),
            (whole.trim_end(), "line 3: the dump ends"),
            (&whole[..whole.rfind("int").unwrap()], "line 2: the value is not"),
        ] {
            let error = read(text).unwrap_err();
            assert!(error.starts_with(expected), "{error}");
        }
    }
}
