//! The settings of a copy, from those in force at the source.

use std::collections::BTreeMap;

use semel_metadata::{
    Configs,
    config::{Bound, Effective, Setting, Source, Support, topic::MIN_INSYNC_REPLICAS, topic_setting},
};

/// With this cluster's default in place of one of these, records could be deleted early.
const VITAL: [&str; 3] = ["cleanup.policy", "retention.bytes", "retention.ms"];
/// Tuning for the source's disks, copied only if it is set on the topic.
const TUNING: [&str; 4] =
    ["file.delete.delay.ms", "index.interval.bytes", "segment.index.bytes", "segment.jitter.ms"];
/// About the source's own brokers and files.
const LOCAL: [&str; 6] = [
    "confluent.placement.constraints",
    "follower.replication.throttled.replicas",
    "leader.replication.throttled.replicas",
    "message.downconversion.enable",
    "message.format.version",
    "semel.coordinator.skip.damaged",
];

/// A setting in a DescribeConfigs response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry<'a> {
    /// `None` if it is secret or unset.
    pub value: Option<&'a str>,
    /// Kafka's number for where it is set; see [`Source`].
    pub source: i8,
}

/// The settings of a topic or broker at the source, by name.
pub type Described<'a> = BTreeMap<&'a str, Entry<'a>>;

/// Why a setting is not copied as it is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Deviation {
    /// Semel lacks the setting or its value.
    Unsupported,
    /// It would change nothing here.
    NoEffect,
    /// It could make acknowledged records less safe.
    LessDurable,
    /// It gets this value instead.
    Adjusted(String),
}

/// The result of [`translate`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Translated {
    /// To be set on the copy.
    pub configs: Configs,
    /// By the setting's name.
    pub deviations: Vec<(String, Deviation)>,
}

/// `defaults` are a new topic's settings on each broker here. Of `copied`, the last result, whatever the source does not report stays.
///
/// Errors: the source's retention or cleanup policy is unknown.
pub fn translate(
    source: &Described<'_>,
    defaults: &[Effective],
    replication_factor: i32,
    copied: &Configs,
) -> Result<Translated, String> {
    let source = with_current_names(source);
    if let Some(name) = ["cleanup.policy", "retention.ms"].into_iter().find(|name| !source.contains_key(name))
    {
        return Err(format!("the source does not report {name}"));
    }
    let mut result = Translated::default();
    if defaults.iter().any(|here| here.long("retention.bytes") >= Some(0))
        && !source.contains_key("retention.bytes")
    {
        result.configs.insert("retention.bytes".into(), "-1".into());
    }
    for (name, value) in copied.iter().filter(|(name, _)| !source.contains_key(&***name)) {
        result.configs.insert(name.clone(), value.clone());
    }
    for (name, (given, is_on_topic)) in source {
        if LOCAL.contains(&name) || !is_on_topic && TUNING.contains(&name) {
            continue;
        }
        match value_here(name, given, defaults, replication_factor) {
            Ok(value) => {
                let is_default = defaults.iter().all(|here| here.text(name) == Some(&value));
                if is_on_topic || !is_default || name == "cleanup.policy" {
                    result.configs.insert(name.into(), value.as_str().into());
                }
                if value != given && given.parse::<u64>().is_ok() {
                    result.deviations.push((name.to_owned(), Deviation::Adjusted(value)));
                }
            }
            Err(_) if VITAL.contains(&name) => {
                return Err(format!("the source's value of {name} is not supported"));
            }
            Err(deviation) => {
                let default = topic_setting(name).map_or("false", |setting| setting.def.default);
                if is_on_topic && given != default {
                    result.deviations.push((name.to_owned(), deviation));
                }
            }
        }
    }
    Ok(result)
}

/// The values that are known, each with whether it is set on the topic.
fn with_current_names<'a>(source: &Described<'a>) -> BTreeMap<&'a str, (&'a str, bool)> {
    let known = source.iter().filter_map(|(name, entry)| {
        Some((*name, (entry.value?.trim(), entry.source == Source::Topic as i8)))
    });
    let mut known: BTreeMap<_, _> = known.collect();
    if let Some(old) = known.remove("message.timestamp.difference.max.ms") {
        // In Kafka 3.6 to 3.9, the old setting applies where a new one has no limit (KIP-937).
        for name in ["message.timestamp.after.max.ms", "message.timestamp.before.max.ms"] {
            if known.get(name).is_none_or(|(value, _)| value.parse() == Ok(i64::MAX)) {
                known.insert(name, old);
            }
        }
    }
    known
}

fn value_here(
    name: &str,
    given: &str,
    defaults: &[Effective],
    replication_factor: i32,
) -> Result<String, Deviation> {
    let setting = topic_setting(name).ok_or(Deviation::Unsupported)?;
    // A mirrored topic cannot be tiered.
    if name.starts_with("remote.") || name.starts_with("local.retention.") {
        return Err(if name == "remote.storage.enable" {
            Deviation::Unsupported
        } else {
            Deviation::NoEffect
        });
    }
    match setting.support {
        Support::Acts => {}
        Support::NoEffect => return Err(Deviation::NoEffect),
        Support::Unsupported | Support::Critical => return Err(Deviation::Unsupported),
    }
    let number = given.parse().ok().map(|number| within_bounds(setting, number).to_string());
    let value = setting.canonical(number.as_deref().unwrap_or(given)).map_err(|_| Deviation::Unsupported)?;
    match (name, value.as_str()) {
        ("flush.messages" | "flush.ms", _)
        | ("semel.durability", "interval" | "os")
        | ("unclean.leader.election.enable", "true") => Err(Deviation::LessDurable),
        ("min.insync.replicas", _) => {
            // This cluster's default must not make a topic wait for every replica.
            let most = defaults
                .iter()
                .map(
                    |here| {
                        if here.is_given(MIN_INSYNC_REPLICAS) { here.value(MIN_INSYNC_REPLICAS) } else { 2 }
                    },
                )
                .map(|minimum| minimum.min(replication_factor - 1))
                .chain(value.parse::<i32>().ok())
                .max();
            Ok(most.unwrap_or(1).min(replication_factor).max(1).to_string())
        }
        _ => Ok(value),
    }
}

/// Redpanda has unsigned 64-bit values, and writes -1 for "never".
fn within_bounds(setting: &Setting, number: i128) -> i128 {
    match (setting.def.name, setting.def.bound) {
        ("retention.bytes" | "retention.ms", _) => number.clamp(-1, i64::MAX.into()),
        ("delete.retention.ms" | "max.compaction.lag.ms" | "segment.ms", _) if number < 0 => i64::MAX.into(),
        (_, Bound::Range(least, most)) => number.clamp(least.into(), most.into()),
        _ => number,
    }
}
