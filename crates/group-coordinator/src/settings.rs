//! The core's configuration from Kafka's settings.

use std::{fmt::Display, str::FromStr};

use semel_group::{
    Config, Membership, StreamsConfig,
    consumer::{self, Migration, assignor::Assignor},
};
use semel_metadata::config::StaticConfigs;
use semel_model::Millis;

/// Kafka's names, of which those that are not the coordinator's are passed over: brokers have one file for both.
///
/// Errors: a sentence with the setting's name.
pub(crate) fn config_of(settings: &StaticConfigs) -> Result<Config, String> {
    let read = Settings(settings);
    let default = Config::default();
    let consumer = consumer::Config::default();
    let config = Config {
        // Kafka takes 0 for "no limit".
        min_session_timeout: read
            .millis("group.min.session.timeout.ms", default.min_session_timeout)?
            .max(Millis(1)),
        max_session_timeout: read.millis("group.max.session.timeout.ms", default.max_session_timeout)?,
        max_size: read.number("group.max.size", default.max_size)?,
        initial_rebalance_delay: read
            .millis("group.initial.rebalance.delay.ms", default.initial_rebalance_delay)?,
        offset_metadata_max: read.number("offset.metadata.max.bytes", default.offset_metadata_max)?,
        offsets_retention: read.retention(default.offsets_retention)?,
        offsets_retention_check_interval: read
            .millis("offsets.retention.check.interval.ms", default.offsets_retention_check_interval)?,
        consumer: consumer::Config {
            members: read
                .membership(consumer.members, Some("semel.group.consumer.min.heartbeat.interval.ms"))?,
            assignors: read.assignors(consumer.assignors)?,
            migration: read.migration(consumer.migration)?,
        },
        streams: StreamsConfig {
            members: read.membership(default.streams.members, None)?,
            standby_replicas: read
                .number("group.streams.num.standby.replicas", default.streams.standby_replicas)?,
            initial_delay: read
                .millis("group.streams.initial.rebalance.delay.ms", default.streams.initial_delay)?,
        },
        share: read.membership(default.share, None)?,
    };
    config.validate().map_err(|error| error.to_string())?;
    Ok(config)
}

struct Settings<'a>(&'a StaticConfigs);

impl Settings<'_> {
    fn number<T: FromStr<Err: Display>>(&self, name: &str, default: T) -> Result<T, String> {
        match self.0.get(name) {
            None => Ok(default),
            Some(text) => text.trim().parse().map_err(|error| format!("{name} = {text:?}: {error}")),
        }
    }

    fn millis(&self, name: &str, default: Millis) -> Result<Millis, String> {
        self.number(name, default.0).map(Millis)
    }

    /// An interval that an operator has set is kept to, unless the `shortest` is set beside it.
    fn membership(&self, default: Membership, shortest: Option<&str>) -> Result<Membership, String> {
        let interval = default.name("heartbeat.interval.ms");
        let least = self.millis(&interval, default.heartbeat_interval_min)?;
        Ok(Membership {
            session_timeout: self.millis(&default.name("session.timeout.ms"), default.session_timeout)?,
            heartbeat_interval: self.millis(&interval, default.heartbeat_interval)?,
            heartbeat_interval_min: shortest.map_or(Ok(least), |name| self.millis(name, least))?,
            max_size: self.number(&default.name("max.size"), default.max_size)?,
            ..default
        })
    }

    fn retention(&self, default: Millis) -> Result<Millis, String> {
        const MINUTE: i64 = 60_000;
        let minutes = self.number("offsets.retention.minutes", default.0 / MINUTE)?;
        Ok(Millis(minutes.saturating_mul(MINUTE)))
    }

    fn assignors(&self, default: Vec<Assignor>) -> Result<Vec<Assignor>, String> {
        let name = "group.consumer.assignors";
        let Some(text) = self.0.get(name) else { return Ok(default) };
        let named = |one: &str| {
            // Kafka also takes the names of its classes.
            let short =
                one.rsplit('.').next().unwrap_or(one).trim_end_matches("Assignor").to_ascii_lowercase();
            Assignor::named(&short)
                .ok_or_else(|| format!("{name}: there is no assignor {one:?}, only uniform and range"))
        };
        text.split(',').map(str::trim).filter(|one| !one.is_empty()).map(named).collect()
    }

    fn migration(&self, default: Migration) -> Result<Migration, String> {
        let name = "group.consumer.migration.policy";
        let Some(text) = self.0.get(name) else { return Ok(default) };
        let policies = Migration::ALL.map(Migration::name).join(", ");
        Migration::named(text.trim()).ok_or_else(|| format!("{name} = {text:?}: none of {policies}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(name: &str, value: &str) -> Result<Config, String> {
        config_of(&StaticConfigs::from([(name.to_owned(), value.to_owned())]))
    }

    #[test]
    fn the_example_in_deploy_is_valid() {
        let path =
            std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy/group-coordinator.toml");
        let file: semel_coordinator_runtime::File = semel_service::config::load(Some(&path)).unwrap();
        config_of(&file.settings).unwrap();
    }

    #[test]
    fn kafkas_names_are_read_and_bad_values_named() {
        assert_eq!(read("log.retention.hours", "7"), Ok(Config::default()));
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
