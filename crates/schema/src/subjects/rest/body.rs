//! Request bodies. A field that is not understood is refused by name, unless it is null, false or empty.

use std::collections::{BTreeMap, BTreeSet};

use serde::de::DeserializeOwned;
use serde_json::{Map, Value, value::RawValue};
use uuid::Uuid;

use super::{HttpRequest, MEDIA_TYPES, is_media_type, routes::subject};
use crate::{
    Reference, check_references,
    subjects::{
        BODY_BYTES_MAX, NAME_BYTES_MAX, contexts,
        definition::{Definition, Metadata},
        error::{Error, Result},
        is_blank,
        settings::{Config, Mode},
        state::RetiredId,
    },
};

const METADATA_BYTES_MAX: usize = 64 << 10;
const RULE_SET_BYTES_MAX: usize = 256 << 10;

/// The body of a registration, a lookup or a compatibility check.
#[derive(Clone, Debug)]
pub(crate) struct SchemaBody {
    pub definition: Definition,
    /// The body has no `metadata`, not even an empty one.
    pub inherits_metadata: bool,
    /// The same for `ruleSet`.
    pub inherits_rules: bool,
    pub id: Option<i32>,
    pub version: Option<i32>,
    pub guid: Option<Uuid>,
    pub deleted: bool,
}

/// The fields of a JSON object that have not been read yet.
struct Fields<'a>(BTreeMap<String, &'a RawValue>);

pub(super) fn schema(http: HttpRequest<'_>) -> Result<SchemaBody> {
    let mut fields = Fields::of(http)?;
    let body = take_schema(&mut fields).map_err(|error| match error {
        Error::BadRequest(problem) => Error::InvalidSchema(problem),
        other => other,
    })?;
    // Tools post what they have read from a registry.
    fields.0.retain(|name, _| name != "subject" && name != "ts");
    fields.finish()?;
    if body.definition.text.trim().is_empty() {
        return Err(Error::InvalidSchema("the field 'schema' is missing or empty".into()));
    }
    Ok(body)
}

pub(super) fn config(http: HttpRequest<'_>) -> Result<Config> {
    let mut fields = Fields::of(http)?;
    let mut name = |field| fields.take_text(field).map_err(|_| Error::InvalidLevel);
    let level = name("compatibility")?.or(name("compatibilityLevel")?);
    let level = level.map(|name| variant(&name).ok_or(Error::InvalidLevel)).transpose()?;
    let (normalize, group) = (fields.take("normalize")?, fields.take_text("compatibilityGroup")?);
    let config = Config { level, normalize, group, ..Config::default() };
    fields.finish()?;
    if config == Config::default() { Err(Error::InvalidLevel) } else { Ok(config) }
}

pub(super) fn mode(http: HttpRequest<'_>) -> Result<Mode> {
    let mut fields = Fields::of(http)?;
    let name = fields.take_text("mode")?.unwrap_or_default();
    fields.finish()?;
    variant(&name).ok_or(Error::InvalidMode(name))
}

pub(super) fn id(http: HttpRequest<'_>) -> Result<i32> {
    let mut fields = Fields::of(http)?;
    let id = fields.take::<i32>("id")?.filter(|id| *id >= 0);
    fields.finish()?;
    id.ok_or_else(|| Error::BadRequest("the field 'id' must be 0 or more".into()))
}

pub(super) fn retired_id(http: HttpRequest<'_>) -> Result<RetiredId> {
    let mut fields = Fields::of(http)?;
    let entry = fields.take_text("key")?.zip(fields.take_text("value")?);
    fields.finish()?;
    entry.and_then(|(key, value)| RetiredId::parse(&key, &value)).ok_or_else(|| {
        Error::BadRequest("'key' and 'value' must be an entry of GET /semel/retired-ids".into())
    })
}

fn take_schema(fields: &mut Fields<'_>) -> Result<SchemaBody> {
    let metadata = fields.take_json("metadata").map(metadata).transpose()?;
    let rules = fields.take_json("ruleSet").map(rule_set).transpose()?;
    let guid = fields.take_text("guid")?.map(|guid| guid.parse()).transpose();
    Ok(SchemaBody {
        inherits_metadata: metadata.is_none(),
        inherits_rules: rules.is_none(),
        definition: Definition {
            schema_type: fields
                .take_text("schemaType")?
                .map(|name| name.parse())
                .transpose()?
                .unwrap_or_default(),
            references: references(fields.take("references")?.unwrap_or_default())?,
            metadata: metadata.filter(|metadata| !metadata.is_empty()).map(Box::new),
            rule_set: rules.filter(|rules| !is_blank(rules)).map(Box::new),
            text: fields.take("schema")?.unwrap_or_default(),
        },
        // Clients send -1 or 0 for "none". The id 0 can be imported, though.
        id: fields.take::<i32>("id")?.filter(|id| *id >= 0),
        version: match fields.take("version")? {
            Some(version @ ..-1_i32) => return Err(Error::InvalidVersion(version.to_string())),
            version => version.filter(|version| *version > 0),
        },
        guid: guid.map_err(|_| Error::InvalidSchema("the field 'guid' is not a UUID".into()))?,
        deleted: fields.take("deleted")?.unwrap_or_default(),
    })
}

fn references(mut references: Vec<Reference>) -> Result<Vec<Reference>> {
    check_references(references.len(), 0)?;
    let mut targets = BTreeMap::new();
    for Reference { name, subject: target, version } in &mut references {
        let (context, unqualified) = contexts::take(target)?;
        *target = context.unwrap_or_default() + &subject(unqualified)?;
        if name.is_empty() || name.len() > NAME_BYTES_MAX {
            return Err(Error::InvalidSchema(format!(
                "a reference's name must have 1 to {NAME_BYTES_MAX} bytes"
            )));
        }
        let target = (&*target, *version);
        if targets.insert(&*name, target).is_some_and(|other| other != target) {
            return Err(Error::InvalidSchema(format!("two different references have the name '{name}'")));
        }
    }
    Ok(references)
}

fn metadata(json: &str) -> Result<Metadata> {
    if json.len() > METADATA_BYTES_MAX {
        return Err(Error::InvalidSchema(format!("the metadata has more than {METADATA_BYTES_MAX} bytes")));
    }
    let mut fields = Fields::parse("the metadata", json.as_bytes())?;
    let metadata = Metadata {
        tags: fields.take("tags")?.unwrap_or_default(),
        properties: fields.take("properties")?.unwrap_or_default(),
        sensitive: fields.take("sensitive")?.unwrap_or_default(),
    };
    fields.finish().map(|()| metadata)
}

/// Lists of rules, such as `domainRules`. What a rule says is the clients' matter.
fn rule_set(json: &str) -> Result<Value> {
    let invalid = |problem: &str| Error::InvalidSchema(format!("the rule set {problem}"));
    if json.len() > RULE_SET_BYTES_MAX {
        return Err(invalid(&format!("has more than {RULE_SET_BYTES_MAX} bytes")));
    }
    let lists: Map<String, Value> =
        serde_json::from_str(json).map_err(|_| invalid("is not a JSON object"))?;
    for (list, rules) in lists.iter().filter(|(name, rules)| name.ends_with("Rules") && !rules.is_null()) {
        let mut names = BTreeSet::new();
        let rules = rules.as_array().ok_or_else(|| invalid(&format!("needs an array in '{list:.40}'")))?;
        if !rules.iter().all(|rule| rule["name"].as_str().is_some_and(|name| names.insert(name))) {
            return Err(invalid(&format!("needs a different name for each rule in '{list:.40}'")));
        }
    }
    Ok(lists.into())
}

fn variant<T: DeserializeOwned>(name: &str) -> Option<T> {
    serde_json::from_value(name.to_ascii_uppercase().into()).ok()
}

impl<'a> Fields<'a> {
    fn of(http: HttpRequest<'a>) -> Result<Self> {
        let is_known = |given| {
            MEDIA_TYPES.iter().chain(&["application/octet-stream"]).any(|known| is_media_type(given, known))
        };
        if !http.content_type.is_none_or(is_known) {
            return Err(Error::MediaType);
        }
        if http.body.len() > BODY_BYTES_MAX {
            return Err(Error::BodyTooLarge);
        }
        Self::parse("the body", http.body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(http.body))
    }

    fn parse(what: &str, json: &'a [u8]) -> Result<Self> {
        serde_json::from_slice(json)
            .map(Self)
            .map_err(|error| Error::BadRequest(format!("{what} is not a JSON object: {error}")))
    }

    fn take<T: DeserializeOwned>(&mut self, name: &str) -> Result<Option<T>> {
        let json = self.0.remove(name).map_or("null", RawValue::get);
        serde_json::from_str(json).map_err(|error| Error::BadRequest(format!("the field '{name}': {error}")))
    }

    fn take_json(&mut self, name: &str) -> Option<&'a str> {
        self.0.remove(name).map(RawValue::get).filter(|json| *json != "null")
    }

    fn take_text(&mut self, name: &str) -> Result<Option<String>> {
        Ok(self.take::<String>(name)?.filter(|text| !text.is_empty()))
    }

    fn finish(self) -> Result<()> {
        // A long value is not blank, and as a tree it would take many times its size.
        let is_set =
            |json: &str| json.len() > 1024 || !serde_json::from_str(json).is_ok_and(|value| is_blank(&value));
        match self.0.into_iter().find(|(_, value)| is_set(value.get())) {
            Some((name, _)) => Err(Error::Unsupported(format!("the field '{name}'"))),
            None => Ok(()),
        }
    }
}
