//! Internal to Semel.
//! Loading a role's configuration: a TOML or properties file, environment variables over it, and flags over both.
//!
//! `SEMEL_KAFKA__LISTEN=:9092` sets `listen` in `[kafka]`: two underscores go one table deeper, one stands for the hyphen.
//!
//! A role declares its [`Key`]s and collects its [`Sources`]. [`Topology`] and [`Listeners`] turn the Kafka settings that describe
//! the node into those keys. [`Sources::finish`] gives the role's struct and a [`Report`] of where each value came from. [`load`]
//! reads any serde struct without such a declaration, and so takes each value only in the type of its field.

mod file;
mod key;
mod listeners;
mod report;
mod sources;
#[cfg(test)]
mod sources_tests;
mod topology;

use std::{
    collections::BTreeMap,
    fmt, io,
    path::{Path, PathBuf},
};

use figment::{
    Figment, Metadata, Profile, Provider,
    error::Kind as ErrorKind,
    providers::{Format as _, Named, Toml},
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

/// Reads `path` (if given, it must exist) and this process's `SEMEL_` variables, which win over it.
///
/// Errors: [`ConfigError::Read`] names the file; [`ConfigError::Invalid`] names source, key and expectation.
pub fn load<T: DeserializeOwned>(path: Option<&Path>) -> Result<T, ConfigError> {
    load_with(path, ENV_PREFIX, variables())
}

/// [`load`] with the environment as an argument.
///
/// Variables that Kubernetes adds for a service are skipped: a service `semel-broker` puts `SEMEL_BROKER_PORT` (a
/// URL) and a dozen others into every pod, and a configuration that refuses unknown keys would refuse to start. So is
/// `SEMEL_SERVER`, which people export for the command line.
pub fn load_with<T: DeserializeOwned>(
    path: Option<&Path>,
    prefix: &str,
    variables: impl IntoIterator<Item = (String, String)>,
) -> Result<T, ConfigError> {
    let mut figment = Figment::new();
    if let Some(path) = path {
        let text = file::text(path, &file::bytes(path)?)?;
        // Parsed from text, not by figment from the file, so that a file that can't be read is told from a bad one.
        figment = figment.merge(Named::new(path.display().to_string(), Toml::string(&text)));
    }
    for (name, key, value) in selected(prefix, variables) {
        let value = key::parse_value(&value);
        figment = figment.merge(Single { source: Origin::Variable(name).to_string(), key, value });
    }
    extract(&figment)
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
    use std::io::Write as _;

    use serde::Deserialize;

    use super::*;

    #[derive(Debug, Deserialize, PartialEq)]
    #[serde(rename_all = "kebab-case", deny_unknown_fields)]
    struct Root {
        node_id: i32,
        #[serde(default)]
        kafka: Kafka,
    }

    #[derive(Debug, Default, Deserialize, PartialEq)]
    #[serde(rename_all = "kebab-case", deny_unknown_fields, default)]
    struct Kafka {
        max_connections: u32,
        bind: String,
    }

    fn file(text: &str) -> tempfile::NamedTempFile {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(text.as_bytes()).unwrap();
        file
    }

    fn env(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn the_environment_wins_over_the_file() {
        let file = file("node-id = 1\n[kafka]\nmax-connections = 5\nbind = \"127.0.0.1:9092\"\n");
        let variables = env(&[("SEMEL_KAFKA__MAX_CONNECTIONS", "7"), ("OTHER", "x"), ("SEMEL_NODE_ID", "3")]);
        let root: Root = load_with(Some(file.path()), ENV_PREFIX, variables).unwrap();
        assert_eq!(
            root,
            Root { node_id: 3, kafka: Kafka { max_connections: 7, bind: "127.0.0.1:9092".to_owned() } }
        );
    }

    #[test]
    fn errors_name_source_key_and_expectation() {
        let bad = file("node-id = 1\n[kafka]\nmax-connections = \"many\"\n");
        let name = bad.path().display().to_string();
        let message = load_with::<Root>(Some(bad.path()), ENV_PREFIX, []).unwrap_err().to_string();
        assert_eq!(
            message,
            format!(
                "configuration is not valid: {name}: key 'kafka.max-connections': expected u32, found string \"many\""
            )
        );

        let unknown = file("node-id = 1\n[kafka]\nmax-conections = 3\n");
        let message = load_with::<Root>(Some(unknown.path()), ENV_PREFIX, []).unwrap_err().to_string();
        assert!(
            message
                .contains("key 'kafka.max-conections': unknown key; expected one of max-connections, bind"),
            "{message}"
        );

        let message = load_with::<Root>(None, ENV_PREFIX, []).unwrap_err().to_string();
        assert!(message.contains("key 'node-id': missing"), "{message}");

        let variables = env(&[("SEMEL_NODE_ID", "one")]);
        let message = load_with::<Root>(None, ENV_PREFIX, variables).unwrap_err().to_string();
        assert!(
            message.contains("environment variable SEMEL_NODE_ID: key 'node-id': expected i32"),
            "{message}"
        );

        let torn = file("node-id = \n");
        let message = load_with::<Root>(Some(torn.path()), ENV_PREFIX, []).unwrap_err().to_string();
        assert!(message.contains(&torn.path().display().to_string()), "{message}");

        let missing = load_with::<Root>(Some(Path::new("no/such/file.toml")), ENV_PREFIX, []).unwrap_err();
        assert_eq!(missing.to_string(), "cannot read configuration file no/such/file.toml");
    }

    #[test]
    fn variables_of_kubernetes_and_of_the_command_line_are_no_configuration() {
        let variables = env(&[
            ("SEMEL_NODE_ID", "4"),
            ("SEMEL_SERVER", "broker-1:9190"),
            ("SEMEL_BROKER_SERVICE_HOST", "10.0.0.1"),
            ("SEMEL_BROKER_SERVICE_PORT", "9092"),
            ("SEMEL_BROKER_PORT", "tcp://10.0.0.1:9092"),
            ("SEMEL_BROKER_PORT_9092_TCP_ADDR", "10.0.0.1"),
        ]);
        let root: Root = load_with(None, ENV_PREFIX, variables).unwrap();
        assert_eq!(root.node_id, 4);
    }
}
