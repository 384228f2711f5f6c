//! Recognises the branch names in decoded Avro, as in `{"long":7}`, so that a search need not spell them out.

use std::collections::BTreeSet;

use semel_schema::{Schema, SchemaType};
use serde_json::Value;

const UNNAMED: [&str; 8] = ["int", "long", "float", "double", "bytes", "string", "array", "map"];

/// The names, without namespaces, of the types in a schema's unions.
#[derive(Debug, Default)]
pub(crate) struct UnionTags(BTreeSet<String>);

impl UnionTags {
    /// `None` unless the schema is Avro.
    pub(crate) fn of(schema: &Schema) -> Option<Self> {
        let text = (schema.schema_type() == SchemaType::Avro).then(|| schema.canonical())?;
        let mut tags = Self::default();
        tags.collect(&serde_json::from_str(&text).unwrap_or_default());
        Some(tags)
    }

    pub(crate) fn contains(&self, key: &str) -> bool {
        // The schema's text lacks the unions inside its references, so any name like `shop.Refund` counts.
        let is_full_name = key.contains('.') && simple(key).starts_with(char::is_uppercase);
        is_full_name || UNNAMED.contains(&key) || self.0.contains(simple(key))
    }

    fn collect(&mut self, schema: &Value) {
        for branch in schema.as_array().into_iter().flatten() {
            self.0.extend(branch.get("name").unwrap_or(branch).as_str().map(|name| simple(name).to_owned()));
            self.collect(branch);
        }
        let fields = schema["fields"].as_array().into_iter().flatten().map(|field| &field["type"]);
        fields.chain(schema.get("items")).chain(schema.get("values")).for_each(|inner| self.collect(inner));
    }
}

fn simple(name: &str) -> &str {
    name.rsplit('.').next().unwrap_or(name)
}
