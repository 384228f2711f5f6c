//! Loading a role's configuration: a TOML or properties file, environment variables over it, and flags over both.
//!
//! `SEMEL_KAFKA__LISTEN=:9092` sets `listen` in `[kafka]`: two underscores go one table deeper, one stands for the hyphen.
//!
//! A role declares its [`Key`]s and collects its [`Sources`]. [`Topology`] and [`Listeners`] turn the Kafka settings that describe
//! the node into those keys. [`Sources::finish`] gives the role's struct and a [`Report`] of where each value came from.

mod file;
mod key;
mod listeners;
mod report;
mod sources;
#[cfg(test)]
mod sources_tests;
mod topology;

use std::{collections::BTreeMap, fmt, io, path::PathBuf};

use figment::{
    Figment, Metadata, Profile, Provider,
    error::Kind as ErrorKind,
    value::{Dict, Map, Value},
};
pub use semel_runtime::variables;
use serde::de::DeserializeOwned;

pub use self::{
    key::{Key, Kind, host_of},
    listeners::Listeners,
    report::{Report, redacted_url, without_userinfo},
    sources::{Origin, Setting, Sources},
    topology::Topology,
};

/// The prefix of the environment variables that set configuration.
pub const ENV_PREFIX: &str = "SEMEL_";

/// What follows the prefix in the variables of the command line, which say where a cluster is and how to log in.
const COMMAND_LINE: [&str; 10] = [
    "SERVER",
    "REGISTRY_URL",
    "PROFILE",
    "USER",
    "PASSWORD",
    "PASSWORD_FILE",
    "MECHANISM",
    "TOKEN_FILE",
    "NODE_SECRET_FILE",
    "CLIENT_ID",
];

/// Why a configuration can't be used.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file can't be read.
    #[error("cannot read configuration file {path}")]
    Read {
        /// The file that was named.
        path: PathBuf,
        /// What the system said.
        #[source]
        cause: io::Error,
    },
    /// One or more keys are missing, unknown, or of the wrong kind; all that were found are listed.
    #[error("configuration is not valid: {}", list(.0))]
    Invalid(Vec<Problem>),
}

/// One thing that is wrong in a configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// Where the value came from: a file's path, or an environment variable.
    pub source: Option<String>,
    /// The key from the root (`kafka.max-connections`); empty for the whole file.
    pub key: String,
    /// What was found and what is expected.
    pub message: String,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(source) = &self.source {
            write!(f, "{source}: ")?;
        }
        if !self.key.is_empty() {
            write!(f, "key '{}': ", self.key)?;
        }
        f.write_str(&self.message)
    }
}

fn list(problems: &[Problem]) -> String {
    semel_model::input::escaped(&problems.iter().map(Problem::to_string).collect::<Vec<_>>().join("; "))
        .into_owned()
}

fn extract<T: DeserializeOwned>(figment: &Figment) -> Result<T, ConfigError> {
    figment.extract().map_err(|error| ConfigError::Invalid(error.into_iter().map(|e| problem(&e)).collect()))
}

fn problem(error: &figment::Error) -> Problem {
    let source = error.origins().first().map(|origin| origin.metadata.name.to_string());
    // A missing field's path is that of the table; the field's own name is in the kind.
    let mut key = error.path.join(".");
    let message = match &error.kind {
        ErrorKind::MissingField(field) => {
            if !key.is_empty() {
                key.push('.');
            }
            key.push_str(field);
            "missing, and it has no default".to_owned()
        }
        ErrorKind::UnknownField(field, expected) => {
            // figment puts the unknown field itself into the path when it knows it.
            if error.path.last() != Some(field) {
                if !key.is_empty() {
                    key.push('.');
                }
                key.push_str(field);
            }
            format!("unknown key; expected one of {}", expected.join(", "))
        }
        ErrorKind::InvalidType(found, expected) => format!("expected {expected}, found {found}"),
        ErrorKind::InvalidValue(found, expected) => format!("expected {expected}, found {found}"),
        other => other.to_string(),
    };
    Problem { source, key, message }
}

/// The variables with `prefix`, as (variable, key, value), in a fixed order.
///
/// Those that Kubernetes adds for a service are skipped: a service `semel-broker` puts `SEMEL_BROKER_PORT` and a dozen others into
/// every pod, and a configuration that refuses unknown keys would not start. So are those of the command line.
fn selected(
    prefix: &str,
    variables: impl IntoIterator<Item = (String, String)>,
) -> Vec<(String, String, String)> {
    let all: BTreeMap<String, String> =
        variables.into_iter().filter(|(name, _)| name.starts_with(prefix)).collect();
    let services: Vec<&str> = all.keys().filter_map(|name| name.strip_suffix("_SERVICE_HOST")).collect();
    let is_link = |name: &str| {
        services.iter().any(|service| {
            name.strip_prefix(service).is_some_and(|rest| {
                rest == "_PORT" || rest.starts_with("_PORT_") || rest.starts_with("_SERVICE_")
            })
        })
    };
    all.iter()
        .filter(|(name, _)| {
            !is_link(name) && name.len() > prefix.len() && !COMMAND_LINE.contains(&&name[prefix.len()..])
        })
        .map(|(name, value)| {
            let key = name[prefix.len()..].to_ascii_lowercase().replace("__", ".").replace('_', "-");
            (name.clone(), key, value.clone())
        })
        .collect()
}

/// A provider of one key.
struct Single {
    source: String,
    key: String,
    value: Value,
}

impl Provider for Single {
    fn metadata(&self) -> Metadata {
        Metadata::named(self.source.clone())
    }

    fn data(&self) -> Result<Map<Profile, Dict>, figment::Error> {
        let dict = figment::util::nest(&self.key, self.value.clone()).into_dict().unwrap_or_default();
        Ok(Profile::Default.collect(dict))
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn variables_of_kubernetes_and_of_the_command_line_are_no_configuration() {
        let variables = [
            ("SEMEL_NODE_ID", "4"),
            ("SEMEL_SERVER", "broker-1:9190"),
            ("SEMEL_BROKER_SERVICE_HOST", "10.0.0.1"),
            ("SEMEL_BROKER_SERVICE_PORT", "9092"),
            ("SEMEL_BROKER_PORT", "tcp://10.0.0.1:9092"),
            ("SEMEL_BROKER_PORT_9092_TCP_ADDR", "10.0.0.1"),
        ];
        let selected =
            super::selected("SEMEL_", variables.map(|(name, value)| (name.to_owned(), value.to_owned())));
        assert_eq!(selected, [("SEMEL_NODE_ID".to_owned(), "node-id".to_owned(), "4".to_owned())]);
    }
}
