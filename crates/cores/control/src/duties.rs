//! What a leader asks of itself when nobody else does, and when.

use std::time::Duration;

use crate::{
    config::Config,
    machine::Request,
    ops::{elect_leaders::BalanceLeaders, trash::EmptyTrash},
};

/// How often it is looked at whether deleted topics have had their time.
const TRASH_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The duties of one leadership. Times are of the leader's monotonic clock.
#[derive(Clone, Debug)]
pub(crate) struct Duties {
    /// `None`: leaderships stay where they are.
    balance_interval: Option<Duration>,
    balance_at: Duration,
    trash_at: Duration,
}

impl Duties {
    pub(crate) fn new(config: &Config) -> Self {
        let balance_interval = config.auto_leader_rebalance.then_some(config.leader_imbalance_check_interval);
        let mut duties = Self { balance_interval, balance_at: Duration::ZERO, trash_at: Duration::ZERO };
        duties.restart(Duration::ZERO);
        duties
    }

    /// A leadership begins at `now`: brokers that come back with it have time to catch up.
    pub(crate) fn restart(&mut self, now: Duration) {
        self.balance_at = now.saturating_add(self.balance_interval.unwrap_or(Duration::MAX));
        self.trash_at = now.saturating_add(TRASH_CHECK_INTERVAL);
    }

    /// `None`: leaderships stay where they are. Another interval than before begins at `now`.
    pub(crate) fn balance_every(&mut self, interval: Option<Duration>, now: Duration) {
        if interval != self.balance_interval {
            self.balance_interval = interval;
            self.balance_at = now.saturating_add(interval.unwrap_or(Duration::MAX));
        }
    }

    /// What is due. A request that finds nothing to do changes nothing.
    pub(crate) fn due(&mut self, now: Duration) -> Vec<Request> {
        let mut due = Vec::new();
        if let Some(interval) = self.balance_interval.filter(|_| now >= self.balance_at) {
            self.balance_at = now.saturating_add(interval);
            due.push(Request::BalanceLeaders(BalanceLeaders));
        }
        if now >= self.trash_at {
            self.trash_at = now.saturating_add(TRASH_CHECK_INTERVAL);
            due.push(Request::EmptyTrash(EmptyTrash));
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duties_come_round_from_the_start_of_a_leadership() {
        let count = |duties: &mut Duties, now| {
            let due = duties.due(Duration::from_secs(now));
            let balances = due.iter().filter(|request| matches!(request, Request::BalanceLeaders(_))).count();
            (balances, due.iter().filter(|request| matches!(request, Request::EmptyTrash(_))).count())
        };
        let mut duties = Duties::new(&Config::default());
        duties.restart(Duration::from_secs(1000));
        assert_eq!(count(&mut duties, 1000), (0, 0));
        assert_eq!(count(&mut duties, 1001), (0, 1));
        assert_eq!(count(&mut duties, 1001), (0, 0));
        assert_eq!(count(&mut duties, 1300), (1, 1));
        assert_eq!(count(&mut duties, 1599), (0, 1));
        assert_eq!(count(&mut duties, 1600), (1, 1));
        let mut duties = Duties::new(&Config { auto_leader_rebalance: false, ..Config::default() });
        assert_eq!(count(&mut duties, 1_000_000), (0, 1));
    }
}
