//! The settings of KIP-848's protocol.

use semel_metadata::{
    Configs,
    config::{GROUP_HEARTBEAT_INTERVAL, GROUP_SESSION_TIMEOUT},
};
use semel_model::Millis;

use super::assignor::Assignor;
use crate::config::ConfigError;

/// `group.consumer.*`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// `group.consumer.session.timeout.ms`: how long a member may be silent. 1 ms or more; 45 s.
    pub session_timeout: Millis,
    /// `group.consumer.heartbeat.interval.ms`: the longest time between a member's heartbeats. From
    /// `heartbeat_interval_min` to less than the session timeout; 5 s. While a shard has few members they are told to come
    /// more often, so that they hear of a rebalance sooner.
    pub heartbeat_interval: Millis,
    /// `semel.group.consumer.min.heartbeat.interval.ms`: the shortest. 1 ms or more; 500 ms.
    pub heartbeat_interval_min: Millis,
    /// `group.consumer.max.size`: members of a group. 1 or more; no limit.
    pub max_size: usize,
    /// `group.consumer.assignors`: the first is used by groups whose members don't ask for one. Not empty; uniform, range.
    pub assignors: Vec<Assignor>,
    /// `group.consumer.migration.policy`: bidirectional.
    pub migration: Migration,
}

/// Whether groups with members may change between the classic protocol and KIP-848's. Empty groups always may.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Migration {
    /// Never.
    Disabled,
    /// To KIP-848's protocol, with its first member.
    Upgrade,
    /// Back, when the last member of KIP-848's protocol has left.
    Downgrade,
    /// Both.
    Bidirectional,
}

impl Migration {
    /// All.
    pub const ALL: [Self; 4] = [Self::Disabled, Self::Upgrade, Self::Downgrade, Self::Bidirectional];

    /// As the configuration has it.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Disabled => "disabled",
            Self::Upgrade => "upgrade",
            Self::Downgrade => "downgrade",
            Self::Bidirectional => "bidirectional",
        }
    }

    /// By its name, in any case.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|policy| policy.name().eq_ignore_ascii_case(name))
    }

    pub(super) const fn upgrades(self) -> bool {
        matches!(self, Self::Upgrade | Self::Bidirectional)
    }

    pub(super) const fn downgrades(self) -> bool {
        matches!(self, Self::Downgrade | Self::Bidirectional)
    }
}

impl Default for Config {
    fn default() -> Self {
        Self {
            session_timeout: Millis::from_secs(45),
            heartbeat_interval: Millis::from_secs(5),
            heartbeat_interval_min: Millis(500),
            max_size: usize::MAX,
            assignors: Assignor::ALL.to_vec(),
            migration: Migration::Bidirectional,
        }
    }
}

fn millis(own: &Configs, name: &str) -> Option<Millis> {
    own.get(name)?.trim().parse().ok().map(Millis)
}

impl Config {
    /// Of a group with these settings of its own.
    pub(super) fn session_timeout_of(&self, own: &Configs) -> Millis {
        millis(own, GROUP_SESSION_TIMEOUT).unwrap_or(self.session_timeout)
    }

    /// The shortest and the longest time between heartbeats in such a group. An interval that its session would not outlast is
    /// shortened: the two are set one by one.
    pub(super) fn heartbeat_intervals_of(&self, own: &Configs) -> [Millis; 2] {
        let session = self.session_timeout_of(own);
        let [shortest, longest] = millis(own, GROUP_HEARTBEAT_INTERVAL)
            .map_or([self.heartbeat_interval_min, self.heartbeat_interval], |own| [own; 2]);
        let longest = if longest < session { longest } else { Millis((session.0 / 3).max(1)) };
        [shortest.min(longest), longest]
    }

    /// Errors: [`ConfigError`], naming the first setting that is wrong.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let needs = |is_fine: bool, name, expected| {
            if is_fine { Ok(()) } else { Err(ConfigError::OutOfRange { name, expected }) }
        };
        let interval_min = "semel.group.consumer.min.heartbeat.interval.ms";
        needs(self.heartbeat_interval_min.0 >= 1, interval_min, "1 or more")?;
        needs(self.max_size >= 1, "group.consumer.max.size", "1 or more")?;
        needs(!self.assignors.is_empty(), "group.consumer.assignors", "at least one of uniform and range")?;
        if self.heartbeat_interval_min > self.heartbeat_interval {
            let larger = "group.consumer.heartbeat.interval.ms";
            return Err(ConfigError::Disagree { smaller: interval_min, larger });
        }
        if self.heartbeat_interval >= self.session_timeout {
            return Err(ConfigError::Disagree {
                smaller: "group.consumer.heartbeat.interval.ms",
                larger: "group.consumer.session.timeout.ms",
            });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_groups_own_settings_count_and_its_session_outlasts_its_heartbeats() {
        for (name, value, session, intervals) in [
            ("other", "1", 45_000, [500, 5000]),
            (GROUP_HEARTBEAT_INTERVAL, "10000", 45_000, [10_000, 10_000]),
            (GROUP_HEARTBEAT_INTERVAL, "45000", 45_000, [15_000, 15_000]),
            (GROUP_SESSION_TIMEOUT, "900", 900, [300, 300]),
        ] {
            let own = Configs::unit(name.into(), value.into());
            assert_eq!(Config::default().session_timeout_of(&own), Millis(session));
            assert_eq!(
                Config::default().heartbeat_intervals_of(&own),
                intervals.map(Millis),
                "{name}={value}"
            );
        }
    }
}
