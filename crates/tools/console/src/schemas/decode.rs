//! Decoding keys and values. Schemas are kept for one request only, so no user sees another's, and a revoked right takes effect.

use std::{
    collections::BTreeMap,
    sync::{Arc, LazyLock},
    time::Duration,
};

use axum::{
    extract::FromRequestParts,
    http::{StatusCode, request::Parts},
};
use parking_lot::Mutex;
use semel_runtime::{
    budget::{Budget, Permit},
    off_worker_if,
};
use semel_schema::{
    Schema, SchemaType,
    frame::{Frame, SchemaId},
};
use serde::Serialize;
use tokio::{sync::Semaphore, time::Instant};

use super::{access::not_configured, unions::UnionTags};
use crate::{
    auth::Session,
    error::{Failure, Result},
    extract::Caller,
    records::record::Data,
    state::Shared,
};

/// The texts of the schemas that requests hold, plus [`ENTRY_BYTES`] for each.
static SCHEMA_BYTES: LazyLock<Budget> = LazyLock::new(|| Budget::new("console_schema_bytes", 32 << 20));
const ENTRY_BYTES: usize = 1 << 10;
/// Other binary data may look like a different id in every record. After this many failures, only likely ids are looked up.
const FAILURES_UNLIKELY_MAX: usize = 32;
const FAILURES_MAX: usize = 256;
const LIKELY_ID_MAX: i32 = 1 << 24;
/// How long a live view remembers a failure.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// Of an error or a type name, which is repeated in every record.
const TEXT_CHARS_MAX: usize = 500;

/// The schemas of one request.
#[derive(Clone, Debug)]
pub(crate) struct Schemas {
    shared: Arc<Shared>,
    session: Arc<Session>,
    lookups: Arc<Mutex<Lookups>>,
    /// One permit: the partitions of a page mostly need the same schema.
    loading: Arc<Semaphore>,
}

#[derive(Debug, Default)]
struct Lookups {
    found: BTreeMap<SchemaId, (Loaded, Permit)>,
    failed: BTreeMap<SchemaId, Failure>,
    /// Stands for every further lookup, so that a request waits for one timeout at most.
    outage: Option<Failure>,
    failed_at: Option<Instant>,
}

#[derive(Clone, Debug)]
struct Loaded {
    schema: Arc<Schema>,
    tags: Option<Arc<UnionTags>>,
}

/// A schema to [load](Schemas::load) before decoding again.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NotLoaded(SchemaId);

/// A key or value that names a schema. It has either `json` or `error`.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Decoded {
    pub(crate) id: String,
    pub(crate) format: Option<SchemaType>,
    name: Option<String>,
    /// As text, because a browser would round its numbers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) json: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) error: Option<String>,
    pub(crate) truncated: bool,
    /// Whether the error is one of the access to the registry, and not of the record.
    #[serde(skip)]
    pub(crate) lacks_access: bool,
    #[serde(skip)]
    pub(crate) tags: Option<Arc<UnionTags>>,
}

impl FromRequestParts<Arc<Shared>> for Schemas {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, shared: &Arc<Shared>) -> Result<Self> {
        let Caller(session) = Caller::from_request_parts(parts, shared).await?;
        Ok(Self {
            shared: Arc::clone(shared),
            session,
            lookups: Arc::default(),
            loading: Arc::new(Semaphore::new(1)),
        })
    }
}

impl Schemas {
    /// `None` if the bytes name no schema. `header` is as for [`Frame::parse`]. It may compute for long.
    pub(crate) fn decode(&self, bytes: &[u8], header: Option<&[u8]>) -> Result<Option<Decoded>, NotLoaded> {
        let Some(frame) = Frame::parse(bytes, header) else { return Ok(None) };
        let id = frame.id;
        let is_likely = header.is_some() || matches!(id, SchemaId::Id(1..LIKELY_ID_MAX));
        let failure = match self.get(id, is_likely).ok_or(NotLoaded(id))? {
            Ok(Loaded { schema, tags }) => return Ok(Some(Decoded { tags, ..Decoded::new(&schema, frame) })),
            Err(failure) => failure,
        };
        let lacks_access = !matches!(failure.status, StatusCode::NOT_FOUND | StatusCode::BAD_REQUEST);
        // A small 64-bit integer looks like the id 0, and any data that begins with 1 like a GUID.
        let is_framed = header.is_some()
            || match id {
                SchemaId::Id(number) => number > 0,
                SchemaId::Guid(_) => failure.status != StatusCode::NOT_FOUND,
            };
        Ok(is_framed.then(|| Decoded {
            id: id.to_string(),
            error: Some(failure.message),
            lacks_access,
            ..Decoded::default()
        }))
    }

    /// [`decode`](Self::decode) for a caller that can wait for the registry.
    pub(crate) async fn load_and_decode(&self, bytes: &[u8], header: Option<&[u8]>) -> Option<Decoded> {
        self.load(NotLoaded(Frame::parse(bytes, header)?.id)).await;
        off_worker_if(true, || self.decode(bytes, header)).ok()?
    }

    /// At most `bytes_max` bytes of a key or a value, with what its schema makes of it.
    pub(crate) async fn data(
        &self,
        bytes: Option<&[u8]>,
        header: Option<&[u8]>,
        bytes_max: usize,
    ) -> Option<Data> {
        let bytes = bytes?;
        Some(Data::with_schema(bytes, self.load_and_decode(bytes, header).await, bytes_max))
    }

    pub(crate) async fn load(&self, NotLoaded(id): NotLoaded) {
        let _permit = self.loading.acquire().await;
        if self.get(id, true).is_some() {
            return;
        }
        let fetched = Box::pin(self.fetch(id)).await;
        let mut lookups = self.lookups.lock();
        match fetched {
            Ok(found) => {
                lookups.found.insert(id, found);
            }
            Err(mut failure) => {
                lookups.failed_at.get_or_insert_with(Instant::now);
                if failure.status.is_server_error() {
                    failure.message = short(&failure.message);
                    lookups.outage = Some(failure);
                    return;
                }
                failure.message = match failure.status {
                    StatusCode::NOT_FOUND => format!("schema {id} is not in the registry"),
                    _ => format!("cannot load schema {id}: {}", short(&failure.message)),
                };
                lookups.failed.insert(id, failure);
            }
        }
    }

    /// Lets a live view notice that the registry is back.
    pub(crate) fn forget_old_failures(&self) {
        let mut lookups = self.lookups.lock();
        if lookups.failed_at.take_if(|at| at.elapsed() >= RETRY_INTERVAL).is_some() {
            lookups.failed.clear();
            lookups.outage = None;
        }
    }

    /// `None` if the registry has to be asked.
    fn get(&self, id: SchemaId, is_likely: bool) -> Option<Result<Loaded>> {
        if self.shared.registry.is_none() {
            return Some(Err(not_configured()));
        }
        let lookups = self.lookups.lock();
        if let Some((schema, _)) = lookups.found.get(&id) {
            return Some(Ok(schema.clone()));
        }
        if let Some(failure) = lookups.failed.get(&id).or(lookups.outage.as_ref()) {
            return Some(Err(failure.clone()));
        }
        let failures_max = if is_likely { FAILURES_MAX } else { FAILURES_UNLIKELY_MAX };
        (lookups.failed.len() >= failures_max).then(|| {
            Err(Failure::not_found(format!(
                "schema {id} was not looked up, because too many records name unknown schemas"
            )))
        })
    }

    async fn fetch(&self, id: SchemaId) -> Result<(Loaded, Permit)> {
        let registry = self.shared.registry.as_ref().ok_or_else(not_configured)?.of(&self.session)?;
        let found = registry.schema(id).await?;
        let permit = SCHEMA_BYTES.of(&*self.session).try_acquire(ENTRY_BYTES + found.bytes);
        let full = || {
            Failure::unavailable("too many schemas are in use: stop other searches, or read fewer records")
        };
        let permit = permit.ok_or_else(full)?;
        let tags = off_worker_if(true, || UnionTags::of(&found.schema)).map(Arc::new);
        Ok((Loaded { schema: found.schema, tags }, permit))
    }
}

impl Decoded {
    fn new(schema: &Schema, frame: Frame<'_>) -> Self {
        let (id, format) = (frame.id.to_string(), Some(schema.schema_type()));
        match semel_registry_client::Decoded::new(schema, frame) {
            Ok(found) => Self {
                id,
                format,
                name: found.message.as_deref().map(short),
                json: Some(found.json),
                ..Self::default()
            },
            Err(error) => Self { id, format, error: Some(short(&error.message)), ..Self::default() },
        }
    }

    pub(crate) fn shortened(mut self, bytes_max: usize) -> Self {
        if let Some(json) = self.json.as_mut().filter(|json| json.len() > bytes_max) {
            *json = json[..json.floor_char_boundary(bytes_max)].to_owned();
            self.truncated = true;
        }
        self
    }
}

fn short(text: &str) -> String {
    format!("{text:.TEXT_CHARS_MAX$}")
}
