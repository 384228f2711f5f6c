//! Converts between framed keys or values and JSON.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use semel_schema::{
    Schema, SchemaType,
    frame::{FIRST_MESSAGE, Frame, SchemaId},
};
use tokio::time::Instant;

use crate::{Deleted, Error, ErrorKind, Registry, Resolved, Version};

/// The texts of the cached schemas, plus [`ENTRY_BYTES`] for each.
const CACHE_BYTES_MAX: usize = 8 << 20;
const ENTRY_BYTES: usize = 4 << 10;
/// Errors are cached briefly, so that a page of records costs one request or one timeout for each id.
const PERMANENT_ERROR_TTL: Duration = Duration::from_secs(5);
const OUTAGE_TTL: Duration = Duration::from_secs(1);

/// Decodes keys and values. Its cache checks no permissions, so users must not share one.
#[derive(Debug)]
pub struct Decoder {
    registry: Registry,
    cache: Mutex<Cache>,
}

/// A decoded key or value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decoded {
    /// One line of JSON, with exact numbers.
    pub json: String,
    /// The schema that the record names.
    pub id: SchemaId,
    /// That schema's format.
    pub schema_type: SchemaType,
    /// The name of the Protobuf message.
    pub message: Option<String>,
}

/// The schema to encode with.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SchemaChoice {
    /// The schema with this id or GUID.
    Id(SchemaId),
    /// A version of a subject.
    Subject(String, Version),
}

/// Encodes JSON with one schema.
#[derive(Clone, Debug)]
pub struct Encoder {
    id: i32,
    schema: Arc<Schema>,
    message: Vec<u32>,
}

#[derive(Debug, Default)]
struct Cache {
    entries: BTreeMap<SchemaId, CacheEntry>,
    bytes: usize,
    uses: u64,
}

#[derive(Debug)]
struct CacheEntry {
    schema: Result<Arc<Schema>, Error>,
    expires: Option<Instant>,
    bytes: usize,
    last_use: u64,
}

impl Decoder {
    /// A decoder with an empty cache.
    pub fn new(registry: Registry) -> Self {
        Self { registry, cache: Mutex::default() }
    }

    /// Returns `None` if the bytes name no schema. `header` is as for [`Frame::parse`]. It decodes on the calling thread.
    pub async fn decode(&self, bytes: &[u8], header: Option<&[u8]>) -> Result<Option<Decoded>, Error> {
        let Some(frame) = Frame::parse(bytes, header) else { return Ok(None) };
        Decoded::new(&*self.schema(frame.id).await?, frame).map(Some)
    }

    /// A schema from the cache, or else from the registry.
    pub async fn schema(&self, id: SchemaId) -> Result<Arc<Schema>, Error> {
        if let Some(cached) = self.cache.lock().get(id) {
            return cached;
        }
        let fetched = Box::pin(self.registry.schema(id)).await.map_err(|error| match error.kind {
            ErrorKind::NotFound => Error { message: format!("schema {id} is not in the registry"), ..error },
            _ => error,
        });
        self.cache.lock().insert(id, fetched.clone());
        fetched.map(|resolved| resolved.schema)
    }
}

impl Decoded {
    /// Decodes a frame with the schema that it names.
    pub fn new(schema: &Schema, frame: Frame<'_>) -> Result<Self, Error> {
        let (id, schema_type) = (frame.id, schema.schema_type());
        let invalid = |cause| Error::invalid(format!("the payload does not match schema {id}: {cause}"));
        let (message, payload) = frame.split(schema_type).map_err(invalid)?;
        let json = schema.decode(&message, payload).map_err(invalid)?;
        let message = schema.message_name(&message, payload);
        Ok(Self { json, id, schema_type, message })
    }
}

impl Encoder {
    /// Fetches the schema. `message` names a Protobuf message; the default is the first.
    pub async fn new(
        registry: &Registry,
        choice: &SchemaChoice,
        message: Option<&str>,
    ) -> Result<Self, Error> {
        let (id, definition, subject) = match choice {
            SchemaChoice::Id(id) => {
                let number = registry.ids_of(*id).await?.first().copied();
                (
                    number.ok_or_else(|| Error::invalid(format!("schema {id} has no id")))?,
                    registry.definition(*id).await?,
                    String::new(),
                )
            }
            SchemaChoice::Subject(subject, version) => {
                let found = registry.version(subject, *version, Deleted::Exclude).await?;
                (found.id, found.definition, found.subject)
            }
        };
        // A rule may require that a field is encrypted.
        if definition.has_rules() {
            return Err(Error::invalid(format!(
                "schema {id} has a rule set, which only the serializers of applications can run"
            )));
        }
        let schema = registry.resolve(&subject, definition).await?.schema;
        let message = message.map_or_else(|| Ok(FIRST_MESSAGE.to_vec()), |name| schema.message_indexes(name));
        Ok(Self { id, schema, message: message.map_err(Error::invalid)? })
    }

    /// The framed key or value for a JSON text.
    pub fn encode(&self, json: &str) -> Result<Vec<u8>, semel_schema::Error> {
        self.schema.encode(self.id, &self.message, json)
    }

    /// The schema's id.
    pub const fn id(&self) -> i32 {
        self.id
    }

    /// The schema's format.
    pub fn schema_type(&self) -> SchemaType {
        self.schema.schema_type()
    }
}

impl Cache {
    fn get(&mut self, id: SchemaId) -> Option<Result<Arc<Schema>, Error>> {
        let entry =
            self.entries.get_mut(&id).filter(|entry| entry.expires.is_none_or(|at| Instant::now() < at))?;
        self.uses += 1;
        entry.last_use = self.uses;
        Some(entry.schema.clone())
    }

    fn insert(&mut self, id: SchemaId, fetched: Result<Resolved, Error>) {
        let ttl = |error: &Error| if error.is_permanent() { PERMANENT_ERROR_TTL } else { OUTAGE_TTL };
        let expires = fetched.as_ref().err().map(|error| Instant::now() + ttl(error));
        let bytes =
            ENTRY_BYTES + fetched.as_ref().map_or_else(|error| error.message.len(), |found| found.bytes);
        self.remove(id);
        // Errors go first, so that a run of unknown ids cannot evict the schemas in use.
        while self.bytes + bytes > CACHE_BYTES_MAX
            && let Some((oldest, _)) =
                self.entries.iter().min_by_key(|(_, entry)| (entry.schema.is_ok(), entry.last_use))
        {
            self.remove(*oldest);
        }
        self.uses += 1;
        self.bytes += bytes;
        self.entries.insert(
            id,
            CacheEntry { schema: fetched.map(|found| found.schema), expires, bytes, last_use: self.uses },
        );
    }

    fn remove(&mut self, id: SchemaId) {
        self.bytes -= self.entries.remove(&id).map_or(0, |entry| entry.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_cache_evicts_errors_and_then_the_least_recently_used_schema() {
        let schema = Arc::new(Schema::parse(SchemaType::Avro, "\"int\"", &[]).unwrap());
        let third = Resolved { schema, bytes: CACHE_BYTES_MAX / 3 };
        let mut cache = Cache::default();
        cache.insert(SchemaId::Id(1), Ok(third.clone()));
        cache.insert(SchemaId::Id(2), Ok(third.clone()));
        (10..200).for_each(|id| cache.insert(SchemaId::Id(id), Err(Error::invalid("x".repeat(30_000)))));
        assert!(cache.bytes <= CACHE_BYTES_MAX);
        assert!(cache.get(SchemaId::Id(1)).is_some());
        cache.insert(SchemaId::Id(3), Ok(third));
        assert_eq!(cache.entries.into_keys().collect::<Vec<_>>(), [1, 3].map(SchemaId::Id));
    }
}
