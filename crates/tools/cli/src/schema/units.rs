//! Finds changes of a decimal's scale or a time's unit. Avro calls them compatible, but they change the values of old records.

use std::collections::BTreeMap;

use serde_json::Value;

/// The units in each field, by the names of its record and itself. A union can have several.
type Units<'a> = BTreeMap<(&'a str, &'a str), Vec<String>>;

/// One description for each changed field. Both texts are Avro schemas without comments.
pub(super) fn changes(old: &str, new: &str) -> Vec<String> {
    let schemas = [old, new].map(|text| serde_json::from_str::<Value>(text).unwrap_or_default());
    let [old, new] = schemas.each_ref().map(|schema| {
        let mut units = Units::new();
        collect(schema, ("", ""), &mut units);
        units
    });
    let changed = old.iter().filter_map(|(place @ (record, field), before)| {
        let after = new.get(place).filter(|after| before.iter().any(|unit| !after.contains(unit)))?;
        let what =
            if field.is_empty() { "the schema".to_owned() } else { format!("field '{field}' of {record}") };
        Some(format!("{what} changes from {} to {}", before.join(" or "), after.join(" or ")))
    });
    changed.collect()
}

fn collect<'a>(schema: &'a Value, place: (&'a str, &'a str), units: &mut Units<'a>) {
    let unit = schema["logicalType"].as_str().and_then(|name| match name {
        "decimal" => Some(format!("scale {}", schema["scale"].as_u64().unwrap_or(0))),
        _ => (name == "date" || name.contains("time")).then(|| name.to_owned()),
    });
    if let Some(unit) = unit {
        units.entry(place).or_default().push(unit);
    }
    for inner in items(schema).chain(schema.get("items")).chain(schema.get("values")) {
        collect(inner, place, units);
    }
    let record = schema["name"].as_str().and_then(|name| name.rsplit('.').next()).unwrap_or_default();
    for field in items(&schema["fields"]) {
        collect(&field["type"], (record, field["name"].as_str().unwrap_or_default()), units);
    }
}

fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}
