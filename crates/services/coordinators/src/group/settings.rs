//! The core's configuration from Kafka's settings.

use semel_group::{
    Config, Membership, StreamsConfig,
    consumer::{self, Migration, assignor::Assignor},
};
use semel_metadata::config::{Effective, Key, broker::*};
use semel_model::Millis;

/// With their groups, the idle offsets of all shards take about a quarter of the budget `group_stored_bytes`.
fn idle_offsets_max(settings: &Effective) -> usize {
    semel_runtime::budget::buffer_bytes() / 1024 / settings.size(OFFSETS_TOPIC_NUM_PARTITIONS).max(1)
}

/// Errors: a sentence with the setting's name.
pub(crate) fn config_of(settings: &Effective) -> Result<Config, String> {
    const MINUTE: i64 = 60_000;
    let default = Config::default();
    let membership = |default, keys| membership(settings, default, keys);
    let mut consumers = membership(
        default.consumer.members,
        [
            GROUP_CONSUMER_SESSION_TIMEOUT_MS,
            GROUP_CONSUMER_HEARTBEAT_INTERVAL_MS,
            GROUP_CONSUMER_MAX_SIZE,
            GROUP_CONSUMER_ASSIGNMENT_INTERVAL_MS,
        ],
    );
    if settings.is_given(SEMEL_GROUP_CONSUMER_MIN_HEARTBEAT_INTERVAL_MS) {
        consumers.heartbeat_interval_min = settings.millis(SEMEL_GROUP_CONSUMER_MIN_HEARTBEAT_INTERVAL_MS);
    }
    let config = Config {
        min_session_timeout: settings.millis(GROUP_MIN_SESSION_TIMEOUT_MS).max(Millis(0)),
        max_session_timeout: settings.millis(GROUP_MAX_SESSION_TIMEOUT_MS),
        max_size: max_size(settings, GROUP_MAX_SIZE),
        initial_rebalance_delay: settings.millis(GROUP_INITIAL_REBALANCE_DELAY_MS),
        offset_metadata_max: settings.size(OFFSET_METADATA_MAX_BYTES),
        unclean_election: None,
        offsets_retention: Millis(i64::from(settings.value(OFFSETS_RETENTION_MINUTES)) * MINUTE),
        idle_offsets_max: (!settings.is_given(OFFSETS_RETENTION_MINUTES)).then(|| idle_offsets_max(settings)),
        offsets_retention_check_interval: settings.millis(OFFSETS_RETENTION_CHECK_INTERVAL_MS),
        consumer: consumer::Config {
            members: consumers,
            assignors: settings
                .value(GROUP_CONSUMER_ASSIGNORS)
                .iter()
                .map(|name| assignor(name))
                .collect::<Result<_, _>>()?,
            migration: migration(&settings.value(GROUP_CONSUMER_MIGRATION_POLICY))?,
        },
        streams: StreamsConfig {
            members: membership(
                default.streams.members,
                [
                    GROUP_STREAMS_SESSION_TIMEOUT_MS,
                    GROUP_STREAMS_HEARTBEAT_INTERVAL_MS,
                    GROUP_STREAMS_MAX_SIZE,
                    GROUP_STREAMS_ASSIGNMENT_INTERVAL_MS,
                ],
            ),
            standby_replicas: settings.size(GROUP_STREAMS_NUM_STANDBY_REPLICAS),
            initial_delay: settings.millis(GROUP_STREAMS_INITIAL_REBALANCE_DELAY_MS),
            acceptable_recovery_lag: settings.value(GROUP_STREAMS_ACCEPTABLE_RECOVERY_LAG),
            task_offset_interval: settings.millis(GROUP_STREAMS_TASK_OFFSET_INTERVAL_MS),
            rack_tags: settings.value(GROUP_STREAMS_RACK_AWARE_ASSIGNMENT_TAGS),
        },
        share: membership(
            default.share,
            [
                GROUP_SHARE_SESSION_TIMEOUT_MS,
                GROUP_SHARE_HEARTBEAT_INTERVAL_MS,
                GROUP_SHARE_MAX_SIZE,
                GROUP_SHARE_ASSIGNMENT_INTERVAL_MS,
            ],
        ),
    };
    config.validate().map_err(|error| error.to_string())?;
    Ok(config)
}

/// An interval that an operator has set is kept to, also by small groups.
fn membership(
    settings: &Effective,
    default: Membership,
    [session, interval, size, assignment_interval]: [Key<i32>; 4],
) -> Membership {
    let heartbeat_interval = settings.millis(interval);
    Membership {
        session_timeout: settings.millis(session),
        heartbeat_interval,
        heartbeat_interval_min: if settings.is_given(interval) {
            heartbeat_interval
        } else {
            default.heartbeat_interval_min
        },
        max_size: max_size(settings, size),
        assignment_interval: settings.millis(assignment_interval),
        ..default
    }
}

/// Kafka writes "no limit" as the largest 32-bit number.
fn max_size(settings: &Effective, key: Key<i32>) -> usize {
    if settings.value(key) == i32::MAX { usize::MAX } else { settings.size(key) }
}

fn assignor(given: &str) -> Result<Assignor, String> {
    // Kafka also takes the names of its classes.
    let short = given.rsplit('.').next().unwrap_or(given).trim_end_matches("Assignor").to_ascii_lowercase();
    let name = GROUP_CONSUMER_ASSIGNORS.name();
    Assignor::named(&short)
        .ok_or_else(|| format!("{name}: there is no assignor {given:?}, only uniform and range"))
}

fn migration(given: &str) -> Result<Migration, String> {
    let (name, policies) =
        (GROUP_CONSUMER_MIGRATION_POLICY.name(), Migration::ALL.map(Migration::name).join(", "));
    Migration::named(given).ok_or_else(|| format!("{name} = {given:?}: expected one of {policies}"))
}

#[cfg(test)]
mod tests {
    use semel_metadata::{
        ClusterImage, CoordinatorKind,
        config::{Derived, FileOwner, StaticConfigs, review},
    };

    use super::*;

    fn of(file: &StaticConfigs) -> Result<Config, String> {
        let node = FileOwner::Coordinator(CoordinatorKind::Group);
        let reviewed = review(node.role(), file).map_err(|error| error.to_string())?;
        Derived::new(node, reviewed.settings, config_of).of(&ClusterImage::new())
    }

    fn read(name: &str, value: &str) -> Result<Config, String> {
        of(&StaticConfigs::from([(name.to_owned(), value.to_owned())]))
    }

    #[test]
    fn the_example_in_deploy_is_valid() {
        let path =
            std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../deploy/group-coordinator.toml");
        let (file, _) = crate::runtime::File::load::<crate::group::GroupCoordinator>(&path, []).unwrap();
        of(&file.settings).unwrap();
    }

    #[test]
    fn kafkas_names_are_read_and_bad_values_named() {
        let unset = read("log.retention.hours", "7").unwrap();
        assert!(
            unset.idle_offsets_max.is_some()
                && read("offsets.retention.minutes", "10080").unwrap().idle_offsets_max.is_none()
        );
        assert_eq!(unset, Config { idle_offsets_max: unset.idle_offsets_max, ..Config::default() });
        assert_eq!(read("offsets.retention.minutes", "2").unwrap().offsets_retention, Millis::from_secs(120));
        assert_eq!(
            read("group.consumer.migration.policy", "DISABLED").unwrap().consumer.migration,
            Migration::Disabled
        );
        let assignors =
            read("group.consumer.assignors", "range, org.apache.kafka.x.UniformAssignor").unwrap();
        assert_eq!(assignors.consumer.assignors, [Assignor::Range, Assignor::Uniform]);
        for (name, value) in [
            ("group.max.size", "many"),
            ("group.consumer.assignors", "best"),
            ("group.consumer.assignors", ""),
            ("group.consumer.migration.policy", "perhaps"),
            ("group.consumer.session.timeout.ms", "10"),
            ("group.streams.heartbeat.interval.ms", "0"),
            ("group.share.max.size", "0"),
            ("offsets.retention.minutes", "0"),
        ] {
            assert!(read(name, value).unwrap_err().contains(name), "{name}");
        }
    }
}
