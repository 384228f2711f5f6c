//! Values from the file, variables and flags, each with its origin.

use std::{
    collections::BTreeMap,
    fmt,
    path::{Path, PathBuf},
};

use figment::{
    Figment,
    value::{Dict, Value},
};
use semel_metadata::config::{broker::SEMEL_NODE_SECRET_FILE, broker_setting, suggestion};
use semel_runtime::telemetry::TelemetryConfig;
use serde::de::DeserializeOwned;

use super::{
    ConfigError, ENV_PREFIX, Problem, Single,
    file::{self, Contents},
    key::{Context, Key, Kind, Raw, parse_value, shown},
    report::Report,
};

/// Where a value came from.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Origin {
    /// Nobody gave it.
    Default,
    /// The TOML file at this path.
    Toml(String),
    /// A properties file's path and line.
    Properties(String, usize),
    /// This environment variable.
    Variable(String),
    /// This flag.
    Flag(&'static str),
    /// It follows from this Kafka setting.
    Setting(String, Box<Origin>),
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => f.write_str("default"),
            Self::Toml(path) => f.write_str(path),
            Self::Properties(path, line) => write!(f, "{path}:{line}"),
            Self::Variable(name) => write!(f, "environment variable {name}"),
            Self::Flag(flag) => f.write_str(flag),
            Self::Setting(name, origin) => write!(f, "{name} in {origin}"),
        }
    }
}

/// One value under a Kafka name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    /// Kafka's name.
    pub name: String,
    /// The value as it was written.
    pub value: String,
    /// The source that gave the value.
    pub origin: Origin,
}

impl Setting {
    /// Whether an earlier version took it from there without acting on it: a node that started with it then must start now.
    #[must_use]
    pub fn was_once_ignored(&self) -> bool {
        matches!(self.origin, Origin::Toml(_) | Origin::Flag(_))
    }

    /// The origin of a value that follows from it.
    #[must_use]
    pub fn as_origin(&self) -> Origin {
        Origin::Setting(self.name.clone(), Box::new(self.origin.clone()))
    }
}

/// A configuration while it is collected. What is set later wins.
pub struct Sources {
    keys: Vec<Key>,
    given: BTreeMap<&'static str, (Raw, Origin)>,
    /// Defaults that follow from other values.
    derived: BTreeMap<&'static str, (Raw, Origin)>,
    settings: BTreeMap<String, Setting>,
    home: Option<String>,
    warnings: Vec<String>,
    problems: Vec<Problem>,
    /// Something that was meant to turn TLS on, and is an error unless `tls.dir` is given.
    needs_tls: Option<Problem>,
}

impl Sources {
    /// Reads the file, if one is named, and over it the `SEMEL_` variables. `[tls]` and `[telemetry]` are added to `keys`.
    ///
    /// Errors: the file cannot be read or parsed. What is wrong with its keys is told by [`finish`](Self::finish).
    pub fn read(
        mut keys: Vec<Key>,
        path: Option<&Path>,
        variables: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Self, ConfigError> {
        let telemetry = TelemetryConfig::default();
        keys.extend([
            Key::new("tls.dir", Kind::Path),
            Key::new("tls.server-name", Kind::Text),
            Key::new("telemetry.service-name", Kind::Text),
            Key::new("telemetry.log-format", Kind::Word).or("text"),
            Key::new("telemetry.log-filter", Kind::Text).or(telemetry.log_filter),
            Key::new("telemetry.otlp-endpoint", Kind::Text),
            Key::new("telemetry.trace-filter", Kind::Text).or(telemetry.trace_filter),
            Key::new("telemetry.trace-sample-ratio", Kind::Ratio).or(telemetry.trace_sample_ratio),
        ]);
        let mut variables: BTreeMap<String, String> = variables.into_iter().collect();
        let mut sources = Self {
            keys,
            given: BTreeMap::new(),
            derived: BTreeMap::new(),
            settings: BTreeMap::new(),
            home: variables.remove("HOME").filter(|home| !home.is_empty()),
            warnings: Vec::new(),
            problems: Vec::new(),
            needs_tls: None,
        };
        if let Some(path) = path {
            sources.add_file(path)?;
        }
        // It wins over the configuration, and an empty one is how scripts unset it.
        let log_filter = variables.remove("RUST_LOG").filter(|filter| !filter.is_empty());
        let has_tools_secret = variables.contains_key("SEMEL_NODE_SECRET_FILE");
        for (name, key, text) in super::selected(ENV_PREFIX, variables) {
            // Only what is in braces or quotes is TOML: `007` is a rack's name, not a number.
            let parsed = parse_value(&text);
            let is_toml = ["{", "\"", "[\""].iter().any(|start| text.trim_start().starts_with(start));
            let value = if is_toml { parsed } else { text.trim().into() };
            let key = if words(&key).starts_with("settings.") { words(&key) } else { key };
            sources.add(&key, &value, &Origin::Variable(name));
        }
        if let Some(filter) = log_filter {
            sources.set("telemetry.log-filter", &filter, Origin::Variable("RUST_LOG".to_owned()));
        }
        if has_tools_secret && sources.setting(SEMEL_NODE_SECRET_FILE.name()).is_none() {
            let warning = "SEMEL_NODE_SECRET_FILE applies only to the CLI: nodes use the setting semel.node.secret.file";
            sources.warn(warning.to_owned());
        }
        Ok(sources)
    }

    fn add_file(&mut self, path: &Path) -> Result<(), ConfigError> {
        let file = path.display().to_string();
        match file::read(path)? {
            Contents::Toml(table) => {
                let origin = Origin::Toml(file);
                table.iter().for_each(|(name, value)| self.add(name, value, &origin));
            }
            Contents::Properties(entries) => {
                for entry in entries {
                    let origin = Origin::Properties(file.clone(), entry.line);
                    let own = words(&entry.name).strip_prefix("semel.").map(str::to_owned);
                    // A misspelt one of the node's identity is refused later, with the others.
                    let is_setting = broker_setting(&entry.name).is_some()
                        || entry.name.starts_with("semel.node.") && own.as_deref() != Some("node.id");
                    match own.filter(|own| !is_setting && (self.key(own).is_some() || own.starts_with("tls")))
                    {
                        Some(own) => self.add(&own, &entry.value.into(), &origin),
                        // One file may serve all programs.
                        None if entry.name.starts_with("semel.") && !is_setting => {
                            let near = suggestion("broker", &entry.name);
                            self.warn(format!(
                                "{origin}: {} is not a configuration key of this program, and is ignored{near}",
                                entry.name
                            ));
                        }
                        None => self.set_setting(&entry.name, &entry.value, origin),
                    }
                }
            }
        }
        Ok(())
    }

    fn add(&mut self, name: &str, value: &Value, origin: &Origin) {
        let problem = |message: &str| Problem {
            source: Some(origin.to_string()),
            key: name.to_owned(),
            message: message.to_owned(),
        };
        if words(name).starts_with("tls") {
            let message = "tls.dir is not set: specify a directory with tls.crt, tls.key and ca.crt";
            self.needs_tls.get_or_insert_with(|| problem(message));
        }
        if let Value::Dict(_, table) = value {
            return table
                .iter()
                .for_each(|(inner, value)| self.add(&format!("{name}.{inner}"), value, origin));
        }
        let Some(raw) = Raw::of(value) else {
            return self.problems.push(problem("expected a value or a list of values"));
        };
        let (table, rest) = name.split_once('.').unwrap_or((name, ""));
        if table.eq_ignore_ascii_case("settings") && !rest.is_empty() {
            self.set_setting(rest, &raw.joined(), origin.clone());
        } else if let Some(key) = self.key(name) {
            self.given.insert(key.name, (raw, origin.clone()));
        } else if let Some(&Key { name, kind: Kind::AddressesById(_), .. }) = self.key(table) {
            let mut all = self.given.get(name).map(|(raw, _)| raw.entries()).unwrap_or_default();
            all.retain(|entry| entry.split(['=', '@']).next() != Some(rest));
            all.push(format!("{rest}={}", raw.joined()));
            self.given.insert(name, (Raw::List(all), origin.clone()));
        } else {
            let names = || self.keys.iter().map(|key| key.name);
            let nearest =
                semel_model::input::nearest(name, names()).map(|near| format!("; did you mean {near}?"));
            if let Origin::Variable(_) = origin {
                // Other programs use the prefix too: SEMEL_TAG is compose's.
                let nearest = nearest.unwrap_or_default();
                return self.warn(format!(
                    "{origin} is not a configuration key of this program, and is ignored{nearest}"
                ));
            }
            let hint = nearest.unwrap_or_else(|| {
                let all = names().collect::<Vec<_>>().join(", ");
                format!("; expected one of {all}; Kafka's settings go in [settings]")
            });
            self.problems.push(problem(&format!("unknown key{hint}")));
        }
    }

    fn key(&self, name: &str) -> Option<&Key> {
        self.keys.iter().find(|key| words(key.name) == words(name))
    }

    /// Sets one of the role's keys.
    pub fn set(&mut self, key: &'static str, text: &str, origin: Origin) {
        self.given.insert(key, (Raw::Text(text.to_owned()), origin));
    }

    /// Sets a key if its flag was given.
    pub fn set_flag(&mut self, key: &'static str, flag: &'static str, value: Option<impl ToString>) {
        if let Some(value) = value {
            self.set(key, &value.to_string(), Origin::Flag(flag));
        }
    }

    /// Replaces a key's default.
    pub fn set_default(&mut self, key: &'static str, text: &str, origin: Origin) {
        self.derived.insert(key, (Raw::Text(text.to_owned()), origin));
    }

    /// As [`set_default`](Self::set_default), for a list whose entries may have commas.
    pub fn set_default_list(&mut self, key: &'static str, entries: Vec<String>, origin: Origin) {
        self.derived.insert(key, (Raw::List(entries), origin));
    }

    /// Forgets what was given for a key.
    pub fn unset(&mut self, key: &str) {
        self.given.remove(key);
    }

    /// As [`unset`](Self::unset), with a warning that gives the reason.
    pub fn ignore(&mut self, key: &str, reason: &str) {
        if let Some((_, origin)) = self.given.remove(key) {
            self.warn(format!("{key} in {origin} is ignored: {reason}"));
        }
    }

    /// Where a key was given; `None` if it has its default.
    #[must_use]
    pub fn origin(&self, key: &str) -> Option<&Origin> {
        self.given.get(key).map(|(_, origin)| origin)
    }

    /// A key's value so far, in its normal form; `None` if it has none, or one that [`finish`](Self::finish) will refuse.
    #[must_use]
    pub fn value(&self, key: &str) -> Option<String> {
        self.typed(key).as_ref().map(shown)
    }

    /// As [`value`](Self::value), for a list.
    #[must_use]
    pub fn list(&self, key: &str) -> Vec<String> {
        self.typed(key).as_ref().and_then(Raw::of).map(|raw| raw.entries()).unwrap_or_default()
    }

    /// The paths that a setting lists.
    #[must_use]
    pub fn paths(&self, setting: &Setting) -> Vec<PathBuf> {
        let (value, _) = self.parse(&Key::new("", Kind::Paths), &Raw::Text(setting.value.clone()));
        let paths = value.ok().as_ref().and_then(Raw::of).map(|raw| raw.entries());
        paths.into_iter().flatten().map(PathBuf::from).collect()
    }

    fn typed(&self, key: &str) -> Option<Value> {
        let key = self.key(key)?;
        self.parse(key, &self.in_force(key)?.0).0.ok()
    }

    fn in_force(&self, key: &Key) -> Option<(Raw, Origin)> {
        let given = self.given.get(key.name).or_else(|| self.derived.get(key.name)).cloned();
        given.or_else(|| Some((Raw::Text(key.default.clone()?), Origin::Default)))
    }

    /// The value, and the warnings about it.
    fn parse(&self, key: &Key, raw: &Raw) -> (Result<Value, String>, Vec<String>) {
        let fallback = match key.kind {
            Kind::Advertised => self.value(&key.name.replace("advertised", "listen")),
            _ => key.default.clone(),
        };
        let fallback = fallback.unwrap_or_default();
        let mut context = Context { fallback: &fallback, home: self.home.as_deref(), warnings: Vec::new() };
        (key.kind.read(raw, &mut context), context.warnings)
    }

    /// Sets a value under a Kafka name.
    pub fn set_setting(&mut self, name: &str, value: &str, origin: Origin) {
        let name = name.trim().to_lowercase();
        let setting = Setting { name: name.clone(), value: value.to_owned(), origin: origin.clone() };
        if let Some(earlier) = self.settings.insert(name.clone(), setting)
            && earlier.value != value
            && std::mem::discriminant(&earlier.origin) == std::mem::discriminant(&origin)
        {
            self.warn(format!(
                "{name} is given twice, in {} and in {origin}: the last value is used",
                earlier.origin
            ));
        }
    }

    /// A value under a Kafka name.
    #[must_use]
    pub fn setting(&self, name: &str) -> Option<&Setting> {
        self.settings.get(name)
    }

    /// Every value under a Kafka name.
    pub(super) fn settings(&self) -> impl Iterator<Item = &Setting> {
        self.settings.values()
    }

    /// Takes a value out of the settings; an empty one is none.
    pub fn take_setting(&mut self, name: &str) -> Option<Setting> {
        self.settings.remove(name).filter(|setting| !setting.value.trim().is_empty())
    }

    /// Gives a key what follows from a Kafka setting, unless the key itself is given: then that wins, with a warning if they differ.
    pub fn offer(&mut self, key: &'static str, text: &str, from: &Setting) {
        let own = self.given.get(key).filter(|(raw, _)| *raw != Raw::Text(String::new()));
        let Some((_, origin)) = own else { return self.set(key, text, from.as_origin()) };
        // The usual way to let one file serve several nodes.
        let overrides =
            matches!((origin, &from.origin), (Origin::Variable(_) | Origin::Flag(_), Origin::Properties(..)));
        let offered = self.key(key).and_then(|key| self.parse(key, &Raw::Text(text.to_owned())).0.ok());
        if let Some(own) = self.value(key)
            && !overrides
            && offered.is_none_or(|offered| shown(&offered) != own)
        {
            self.warn(format!(
                "{} is ignored: it is {text}, but {key} in {origin} is {own}",
                from.as_origin()
            ));
        }
    }

    /// Adds a warning for the log.
    pub fn warn(&mut self, warning: String) {
        self.warnings.push(warning);
    }

    /// Makes [`finish`](Self::finish) fail.
    pub fn refuse(&mut self, origin: &Origin, key: &str, message: String) {
        self.problems.push(Problem { source: Some(origin.to_string()), key: key.to_owned(), message });
    }

    /// Refuses a setting, or only warns of it where it [was once ignored](Setting::was_once_ignored).
    pub fn reject(&mut self, setting: &Setting, message: String) {
        if setting.was_once_ignored() {
            self.warn(format!("{} is ignored: {message}", setting.as_origin()));
        } else {
            self.refuse(&setting.origin, &setting.name, message);
        }
    }

    /// The protocol in front of an address, such as `SSL` in `SSL://:9093`.
    pub(super) fn scheme(&self, key: &str) -> Option<(String, Origin)> {
        let (raw, origin) = self.given.get(key)?;
        Some((raw.joined().split_once("://")?.0.trim().to_uppercase(), origin.clone()))
    }

    /// The role's struct, which has a field for each key and `settings`.
    ///
    /// Errors: [`ConfigError::Invalid`] with every problem that was found.
    pub fn finish<T: DeserializeOwned>(mut self) -> Result<(T, Report), ConfigError> {
        let (mut figment, mut values) = (Figment::new(), Vec::new());
        for key in self.keys.clone() {
            let Some((raw, origin)) = self.in_force(&key) else {
                if let Some(setting) = key.required {
                    let message = format!("missing, and it has no default; its Kafka name is {setting}");
                    self.problems.push(Problem { source: None, key: key.name.to_owned(), message });
                }
                continue;
            };
            let (value, warnings) = self.parse(&key, &raw);
            self.warnings
                .extend(warnings.iter().map(|warning| format!("{} in {origin}: {warning}", key.name)));
            match value {
                Ok(value) => {
                    values.push((key.name, shown(&value), origin.clone()));
                    figment =
                        figment.merge(Single { source: origin.to_string(), key: key.name.to_owned(), value });
                }
                Err(message) => self.refuse(&origin, key.name, message),
            }
        }
        self.problems.extend(self.needs_tls.filter(|_| !self.given.contains_key("tls.dir")));
        if !self.problems.is_empty() {
            return Err(ConfigError::Invalid(self.problems));
        }
        let settings: Dict =
            self.settings.values().map(|one| (one.name.clone(), one.value.clone().into())).collect();
        let settings = Single { source: String::new(), key: "settings".to_owned(), value: settings.into() };
        let origins = self.settings.into_iter().map(|(name, setting)| (name, setting.origin)).collect();
        Ok((super::extract(&figment.merge(settings))?, Report { values, origins, warnings: self.warnings }))
    }
}

/// A name without its letter case and its choice of separators: `Node_ID` and `node-id` are `node.id`.
fn words(name: &str) -> String {
    let name = name.to_lowercase();
    name.split(['.', '-', '_']).filter(|word| !word.is_empty()).collect::<Vec<_>>().join(".")
}
