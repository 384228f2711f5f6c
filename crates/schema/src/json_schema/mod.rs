//! JSON Schema, drafts 4 to 2020-12: parsing, validation and compatibility.
//!
//! `compile` turns a schema and its references into a `graph` of rules, which `validate` and `compat` both walk. Nothing is
//! loaded from a file or a URL, numbers are exact, and every walk has a `budget`.
//!
//! The tests compare validation with `boon`. It is not used here because its work and its stack cannot be limited,
//! and because it compares numbers in floating point.

mod budget;
mod compat;
mod compile;
mod graph;
mod number;
mod pattern;
mod payload;
#[cfg(test)]
mod tests;
mod validate;
mod value;

use std::collections::BTreeSet;

use crate::{
    format::{Error, Format, Incompatibility, Sides, Source, json::Json},
    json_schema::{graph::Graph, number::Number, value::Value},
};

const WARNINGS_MAX: usize = 10;

/// A JSON Schema with everything that it references.
pub struct JsonSchema {
    source: Json,
    graph: Graph,
}

impl Format for JsonSchema {
    fn parse(text: &str, references: &[Source<'_>]) -> Result<Self, Error> {
        let source = Json::parse(text)?;
        let mut documents = Vec::new();
        for &Source { name, text, .. } in references {
            let value = Json::parse(text.trim_start_matches('\u{feff}')).and_then(Value::new);
            documents.push((
                name,
                value.map_err(|cause| Error::new(format!("in reference '{name:.200}': {cause}")))?,
            ));
        }
        documents.push(("", Value::new(source.clone())?));
        Ok(Self { graph: compile::compile(&documents, references)?, source })
    }

    fn canonical(&self) -> String {
        self.source.to_string()
    }

    fn normalized(&self) -> String {
        let mut sorted = self.source.clone();
        sorted.sort_keys();
        sorted.to_string()
    }

    fn identity(&self, normalize: bool) -> String {
        let mut source = self.source.clone();
        respell_numbers(&mut source);
        if normalize {
            source.sort_keys();
        }
        source.to_string()
    }

    fn warnings(&self) -> Vec<String> {
        let rules = self.graph.nodes.iter().flat_map(|node| &node.rules);
        let problems: BTreeSet<_> =
            rules.flat_map(|rule| rule.patterns()).filter_map(|one| one.problem()).collect();
        let warning = |problem| format!("{problem}; values that reach it fail payload validation");
        problems.into_iter().take(WARNINGS_MAX).map(warning).collect()
    }

    fn incompatibilities(&self, writer: &Self, sides: Sides<'_>) -> Vec<Incompatibility> {
        compat::incompatibilities(&self.graph, &writer.graph, sides)
    }

    fn record_name(&self, _: &[u32]) -> Option<String> {
        self.source.get("title")?.as_str().map(str::to_owned)
    }

    fn validate(&self, _: &[u32], payload: &[u8]) -> Result<(), Error> {
        validate::validate(&self.graph, &payload::parse(payload)?, payload.len())
    }

    fn decode(&self, _: &[u32], payload: &[u8]) -> Result<String, Error> {
        let text = payload::text(payload)?;
        Json::parse(text)?;
        Ok(payload::compact(text))
    }

    fn encode(&self, _: &[u32], json: &str, payload: &mut Vec<u8>) -> Result<(), Error> {
        let value = payload::parse(json.as_bytes())?;
        let compact = payload::compact(json);
        validate::validate(&self.graph, &value, compact.len())?;
        payload.extend_from_slice(compact.as_bytes());
        Ok(())
    }
}

/// Each client's JSON library has its own spelling of `1e3`.
fn respell_numbers(json: &mut Json) {
    match json {
        Json::Number(text) if let Some(number) = Number::parse(text) => *text = number.exact(),
        Json::Array(items) => items.iter_mut().for_each(respell_numbers),
        Json::Object(members) => members.iter_mut().for_each(|(_, value)| respell_numbers(value)),
        _ => {}
    }
}
