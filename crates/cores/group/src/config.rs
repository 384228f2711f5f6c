//! What the group coordinator's decisions depend on besides its state.

use std::str::FromStr;

use semel_metadata::{
    Configs,
    config::{
        group::{
            STREAMS_ACCEPTABLE_RECOVERY_LAG, STREAMS_RACK_AWARE_ASSIGNMENT_TAGS,
            STREAMS_TASK_OFFSET_INTERVAL_MS,
        },
        split_list,
    },
};
use semel_model::{Millis, Timestamp};

use crate::consumer;

/// The group coordinator's settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// `group.min.session.timeout.ms`: the shortest a classic member may ask for. 6 s.
    pub min_session_timeout: Millis,
    /// `group.max.session.timeout.ms`: the longest a classic member may ask for. 30 min.
    pub max_session_timeout: Millis,
    /// `group.max.size`: members of a classic group. 1 or more; no limit.
    pub max_size: usize,
    /// `group.initial.rebalance.delay.ms`: how long an empty classic group waits for more members. 0 or more; 3 s.
    pub initial_rebalance_delay: Millis,
    /// `offset.metadata.max.bytes`: of the note beside an offset. 4096.
    pub offset_metadata_max: usize,
    /// `offsets.retention.minutes`: how long offsets outlive the group's last member, or the last commit of a group that
    /// has none. At least a minute; 7 days.
    pub offsets_retention: Millis,
    /// How many offsets a shard keeps beyond that time, for the groups that were active last. `None`: somebody has set the time,
    /// and it holds. 10,000.
    pub idle_offsets_max: Option<usize>,
    /// `offsets.retention.check.interval.ms`: how often that is looked at. 1 ms or more; 10 min.
    pub offsets_retention_check_interval: Millis,
    /// `group.consumer.*`: the protocol of KIP-848.
    pub consumer: consumer::Config,
    /// `group.streams.*`: the protocol of KIP-1071.
    pub streams: StreamsConfig,
    /// `group.share.*`.
    pub share: Membership,
    /// When the topic of offsets last had an unclean election. The role fills it in from the metadata.
    pub unclean_election: Option<Timestamp>,
}

/// What the kinds of groups have in common whose members are told by the coordinator how often to come: `group.KIND.*`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Membership {
    /// `consumer`, `streams` or `share`.
    pub kind: &'static str,
    /// `session.timeout.ms`: how long a member may be silent. 1 ms or more; 45 s.
    pub session_timeout: Millis,
    /// `heartbeat.interval.ms`: the longest time between a member's heartbeats. Less than the session timeout; 5 s.
    pub heartbeat_interval: Millis,
    /// While a shard has few members they are told to come more often, so that they hear of a rebalance sooner: down to this.
    /// From 1 ms to `heartbeat_interval`; 500 ms.
    pub heartbeat_interval_min: Millis,
    /// `max.size`: members of a group. 1 or more; 200 for share groups, else no limit.
    pub max_size: usize,
    /// `assignment.interval.ms`: the shortest time between two assignments. 0 or more; 0.
    pub assignment_interval: Millis,
}

/// `group.streams.*`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamsConfig {
    /// Sessions, heartbeats and size.
    pub members: Membership,
    /// `group.streams.num.standby.replicas`: further copies of each task's state. 0.
    pub standby_replicas: usize,
    /// `group.streams.initial.rebalance.delay.ms`: how long a group's first member waits for more. 3 s.
    pub initial_delay: Millis,
    /// `group.streams.acceptable.recovery.lag`, in records, which members are told. 10,000.
    pub acceptable_recovery_lag: i64,
    /// `group.streams.task.offset.interval.ms`, which members are told. 60 s.
    pub task_offset_interval: Millis,
    /// `group.streams.rack.aware.assignment.tags`: client tags in whose values a task's copies are to differ. None.
    pub rack_tags: Vec<String>,
}

/// A setting that is out of range, or two that disagree.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// Out of range.
    #[error("{name} must be {expected}")]
    OutOfRange {
        /// Which.
        name: String,
        /// What it must be.
        expected: &'static str,
    },
    /// The first must not exceed the second.
    #[error("{smaller} must not exceed {larger}")]
    Disagree {
        /// Which.
        smaller: String,
        /// Which.
        larger: String,
    },
}

impl Default for Config {
    fn default() -> Self {
        Self {
            min_session_timeout: Millis::from_secs(6),
            max_session_timeout: Millis::from_secs(30 * 60),
            max_size: usize::MAX,
            initial_rebalance_delay: Millis::from_secs(3),
            unclean_election: None,
            offset_metadata_max: 4096,
            offsets_retention: Millis::from_secs(7 * 24 * 60 * 60),
            idle_offsets_max: Some(10_000),
            offsets_retention_check_interval: Millis::from_secs(10 * 60),
            consumer: consumer::Config::default(),
            streams: StreamsConfig {
                members: Membership::new("streams", usize::MAX),
                standby_replicas: 0,
                initial_delay: Millis::from_secs(3),
                acceptable_recovery_lag: 10_000,
                task_offset_interval: Millis::from_secs(60),
                rack_tags: Vec::new(),
            },
            share: Membership::new("share", 200),
        }
    }
}

impl Config {
    /// Errors: [`ConfigError`], naming the first setting that is wrong.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let at_least = |is_fine: bool, name: &str, expected| {
            if is_fine { Ok(()) } else { Err(ConfigError::OutOfRange { name: name.to_owned(), expected }) }
        };
        at_least(self.min_session_timeout.0 >= 0, "group.min.session.timeout.ms", "0 or more")?;
        at_least(self.max_size >= 1, "group.max.size", "1 or more")?;
        at_least(self.initial_rebalance_delay.0 >= 0, "group.initial.rebalance.delay.ms", "0 or more")?;
        at_least(self.offsets_retention.0 >= 60_000, "offsets.retention.minutes", "1 or more")?;
        at_least(
            self.offsets_retention_check_interval.0 >= 1,
            "offsets.retention.check.interval.ms",
            "1 or more",
        )?;
        if self.min_session_timeout > self.max_session_timeout {
            return Err(ConfigError::Disagree {
                smaller: "group.min.session.timeout.ms".to_owned(),
                larger: "group.max.session.timeout.ms".to_owned(),
            });
        }
        self.consumer.validate()?;
        self.streams.members.validate()?;
        self.share.validate()
    }
}

/// Each gives the value for a group with these settings of its own.
impl StreamsConfig {
    pub(crate) fn acceptable_recovery_lag_of(&self, own: &Configs) -> i64 {
        own_number(own, STREAMS_ACCEPTABLE_RECOVERY_LAG.name()).unwrap_or(self.acceptable_recovery_lag)
    }

    pub(crate) fn task_offset_interval_of(&self, own: &Configs) -> Millis {
        own_number(own, STREAMS_TASK_OFFSET_INTERVAL_MS.name()).map_or(self.task_offset_interval, Millis)
    }

    pub(crate) fn rack_tags_of<'a>(&'a self, own: &'a Configs) -> Vec<&'a str> {
        match own.get(STREAMS_RACK_AWARE_ASSIGNMENT_TAGS.name()) {
            Some(tags) => split_list(tags).collect(),
            None => self.rack_tags.iter().map(String::as_str).collect(),
        }
    }
}

impl Membership {
    pub(crate) const fn new(kind: &'static str, max_size: usize) -> Self {
        let (session_timeout, heartbeat_interval) = (Millis::from_secs(45), Millis::from_secs(5));
        Self {
            kind,
            session_timeout,
            heartbeat_interval,
            heartbeat_interval_min: Millis(500),
            max_size,
            assignment_interval: Millis(0),
        }
    }

    /// Whether an assignment made `at` is too recent for another. A wall clock that is set back ends the wait.
    pub(crate) fn defers_assignment(&self, at: Option<Timestamp>, now: Timestamp) -> bool {
        at.is_some_and(|at| (Millis(0)..self.assignment_interval).contains(&now.since(at)))
    }

    /// The whole name of one of its settings.
    #[must_use]
    pub fn name(&self, setting: &str) -> String {
        format!("group.{}.{setting}", self.kind)
    }

    /// Of a group with these settings of its own. An interval that its session would not outlast is shortened: the two are set one
    /// by one.
    pub(crate) fn of(&self, own: &Configs) -> Self {
        let millis = |setting| {
            let name = (!own.is_empty()).then(|| format!("{}.{setting}", self.kind))?;
            own_number(own, &name).map(Millis)
        };
        let session_timeout = millis("session.timeout.ms").unwrap_or(self.session_timeout);
        let [shortest, longest] = millis("heartbeat.interval.ms")
            .map_or([self.heartbeat_interval_min, self.heartbeat_interval], |own| [own; 2]);
        let longest =
            if longest < session_timeout { longest } else { Millis((session_timeout.0 / 3).max(1)) };
        Self {
            session_timeout,
            heartbeat_interval: longest,
            heartbeat_interval_min: shortest.min(longest),
            assignment_interval: millis("assignment.interval.ms").unwrap_or(self.assignment_interval),
            ..*self
        }
    }

    pub(crate) fn validate(&self) -> Result<(), ConfigError> {
        let (interval, expected) = (self.name("heartbeat.interval.ms"), "1 or more");
        if self.heartbeat_interval.min(self.heartbeat_interval_min).0 < 1 {
            return Err(ConfigError::OutOfRange { name: interval, expected });
        }
        if self.max_size < 1 {
            return Err(ConfigError::OutOfRange { name: self.name("max.size"), expected });
        }
        if self.heartbeat_interval >= self.session_timeout {
            return Err(ConfigError::Disagree { smaller: interval, larger: self.name("session.timeout.ms") });
        }
        Ok(())
    }
}

/// What a group has set for itself.
pub(crate) fn own_number<T: FromStr>(own: &Configs, name: &str) -> Option<T> {
    own.get(name)?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_groups_own_settings_count_and_its_session_outlasts_its_heartbeats() {
        for (name, value, expected) in [
            ("share.session.timeout.ms", "1", [45_000, 500, 5000]),
            ("consumer.heartbeat.interval.ms", "10000", [45_000, 10_000, 10_000]),
            ("consumer.heartbeat.interval.ms", "45000", [45_000, 15_000, 15_000]),
            ("consumer.session.timeout.ms", "900", [900, 300, 300]),
        ] {
            let own = Config::default().consumer.members.of(&Configs::unit(name.into(), value.into()));
            let found = [own.session_timeout, own.heartbeat_interval_min, own.heartbeat_interval];
            assert_eq!(found, expected.map(Millis), "{name}={value}");
        }
    }
}
