//! What a group may set for itself (KIP-848).

use super::{Bound, Change, ConfigDef, Effective, InvalidConfig, Kind, find};

/// How often a group's members send heartbeats, in ms.
pub const GROUP_HEARTBEAT_INTERVAL: &str = "consumer.heartbeat.interval.ms";
/// How long a group's members may be silent, in ms.
pub const GROUP_SESSION_TIMEOUT: &str = "consumer.session.timeout.ms";

/// By name.
pub(super) const GROUP_CONFIGS: &[ConfigDef] = &[
    ConfigDef {
        name: GROUP_HEARTBEAT_INTERVAL,
        kind: Kind::Int,
        default: "5000",
        bound: Bound::Range(1, i32::MAX as i64),
        change: Change::Dynamic,
        broker_defaults: &[("group.consumer.heartbeat.interval.ms", 1)],
        doc: "How often the members of this group are told to send heartbeats, in the consumer protocol.",
    },
    ConfigDef {
        name: GROUP_SESSION_TIMEOUT,
        kind: Kind::Int,
        default: "45000",
        bound: Bound::Range(1, i32::MAX as i64),
        change: Change::Dynamic,
        broker_defaults: &[("group.consumer.session.timeout.ms", 1)],
        doc: "After how long of silence a member of this group is gone, in the consumer protocol.",
    },
];

/// Checks one entry of a group's configuration; with a broker's settings, also against its `group.consumer.min.…` and `max.…`.
pub fn validate_group(name: &str, value: &str, broker: Option<&Effective>) -> Result<(), InvalidConfig> {
    let unknown = || InvalidConfig::UnknownName { what: "group", name: name.to_owned() };
    let mut def = *find(GROUP_CONFIGS, name).ok_or_else(unknown)?;
    let limit = |end| broker?.long(&name.replace("consumer.", &format!("group.consumer.{end}.")));
    if let (Some(min), Some(max)) = (limit("min"), limit("max")) {
        def.bound = Bound::Range(min, max);
    }
    def.validate(value)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ClusterImage, config::resolve::resolve_cluster_default};

    #[test]
    fn a_group_keeps_within_what_brokers_allow() {
        let broker = resolve_cluster_default(&ClusterImage::new());
        for (name, value, is_taken) in [
            (GROUP_SESSION_TIMEOUT, "60000", true),
            (GROUP_SESSION_TIMEOUT, "60001", false),
            (GROUP_HEARTBEAT_INTERVAL, "5000", true),
            (GROUP_HEARTBEAT_INTERVAL, "4999", false),
            ("retention.ms", "5000", false),
        ] {
            assert_eq!(validate_group(name, value, Some(&broker)).is_ok(), is_taken, "{name}={value}");
        }
    }
}
