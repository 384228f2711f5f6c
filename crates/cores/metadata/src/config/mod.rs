//! The table of settings. Each of Kafka's topic, group and broker settings is declared once, as a [`Setting`], and read by its
//! [`Key`]: `effective.value(broker::NUM_PARTITIONS)`.
//!
//! [`validate`] checks a change at run time and [`review`] a node's file; [`resolve`] finds the value in force, and where it came from.

pub mod broker;
pub mod client_metrics;
pub mod dead_letters;
pub mod files;
pub mod group;
mod kafka_only;
pub mod quota;
pub mod resolve;
mod review;
mod setting;
mod share;
pub mod skipped;
mod throttled;
pub mod topic;
pub mod validate;
pub mod webhooks;

pub use broker::{BROKER_CONFIGS, BROKER_SETTINGS, RACK_AWARE_SELECTOR};
pub use files::FileOwner;
pub use resolve::{
    Derived, Effective, Resolved, Source, StaticConfigs, resolve_broker, resolve_group, resolve_role,
    resolve_topic,
};
pub use review::{Reviewed, review};
pub use setting::{Key, Role, Scope, Setting, Support, Unit, Value};
pub use share::{ShareReset, ShareSettings};
pub use throttled::{FOLLOWER_RATE, LEADER_RATE, ThrottledReplicas, throttled_rate};
pub use topic::{TOPIC_CONFIGS, TOPIC_SETTINGS};
pub use validate::{validate_broker, validate_group, validate_topic, validate_topic_together};

/// How long the first member of a streams group waits for more, in ms.
pub const STREAMS_INITIAL_DELAY: &str = group::STREAMS_INITIAL_REBALANCE_DELAY_MS.name();
/// How many further copies of each task's state a streams group keeps.
pub const STREAMS_STANDBY_REPLICAS: &str = group::STREAMS_NUM_STANDBY_REPLICAS.name();

/// How a value is written; the names are Kafka's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// `true` or `false`, in any case.
    Boolean,
    /// A 32-bit number.
    Int,
    /// A 64-bit number.
    Long,
    /// A floating-point number.
    Double,
    /// Text.
    String,
    /// Texts separated by commas.
    List,
}

impl Kind {
    /// Kafka's number of the type, as in DescribeConfigs v3 and later.
    #[must_use]
    pub const fn kafka_type(self) -> i8 {
        match self {
            Self::Boolean => 1,
            Self::String => 2,
            Self::Int => 3,
            Self::Long => 5,
            Self::Double => 6,
            Self::List => 7,
        }
    }
}

/// What a value must keep to, besides its type.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Bound {
    /// Nothing.
    Any,
    /// A whole number, both ends inclusive.
    Range(i64, i64),
    /// -1, or a whole number in a range, both ends inclusive.
    MinusOneOr(i64, i64),
    /// A floating-point number, both ends inclusive.
    Ratio(f64, f64),
    /// One of these; for a list, each of its entries.
    OneOf(&'static [&'static str]),
    /// [`ThrottledReplicas`].
    Replicas,
}

/// Whether and how a setting may change while brokers run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// For one resource or, for a broker setting, for all brokers.
    Dynamic,
    /// For one broker only.
    PerBroker,
    /// Only in the broker's file.
    ReadOnly,
    /// Kafka has it, Semel does not act on it: only the default is accepted.
    DefaultOnly,
}

/// One setting.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ConfigDef {
    /// Kafka's name.
    pub name: &'static str,
    /// How it is written.
    pub kind: Kind,
    /// The built-in value.
    pub default: &'static str,
    /// What a value must keep to.
    pub bound: Bound,
    /// Whether it may change at run time.
    pub change: Change,
    /// For a topic's setting: the broker settings that act as its default, the strongest first, each with what
    /// its number is multiplied by (hours to milliseconds).
    pub broker_defaults: &'static [(&'static str, i64)],
    /// What it does, in a sentence.
    pub doc: &'static str,
}

/// Why a value was not accepted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidConfig {
    /// There is no such setting.
    #[error("unknown {what} config name: {name}{}", suggestion(what, name))]
    UnknownName {
        /// "topic", "broker", "group", "quota" or "client metrics".
        what: &'static str,
        /// As given.
        name: String,
    },
    /// The value is not of the type.
    #[error("invalid value {value} for configuration {name}: not a {expected}")]
    WrongType {
        /// Of the setting.
        name: &'static str,
        /// As given.
        value: String,
        /// What it must be.
        expected: &'static str,
    },
    /// The value is of the type but not allowed.
    #[error("invalid value {value} for configuration {name}: {expected}")]
    OutOfBounds {
        /// Of the setting.
        name: &'static str,
        /// As given.
        value: String,
        /// What it must be.
        expected: String,
    },
    /// Semel has only the default of this setting.
    #[error("configuration {name} is not supported: only its default {default:?} is accepted ({why})")]
    NotSupported {
        /// Of the setting.
        name: &'static str,
        /// The only value.
        default: &'static str,
        /// The reason, from the setting's documentation.
        why: &'static str,
    },
    /// The setting belongs in the broker's file.
    #[error("cannot update configuration {name} dynamically: {}", instead_of_fixed(name))]
    ReadOnly {
        /// Of the setting.
        name: &'static str,
    },
    /// The setting is one broker's own.
    #[error("cannot update configuration {name} for all brokers: specify a broker")]
    PerBrokerOnly {
        /// Of the setting.
        name: &'static str,
    },
    /// The setting is not a broker's to decide.
    #[error(
        "cannot update configuration {name} for one broker: the {role} uses it, so set it for all brokers"
    )]
    ClusterWideOnly {
        /// Of the setting.
        name: &'static str,
        /// The role that acts on it.
        role: Role,
    },
    /// Safety or security rests on a setting that Semel does not support.
    #[error("{name} cannot be ignored. {why} Remove it to start without it")]
    Critical {
        /// As given.
        name: String,
        /// The setting's sentence.
        why: &'static str,
    },
    /// Two settings that disagree.
    #[error("configurations {first} and {second} disagree: {reason}")]
    Conflict {
        /// One.
        first: &'static str,
        /// The other.
        second: &'static str,
        /// How.
        reason: &'static str,
    },
}

/// The topic setting of this name.
#[must_use]
pub fn topic_setting(name: &str) -> Option<&'static Setting> {
    find(TOPIC_SETTINGS, name)
}

/// The group setting of this name.
#[must_use]
pub fn group_setting(name: &str) -> Option<&'static Setting> {
    find(group::GROUP_SETTINGS, name)
}

/// The broker setting of this name, whether Semel acts on it or not.
#[must_use]
pub fn broker_setting(name: &str) -> Option<&'static Setting> {
    find(BROKER_SETTINGS, name).or_else(|| kafka_only::KAFKA_ONLY.get(name))
}

/// The definition of [`topic_setting`].
#[must_use]
pub fn topic_def(name: &str) -> Option<&'static ConfigDef> {
    topic_setting(name).map(|setting| &setting.def)
}

/// The definition of [`broker_setting`].
#[must_use]
pub fn broker_def(name: &str) -> Option<&'static ConfigDef> {
    broker_setting(name).map(|setting| &setting.def)
}

/// The topic setting that a broker setting is a default of.
#[must_use]
pub fn topic_setting_of(broker_name: &str) -> Option<&'static Setting> {
    TOPIC_SETTINGS
        .iter()
        .copied()
        .find(|topic| topic.def.broker_defaults.iter().any(|(name, _)| *name == broker_name))
}

fn instead_of_fixed(name: &str) -> String {
    match (topic_setting_of(name), broker_setting(name).map_or(Role::Broker, |setting| setting.role)) {
        (Some(topic), _) => format!("set {}, which needs no restart", topic.def.broker_defaults[0].0),
        (None, role) => format!("set it in the {role}'s file and restart"),
    }
}

/// `; did you mean NAME?`, or nothing. `what` is `topic`, `group` or `broker`.
#[must_use]
pub fn suggestion(what: &str, name: &str) -> String {
    if let Some(ConfigDef { name, bound, .. }) = equivalent(what, name) {
        return match bound {
            Bound::OneOf(values) => format!("; use {name}, with one of {}", values.join(", ")),
            _ => format!("; use {name}"),
        };
    }
    let names = |table: &'static [&Setting]| table.iter().map(|setting| setting.def.name);
    let nearest = match what {
        "topic" => topic_setting_of(name)
            .map(|topic| topic.def.name)
            .or_else(|| semel_model::input::nearest(name, names(TOPIC_SETTINGS))),
        "group" => semel_model::input::nearest(name, names(group::GROUP_SETTINGS)),
        client_metrics::WHAT => {
            semel_model::input::nearest(name, names(client_metrics::SUBSCRIPTION_SETTINGS))
        }
        "broker" if topic_setting(name).is_some() => {
            topic_def(name).and_then(|def| def.broker_defaults.first()).map(|(name, _)| *name)
        }
        "broker" => semel_model::input::nearest(
            name,
            names(BROKER_SETTINGS).chain(kafka_only::KAFKA_ONLY.keys().copied()),
        ),
        _ => None,
    };
    nearest.map(|nearest| format!("; did you mean {nearest}?")).unwrap_or_default()
}

/// A topic's entry in Semel's terms, if it turns Confluent's or Redpanda's schema validation off. Infrastructure code often says that.
#[must_use]
pub fn validation_turned_off(name: &str, value: &str) -> Option<(&'static str, &'static str)> {
    let own = equivalent("topic", name).filter(|own| own.name.ends_with(".schema.validation"))?;
    (parse_boolean(value) == Some(false)).then_some((own.name, own.default))
}

/// Semel's setting for one of Confluent's or Redpanda's.
fn equivalent(what: &str, name: &str) -> Option<&'static ConfigDef> {
    let rest = name.strip_prefix("confluent.").or_else(|| name.strip_prefix("redpanda."))?;
    let own = format!("semel.{}", rest.replace(".schema.id.", ".schema."));
    match what {
        "topic" => topic_def(&own),
        "broker" => broker_def(&own),
        _ => None,
    }
}

fn find(table: &'static [&'static Setting], name: &str) -> Option<&'static Setting> {
    table.binary_search_by(|setting| setting.def.name.cmp(name)).ok().map(|at| table[at])
}

impl ConfigDef {
    /// Checks the type and bounds of a value without a unit; [`Setting::canonical`] takes what people type.
    pub fn validate(&self, value: &str) -> Result<(), InvalidConfig> {
        let value = value.trim();
        if self.change == Change::DefaultOnly && value != self.default {
            return Err(self.not_supported());
        }
        match self.kind {
            Kind::Boolean => {
                parse_boolean(value).map(|_| ()).ok_or_else(|| self.wrong_type(value, "boolean"))
            }
            Kind::Int => {
                let number = value.parse::<i32>().map_err(|_| self.wrong_type(value, "32-bit number"))?;
                self.in_range(value, i64::from(number))
            }
            Kind::Long => {
                let number = value.parse::<i64>().map_err(|_| self.wrong_type(value, "64-bit number"))?;
                self.in_range(value, number)
            }
            Kind::Double => {
                let number = value.parse::<f64>().map_err(|_| self.wrong_type(value, "number"))?;
                match self.bound {
                    Bound::Ratio(low, high) if !(low..=high).contains(&number) => {
                        Err(self.out_of_bounds(value, format!("must be from {low} to {high}")))
                    }
                    _ => Ok(()),
                }
            }
            Kind::String => self.is_one_of(value, value),
            Kind::List if self.bound == Bound::Replicas => match ThrottledReplicas::parse(value) {
                Some(_) => Ok(()),
                None => Err(self.out_of_bounds(value, "must be * or PARTITION:BROKER,...".to_owned())),
            },
            Kind::List if self.name == topic::SEMEL_COORDINATOR_SKIP_DAMAGED.name() => {
                match skipped::parse(value) {
                    Some(_) => Ok(()),
                    None => Err(self
                        .out_of_bounds(value, "must be PARTITION:FROM-TO,... with FROM below TO".to_owned())),
                }
            }
            Kind::List => split_list(value).try_for_each(|entry| self.is_one_of(value, entry)),
        }
    }

    fn in_range(&self, text: &str, value: i64) -> Result<(), InvalidConfig> {
        match self.bound {
            Bound::Range(low, high) if !(low..=high).contains(&value) => {
                Err(self.out_of_bounds(text, range_text(low, high)))
            }
            Bound::MinusOneOr(low, high) if value != -1 && !(low..=high).contains(&value) => {
                Err(self.out_of_bounds(text, format!("{}, or -1", range_text(low, high))))
            }
            _ => Ok(()),
        }
    }

    fn is_one_of(&self, value: &str, entry: &str) -> Result<(), InvalidConfig> {
        match self.bound {
            Bound::OneOf(allowed) if !allowed.contains(&entry) => {
                let named: Vec<_> =
                    allowed.iter().map(|one| if one.is_empty() { "(empty)" } else { one }).collect();
                Err(self.out_of_bounds(value, format!("must be one of {}", named.join(", "))))
            }
            _ => Ok(()),
        }
    }

    fn not_supported(&self) -> InvalidConfig {
        let why = self.doc.split_once(": ").map_or(self.doc, |(_, why)| why).trim_end_matches('.');
        InvalidConfig::NotSupported { name: self.name, default: self.default, why }
    }

    fn wrong_type(&self, value: &str, expected: &'static str) -> InvalidConfig {
        InvalidConfig::WrongType { name: self.name, value: value.to_owned(), expected }
    }

    fn out_of_bounds(&self, value: &str, expected: String) -> InvalidConfig {
        InvalidConfig::OutOfBounds { name: self.name, value: value.to_owned(), expected }
    }
}

fn range_text(low: i64, high: i64) -> String {
    if high == i64::MAX || high == i64::from(i32::MAX) {
        format!("must be at least {low}")
    } else {
        format!("must be from {low} to {high}")
    }
}

/// The entries of a list's value.
pub fn split_list(value: &str) -> impl Iterator<Item = &str> {
    value.split(',').map(str::trim).filter(|entry| !entry.is_empty())
}

pub(crate) fn parse_boolean(value: &str) -> Option<bool> {
    if value.eq_ignore_ascii_case("true") {
        Some(true)
    } else if value.eq_ignore_ascii_case("false") {
        Some(false)
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_are_sorted_and_their_defaults_are_valid() {
        for table in [TOPIC_SETTINGS, BROKER_SETTINGS, group::GROUP_SETTINGS] {
            assert!(table.is_sorted_by(|a, b| a.def.name < b.def.name));
        }
        let tables = [TOPIC_SETTINGS, BROKER_SETTINGS, group::GROUP_SETTINGS].concat();
        for setting @ Setting { def, .. } in tables.into_iter().chain(kafka_only::KAFKA_ONLY.values()) {
            assert_eq!(setting.canonical(def.default).as_deref(), Ok(def.default), "{}", def.name);
            let said = match def.doc.split_once(':') {
                Some(("Has no effect in Semel", _)) => &[Support::NoEffect][..],
                Some(("Not supported by Semel", _)) => &[Support::Unsupported, Support::Critical],
                _ => &[Support::Acts],
            };
            assert!(said.contains(&setting.support) && def.doc.ends_with('.'), "{}", def.name);
        }
        assert!(BROKER_CONFIGS.iter().all(|def| !kafka_only::KAFKA_ONLY.contains_key(def.name)));
    }

    #[test]
    fn the_broker_defaults_of_topic_and_group_settings_agree_with_them() {
        for setting @ Setting { def, .. } in [TOPIC_SETTINGS, group::GROUP_SETTINGS].concat() {
            for (at, (name, factor)) in def.broker_defaults.iter().enumerate() {
                let broker = broker_setting(name).unwrap_or_else(|| panic!("{name} is missing"));
                assert_eq!((broker.role, broker.support), (setting.role, setting.support), "{name}");
                if at == 0 && *factor == 1 && !broker.def.default.is_empty() {
                    assert_eq!(broker.def.default, def.default, "{name}");
                }
            }
        }
    }

    #[test]
    fn every_setting_of_kafka_is_known_and_changes_while_running_where_it_does_there() {
        let mut fixed = Vec::new();
        for line in
            include_str!("../../tests/kafka-settings.txt").lines().filter(|line| !line.starts_with('#'))
        {
            let words: Vec<&str> = line.split(' ').collect();
            let setting = match words[0] {
                "topic" => topic_setting(words[1]),
                "group" => group_setting(words[1]),
                _ => broker_setting(words[1]),
            };
            let setting = setting.unwrap_or_else(|| panic!("{line} is not known"));
            if words.len() == 3 && setting.def.change == Change::ReadOnly {
                fixed.push(setting.def.name);
            }
        }
        // Listeners are opened at the start only.
        assert_eq!(
            fixed,
            ["listener.security.protocol.map", "listeners", "sasl.enabled.mechanisms", "ssl.client.auth"]
        );
    }
}
