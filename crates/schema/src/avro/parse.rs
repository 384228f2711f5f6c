//! From the text of a schema to its types.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    avro::{
        AvroSchema, bail,
        model::{Branch, ByName, Field, Kind, Name, Named, Properties, Type, TypeId},
        payload::{Logical, mark_unique_shapes},
        text,
    },
    format::{
        Error, Source,
        json::Json,
        limits::{DEPTH_MAX, RESOLVED_BYTES_MAX},
    },
};

const NAME_BYTES_MAX: usize = 1024;
/// A namespace is written once, but is part of every name in it.
const ALL_NAMES_BYTES_MAX: usize = 2 * RESOLVED_BYTES_MAX;
const TYPE_ATTRIBUTES: &[&str] =
    &["type", "name", "namespace", "doc", "aliases", "fields", "symbols", "items", "values", "size"];
const FIELD_ATTRIBUTES: &[&str] = &["type", "name", "doc", "aliases", "default", "order"];

pub(crate) fn parse(text: &str, references: &[Source<'_>]) -> Result<AvroSchema, Error> {
    let mut parser = Parser::default();
    for Source { name, text, .. } in in_use(references) {
        parser
            .document(text)
            .map_err(|cause| Error::new(format!("in the reference '{name:.200}': {cause}")))?;
    }
    let first_own = parser.types.len();
    parser.obsolete = None;
    let root = parser.document(text)?;
    mark_unique_shapes(&mut parser.types);
    let schema = AvroSchema { types: parser.types, root, first_own, obsolete: parser.obsolete };
    // The stored text defines each type where it is first used, and must be readable again.
    if parser.has_forward_reference && Json::parse(&text::render(&schema, false)).is_err() {
        bail!("the schema is nested more than {DEPTH_MAX} levels deep; define types before they are used");
    }
    Ok(schema)
}

/// The references to read, each after those that it needs.
///
/// A schema has one definition of each type, so its own reference replaces the versions that its other references use.
fn in_use<'a>(all: &[Source<'a>]) -> Vec<Source<'a>> {
    fn visit<'a>(
        all: &[Source<'a>],
        own: &[usize],
        index: usize,
        seen: &mut [bool],
        out: &mut Vec<Source<'a>>,
    ) {
        let index = own[index];
        if !std::mem::replace(&mut seen[index], true) {
            all[index].references.iter().for_each(|needed| visit(all, own, *needed, seen, out));
            out.push(all[index]);
        }
    }
    let own_version = |index: usize| {
        let is_own = |other: &Source<'_>| other.is_direct && other.name == all[index].name;
        all.iter().position(is_own).filter(|_| !all[index].is_direct).unwrap_or(index)
    };
    let own: Vec<_> = (0..all.len()).map(own_version).collect();
    let (mut seen, mut out) = (vec![false; all.len()], Vec::new());
    (0..all.len()).for_each(|index| visit(all, &own, index, &mut seen, &mut out));
    out
}

#[derive(Default)]
struct Parser {
    /// A named type has the kind `Null` until its definition ends.
    types: Vec<Type>,
    ids: BTreeMap<String, TypeId>,
    /// Types that were used, and whose definition has not begun.
    undefined: BTreeSet<TypeId>,
    has_forward_reference: bool,
    name_bytes: usize,
    obsolete: Option<Error>,
}

impl Parser {
    fn document(&mut self, text: &str) -> Result<TypeId, Error> {
        let json = Json::parse(&blank_comments(text.trim_start_matches('\u{feff}')))?;
        let root = self.schema(&json, "")?;
        if let Some(&id) = self.undefined.first() {
            let name = self.types[id].branch_name();
            let error =
                Error::new(format!("unknown type '{name}'; define it in the schema or add a reference"));
            return Err(Error { path: self.field_using(id).unwrap_or_default().to_owned(), ..error });
        }
        Ok(root)
    }

    fn field_using(&self, id: TypeId) -> Option<&str> {
        self.types.iter().find_map(|one| {
            let Kind::Record { fields, .. } = &one.kind else { return None };
            fields.iter().find(|(_, field)| self.contains(field.id, id)).map(|(name, _)| name.as_str())
        })
    }

    /// It does not look into named types.
    fn contains(&self, outer: TypeId, id: TypeId) -> bool {
        match &self.types[outer].kind {
            Kind::Array(inner) | Kind::Map(inner) => self.contains(*inner, id),
            Kind::Union(branches) => branches.iter().any(|(_, branch)| self.contains(branch.id, id)),
            _ => outer == id,
        }
    }

    fn schema(&mut self, json: &Json, namespace: &str) -> Result<TypeId, Error> {
        let kind = match json {
            Json::String(name) => return self.lookup(name, namespace),
            Json::Array(branches) => self.union(branches, namespace)?,
            Json::Object(_) => match string(json, "type")? {
                "array" => Kind::Array(self.schema(required(json, "items")?, namespace)?),
                "map" => Kind::Map(self.schema(required(json, "values")?, namespace)?),
                keyword @ ("record" | "error" | "enum" | "fixed") => {
                    return self.define(keyword, json, namespace);
                }
                name => {
                    let Some(kind) = Kind::primitive(name) else {
                        self.obsolete(format!("write \"{name}\" instead of {{\"type\": \"{name}\"}}"));
                        return self.lookup(name, namespace);
                    };
                    kind
                }
            },
            _ => bail!("a type must be a string, an object or an array, not {}", json.kind()),
        };
        Ok(self.push(annotated(kind, json)))
    }

    fn lookup(&mut self, name: &str, namespace: &str) -> Result<TypeId, Error> {
        if let Some(kind) = Kind::primitive(name) {
            return Ok(self.push(Type::plain(kind)));
        }
        let qualified = self.name(name, namespace)?;
        let known = |name: &str| self.ids.get(name).copied().filter(|id| !self.undefined.contains(id));
        if let Some(id) = known(&qualified.full).or_else(|| known(name)) {
            if matches!(self.types[id].kind, Kind::Null) && self.types[id].branch_name() != qualified.full {
                self.obsolete(format!(
                    "'{name}' needs a namespace to be used in the namespace '{namespace}'"
                ));
            }
            return Ok(id);
        }
        let id = self.reserve(&qualified);
        self.undefined.insert(id);
        self.has_forward_reference = true;
        Ok(id)
    }

    fn union(&mut self, branches: &[Json], namespace: &str) -> Result<Kind, Error> {
        let mut entries = Vec::new();
        for branch in branches {
            if branch.as_array().is_some() {
                bail!("a union cannot directly contain another union");
            }
            let id = self.schema(branch, namespace)?;
            entries.push((self.types[id].branch_name().to_owned(), Branch { id, unique_shape: None }));
        }
        by_name(entries, "union branch").map(Kind::Union)
    }

    fn define(&mut self, keyword: &str, json: &Json, namespace: &str) -> Result<TypeId, Error> {
        let named = self.named(json, namespace)?;
        let id = self.reserve(&named.name);
        self.undefined.remove(&id);
        let kind = match keyword {
            "enum" => enumeration(json)?,
            "fixed" => match required(json, "size")?.number::<i32>().map(usize::try_from) {
                Some(Ok(size)) => Kind::Fixed(size),
                _ => bail!("\"size\" must be an integer from 0 to {}", i32::MAX),
            },
            _ => {
                let mut fields = Vec::new();
                for field in array(json, "fields")? {
                    let name = identifier(string(field, "name")?)?;
                    let field =
                        self.field(field, named.name.namespace()).map_err(|error| error.within(name))?;
                    fields.push((name.to_owned(), field));
                }
                Kind::Record { fields: by_name(fields, "field")?, is_error: keyword == "error" }
            }
        };
        let defined = Type { named: Some(Box::new(named)), ..annotated(kind, json) };
        if matches!(self.types[id].kind, Kind::Null) {
            self.types[id] = defined;
        } else if !self.same(&self.types[id], &defined) {
            bail!("the type '{}' has two different definitions", defined.branch_name());
        }
        Ok(id)
    }

    fn named(&mut self, json: &Json, namespace: &str) -> Result<Named, Error> {
        let namespace = json.get("namespace").and_then(Json::as_str).unwrap_or(namespace);
        let name = self.name(string(json, "name")?, namespace)?;
        if Kind::primitive(&name.full).is_some() {
            bail!("'{}' is a primitive type and cannot be redefined", name.full);
        }
        if let Some(cause) = name.full.split('.').find_map(|part| identifier(part).err()) {
            self.obsolete(format!("in the namespace '{}': {cause}", name.namespace()));
        }
        let aliases = aliases(json, |alias| self.name(alias, name.namespace()))?;
        Ok(Named { name, doc: optional_string(json, "doc"), aliases })
    }

    fn field(&mut self, json: &Json, namespace: &str) -> Result<Field, Error> {
        let id = self.schema(required(json, "type")?, namespace)?;
        let order = json.get("order").map(|order| order.as_str().unwrap_or_default().to_ascii_lowercase());
        let order = match order.as_deref() {
            None | Some("ascending") => None,
            Some("descending") => Some("descending"),
            Some("ignore") => Some("ignore"),
            _ => bail!("\"order\" must be \"ascending\", \"descending\" or \"ignore\""),
        };
        let mut default = json.get("default").map(text::with_java_numbers);
        if let (Kind::Float | Kind::Double, Some(Json::String(quoted))) = (&self.types[id].kind, &default) {
            default = text::java_double(quoted.trim()).or(default);
        }
        let aliases = aliases(json, |alias| Ok(alias.to_owned()))?;
        let properties = properties(json, FIELD_ATTRIBUTES);
        Ok(Field { id, doc: optional_string(json, "doc"), default, order, aliases, properties })
    }

    /// Whether `b` may repeat the definition `a`. Documentation and aliases may differ.
    fn same(&self, a: &Type, b: &Type) -> bool {
        let same_id = |a: TypeId, b: TypeId| match (&self.types[a], &self.types[b]) {
            (a @ Type { named: None, .. }, b @ Type { named: None, .. }) => self.same(a, b),
            _ => a == b,
        };
        let same_set = |a: &Properties, b: &Properties| BTreeSet::from_iter(a) == BTreeSet::from_iter(b);
        let same_field = |a: &Field, b: &Field| {
            same_id(a.id, b.id)
                && (&a.default, a.order) == (&b.default, b.order)
                && same_set(&a.properties, &b.properties)
        };
        let same_kind = match (&a.kind, &b.kind) {
            (Kind::Fixed(a), Kind::Fixed(b)) => a == b,
            (Kind::Enum { symbols: a, .. }, Kind::Enum { symbols: b, .. }) => a.names().eq(b.names()),
            (Kind::Array(a), Kind::Array(b)) | (Kind::Map(a), Kind::Map(b)) => same_id(*a, *b),
            (Kind::Union(a), Kind::Union(b)) => {
                a.len() == b.len() && a.iter().zip(b.iter()).all(|(a, b)| same_id(a.1.id, b.1.id))
            }
            (Kind::Record { fields: a, .. }, Kind::Record { fields: b, .. }) => {
                a.names().eq(b.names()) && a.iter().zip(b.iter()).all(|(a, b)| same_field(&a.1, &b.1))
            }
            (a, b) => a.keyword() == b.keyword(),
        };
        same_kind && same_set(&a.properties, &b.properties)
    }

    fn name(&mut self, name: &str, namespace: &str) -> Result<Name, Error> {
        let name = Name::new(name, namespace);
        check_length(&name.full)?;
        identifier(name.simple())?;
        self.name_bytes += name.full.len();
        if self.name_bytes > ALL_NAMES_BYTES_MAX {
            bail!("the full names in the schema have more than {ALL_NAMES_BYTES_MAX} bytes");
        }
        Ok(name)
    }

    fn reserve(&mut self, name: &Name) -> TypeId {
        *self.ids.entry(name.full.clone()).or_insert_with(|| {
            let named = Named { name: name.clone(), doc: None, aliases: Vec::new() };
            self.types.push(Type { named: Some(Box::new(named)), ..Type::plain(Kind::Null) });
            self.types.len() - 1
        })
    }

    fn push(&mut self, new: Type) -> TypeId {
        self.types.push(new);
        self.types.len() - 1
    }

    fn obsolete(&mut self, message: String) {
        self.obsolete.get_or_insert_with(|| Error::new(message));
    }
}

fn enumeration(json: &Json) -> Result<Kind, Error> {
    let symbols =
        strings(json, "symbols")?.into_iter().map(|symbol| Ok((identifier(symbol)?.to_owned(), ())));
    let symbols = by_name(symbols.collect::<Result<_, Error>>()?, "enum symbol")?;
    match optional_string(json, "default") {
        Some(default) if symbols.position(&default).is_none() => {
            bail!("the default '{default:.80}' is not a symbol of the enum")
        }
        default => Ok(Kind::Enum { symbols, default }),
    }
}

fn annotated(kind: Kind, json: &Json) -> Type {
    let mut properties = properties(json, TYPE_ATTRIBUTES);
    if matches!(kind, Kind::Enum { .. }) {
        properties.retain(|(key, _)| key != "default");
    }
    Type { logical: Logical::of(&kind, json), kind, named: None, properties }
}

fn properties(json: &Json, reserved: &[&str]) -> Properties {
    let custom =
        json.as_object().unwrap_or_default().iter().filter(|(key, _)| !reserved.contains(&key.as_str()));
    custom.map(|(key, value)| (key.clone(), text::with_java_numbers(value))).collect()
}

fn aliases<T: Clone + Ord>(
    json: &Json,
    parse: impl FnMut(&str) -> Result<T, Error>,
) -> Result<Vec<T>, Error> {
    if json.get("aliases").is_none() {
        return Ok(Vec::new());
    }
    let mut aliases = strings(json, "aliases")?.into_iter().map(parse).collect::<Result<Vec<_>, _>>()?;
    let mut seen = BTreeSet::new();
    aliases.retain(|alias| seen.insert(alias.clone()));
    Ok(aliases)
}

fn by_name<T>(entries: Vec<(String, T)>, what: &str) -> Result<ByName<T>, Error> {
    ByName::new(entries).map_err(|name| Error::new(format!("duplicate {what} '{name}'")))
}

fn identifier(name: &str) -> Result<&str, Error> {
    check_length(name)?;
    if name.is_empty()
        || name.starts_with(char::is_numeric)
        || !name.chars().all(|c| c == '_' || c.is_alphanumeric())
    {
        bail!("invalid name '{name}': use letters, digits and underscores, and do not start with a digit");
    }
    Ok(name)
}

fn check_length(name: &str) -> Result<(), Error> {
    if name.len() > NAME_BYTES_MAX {
        bail!("the name '{name:.40}...' has more than {NAME_BYTES_MAX} bytes");
    }
    Ok(())
}

fn required<'a>(json: &'a Json, key: &str) -> Result<&'a Json, Error> {
    json.get(key).ok_or_else(|| Error::new(format!("\"{key}\" is missing in {}", text::excerpt(json))))
}

fn string<'a>(json: &'a Json, key: &str) -> Result<&'a str, Error> {
    required(json, key)?.as_str().ok_or_else(|| wrong_type(json, key, "a string"))
}

fn array<'a>(json: &'a Json, key: &str) -> Result<&'a [Json], Error> {
    required(json, key)?.as_array().ok_or_else(|| wrong_type(json, key, "an array"))
}

fn strings<'a>(json: &'a Json, key: &str) -> Result<Vec<&'a str>, Error> {
    let strings: Option<_> = array(json, key)?.iter().map(Json::as_str).collect();
    strings.ok_or_else(|| wrong_type(json, key, "an array of strings"))
}

/// Like Java, this treats any other value as absent: generators write `"doc": null`.
fn optional_string(json: &Json, key: &str) -> Option<String> {
    json.get(key)?.as_str().map(str::to_owned)
}

fn wrong_type(json: &Json, key: &str, expected: &str) -> Error {
    Error::new(format!("\"{key}\" must be {expected} in {}", text::excerpt(json)))
}

/// Replaces comments with spaces, so that errors keep their line and column.
fn blank_comments(text: &str) -> String {
    let (mut blanked, mut copied) = (String::with_capacity(text.len()), 0);
    let (mut at, mut in_string) = (0, false);
    while at < text.len() {
        match text.as_bytes()[at..] {
            [b'"', ..] => in_string = !in_string,
            [b'\\', ..] => at += 1,
            [b'/', second @ (b'/' | b'*'), ..] if !in_string => {
                let body = &text[at + 2..];
                let length = match second {
                    b'/' => body.find(['\n', '\r']).or(Some(body.len())),
                    _ => body.find("*/").map(|end| end + 2),
                };
                // An unclosed comment is left for the JSON parser to report.
                let Some(length) = length else { break };
                blanked.push_str(&text[copied..at]);
                copied = at + 2 + length;
                blanked.extend(text[at..copied].bytes().map(|byte| if byte == b'\n' { '\n' } else { ' ' }));
                at = copied - 1;
            }
            _ => {}
        }
        at += 1;
    }
    blanked + &text[copied..]
}
