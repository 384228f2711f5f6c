//! Finds what a `$ref` names. A URL is only a name: nothing is loaded.

use std::{cell::OnceCell, collections::BTreeMap};

use percent_encoding::percent_decode_str;
use url::Url;

use crate::{
    format::{Error, Source},
    json_schema::value::Value,
};

const URL_BYTES_MAX: usize = 1024;
/// Keywords whose value is a subschema or a list of them.
const APPLICATORS: [&str; 15] = [
    "additionalItems",
    "additionalProperties",
    "allOf",
    "anyOf",
    "contains",
    "else",
    "if",
    "items",
    "not",
    "oneOf",
    "prefixItems",
    "propertyNames",
    "then",
    "unevaluatedItems",
    "unevaluatedProperties",
];
/// Keywords whose value maps names to subschemas.
const MAPS: [&str; 6] =
    ["$defs", "definitions", "dependencies", "dependentSchemas", "patternProperties", "properties"];

#[derive(Clone, Copy, PartialEq, PartialOrd)]
pub(super) enum Draft {
    V4,
    V6,
    V7,
    /// Draft 7 with the keywords that later drafts added, which pydantic uses without a `$schema`.
    Undeclared,
    V2019,
    V2020,
}

impl Draft {
    fn of(schema: &Value, inherited: Self) -> Result<Self, Error> {
        let Some((_, path)) = schema.text("$schema").and_then(|url| url.split_once("//json-schema.org/"))
        else {
            return Ok(inherited);
        };
        Ok(match path.trim_start_matches("draft/").split('/').next() {
            Some("draft-04") => Self::V4,
            Some("draft-06") => Self::V6,
            Some("draft-07") => Self::V7,
            Some("2019-09") => Self::V2019,
            Some("2020-12") => Self::V2020,
            Some(old @ ("draft-00" | "draft-01" | "draft-02" | "draft-03")) => {
                return Err(Error::new(format!(
                    "{old} is not supported: use draft 4, 6, 7, 2019-09 or 2020-12"
                )));
            }
            _ => inherited,
        })
    }

    pub(super) fn has(self, keyword: &str) -> bool {
        let since = match keyword {
            "const" | "contains" | "propertyNames" => Self::V6,
            "if" => Self::V7,
            "dependentRequired"
            | "dependentSchemas"
            | "minContains"
            | "maxContains"
            | "unevaluatedItems"
            | "unevaluatedProperties"
            | "$recursiveRef" => Self::V2019,
            "prefixItems" | "$dynamicRef" => Self::V2020,
            _ => Self::V4,
        };
        self >= since || self == Self::Undeclared
    }

    pub(super) fn ignores_siblings(self, schema: &Value) -> bool {
        self < Self::V2019 && schema.get("$ref").is_some()
    }
}

/// A subschema and the index of its resource.
#[derive(Clone, Copy)]
pub(super) struct Place<'a> {
    pub(super) value: &'a Value,
    pub(super) resource: usize,
}

/// A document, or a subschema with its own `$id`.
pub(super) struct Resource<'a> {
    pub(super) draft: Draft,
    pub(super) document: usize,
    /// `$recursiveAnchor` has the empty name.
    pub(super) dynamic_anchors: BTreeMap<&'a str, &'a Value>,
    anchors: BTreeMap<&'a str, &'a Value>,
    root: &'a Value,
    url: Url,
}

#[derive(Default)]
pub(super) struct Index<'a> {
    pub(super) resources: Vec<Resource<'a>>,
    by_address: BTreeMap<usize, usize>,
    /// By URL or reference name, then by document: two versions of one schema can both be referenced.
    by_name: BTreeMap<String, BTreeMap<usize, usize>>,
    references: &'a [Source<'a>],
    /// For each document, the order in which it looks through the references.
    search_orders: Vec<OnceCell<Vec<usize>>>,
}

impl<'a> Index<'a> {
    /// The last document is the schema itself.
    pub(super) fn new(documents: &'a [(&str, Value)], references: &'a [Source<'a>]) -> Result<Self, Error> {
        let mut index =
            Self { references, search_orders: vec![OnceCell::new(); documents.len()], ..Self::default() };
        let origin = Url::parse("schema:///").map_err(Error::new)?;
        for (document, (name, root)) in documents.iter().enumerate().rev() {
            let name = split(name).0;
            let draft = Draft::of(root, Draft::Undeclared)?;
            let location = index
                .resources
                .first()
                .and_then(|main| join(&main.url, name))
                .or_else(|| join(&origin, name));
            let location = location.unwrap_or_else(|| origin.clone());
            let url = join(&location, id(root, draft).0).unwrap_or_else(|| location.clone());
            let resource = index.add(root, url, draft, document);
            index.name(name, resource);
            index.name(location.as_str(), resource);
            index.scan(root, resource)?;
        }
        Ok(index)
    }

    /// The place of a value that is directly inside the resource `parent`.
    pub(super) fn place(&self, value: &'a Value, parent: usize) -> Place<'a> {
        Place { value, resource: self.by_address.get(&value.address()).copied().unwrap_or(parent) }
    }

    pub(super) fn resolve(&self, from: usize, reference: &str) -> Option<Place<'a>> {
        let (name, fragment) = split(reference);
        let resource = if name.is_empty() { from } else { self.find(from, name)? };
        let fragment = percent_decode_str(fragment).decode_utf8().ok()?;
        if !fragment.is_empty() && !fragment.starts_with('/') {
            return Some(Place { value: self.resources[resource].anchors.get(&*fragment)?, resource });
        }
        self.follow(resource, &fragment).or_else(|| {
            // Some generators give every definition an `$id`, and still point from the top of the document.
            let document = self.resources[from].document;
            let top = self.resources.partition_point(|one| one.document > document);
            self.follow(top, &fragment).filter(|_| name.is_empty())
        })
    }

    fn follow(&self, resource: usize, pointer: &str) -> Option<Place<'a>> {
        pointer.split('/').skip(1).try_fold(
            Place { value: self.resources[resource].root, resource },
            |place, token| {
                let value = match place.value {
                    Value::Array(items) => items.get(token.parse::<usize>().ok()?),
                    other => other.get(&token.replace("~1", "/").replace("~0", "~")),
                };
                Some(self.place(value?, place.resource))
            },
        )
    }

    fn find(&self, from: usize, name: &str) -> Option<usize> {
        let Resource { url, document, .. } = &self.resources[from];
        let by_url = join(url, name).and_then(|url| self.by_name.get(url.as_str()));
        if let Some(own) = by_url.and_then(|found| found.get(document)) {
            return Some(*own);
        }
        let found = self.by_name.get(name).or(by_url)?;
        let from = Some(*document).filter(|document| *document < self.references.len());
        let order =
            self.search_orders[*document].get_or_init(|| Source::nearest_first(self.references, from));
        order.iter().find_map(|document| found.get(document)).or(found.values().next()).copied()
    }

    fn add(&mut self, root: &'a Value, url: Url, draft: Draft, document: usize) -> usize {
        let resource = self.resources.len();
        let recursive = root.get("$recursiveAnchor") == Some(&Value::Bool(true));
        let dynamic_anchors = recursive.then_some(("", root)).into_iter().collect();
        self.resources.push(Resource {
            draft,
            document,
            dynamic_anchors,
            anchors: BTreeMap::new(),
            root,
            url: url.clone(),
        });
        self.by_address.insert(root.address(), resource);
        self.name(url.as_str(), resource);
        resource
    }

    fn name(&mut self, name: &str, resource: usize) {
        self.by_name
            .entry(name.to_owned())
            .or_default()
            .entry(self.resources[resource].document)
            .or_insert(resource);
    }

    fn scan(&mut self, schema: &'a Value, mut resource: usize) -> Result<(), Error> {
        let parent = &self.resources[resource];
        let (name, anchor) =
            if parent.draft.ignores_siblings(schema) { ("", "") } else { id(schema, parent.draft) };
        if !name.is_empty()
            && parent.root.address() != schema.address()
            && let Some(url) = join(&parent.url, name)
        {
            resource = self.add(schema, url, Draft::of(schema, parent.draft)?, parent.document);
        }
        let (own, dynamic) = (&mut self.resources[resource], schema.text("$dynamicAnchor"));
        own.dynamic_anchors.extend(dynamic.map(|name| (name, schema)));
        for name in [Some(anchor), schema.text("$anchor"), dynamic]
            .into_iter()
            .flatten()
            .filter(|name| !name.is_empty())
        {
            own.anchors.entry(name).or_insert(schema);
        }
        for (keyword, value) in schema.members() {
            if MAPS.contains(&keyword.as_str()) {
                value.members().iter().try_for_each(|(_, one)| self.scan(one, resource))?;
            } else if APPLICATORS.contains(&keyword.as_str()) {
                value.one_or_many().iter().try_for_each(|one| self.scan(one, resource))?;
            }
        }
        Ok(())
    }
}

/// The parts before and after `#`.
pub(super) fn split(reference: &str) -> (&str, &str) {
    reference.split_once('#').unwrap_or((reference, ""))
}

fn id(schema: &Value, draft: Draft) -> (&str, &str) {
    split(schema.text(if draft == Draft::V4 { "id" } else { "$id" }).unwrap_or(""))
}

fn join(base: &Url, name: &str) -> Option<Url> {
    (name.len() <= URL_BYTES_MAX)
        .then(|| base.join(name).ok())?
        .filter(|url| url.as_str().len() <= URL_BYTES_MAX)
}
