//! The entries of a credentials file, checked against the supported names.

use std::{
    collections::BTreeMap,
    fs::File,
    io,
    path::{Path, PathBuf},
};

use semel_model::input::Property;

const FILE_BYTES_MAX: u64 = 1 << 20;

const SUPPORTED: &[&str] = &[
    "bootstrap.servers",
    "security.protocol",
    "sasl.mechanism",
    "sasl.jaas.config",
    "sasl.username",
    "sasl.password",
    "sasl.login.callback.handler.class",
    "sasl.oauthbearer.token.endpoint.url",
    "sasl.oauthbearer.extensions",
    "ssl.truststore.type",
    "ssl.truststore.location",
    "ssl.truststore.certificates",
    "ssl.truststore.password",
    "ssl.keystore.type",
    "ssl.keystore.location",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.key",
    "ssl.keystore.password",
    "ssl.ca.location",
    "ssl.ca.pem",
    "ssl.certificate.location",
    "ssl.certificate.pem",
    "ssl.key.location",
    "ssl.key.pem",
    "ssl.key.password",
    "ssl.endpoint.identification.algorithm",
    "ssl.protocol",
    "ssl.enabled.protocols",
    "enable.ssl.certificate.verification",
    "semel.ignore.unused.settings",
    "semel.ssl.legacy.certificates",
];
/// Beginnings of settings that tune Java's own machinery, and change neither whom a client trusts nor who it is.
const JAVA_TUNING: &[&str] = &[
    "sasl.login.connect.timeout.ms",
    "sasl.login.read.timeout.ms",
    "sasl.login.refresh.",
    "sasl.login.retry.",
    "ssl.keymanager.algorithm",
    "ssl.secure.random.implementation",
    "ssl.trustmanager.algorithm",
];
/// An unknown name with one of these prefixes is an error. Other names are those of producers and consumers.
const SECURITY_PREFIXES: &[&str] = &[
    "bootstrap",
    "security",
    "sasl",
    "ssl",
    "tls",
    "enable.ssl",
    "enable.sasl",
    "bearer.",
    "config.providers",
];

pub(super) struct Settings {
    dir: PathBuf,
    values: BTreeMap<&'static str, String>,
    registry: BTreeMap<String, String>,
}

impl Settings {
    pub(super) fn read(path: &Path) -> Result<Self, String> {
        let bytes = read_file(path).map_err(|cause| cause.to_string())?;
        let dir = std::path::absolute(path.parent().unwrap_or(path)).map_err(|cause| cause.to_string())?;
        let (mut values, mut registry) = (BTreeMap::new(), BTreeMap::new());
        for Property { line, name, value } in
            semel_model::input::properties(&bytes).map_err(|cause| cause.to_string())?
        {
            let name = match name.as_str() {
                "sasl.mechanisms" => "sasl.mechanism",
                "metadata.broker.list" => "bootstrap.servers",
                name => name,
            };
            if let Some(known) = SUPPORTED.iter().find(|known| **known == name) {
                values.insert(*known, value);
            } else if name.starts_with("schema.registry.") || name.starts_with("basic.auth.") {
                let is_path = name.ends_with(".location") && !value.is_empty();
                registry.insert(
                    name.to_owned(),
                    if is_path { dir.join(value).display().to_string() } else { value },
                );
            } else if let Some(advice) = advice(&name.to_ascii_lowercase()) {
                // Not even the name is shown: it may be part of a password that was wrapped.
                return Err(format!("line {line} has an unsupported security setting; {advice}"));
            }
        }
        Ok(Self { dir, values, registry })
    }

    /// An empty value counts as not set.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.get_even_empty(name).filter(|value| !value.is_empty())
    }

    pub(super) fn get_even_empty(&self, name: &str) -> Option<&str> {
        assert!(SUPPORTED.contains(&name), "{name} is not in the list of settings");
        self.values.get(name).map(String::as_str)
    }

    /// The name and value of the one of these alternatives that is set.
    pub(super) fn one_of(&self, names: &[&'static str]) -> Result<Option<(&'static str, &str)>, String> {
        let mut set = names.iter().filter_map(|name| Some((*name, self.get(name)?)));
        match (set.next(), set.next()) {
            (Some((first, _)), Some((second, _))) => Err(format!("set either {first} or {second}, not both")),
            (only, _) => Ok(only),
        }
    }

    pub(super) fn first_with_prefix(&self, prefix: &str) -> Option<&'static str> {
        self.values.keys().copied().find(|name| name.starts_with(prefix) && self.get(name).is_some())
    }

    pub(super) fn of_registry(&self) -> BTreeMap<String, String> {
        self.registry.clone()
    }

    /// Reads the file at `path`, which the setting `name` gives relative to the credentials file.
    pub(super) fn file(&self, name: &str, path: &str) -> Result<Vec<u8>, String> {
        read_file(&self.dir.join(path)).map_err(|cause| format!("cannot read the file in {name}: {cause}"))
    }
}

fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    // Opening a named pipe would block the thread for good.
    if !path.metadata()?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    semel_model::input::read_bytes(File::open(path)?, FILE_BYTES_MAX)
}

/// What to do about an unknown name, unless it has nothing to do with security.
fn advice(name: &str) -> Option<String> {
    // Many templates name Kerberos's service whatever the mechanism is.
    if JAVA_TUNING.iter().any(|prefix| name.starts_with(prefix)) || name == "sasl.kerberos.service.name" {
        None
    } else if name.starts_with("sasl.kerberos.") {
        Some("Kerberos is not supported, so use SCRAM, PLAIN, OAUTHBEARER or a client certificate".to_owned())
    } else if name.starts_with("sasl.oauthbearer.") || name == "sasl.client.callback.handler.class" {
        Some(super::sasl::TOKEN_FILE_ADVICE.to_owned())
    } else if SECURITY_PREFIXES.iter().any(|prefix| name.starts_with(prefix)) || name.ends_with(".servers") {
        let nearest = semel_model::input::nearest(name, SUPPORTED.iter().copied());
        Some(nearest.map_or_else(|| "remove it".to_owned(), |known| format!("did you mean {known}?")))
    } else {
        None
    }
}
