//! What a group may set for itself (KIP-848, KIP-932, KIP-1071).

use semel_model::Millis;

use super::{Bound, Change, ConfigDef, Effective, InvalidConfig, Kind, find};

/// How long the first member of a streams group waits for more, in ms.
pub const STREAMS_INITIAL_DELAY: &str = "streams.initial.rebalance.delay.ms";
/// How many further copies of each task's state a streams group keeps.
pub const STREAMS_STANDBY_REPLICAS: &str = "streams.num.standby.replicas";
const SHARE_RESET: &str = "share.auto.offset.reset";
const SHARE_DELIVERIES: &str = "share.delivery.count.limit";
const SHARE_ISOLATION: &str = "share.isolation.level";
const SHARE_RENEWS: &str = "share.renew.acknowledge.enable";
const SHARE_WINDOW: &str = "share.partition.max.record.locks";
const SHARE_LOCK: &str = "share.record.lock.duration.ms";

const INT: i64 = i32::MAX as i64;

/// A number whose default is the broker's setting of the same name behind `group.`.
macro_rules! number {
    ($name:literal, $default:literal, $min:literal..=$max:expr, $doc:literal) => {
        ConfigDef {
            name: $name,
            kind: Kind::Int,
            default: $default,
            bound: Bound::Range($min, $max),
            change: Change::Dynamic,
            broker_defaults: &[(concat!("group.", $name), 1)],
            doc: $doc,
        }
    };
}

const fn word(name: &'static str, default: &'static str, bound: Bound, doc: &'static str) -> ConfigDef {
    ConfigDef { name, kind: Kind::String, default, bound, change: Change::Dynamic, broker_defaults: &[], doc }
}

/// By name.
pub(super) const GROUP_CONFIGS: &[ConfigDef] = &[
    number!(
        "consumer.heartbeat.interval.ms",
        "5000",
        1..=INT,
        "How often members of the consumer protocol send heartbeats."
    ),
    number!(
        "consumer.session.timeout.ms",
        "45000",
        1..=INT,
        "After how long of silence a member of the consumer protocol is gone."
    ),
    word(
        SHARE_RESET,
        "latest",
        Bound::Any,
        "Where a share group begins: earliest, latest, or by_duration:PnDTnHnMnS before now.",
    ),
    number!(
        "share.delivery.count.limit",
        "5",
        2..=10,
        "How often a record is handed out before it is given up."
    ),
    number!(
        "share.heartbeat.interval.ms",
        "5000",
        1..=INT,
        "How often members of a share group send heartbeats."
    ),
    word(
        SHARE_ISOLATION,
        "read_uncommitted",
        Bound::OneOf(&["read_committed", "read_uncommitted"]),
        "Whether a share group gets records of transactions that are open or were aborted.",
    ),
    number!(
        "share.partition.max.record.locks",
        "2000",
        100..=10_000,
        "How many records of a partition may be in work."
    ),
    number!("share.record.lock.duration.ms", "30000", 1000..=3_600_000, "How long a record is its member's."),
    ConfigDef {
        kind: Kind::Boolean,
        ..word(SHARE_RENEWS, "true", Bound::Any, "Whether a member may ask for more time for a record.")
    },
    number!(
        "share.session.timeout.ms",
        "45000",
        1..=INT,
        "After how long of silence a member of a share group is gone."
    ),
    number!(
        "streams.heartbeat.interval.ms",
        "5000",
        1..=INT,
        "How often members of a streams group send heartbeats."
    ),
    number!(
        "streams.initial.rebalance.delay.ms",
        "3000",
        0..=INT,
        "How long the first member of a streams group waits for more."
    ),
    number!(
        "streams.num.standby.replicas",
        "0",
        0..=10,
        "How many further copies of each task's state are kept."
    ),
    number!(
        "streams.session.timeout.ms",
        "45000",
        1..=INT,
        "After how long of silence a member of a streams group is gone."
    ),
];

/// Checks one entry of a group's configuration; with a broker's settings, also against its `group.KIND.min.…` and `max.…`.
pub fn validate_group(name: &str, value: &str, broker: Option<&Effective>) -> Result<(), InvalidConfig> {
    let unknown = || InvalidConfig::UnknownName { what: "group", name: name.to_owned() };
    let mut def = *find(GROUP_CONFIGS, name).ok_or_else(unknown)?;
    let limit = |end| broker?.long(&format!("group.{}", name.replacen('.', &format!(".{end}."), 1)));
    if let (Some(min), Some(max)) = (limit("min"), limit("max")) {
        def.bound = Bound::Range(min, max);
    }
    if name == SHARE_RESET && ShareReset::parse(value).is_none() {
        return Err(def.out_of_bounds(value, "must be earliest, latest or by_duration:PnDTnHnMnS".to_owned()));
    }
    def.validate(value)
}

/// What a partition's leader needs of a share group's settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShareSettings {
    /// `share.auto.offset.reset`.
    pub reset: ShareReset,
    /// `share.delivery.count.limit`.
    pub deliveries: i16,
    /// Whether `share.isolation.level` is `read_committed`.
    pub reads_committed: bool,
    /// `share.partition.max.record.locks`.
    pub window: i64,
    /// `share.record.lock.duration.ms`.
    pub lock: Millis,
    /// `share.renew.acknowledge.enable`.
    pub renews: bool,
}

impl ShareSettings {
    /// From what [`resolve_group`](super::resolve_group) gives.
    #[must_use]
    pub fn of(group: &Effective) -> Self {
        Self {
            reset: group.text(SHARE_RESET).and_then(ShareReset::parse).unwrap_or(ShareReset::Latest),
            deliveries: group.long(SHARE_DELIVERIES).and_then(|count| count.try_into().ok()).unwrap_or(5),
            reads_committed: group.text(SHARE_ISOLATION).map(str::trim) == Some("read_committed"),
            window: group.long(SHARE_WINDOW).unwrap_or(2000),
            lock: Millis(group.long(SHARE_LOCK).unwrap_or(30_000)),
            renews: group.boolean(SHARE_RENEWS).unwrap_or(true),
        }
    }
}

/// Where a share group begins in a partition that it has never read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShareReset {
    /// At the log's start.
    Earliest,
    /// At its end.
    Latest,
    /// At the first record that is no older than this (KIP-1106).
    ByDuration(Millis),
}

impl ShareReset {
    fn parse(text: &str) -> Option<Self> {
        match text.trim() {
            "earliest" => Some(Self::Earliest),
            "latest" => Some(Self::Latest),
            other => {
                let text = other.strip_prefix("by_duration:")?.to_ascii_uppercase();
                let text = text.strip_prefix('P').filter(|rest| !rest.is_empty() && !rest.ends_with('T'))?;
                let (days, time) = text.split_once('T').unwrap_or((text, ""));
                let seconds =
                    sum(days, &[('D', 86_400.0)])? + sum(time, &[('H', 3600.0), ('M', 60.0), ('S', 1.0)])?;
                Some(Self::ByDuration(Millis((seconds * 1000.0) as i64)))
            }
        }
    }
}

/// Of ISO 8601's numbers, each with the letter of its unit behind it, in the order of `units`.
fn sum(mut text: &str, units: &[(char, f64)]) -> Option<f64> {
    let mut total = 0.0;
    for (letter, size) in units {
        if let Some((number, rest)) = text.split_once(*letter) {
            let is_plain = number.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
            total += number.parse::<f64>().ok().filter(|_| is_plain)? * size;
            text = rest;
        }
    }
    text.is_empty().then_some(total)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ClusterImage, config::resolve::resolve_cluster_default};

    #[test]
    fn a_group_keeps_within_what_brokers_allow() {
        let broker = resolve_cluster_default(&ClusterImage::new());
        for (name, value, is_taken) in [
            ("consumer.session.timeout.ms", "60000", true),
            ("consumer.session.timeout.ms", "60001", false),
            ("consumer.heartbeat.interval.ms", "5000", true),
            ("consumer.heartbeat.interval.ms", "4999", false),
            (SHARE_LOCK, "15000", true),
            (SHARE_LOCK, "14999", false),
            (SHARE_RESET, "first", false),
            ("retention.ms", "5000", false),
        ] {
            assert_eq!(validate_group(name, value, Some(&broker)).is_ok(), is_taken, "{name}={value}");
        }
    }

    #[test]
    fn durations_are_those_of_iso_8601() {
        for (text, millis) in [
            ("P2DT3H4M5.5S", Some(183_845_500)),
            ("pt90m", Some(5_400_000)),
            ("P1D", Some(86_400_000)),
            ("P", None),
            ("P1DT", None),
            ("P1M", None),
            ("PT-1S", None),
            ("PT1S1M", None),
        ] {
            let expected = millis.map(|millis| ShareReset::ByDuration(Millis(millis)));
            assert_eq!(ShareReset::parse(&format!("by_duration:{text}")), expected, "{text}");
        }
    }
}
