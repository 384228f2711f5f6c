//! What becomes of records that were handled in vain: who is to blame, who comes again, who is given up.
//!
//! Records are handled several at once, and all count or none. If some fail, half of them are tried next, and so on: what goes
//! through is done, and what is left over in the end is the one that fails.
//!
//! ```text
//!   ░░░░░░░░   8 fail: one of them at least
//!   ████░░░░   4 go through, so it is among the others
//!   ████░░░░   2 fail
//!   █████░░░   1 goes through
//!   █████✗░░   1 fails: that is the one. Again, with waits in between, and then it is a dead letter
//!   ████████   the others, as many at once as before
//! ```
//!
//! Invariants:
//! - A record is given up only after it failed alone, and as often as configured; never for what others are to blame for.
//! - Records are tried in their order: none before the one in front of it is done or given up.
//! - Between two records that are done or given up time is bounded: by attempts if they fail, by the clock if others do.

#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, time::Duration};

use semel_model::{Millis, Offset, Timestamp};

use super::{ConfigError, Record, TopicPartition, random::Random};

/// Where records go that can't be handled, and how often they are tried before.
///
/// ```
/// # use semel_client_core::consumer::trials::DeadLetters;
/// use std::time::Duration;
///
/// let twice = DeadLetters { attempts: 2, backoff_first: Duration::from_secs(1), ..DeadLetters::to("orders.dead") };
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetters {
    /// The topic, which must exist (`errors.dead.letter.queue.topic.name`). See the client's `DeadLetter` for what is in
    /// it. It takes what its own `max.message.bytes` allows: a record with about 1 KiB more of headers should fit.
    pub topic: String,
    /// Failures of one record until it goes there, at least 1. 5.
    pub attempts: u32,
    /// The wait after its first failure; doubles from there, give or take a fifth. What follows the record waits too, as the order
    /// is kept. 200 ms.
    pub backoff_first: Duration,
    /// The longest wait between two attempts. 10 s.
    pub backoff_max: Duration,
}

impl DeadLetters {
    /// Into this topic, after the default number of attempts.
    ///
    /// ```
    /// # use semel_client_core::consumer::trials::DeadLetters;
    /// assert_eq!(DeadLetters::to("orders.dead").attempts, 5);
    /// ```
    #[must_use]
    pub fn to(topic: &str) -> Self {
        Self {
            topic: topic.to_owned(),
            attempts: 5,
            backoff_first: Duration::from_millis(200),
            backoff_max: Duration::from_secs(10),
        }
    }
}

/// How often, and for how long.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// Failures of one record until it is given up, at least 1. `None`: no record is, and the first failure ends it all.
    pub attempts: Option<u32>,
    /// The wait after a record's first failure. Doubles from there, give or take a fifth.
    pub backoff_first: Millis,
    /// The longest wait between two attempts of a record.
    pub backoff_max: Millis,
    /// How long others may be to blame for the same records, before that ends it all.
    pub task_timeout: Millis,
    /// The wait after the first failure that others are to blame for. Doubles from there too.
    pub retry_first: Millis,
    /// The longest such wait.
    pub retry_max: Millis,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            attempts: None,
            backoff_first: Millis(200),
            backoff_max: Millis::from_secs(10),
            task_timeout: Millis::from_secs(5 * 60),
            retry_first: Millis(50),
            retry_max: Millis::from_secs(1),
        }
    }
}

impl Config {
    /// With dead letters, for whoever reads `topics`. Errors: [`ConfigError`], naming the setting that is wrong.
    pub fn with(
        self,
        letters: &DeadLetters,
        topics: &[String],
        max_poll_interval: Millis,
    ) -> Result<Self, ConfigError> {
        if topics.contains(&letters.topic) {
            // One dead letter would go round for ever.
            return Err(ConfigError::OutOfRange {
                name: "dead_letters.topic",
                expected: "a topic that the consumer does not read",
            });
        }
        let config = Self {
            attempts: Some(letters.attempts),
            backoff_first: Millis::of(letters.backoff_first),
            backoff_max: Millis::of(letters.backoff_max),
            ..self
        };
        config.validate(max_poll_interval)?;
        Ok(config)
    }

    /// Errors: [`ConfigError`]. Whoever waits for longer than `max_poll_interval` loses its partitions each time.
    fn validate(&self, max_poll_interval: Millis) -> Result<(), ConfigError> {
        if self.attempts == Some(0) {
            return Err(ConfigError::OutOfRange { name: "attempts", expected: "at least 1" });
        }
        if self.backoff_max >= max_poll_interval {
            return Err(ConfigError::Disagree { smaller: "backoff_max", larger: "max_poll_interval" });
        }
        Ok(())
    }
}

/// Records of one partition that were handled together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Handled {
    /// Where they lie.
    pub partition: TopicPartition,
    /// The first one's offset.
    pub first: Offset,
    /// The last one's.
    pub last: Offset,
    /// How many there are; none where only a position moves.
    pub count: usize,
}

impl Handled {
    /// Those of one poll; `None`: there are none.
    #[must_use]
    pub fn of(records: &[Record]) -> Option<Self> {
        let (first, last) = (records.first()?, records.last()?);
        let (partition, count) = (first.partition.clone(), records.len());
        Some(Self { partition, first: first.offset, last: last.offset, count })
    }
}

/// Who is to blame for a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Blame {
    /// One of the records: whoever handles it can't, or what was made of it is refused for good.
    Records,
    /// The cluster, or whatever else the records can't help.
    Others,
}

/// What to do after a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Wait, and handle them again; at most [`Trials::most`] at once.
    Again {
        /// The wait.
        after: Millis,
    },
    /// The record, which was handled alone, is a dead letter.
    GiveUp {
        /// How often it failed.
        attempts: u32,
    },
    /// Nothing goes on by itself.
    End {
        /// How often it was tried.
        attempts: u32,
        /// For how long.
        waited: Millis,
    },
}

/// Remembers failures and decides what follows from them. Holds a few numbers for each partition that has trouble.
///
/// ```
/// use semel_client_core::consumer::{TopicPartition, trials::{Blame, Config, Handled, Trials, Verdict}};
/// use semel_model::{Offset, Timestamp};
///
/// let mut trials = Trials::new(Config { attempts: Some(1), ..Config::default() }, 7);
/// let partition = TopicPartition::new("orders", 0);
/// let two = Handled { partition: partition.clone(), first: Offset(8), last: Offset(9), count: 2 };
/// assert!(matches!(trials.failed(Timestamp(0), &two, Blame::Records), Verdict::Again { .. }));
/// // Which of them is it?
/// assert_eq!(trials.most(&partition), Some(1));
/// let one = Handled { last: Offset(8), count: 1, ..two };
/// assert_eq!(trials.failed(Timestamp(1), &one, Blame::Records), Verdict::GiveUp { attempts: 1 });
/// ```
#[derive(Clone, Debug)]
pub struct Trials {
    config: Config,
    random: Random,
    partitions: BTreeMap<TopicPartition, Trouble>,
}

/// Of one partition.
#[derive(Clone, Debug, Default)]
struct Trouble {
    suspects: Option<Suspects>,
    /// It failed alone, so often.
    culprit: Option<(Offset, u32)>,
    stall: Option<Stall>,
}

/// Somebody among these fails.
#[derive(Clone, Copy, Debug)]
struct Suspects {
    /// Exclusive.
    until: Offset,
    /// How many there are up to there.
    left: usize,
}

/// Others are to blame for these records' failures, which follow each other.
#[derive(Clone, Copy, Debug)]
struct Stall {
    first: Offset,
    since: Timestamp,
    attempts: u32,
}

impl Trials {
    /// `seed`: so that those who fail together don't come back together.
    #[must_use]
    pub fn new(config: Config, seed: u64) -> Self {
        Self { config, random: Random::new(seed), partitions: BTreeMap::new() }
    }

    /// How many records of a partition are to be handled at once; `None`: any number.
    #[must_use]
    pub fn most(&self, of: &TopicPartition) -> Option<usize> {
        let trouble = self.partitions.get(of)?;
        if trouble.culprit.is_some() {
            return Some(1);
        }
        trouble.suspects.map(|suspects| (suspects.left / 2).max(1))
    }

    /// These are done: they count, or are where dead letters are kept.
    pub fn done(&mut self, these: &Handled) {
        let Some(trouble) = self.partitions.get_mut(&these.partition) else { return };
        trouble.stall = None;
        trouble.culprit = trouble.culprit.filter(|(offset, _)| *offset > these.last);
        trouble.suspects = trouble.suspects.filter(|suspects| suspects.until > these.last.next());
        if let Some(suspects) = &mut trouble.suspects {
            suspects.left = suspects.left.saturating_sub(these.count).max(1);
        }
        if trouble.culprit.is_none() && trouble.suspects.is_none() {
            self.partitions.remove(&these.partition);
        }
    }

    /// These are not.
    pub fn failed(&mut self, now: Timestamp, these: &Handled, blame: Blame) -> Verdict {
        match (blame, self.config.attempts) {
            (Blame::Others, _) => self.stalled(now, these),
            (Blame::Records, None) => Verdict::End { attempts: 1, waited: Millis(0) },
            (Blame::Records, Some(bound)) => self.refused(these, bound),
        }
    }

    fn refused(&mut self, these: &Handled, bound: u32) -> Verdict {
        let trouble = self.partitions.entry(these.partition.clone()).or_default();
        // Others did their part.
        trouble.stall = None;
        if these.count > 1 {
            trouble.suspects = Some(Suspects { until: these.last.next(), left: these.count });
            trouble.culprit = None;
            // The next attempt is at other records, and tells something new.
            return Verdict::Again { after: Millis(0) };
        }
        let earlier = trouble.culprit.filter(|(offset, _)| *offset == these.first);
        let attempts = earlier.map_or(0, |(_, attempts)| attempts).saturating_add(1);
        trouble.culprit = Some((these.first, attempts));
        if attempts >= bound {
            return Verdict::GiveUp { attempts };
        }
        let Config { backoff_first, backoff_max, .. } = self.config;
        Verdict::Again { after: self.random.backoff(backoff_first, backoff_max, attempts) }
    }

    fn stalled(&mut self, now: Timestamp, these: &Handled) -> Verdict {
        let trouble = self.partitions.entry(these.partition.clone()).or_default();
        let known = trouble.stall.filter(|stall| stall.first == these.first);
        let mut stall = known.unwrap_or(Stall { first: these.first, since: now, attempts: 0 });
        stall.attempts = stall.attempts.saturating_add(1);
        let waited = Millis(now.get().saturating_sub(stall.since.get()).max(0));
        if waited >= self.config.task_timeout && stall.attempts > 1 {
            // Whoever goes on all the same has all the time again.
            trouble.stall = None;
            return Verdict::End { attempts: stall.attempts, waited };
        }
        trouble.stall = Some(stall);
        let Config { retry_first, retry_max, .. } = self.config;
        Verdict::Again { after: self.random.backoff(retry_first, retry_max, stall.attempts) }
    }
}
