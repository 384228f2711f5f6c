//! Checks of settings that change while nodes run. The `canonical_` functions also return the value as it is to be stored.

use std::collections::BTreeSet;

use super::{
    Bound, Change, Effective, InvalidConfig, Role, Setting, ShareReset, broker, broker_setting, dead_letters,
    group, group_setting, split_list, topic, topic_def, topic_setting, webhooks,
};

/// The most entries of `streams.rack.aware.assignment.tags`: each costs time for every task and member.
const RACK_TAGS_MAX: usize = 32;

/// Checks one entry of a topic's configuration.
pub fn canonical_topic(name: &str, value: &str) -> Result<String, InvalidConfig> {
    let setting = known("topic", name, topic_setting(name))?;
    let canonical = setting.canonical(value)?;
    let checked = if name == topic::SEMEL_HTTP_HEADERS.name() {
        webhooks::check_headers(&canonical)
    } else if name == topic::SEMEL_HTTP_IDEMPOTENCY_KEY.name() {
        webhooks::check_key(&canonical)
    } else {
        Ok(())
    };
    checked.map(|()| canonical).map_err(|expected| setting.def.out_of_bounds(value, expected))
}

/// Checks one entry of a broker's configuration (`cluster_wide`: of all brokers').
pub fn canonical_broker(name: &str, value: &str, cluster_wide: bool) -> Result<String, InvalidConfig> {
    let setting @ Setting { def, role, .. } = known("broker", name, broker_setting(name))?;
    let name = def.name;
    match def.change {
        Change::ReadOnly => Err(InvalidConfig::ReadOnly { name }),
        Change::PerBroker if cluster_wide => Err(InvalidConfig::PerBrokerOnly { name }),
        // Everybody can read what is stored.
        _ if name.ends_with(".password") => Err(def.not_supported()),
        _ if *role != Role::Broker && !cluster_wide => {
            Err(InvalidConfig::ClusterWideOnly { name, role: *role })
        }
        Change::Dynamic | Change::PerBroker | Change::DefaultOnly => setting.canonical(value),
    }
}

/// Checks one entry of a group's configuration; with a broker's settings, also against its `group.KIND.min.…` and `max.…`.
pub fn canonical_group(name: &str, value: &str, broker: Option<&Effective>) -> Result<String, InvalidConfig> {
    let mut setting = *known("group", name, group_setting(name))?;
    if let (Some(settings), Bound::Range(least, most)) = (broker, setting.def.bound) {
        let limit = |end| settings.long(&format!("group.{}", name.replacen('.', &format!(".{end}."), 1)));
        let max = if name == group::STREAMS_NUM_STANDBY_REPLICAS.name() {
            settings.value(broker::GROUP_STREAMS_MAX_STANDBY_REPLICAS)
        } else {
            limit("max")
        };
        setting = setting.within(limit("min").unwrap_or(least).max(least), max.unwrap_or(most).min(most));
    }
    let canonical = setting.canonical(value)?;
    let checked = if name == group::SHARE_AUTO_OFFSET_RESET.name() {
        share_reset(&canonical)
    } else if name == group::STREAMS_RACK_AWARE_ASSIGNMENT_TAGS.name() {
        check_rack_tags(&canonical).map(|()| canonical)
    } else if name == group::ERRORS_DEADLETTERQUEUE_TOPIC_NAME.name() && !canonical.is_empty() {
        dead_letters::check_name(&canonical, broker).map(|()| canonical)
    } else {
        Ok(canonical)
    };
    checked.map_err(|expected| setting.def.out_of_bounds(value, expected))
}

fn share_reset(value: &str) -> Result<String, String> {
    let (word, duration) = value.split_at(value.find(':').unwrap_or(value.len()));
    let reset = word.to_ascii_lowercase() + duration;
    let expected = "must be earliest, latest or by_duration:PnDTnHnMnS";
    ShareReset::parse(&reset).map(|_| reset).ok_or_else(|| expected.to_owned())
}

fn check_rack_tags(value: &str) -> Result<(), String> {
    match split_list(value).count() {
        count if count > RACK_TAGS_MAX => Err(format!("must name at most {RACK_TAGS_MAX} tags")),
        count if count > split_list(value).collect::<BTreeSet<_>>().len() => {
            Err("must not name a tag twice".to_owned())
        }
        _ => Ok(()),
    }
}

/// [`canonical_topic`], for its error.
pub fn validate_topic(name: &str, value: &str) -> Result<(), InvalidConfig> {
    canonical_topic(name, value).map(drop)
}

/// [`canonical_broker`], for its error.
pub fn validate_broker(name: &str, value: &str, cluster_wide: bool) -> Result<(), InvalidConfig> {
    canonical_broker(name, value, cluster_wide).map(drop)
}

/// [`canonical_group`], for its error.
pub fn validate_group(name: &str, value: &str, broker: Option<&Effective>) -> Result<(), InvalidConfig> {
    canonical_group(name, value, broker).map(drop)
}

/// Checks the entries of a topic's configuration together. `get` answers the value that would count.
pub fn validate_topic_together<'a>(get: impl Fn(&str) -> Option<&'a str>) -> Result<(), InvalidConfig> {
    let long = |name| {
        get(name)
            .or_else(|| topic_def(name).map(|def| def.default))
            .and_then(|v| v.trim().parse::<i64>().ok())
    };
    if long("min.compaction.lag.ms") > long("max.compaction.lag.ms") {
        return Err(InvalidConfig::Conflict {
            first: "min.compaction.lag.ms",
            second: "max.compaction.lag.ms",
            reason: "the minimum lag exceeds the maximum",
        });
    }
    Ok(())
}

fn known(
    what: &'static str,
    name: &str,
    found: Option<&'static Setting>,
) -> Result<&'static Setting, InvalidConfig> {
    found.ok_or_else(|| InvalidConfig::UnknownName { what, name: name.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ClusterImage, config::resolve_broker};

    #[test]
    fn a_group_keeps_within_what_brokers_allow() {
        let broker = {
            let file =
                [("group.share.min.session.timeout.ms", "5s"), ("group.streams.max.standby.replicas", "2")];
            let file = file.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
            resolve_broker(&ClusterImage::new(), semel_model::BrokerId(1), &file)
        };
        for (name, value, is_taken) in [
            ("consumer.session.timeout.ms", "60000", true),
            ("consumer.session.timeout.ms", "60001", false),
            ("consumer.heartbeat.interval.ms", "5000", true),
            ("consumer.heartbeat.interval.ms", "4999", false),
            ("share.record.lock.duration.ms", "15000", true),
            ("share.record.lock.duration.ms", "14999", false),
            ("share.auto.offset.reset", "first", false),
            ("share.session.timeout.ms", "5s", true),
            ("share.session.timeout.ms", "4999", false),
            ("streams.num.standby.replicas", "2", true),
            ("streams.num.standby.replicas", "3", false),
            ("retention.ms", "5000", false),
        ] {
            assert_eq!(validate_group(name, value, Some(&broker)).is_ok(), is_taken, "{name}={value}");
        }
    }

    #[test]
    fn a_refused_setting_of_a_group_says_why() {
        let broker = resolve_broker(&ClusterImage::new(), semel_model::BrokerId(1), &Default::default());
        let many_tags = (0..=RACK_TAGS_MAX).map(|tag| tag.to_string()).collect::<Vec<_>>().join(",");
        for (name, value, why) in [
            ("errors.deadletterqueue.topic.name", "", None),
            ("errors.deadletterqueue.topic.name", "dlq.jobs", None),
            ("errors.deadletterqueue.topic.name", "jobs", Some("must begin with \"dlq.\"")),
            ("errors.deadletterqueue.topic.name", "__jobs", Some("must not begin with __")),
            ("errors.deadletterqueue.topic.name", "dlq.a b", Some("must be a topic's name")),
            ("streams.rack.aware.assignment.tags", "zone, rack", None),
            ("streams.rack.aware.assignment.tags", "zone, zone", Some("twice")),
            ("streams.rack.aware.assignment.tags", &many_tags, Some("at most 32")),
            ("streams.assignor.name", "balanced", Some("sticky")),
            ("streams.num.warmup.replicas", "3", Some("assigns no warm-up tasks")),
            ("share.assignor.offload.enable", "true", Some("within the heartbeat")),
            ("share.assignment.interval.ms", "15001", Some("from 0 to 15000")),
        ] {
            let found = validate_group(name, value, Some(&broker)).err().map(|error| error.to_string());
            assert_eq!(found.is_some(), why.is_some(), "{name}={value}: {found:?}");
            assert!(found.iter().zip(why).all(|(found, why)| found.contains(why)), "{found:?}");
        }
    }

    #[test]
    fn values_are_checked() {
        let check = |name: &str, value: &str| {
            validate_topic(name, value).map_or_else(|error| error.to_string(), |()| "ok".to_owned())
        };
        assert_eq!(check("retention.ms", "-1"), "ok");
        assert_eq!(
            check("retention.ms", "-2"),
            "invalid value -2 for configuration retention.ms: must be at least -1"
        );
        assert_eq!(
            check("retention.ms", "week"),
            "invalid value week for configuration retention.ms: expected a duration, such as 500ms, 30s, 20m, 12h or 7d"
        );
        assert_eq!(check("cleanup.policy", "compact, delete"), "ok");
        assert!(check("cleanup.policy", "compact,shred").contains("must be one of"));
        assert_eq!(check("min.cleanable.dirty.ratio", "0.25"), "ok");
        assert!(check("min.cleanable.dirty.ratio", "NaN").contains("from 0 to 1"));
        assert_eq!(check("compression.gzip.level", "-1"), "ok");
        assert!(check("compression.gzip.level", "0").contains("from 1 to 9, or -1"));
        assert_eq!(check("preallocate", "TRUE"), "ok");
        assert_eq!(check("semel.durability", "interval"), "ok");
        assert!(check("semel.durability", "maybe").contains("fsync, interval, os"));
        assert_eq!(check("remote.storage.enable", "true"), "ok");
        assert_eq!(check("semel.coordinator.skip.damaged", "0:1-2, 3:40-50"), "ok");
        for wrong in ["0:1", "1-2", "0:2-2", "0:1-2,x"] {
            assert!(check("semel.coordinator.skip.damaged", wrong).contains("PARTITION:FROM-TO"), "{wrong}");
        }
        assert_eq!(check("leader.replication.throttled.replicas", "0:1,1:2"), "ok");
        assert!(check("leader.replication.throttled.replicas", "all").contains("PARTITION:BROKER"));
        assert_eq!(check("local.retention.ms", "1h"), "ok");
        assert_eq!(
            check("retenton.ms", "1"),
            "unknown topic config name: retenton.ms; did you mean retention.ms?"
        );
        assert!(check("log.retention.ms", "1").ends_with("did you mean retention.ms?"));
        assert_eq!(check("nonsense", "1"), "unknown topic config name: nonsense");
    }

    #[test]
    fn broker_settings_know_when_they_may_change() {
        assert_eq!(validate_broker("log.retention.ms", "1000", true), Ok(()));
        assert!(matches!(validate_broker("log.dirs", "/x", false), Err(InvalidConfig::ReadOnly { .. })));
        assert_eq!(validate_broker("num.io.threads", "16", true), Ok(()));
        for name in ["ssl.keystore.password", "ssl.keystore.location", "max.connections.per.ip.overrides"] {
            assert!(
                matches!(validate_broker(name, "1", false), Err(InvalidConfig::NotSupported { .. })),
                "{name}"
            );
        }
        let unclean = |cluster_wide| validate_broker("unclean.leader.election.enable", "true", cluster_wide);
        assert!(
            unclean(true).is_ok() && matches!(unclean(false), Err(InvalidConfig::ClusterWideOnly { .. }))
        );
        assert!(matches!(validate_broker("nope", "", false), Err(InvalidConfig::UnknownName { .. })));
    }

    #[test]
    fn lags_must_agree() {
        let get = |name: &str| (name == "max.compaction.lag.ms").then_some("5");
        assert_eq!(validate_topic_together(get), Ok(()));
        let get = |name: &str| match name {
            "min.compaction.lag.ms" => Some("6"),
            "max.compaction.lag.ms" => Some("5"),
            _ => None,
        };
        assert!(validate_topic_together(get).is_err());
    }
}
