//! What the controller's decisions depend on besides the cluster's state.

use std::time::Duration;

/// The controller's settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// `num.partitions`: of a topic that does not say. 1 or more; 1.
    pub num_partitions: i32,
    /// `default.replication.factor`: of a topic that does not say. 1 to 32,767. `None`: three, as far as there are brokers.
    pub default_replication_factor: Option<i32>,
    /// `broker.session.timeout.ms`: after this long without a heartbeat a broker is fenced. 9 s.
    pub session_timeout: Duration,
    /// After this long without a heartbeat stream a broker is fenced: the time it has to reconnect. 500 ms.
    pub disconnect_grace: Duration,
    /// A coordinator whose stream a new leader has not seen for this long is gone: it died with the earlier leader, or
    /// both restarted. Shards move at little cost, so this need not be a whole session. 2 s.
    pub reconnect_grace: Duration,
    /// `auto.leader.rebalance.enable`: whether leaderships go back to the preferred replicas by themselves. True.
    pub auto_leader_rebalance: bool,
    /// `leader.imbalance.check.interval.seconds`: how often that is looked at. At least 1 s; 300 s.
    pub leader_imbalance_check_interval: Duration,
    /// `leader.imbalance.per.broker.percentage`: how many of the leaderships that belong to a broker may be elsewhere.
    /// 10.
    pub leader_imbalance_percentage: u32,
    /// How many producer ids a broker gets at once. 1000, as in Kafka.
    pub producer_id_block: i32,
    /// The most partitions one request may create. 10,000, as in Kafka.
    pub partitions_per_request_max: usize,
    /// The most partitions a cluster may have. 1,000,000.
    pub partitions_max: usize,
    /// The most changes the Raft log may have under way; more get THROTTLING_QUOTA_EXCEEDED. 1024.
    pub changes_in_flight_max: usize,
}

/// Two settings that disagree, or one that is out of range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// Out of range.
    #[error("{name} must be {expected}")]
    OutOfRange {
        /// Which.
        name: &'static str,
        /// What it must be.
        expected: &'static str,
    },
    /// The first must not exceed the second.
    #[error("{smaller} must not exceed {larger}")]
    Disagree {
        /// Which.
        smaller: &'static str,
        /// Which.
        larger: &'static str,
    },
}

impl Default for Config {
    fn default() -> Self {
        Self {
            num_partitions: 1,
            default_replication_factor: None,
            session_timeout: Duration::from_secs(9),
            disconnect_grace: Duration::from_millis(500),
            reconnect_grace: Duration::from_secs(2),
            auto_leader_rebalance: true,
            leader_imbalance_check_interval: Duration::from_secs(300),
            leader_imbalance_percentage: 10,
            producer_id_block: 1000,
            partitions_per_request_max: 10_000,
            partitions_max: 1_000_000,
            changes_in_flight_max: 1024,
        }
    }
}

impl Config {
    /// Checks ranges and that settings agree.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let range = |name, expected, holds: bool| {
            if holds { Ok(()) } else { Err(ConfigError::OutOfRange { name, expected }) }
        };
        range("num.partitions", "at least 1", self.num_partitions >= 1)?;
        let factors = 1..=i32::from(i16::MAX);
        range(
            "default.replication.factor",
            "from 1 to 32767",
            self.default_replication_factor.is_none_or(|factor| factors.contains(&factor)),
        )?;
        range("broker.session.timeout.ms", "at least 1", !self.session_timeout.is_zero())?;
        let interval = self.leader_imbalance_check_interval;
        range("leader.imbalance.check.interval.seconds", "at least 1", interval >= Duration::from_secs(1))?;
        range("producer-id-block", "at least 1", self.producer_id_block >= 1)?;
        range("changes-in-flight-max", "at least 1", self.changes_in_flight_max >= 1)?;
        if self.disconnect_grace > self.session_timeout {
            return Err(ConfigError::Disagree {
                smaller: "disconnect-grace-ms",
                larger: "broker.session.timeout.ms",
            });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_disagrees_is_named() {
        assert_eq!(Config::default().validate(), Ok(()));
        let say = |config: Config| config.validate().unwrap_err().to_string();
        assert_eq!(
            say(Config { default_replication_factor: Some(0), ..Config::default() }),
            "default.replication.factor must be from 1 to 32767"
        );
        assert_eq!(
            say(Config { disconnect_grace: Duration::from_secs(60), ..Config::default() }),
            "disconnect-grace-ms must not exceed broker.session.timeout.ms"
        );
    }
}
