//! The registry that a broker's settings name, and what it says about a schema id.

use std::{collections::BTreeSet, fs::File, sync::Arc, time::Duration};

use semel_metadata::config::{
    Effective, Key,
    broker::{
        SEMEL_SCHEMA_REGISTRY_CA_FILE as CA_FILE, SEMEL_SCHEMA_REGISTRY_PASSWORD_FILE as PASSWORD_FILE,
        SEMEL_SCHEMA_REGISTRY_REFRESH_MS as REFRESH_MS, SEMEL_SCHEMA_REGISTRY_URL as URL,
        SEMEL_SCHEMA_REGISTRY_USERNAME as USERNAME,
    },
};
use semel_node::identity::{node, tls};
use semel_registry_client::{Authorization, Definition, Deleted, ErrorKind, Registry, Resolved};
use semel_schema::frame::SchemaId;
use tokio::{task::spawn_blocking, time::Instant};

/// Of one request, shared among the registry's URLs.
const TIMEOUT: Duration = Duration::from_secs(8);
const PASSWORD_BYTES_MAX: u64 = 64 << 10;

/// A broker's schema registry.
#[derive(Debug)]
pub struct SchemaSource {
    registry: Registry,
    login: Option<Login>,
    pub(crate) refresh: Duration,
}

/// A `semel.schema.registry` setting that cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{name}: {problem}")]
pub struct InvalidSetting {
    name: &'static str,
    problem: String,
}

/// The registry's answer for one schema id.
pub(crate) struct Registration {
    /// When the lookup began.
    pub(crate) as_of: Instant,
    /// The subjects that have the schema in a version that is not deleted.
    pub(crate) subjects: BTreeSet<String>,
    /// Fetched only for topics that need more than the id.
    pub(crate) schema: Option<Arc<ParsedSchema>>,
}

pub(crate) struct ParsedSchema {
    definition: Definition,
    /// Another vendor's registry may have a schema that Semel cannot parse.
    pub(crate) resolved: Result<Resolved, String>,
}

#[derive(Clone, Debug)]
struct Login {
    user: String,
    password_file: String,
}

impl SchemaSource {
    /// `None` if no registry is configured. It reads the files, and does not connect. `has_tls`: the broker has its own CAs.
    pub fn of(settings: &Effective, has_tls: bool) -> Result<Option<Self>, InvalidSetting> {
        let given = |key: Key<String>| Some(settings.value(key)).filter(|value| !value.is_empty());
        let needs = |key, other| invalid(key, format_args!("{other} must also be set"));
        let urls = settings.value(URL).join(",");
        if urls.is_empty() {
            let unused = [CA_FILE, USERNAME, PASSWORD_FILE].into_iter().find(|key| given(*key).is_some());
            return unused.map_or(Ok(None), |key| Err(needs(key, URL.name())));
        }
        let mut registry =
            Registry::new(&urls, given(CA_FILE).map(Into::into)).map_err(|error| invalid(URL, error))?;
        if !has_tls || given(CA_FILE).is_some() {
            registry.check_roots().map_err(|error| invalid(CA_FILE, error))?;
        }
        let login = match (given(USERNAME), given(PASSWORD_FILE)) {
            (Some(user), Some(password_file)) => Some(Login { user, password_file }),
            (Some(_), None) => return Err(needs(USERNAME, PASSWORD_FILE.name())),
            (None, Some(_)) => return Err(needs(PASSWORD_FILE, USERNAME.name())),
            (None, None) => None,
        };
        if let Some(login) = &login {
            login.read()?;
        } else {
            registry =
                registry.with_header(node::SCHEMA_READER_HEADER, || node::own().schema_reader_header());
        }
        if let Some(own) = tls::own_settings() {
            registry = registry.with_cluster_tls(own.clone(), login.is_none());
        }
        let refresh = Duration::from_millis(settings.size(REFRESH_MS) as u64);
        Ok(Some(Self { registry: registry.with_timeout(TIMEOUT), login, refresh }))
    }

    pub(crate) fn exposes_password(&self) -> bool {
        self.login.is_some() && self.registry.is_exposed()
    }

    /// `known` is the id's schema from an earlier lookup. An error says nothing about the id.
    pub(crate) async fn fetch(
        &self,
        id: SchemaId,
        needs_schema: bool,
        known: Option<Arc<ParsedSchema>>,
    ) -> Result<Registration, Box<dyn std::error::Error + Send + Sync>> {
        let as_of = Instant::now();
        // Read each time, so that a new password needs no restart.
        let registry = match self.login.clone() {
            Some(login) => {
                self.registry.with_authorization(Some(spawn_blocking(move || login.read()).await??))
            }
            None => self.registry.clone(),
        };
        let versions = match registry.versions_of(id, Deleted::Exclude).await {
            Err(error) if error.kind == ErrorKind::NotFound => Vec::new(),
            versions => versions?,
        };
        let subjects: BTreeSet<_> = versions
            .into_iter()
            .map(|version| semel_registry_client::split_context(&version.subject).1.to_owned())
            .collect();
        if subjects.is_empty() || !needs_schema && known.is_none() {
            return Ok(Registration { as_of, subjects, schema: None });
        }
        // An import can give a deleted schema's id to another schema.
        let definition = registry.definition(id).await?;
        let mut schema = known.filter(|known| known.resolved.is_ok() && known.definition == definition);
        if schema.is_none() {
            let resolved = match registry.resolve("", definition.clone()).await {
                Err(error) if error.kind == ErrorKind::Invalid => Err(error.message),
                resolved => Ok(resolved?),
            };
            schema = Some(Arc::new(ParsedSchema { definition, resolved }));
        }
        Ok(Registration { as_of, subjects, schema })
    }
}

impl ParsedSchema {
    /// The size of its text and that of its references.
    pub(crate) fn text_bytes(&self) -> usize {
        self.resolved.as_ref().map_or(self.definition.schema.len(), |resolved| resolved.bytes)
    }
}

impl Login {
    fn read(&self) -> Result<Authorization, InvalidSetting> {
        let path = &self.password_file;
        let text = File::open(path)
            .and_then(|file| semel_model::input::read_text(file, PASSWORD_BYTES_MAX))
            .map_err(|error| invalid(PASSWORD_FILE, format_args!("cannot read {path}: {error}")))?;
        match semel_model::input::password(&text) {
            "" => Err(invalid(PASSWORD_FILE, format_args!("{path} is empty"))),
            password => Ok(Authorization::basic(&self.user, password)),
        }
    }
}

fn invalid<T>(key: Key<T>, problem: impl ToString) -> InvalidSetting {
    InvalidSetting { name: key.name(), problem: problem.to_string() }
}
