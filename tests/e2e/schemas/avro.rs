//! Semel's Avro against Apache Avro's Java library, on the cases that `tests/clients/avro/Oracle.java` prints.

use std::{
    collections::{BTreeMap, BTreeSet},
    process::Command,
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use semel_schema::avro::AvroSchema;
use semel_schema::format::{Format, Sides, Source};
use semel_tests::tools;
use serde_json::Value;

#[test]
fn agrees_with_apache_avro() -> Result<()> {
    compare(300)
}

#[test]
fn long_agrees_with_apache_avro() -> Result<()> {
    compare(32_000)
}

fn compare(seeds: usize) -> Result<()> {
    let mut java = Command::new("java");
    java.current_dir(tools::root().join(".tools/avro"));
    java.args([
        "-XX:TieredStopAtLevel=1",
        "-XX:+UseSerialGC",
        "-cp",
        ".:libs/*",
        "Oracle",
        "0",
        &seeds.to_string(),
    ]);
    let (mut counts, mut failures) = (Counts::default(), Vec::new());
    for line in tools::run(java, None, Duration::from_secs(600))?.ok()?.lines() {
        let group: Value = serde_json::from_str(line)?;
        if let Err(error) = counts.group(&group) {
            failures.push(format!("{}: {error:#}", group["label"]));
        }
    }
    println!("{:#?}", counts.0);
    failures.sort_by_key(String::len);
    ensure!(failures.is_empty(), "{} differences:\n{:.20000}", failures.len(), failures.join("\n"));
    for what in ["random pairs", "compatible", "incompatible", "refused schemas", "payloads", "standard JSON"]
    {
        ensure!(counts.0[what] > seeds / 10, "too few cases: {what}");
    }
    Ok(())
}

#[derive(Default)]
struct Counts(BTreeMap<&'static str, usize>);

impl Counts {
    fn add(&mut self, what: &'static str) {
        *self.0.entry(what).or_default() += 1;
    }

    fn group(&mut self, group: &Value) -> Result<()> {
        let references =
            Vec::from_iter(group["reference"].as_str().map(|text| Source::new("reference", text)));
        let mut schemas = Vec::new();
        for entry in items(&group["schemas"]) {
            schemas.extend(self.schema(entry, &references)?);
        }
        let published = group["label"] == "published";
        if schemas.len() == 2 {
            self.add("random pairs");
        }
        for (index, verdict) in items(&group["verdicts"]).enumerate() {
            let (reader, writer) = (&schemas[index / schemas.len()], &schemas[index % schemas.len()]);
            let found =
                reader.incompatibilities(writer, Sides { reader: "the reader", writer: "the writer" });
            let ours = BTreeSet::from_iter(found.iter().map(|one| one.kind));
            let theirs = BTreeSet::from_iter(items(verdict).filter_map(Value::as_str));
            if verdict.is_null() {
                self.add("comparisons where Java throws");
                continue;
            }
            let failure = &group["failures"][index];
            ensure!(
                failure.is_null() || !found.is_empty(),
                "{} is said to read {}, but Java fails: {failure}",
                reader.canonical(),
                writer.canonical()
            );
            if found.iter().any(|one| one.message.contains("readers cannot")) {
                self.add("changes that readers cannot follow");
            } else if ours != theirs {
                // Java calls a missing field a type mismatch if its type is an enum with a default.
                let (missing, mismatch) = ("READER_FIELD_MISSING_DEFAULT_VALUE", "TYPE_MISMATCH");
                let same = ours.contains(missing)
                    && theirs.contains(mismatch)
                    && ours.symmetric_difference(&theirs).all(|kind| [missing, mismatch].contains(kind));
                ensure!(
                    same,
                    "{} reads {}: {found:?}, Java: {verdict}",
                    reader.canonical(),
                    writer.canonical()
                );
                self.add("other kind for a missing enum field");
            }
            self.add(match found.is_empty() {
                _ if published => "comparisons of published schemas",
                _ if std::ptr::eq(reader, writer) => "comparisons with itself",
                true => "compatible",
                false => "incompatible",
            });
        }
        Ok(())
    }

    /// Returns the schema if Java could parse it.
    fn schema(&mut self, entry: &Value, references: &[Source<'_>]) -> Result<Option<AvroSchema>> {
        let parsed = AvroSchema::parse(text(&entry["text"]), references);
        let strict = parsed.as_ref().map_err(Clone::clone).and_then(AvroSchema::check_strict);
        let error = text(&entry["error"]);
        let source = || text(&entry["text"]).replace([' ', '\n'], "");
        // Java checks a default against a placeholder if the type's definition has not ended yet.
        if strict.is_ok() && (error.contains("fields not set yet") || error.contains("\"UnresolvedSchema_")) {
            self.add("defaults that Java cannot check");
        } else {
            ensure!(strict.is_ok() == entry["valid"], "{strict:?}, Java: {error:.200}: {}", source());
            self.add(if strict.is_ok() { "valid schemas" } else { "refused schemas" });
        }
        let Some(expected) = entry["canonical"].as_str() else { return Ok(None) };
        let schema = parsed.with_context(source)?;
        ensure!(schema.canonical() == expected, "{}, Java: {expected}", schema.canonical());
        ensure!(
            AvroSchema::parse(expected, references)?.canonical() == expected,
            "{expected} changes when parsed again"
        );
        self.add("text forms");
        if entry["binary"].is_string() {
            self.payload(&schema, entry).with_context(|| expected.to_owned())?;
        }
        Ok(Some(schema))
    }

    fn payload(&mut self, schema: &AvroSchema, entry: &Value) -> Result<()> {
        let binary = BASE64_STANDARD.decode(text(&entry["binary"]))?;
        let encode = |json: &str| {
            let mut payload = Vec::new();
            schema.encode(&[], json, &mut payload).map(|()| payload)
        };
        for payload in [&binary, &BASE64_STANDARD.decode(text(&entry["blocks"]))?] {
            schema.validate(&[], payload)?;
            let json = schema.decode(&[], payload)?;
            ensure!(
                items(&entry["shows"]).all(|part| json.contains(text(part))),
                "{json} lacks {}",
                entry["shows"]
            );
            ensure!(encode(&json).as_ref() == Ok(&binary), "{json} encodes as {:?}", encode(&json));
        }
        if let Some((_, truncated)) = binary.split_last() {
            ensure!(schema.validate(&[], truncated).is_err(), "a truncated payload is valid");
        }
        self.add("payloads");
        match entry["json"].as_str().map(encode) {
            Some(Err(error))
                if ["without quotes", "@hex", "a UUID"].iter().any(|form| error.message.contains(form)) =>
            {
                self.add("logical types as strings of bytes")
            }
            Some(encoded) => {
                ensure!(encoded == Ok(binary), "{} encodes as {encoded:?}", text(&entry["json"]));
                self.add("standard JSON");
            }
            None => {}
        }
        Ok(())
    }
}

fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

fn text(string: &Value) -> &str {
    string.as_str().unwrap_or_default()
}
