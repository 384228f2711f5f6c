//! What a consumer may be told.

use std::sync::Arc;

use semel_model::Millis;

use super::assignor::{Assignor, Strategy};

/// How a consumer reads, commits, and is a member of its group. The names in brackets are Kafka's.
#[derive(Clone, Debug)]
pub struct Config {
    /// The group that shares the partitions and keeps the positions (`group.id`). `None`: partitions can only be assigned by
    /// hand, and nothing is committed.
    pub group_id: Option<Arc<str>>,
    /// Static membership (`group.instance.id`): who comes back under this name within the session timeout gets its partitions
    /// again, without a rebalance. No two live consumers may share it. In a classic group, partitions that are added between
    /// the leader's last look at the topics and its restart wait for the next rebalance.
    pub instance_id: Option<Arc<str>>,
    /// Where this consumer runs (`client.rack`).
    pub rack: Option<Arc<str>>,
    /// Who assigns partitions, and how.
    pub protocol: GroupProtocol,
    /// Where to begin in a partition without a committed position, or whose records at the position are gone
    /// (`auto.offset.reset`). The beginning, unlike Kafka: so that nothing is skipped unasked.
    pub reset: Reset,
    /// How often the positions of handled records are committed (`enable.auto.commit`, `auto.commit.interval.ms`); they also
    /// are before partitions are given up. `None`: only by hand. At least 1 ms; 5 s.
    pub auto_commit: Option<Millis>,
    /// How long the records of one poll may be handled (`max.poll.interval.ms`), and so how long a rebalance may take. After
    /// that the partitions are given to others. At least 1 ms; 5 min.
    pub max_poll_interval: Millis,
    /// How long a member of a classic group may be silent (`session.timeout.ms`); more than `heartbeat_interval`. 45 s.
    pub session_timeout: Millis,
    /// Between two heartbeats of a classic group's member (`heartbeat.interval.ms`); the coordinator tells the others. 3 s.
    pub heartbeat_interval: Millis,
    /// How often the leader of a classic group looks for new topics and partitions (`metadata.max.age.ms`). 1 min.
    pub topics_interval: Millis,
    /// Records read ahead, as they are on the wire, for all partitions together (`fetch.max.bytes`, `queued.max.messages.kbytes`).
    /// Each partition has an equal share, so that one whose records wait holds up no other. A batch that is larger than its
    /// share still comes whole. At least 1 KiB; 64 MiB.
    pub buffer_bytes: usize,
    /// The most that is asked for from one partition at once (`max.partition.fetch.bytes`). At least 1; 1 MiB.
    pub fetch_bytes: usize,
    /// Which records are seen.
    pub isolation: Isolation,
    /// For one attempt of a request (`request.timeout.ms`). 30 s.
    pub request_timeout: Millis,
    /// For a commit with all its attempts (`default.api.timeout.ms`). 60 s.
    pub commit_timeout: Millis,
    /// The wait after a first failure; it doubles from there, give or take a fifth (`retry.backoff.ms`). 100 ms.
    pub backoff_first: Millis,
    /// The longest wait between two attempts (`retry.backoff.max.ms`). 1 s.
    pub backoff_max: Millis,
}

/// Who assigns partitions to members.
#[derive(Clone, Debug)]
pub enum GroupProtocol {
    /// The coordinator, by the protocol of KIP-848 (`group.protocol=consumer`): members change one by one and nobody stops.
    Coordinator {
        /// `uniform` or `range` (`group.remote.assignor`); `None`: the coordinator's choice.
        assignor: Option<Arc<str>>,
    },
    /// A member, by the classic protocol (`group.protocol=classic`): for assignors of one's own, and for groups with members
    /// that speak nothing else.
    Classic {
        /// The preferred first (`partition.assignment.strategy`); the group uses one that all its members know. If all are
        /// cooperative, members keep their partitions through a rebalance.
        assignors: Vec<Arc<dyn Assignor>>,
    },
}

impl GroupProtocol {
    /// The classic protocol with assignors that Semel has.
    ///
    /// ```
    /// use semel_client_core::consumer::{GroupProtocol, Strategy};
    ///
    /// // What Kafka's consumers use unless told otherwise, so that they can be in the group too.
    /// let protocol = GroupProtocol::classic(&[Strategy::Range, Strategy::CooperativeSticky]);
    /// ```
    #[must_use]
    pub fn classic(strategies: &[Strategy]) -> Self {
        Self::Classic {
            assignors: strategies.iter().map(|one| Arc::new(*one) as Arc<dyn Assignor>).collect(),
        }
    }
}

/// Where to begin without a position, or with one that is not in the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Reset {
    /// At the oldest record if there is no position. One that is not in the log is an error, as with [`Fail`](Self::Fail).
    #[default]
    EarliestIfNew,
    /// At the oldest record that is there, also if that skips deleted records or repeats others.
    Earliest,
    /// After the newest: what was written before is never read.
    Latest,
    /// Nowhere: the consumer says so, and waits for a seek.
    Fail,
}

/// Which records a consumer sees.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Isolation {
    /// All below the high watermark. Kafka's default.
    ReadUncommitted,
    /// Those below the last stable offset, without aborted ones.
    #[default]
    ReadCommitted,
}

/// A setting that is out of range, or two that disagree.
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
    /// The first must be smaller.
    #[error("{smaller} must be less than {larger}")]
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
            group_id: None,
            instance_id: None,
            rack: None,
            protocol: GroupProtocol::Coordinator { assignor: None },
            reset: Reset::default(),
            auto_commit: Some(Millis::from_secs(5)),
            max_poll_interval: Millis::from_secs(5 * 60),
            session_timeout: Millis::from_secs(45),
            heartbeat_interval: Millis::from_secs(3),
            topics_interval: Millis::from_secs(60),
            buffer_bytes: 64 << 20,
            fetch_bytes: 1 << 20,
            isolation: Isolation::default(),
            request_timeout: Millis::from_secs(30),
            commit_timeout: Millis::from_secs(60),
            backoff_first: Millis(100),
            backoff_max: Millis::from_secs(1),
        }
    }
}

impl Config {
    /// Errors: [`ConfigError`], naming the first setting that is wrong.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let needs = |is_fine: bool, name, expected| {
            if is_fine { Ok(()) } else { Err(ConfigError::OutOfRange { name, expected }) }
        };
        let is_named = |id: &Option<Arc<str>>| id.as_ref().is_none_or(|id| !id.is_empty());
        needs(is_named(&self.group_id), "group_id", "not empty")?;
        needs(is_named(&self.instance_id), "instance_id", "not empty")?;
        for (time, name) in [
            (self.auto_commit.unwrap_or(Millis(1)), "auto_commit"),
            (self.max_poll_interval, "max_poll_interval"),
            (self.heartbeat_interval, "heartbeat_interval"),
            (self.topics_interval, "topics_interval"),
            (self.request_timeout, "request_timeout"),
            (self.commit_timeout, "commit_timeout"),
            (self.backoff_first, "backoff_first"),
            (self.backoff_max, "backoff_max"),
        ] {
            needs((1..=i64::from(i32::MAX)).contains(&time.0), name, "1 ms to 24 days")?;
        }
        needs(self.buffer_bytes >= 1024, "buffer_bytes", "1 KiB or more")?;
        needs((1..=1 << 30).contains(&self.fetch_bytes), "fetch_bytes", "1 B to 1 GiB")?;
        if let GroupProtocol::Classic { assignors } = &self.protocol {
            needs(!assignors.is_empty(), "assignors", "at least one")?;
        }
        if self.heartbeat_interval >= self.session_timeout {
            let (smaller, larger) = ("heartbeat_interval", "session_timeout");
            return Err(ConfigError::Disagree { smaller, larger });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_setting_is_named() {
        assert_eq!(Config::default().validate(), Ok(()));
        let wrong = |config: Config| config.validate().unwrap_err().to_string();
        let config = Config { heartbeat_interval: Millis::from_secs(45), ..Config::default() };
        assert_eq!(wrong(config), "heartbeat_interval must be less than session_timeout");
        let config = Config { protocol: GroupProtocol::classic(&[]), ..Config::default() };
        assert_eq!(wrong(config), "assignors must be at least one");
        let config = Config { group_id: Some("".into()), ..Config::default() };
        assert_eq!(wrong(config), "group_id must be not empty");
    }
}
