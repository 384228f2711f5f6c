//! The text of a schema, as Java's `Schema.toString()` writes it.

use crate::{
    avro::{
        AvroSchema,
        model::{Field, Kind, Name, Properties, Type, TypeId},
    },
    format::{json::Json, limits::DEPTH_MAX},
};

/// `normalize` sorts properties, aliases and the keys in their values.
pub(crate) fn render(schema: &AvroSchema, normalize: bool) -> String {
    let defined = (0..schema.types.len()).map(|id| id < schema.first_own).collect();
    Renderer { types: &schema.types, defined, normalize }.schema(schema.root, "", 0).to_string()
}

/// The normalised text with the referenced types written out, as generated classes have it.
pub(crate) fn render_whole(schema: &AvroSchema) -> String {
    let defined = vec![false; schema.types.len()];
    Renderer { types: &schema.types, defined, normalize: true }.schema(schema.root, "", 0).to_string()
}

/// A copy with numbers in Java's spelling, so that a schema file equals what a Java client makes of it.
pub(crate) fn with_java_numbers(json: &Json) -> Json {
    match json {
        Json::Number(text) if text.contains(['.', 'e', 'E']) => {
            java_double(text).unwrap_or_else(|| json.clone())
        }
        Json::Number(text) if text == "-0" => Json::Number("0".to_owned()),
        Json::Array(items) => Json::Array(items.iter().map(with_java_numbers).collect()),
        Json::Object(members) => {
            Json::Object(members.iter().map(|(key, value)| (key.clone(), with_java_numbers(value))).collect())
        }
        _ => json.clone(),
    }
}

/// `Double.toString` of a finite number.
pub(crate) fn java_double(text: &str) -> Option<Json> {
    let value = text.parse::<f64>().ok().filter(|value| value.is_finite())?;
    let plain = value == 0.0 || (1e-3..1e7).contains(&value.abs());
    let text = if plain { format!("{value:?}") } else { format!("{value:E}") };
    Some(Json::Number(if text.contains('.') { text } else { text.replace('E', ".0E") }))
}

/// The start of a value, for a message.
pub(crate) fn excerpt(json: &Json) -> String {
    let text = json.to_string();
    if text.chars().nth(80).is_some() { format!("{text:.80}...") } else { text }
}

struct Renderer<'a> {
    types: &'a [Type],
    defined: Vec<bool>,
    normalize: bool,
}

impl Renderer<'_> {
    fn schema(&mut self, id: TypeId, enclosing: &str, depth: usize) -> Json {
        // No text that parses has this depth.
        if depth > DEPTH_MAX {
            return Json::Null;
        }
        let Type { kind, named, properties, .. } = &self.types[id];
        let keyword =
            if matches!(kind, Kind::Record { is_error: true, .. }) { "error" } else { kind.keyword() };
        let mut members = vec![member("type", keyword)];
        let namespace = named.as_ref().map_or(enclosing, |named| named.name.namespace());
        if let Some(named) = named {
            if std::mem::replace(&mut self.defined[id], true) {
                return relative(&named.name, enclosing).into();
            }
            members.push(member("name", named.name.simple()));
            members.extend((namespace != enclosing).then(|| member("namespace", namespace)));
            members.extend(named.doc.as_deref().map(|doc| member("doc", doc)));
        }
        match kind {
            Kind::Union(branches) => {
                return Json::Array(
                    branches.iter().map(|(_, branch)| self.schema(branch.id, namespace, depth + 1)).collect(),
                );
            }
            Kind::Array(items) => members.push(member("items", self.schema(*items, namespace, depth + 1))),
            Kind::Map(values) => members.push(member("values", self.schema(*values, namespace, depth + 1))),
            Kind::Fixed(size) => members.push(member("size", Json::Number(size.to_string()))),
            Kind::Enum { symbols, default } => {
                members.push(member("symbols", Json::Array(symbols.names().map(Json::from).collect())));
                members.extend(default.as_deref().map(|symbol| member("default", symbol)));
            }
            Kind::Record { fields, .. } => {
                let fields = fields.iter().map(|(name, field)| self.field(name, field, namespace, depth + 1));
                members.push(member("fields", Json::Array(fields.collect())));
            }
            _ if properties.is_empty() => return keyword.into(),
            _ => {}
        }
        members.extend(self.properties(properties));
        members.extend(self.aliases(named.iter().flat_map(|named| &named.aliases).map(|alias| {
            // Java drops the dot, which moves the alias into the type's namespace.
            let dot = if alias.namespace().is_empty() && !namespace.is_empty() { "." } else { "" };
            format!("{dot}{}", relative(alias, namespace))
        })));
        Json::Object(members)
    }

    fn field(&mut self, name: &str, field: &Field, namespace: &str, depth: usize) -> Json {
        let mut members = vec![member("name", name), member("type", self.schema(field.id, namespace, depth))];
        members.extend(field.doc.as_deref().map(|doc| member("doc", doc)));
        members.extend(field.default.as_ref().map(|default| member("default", self.value(default))));
        members.extend(field.order.map(|order| member("order", order)));
        members.extend(self.aliases(field.aliases.iter().cloned()));
        members.extend(self.properties(&field.properties));
        Json::Object(members)
    }

    fn aliases(&self, aliases: impl Iterator<Item = String>) -> Option<(String, Json)> {
        let aliases = self.ordered(aliases.map(Json::String).collect());
        (!aliases.is_empty()).then(|| member("aliases", Json::Array(aliases)))
    }

    fn properties(&self, properties: &Properties) -> Properties {
        self.ordered(properties.iter().map(|(key, value)| member(key, self.value(value))).collect())
    }

    fn ordered<T: Ord>(&self, mut items: Vec<T>) -> Vec<T> {
        if self.normalize {
            items.sort();
        }
        items
    }

    fn value(&self, value: &Json) -> Json {
        let mut value = value.clone();
        if self.normalize {
            value.sort_keys();
        }
        value
    }
}

fn member(key: &str, value: impl Into<Json>) -> (String, Json) {
    (key.to_owned(), value.into())
}

fn relative<'a>(name: &'a Name, namespace: &str) -> &'a str {
    let simple = name.simple();
    let is_keyword = Kind::primitive(simple).is_some()
        || matches!(simple, "record" | "enum" | "array" | "map" | "union" | "fixed");
    if name.namespace() == namespace && !is_keyword { simple } else { &name.full }
}
