mod compatibility;
mod limits;
mod random;
mod validation;

use crate::{
    format::{Format, Sides, Source},
    json_schema::JsonSchema,
};

const SIDES: Sides<'_> = Sides { reader: "the new schema", writer: "version 1" };

fn schema(text: impl ToString) -> JsonSchema {
    linked(&text.to_string(), &[])
}

fn linked(text: &str, references: &[(&str, &str)]) -> JsonSchema {
    let references: Vec<_> = references.iter().map(|&(name, text)| Source::new(name, text)).collect();
    JsonSchema::parse(text, &references).unwrap_or_else(|error| panic!("{text:.300}: {error}"))
}

/// `ok`, or the error.
fn validated(schema: &JsonSchema, payload: impl ToString) -> String {
    schema
        .validate(&[], payload.to_string().as_bytes())
        .map_or_else(|error| error.to_string(), |()| "ok".to_owned())
}

/// `ok`, or the kinds with their paths.
fn compared(reader: &JsonSchema, writer: &JsonSchema) -> String {
    let found = reader.incompatibilities(writer, SIDES);
    let found: Vec<_> =
        found.iter().map(|one| format!("{} {}", one.kind, one.path).trim().to_owned()).collect();
    if found.is_empty() { "ok".to_owned() } else { found.join(", ") }
}

/// Each line has `N` inputs and the expected result, separated by ` | `.
fn check<const N: usize>(table: &str, run: impl Fn([&str; N]) -> String) {
    let wrong = table.trim().lines().filter_map(|line| {
        let mut cells: Vec<_> = line.trim().split(" | ").collect();
        let expected = cells.pop().unwrap();
        let found = run(cells.try_into().unwrap());
        (found != expected).then(|| format!("{line}\n  found: {found}\n"))
    });
    let wrong: String = wrong.collect();
    assert!(wrong.is_empty(), "{wrong}");
}
