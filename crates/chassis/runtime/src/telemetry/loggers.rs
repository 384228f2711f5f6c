//! The levels of the log while a process runs, as the loggers of Kafka's tools (KIP-412).
//!
//! A logger is a prefix of tracing's targets, and the longest one that has a level decides.

use std::{collections::BTreeMap, sync::OnceLock};

use parking_lot::Mutex;
use tracing_subscriber::{EnvFilter, Registry, filter::LevelFilter, reload};

use crate::audit;

/// The logger that all others inherit from.
const ROOT: &str = "root";

/// Kafka's tools change only the loggers that are listed, and tracing knows a target only once it has logged.
const KNOWN: [&str; 23] = [
    "h2",
    "semel",
    "semel_broker",
    "semel_broker_grpc",
    "semel_broker_kafka",
    "semel_broker_messaging",
    "semel_broker_mirror",
    "semel_broker_object_storage",
    "semel_broker_ops",
    "semel_broker_replicas",
    "semel_control",
    "semel_controller",
    "semel_coordinators",
    "semel_group",
    "semel_kafka_gateway",
    "semel_log",
    "semel_node",
    "semel_partition",
    "semel_rsm",
    "semel_runtime",
    "semel_store",
    "semel_tls",
    "tonic",
];

/// Log4j's levels. Nothing here is logged as FATAL.
const LEVELS: [(&str, LevelFilter); 6] = [
    ("FATAL", LevelFilter::OFF),
    ("ERROR", LevelFilter::ERROR),
    ("WARN", LevelFilter::WARN),
    ("INFO", LevelFilter::INFO),
    ("DEBUG", LevelFilter::DEBUG),
    ("TRACE", LevelFilter::TRACE),
];

/// There is one subscriber in a process.
static OWN: OnceLock<Loggers> = OnceLock::new();

/// Levels by prefix; the empty one is the root's.
type Levels = BTreeMap<String, LevelFilter>;

/// The loggers of this process.
pub struct Loggers {
    filter: reload::Handle<EnvFilter, Registry>,
    /// From the filter that the process started with.
    configured: Levels,
    /// Its directives about spans and fields, which stay as they are.
    scoped: Vec<String>,
    overrides: Mutex<Levels>,
}

/// The reason why levels were not changed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum LoggerError {
    /// It is not among [`Loggers::levels`].
    #[error(
        "there is no logger {0:?}: Semel's are {ROOT} and its crates, such as semel_kafka_gateway and semel_log"
    )]
    UnknownLogger(String),
    /// It is none of Log4j's.
    #[error("there is no level {0:?}: use FATAL, ERROR, WARN, INFO, DEBUG or TRACE")]
    UnknownLevel(String),
    /// The root has nothing to inherit from.
    #[error("the level of the {ROOT} logger cannot be removed: set another")]
    RootRemoved,
    /// Whoever may change levels must not be able to hide what it does next.
    #[error("the level of the audit log can be set only at startup, with telemetry.log-filter")]
    Audit,
}

/// The loggers of this process; `None` unless [`init`](super::init) has set its log up.
#[must_use]
pub fn loggers() -> Option<&'static Loggers> {
    OWN.get()
}

impl Loggers {
    /// With the filter that it controls, which begins as `filter`.
    pub(super) fn new(filter: EnvFilter) -> (Self, reload::Layer<EnvFilter, Registry>) {
        let (mut configured, mut scoped) = (Levels::new(), Vec::new());
        // As the filter prints them, each directive ends in its level.
        for directive in filter.to_string().split(',').filter(|directive| !directive.is_empty()) {
            let (target, level) = directive.rsplit_once('=').unwrap_or(("", directive));
            match level.parse() {
                Ok(level) if !target.contains(['[', ']']) => {
                    configured.insert(target.to_owned(), level);
                }
                _ => scoped.push(directive.to_owned()),
            }
        }
        let (layer, filter) = reload::Layer::new(filter);
        (Self { filter, configured, scoped, overrides: Mutex::default() }, layer)
    }

    pub(super) fn install(self) {
        OWN.get_or_init(|| self);
    }

    /// Every logger with its level in force, by name.
    #[must_use]
    pub fn levels(&self) -> BTreeMap<&str, &'static str> {
        let levels = self.merged(&self.overrides.lock());
        let named = |level| LEVELS.iter().find(|(_, one)| *one == level).map_or("FATAL", |(name, _)| *name);
        self.names().map(|name| (name, named(level_of(&levels, prefix(name))))).collect()
    }

    /// Gives each logger its level, or with `None` takes back the one that it was given here: all, or none.
    ///
    /// Errors: [`LoggerError`].
    pub fn change(&self, changes: &[(&str, Option<&str>)], validate_only: bool) -> Result<(), LoggerError> {
        let mut overrides = self.overrides.lock();
        let mut next = overrides.clone();
        for &(name, level) in changes {
            match self.check(name, level)? {
                Some(level) => next.insert(prefix(name).to_owned(), level),
                None => next.remove(name),
            };
        }
        if !validate_only {
            // It fails only when the subscriber is gone, and then there is no log to filter.
            let _ = self.filter.reload(self.filter_of(&next));
            *overrides = next;
        }
        Ok(())
    }

    fn check(&self, name: &str, level: Option<&str>) -> Result<Option<LevelFilter>, LoggerError> {
        // A client's text, which goes into the response.
        let quoted = |text: &str| text[..text.floor_char_boundary(256)].to_owned();
        match level {
            _ if name.starts_with(audit::TARGET) => Err(LoggerError::Audit),
            _ if !self.names().any(|known| known == name) => Err(LoggerError::UnknownLogger(quoted(name))),
            None if name == ROOT => Err(LoggerError::RootRemoved),
            None => Ok(None),
            Some(given) => match LEVELS.iter().find(|(name, _)| name.eq_ignore_ascii_case(given.trim())) {
                Some((_, level)) => Ok(Some(*level)),
                None => Err(LoggerError::UnknownLevel(quoted(given))),
            },
        }
    }

    fn names(&self) -> impl Iterator<Item = &str> {
        let configured = self.configured.keys().map(String::as_str).filter(|name| !name.is_empty());
        configured.chain(KNOWN).chain([ROOT, audit::TARGET])
    }

    fn merged(&self, overrides: &Levels) -> Levels {
        let mut levels = self.configured.clone();
        levels.extend(overrides.clone());
        levels.insert(audit::TARGET.to_owned(), level_of(&self.configured, audit::TARGET));
        levels
    }

    fn filter_of(&self, overrides: &Levels) -> EnvFilter {
        let directives = self.merged(overrides).into_iter().map(|(target, level)| {
            if target.is_empty() { level.to_string() } else { format!("{target}={level}") }
        });
        EnvFilter::builder()
            .parse_lossy(self.scoped.iter().cloned().chain(directives).collect::<Vec<_>>().join(","))
    }
}

fn prefix(name: &str) -> &str {
    if name == ROOT { "" } else { name }
}

fn level_of(levels: &Levels, target: &str) -> LevelFilter {
    // Of two prefixes of one text the longer sorts later.
    let longest = levels.iter().rfind(|(prefix, _)| target.starts_with(*prefix));
    longest.map_or(LevelFilter::OFF, |(_, level)| *level)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_are_inherited_changed_and_taken_back() {
        let (loggers, _layer) = Loggers::new(EnvFilter::new("info,semel_log::segment=warn,[request]=debug"));
        let levels = || {
            let all = loggers.levels();
            [ROOT, "semel_log", "semel_log::segment", "semel_broker_ops", audit::TARGET]
                .map(|name| all[name])
                .join(" ")
        };
        assert_eq!(levels(), "INFO INFO WARN INFO INFO");
        let changes =
            [(ROOT, Some("FATAL")), ("semel_broker", Some("debug")), ("semel_log::segment", Some("TRACE"))];
        loggers.change(&changes, true).unwrap();
        assert_eq!(levels(), "INFO INFO WARN INFO INFO");
        loggers.change(&changes, false).unwrap();
        assert_eq!(levels(), "FATAL FATAL TRACE DEBUG INFO");
        loggers.change(&[("semel_broker", None), ("semel_log::segment", None)], false).unwrap();
        assert_eq!(levels(), "FATAL FATAL WARN FATAL INFO");
        assert_eq!(
            loggers.filter.with_current(ToString::to_string).unwrap(),
            "semel_log::segment=warn,semel::audit=info,off,[request]=debug"
        );
    }

    #[test]
    fn every_logger_of_semel_is_a_crate() {
        for name in KNOWN.iter().filter_map(|name| name.strip_prefix("semel_")) {
            let entry = format!("name = \"semel-{}\"", name.replace('_', "-"));
            assert!(include_str!("../../../../../Cargo.lock").contains(&entry), "{name}");
        }
    }
}
