//! Who has been heard of lately, among brokers or coordinators. Soft: a new leader begins with a full session for
//! everyone.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use crate::config::Config;

/// The sessions of one kind of node at the leader. Times are of the leader's monotonic clock.
///
/// `Life` tells apart the lives of a node that keeps its id; `()` where each life has an id of its own.
#[derive(Clone, Debug)]
pub(crate) struct Sessions<Id, Life> {
    timeout: Duration,
    /// For one whose stream has broken.
    grace: Duration,
    /// For one whose stream was never seen here.
    reconnect_grace: Duration,
    sessions: BTreeMap<Id, Session<Life>>,
}

/// A node that must give signs of life.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Member<Id, Life> {
    /// Who.
    pub(crate) id: Id,
    /// In which life.
    pub(crate) life: Life,
    /// It said it would stop: it has nothing to come back for.
    pub(crate) is_stopping: bool,
}

#[derive(Clone, Copy, Debug)]
struct Session<Life> {
    life: Life,
    last_heard: Duration,
    /// Whether `last_heard` is the time of a heartbeat, and not the start of a session that was granted.
    has_heartbeat: bool,
    /// Streams that are open: two for a moment when a node reconnects.
    streams: u32,
    /// When the last of them broke.
    disconnected: Option<Duration>,
}

impl<Id: Ord + Copy, Life: Ord + Copy> Sessions<Id, Life> {
    /// Nobody is known. `reconnect_grace` is how long a new leader waits for a first stream.
    pub(crate) fn new(config: &Config, reconnect_grace: Duration) -> Self {
        Self {
            timeout: config.session_timeout,
            grace: config.disconnect_grace,
            reconnect_grace,
            sessions: BTreeMap::new(),
        }
    }

    pub(crate) const fn set_timeout(&mut self, timeout: Duration) {
        self.timeout = timeout;
    }

    /// Forgets everything but the streams that are open: what the sessions are worth of one that does not lead.
    pub(crate) fn restart(&mut self, now: Duration) {
        self.sessions.retain(|_, session| session.streams > 0);
        for session in self.sessions.values_mut() {
            session.last_heard = now;
            session.has_heartbeat = false;
            session.disconnected = None;
        }
    }

    /// A node gave a sign of life.
    pub(crate) fn heard(&mut self, id: Id, life: Life, now: Duration) {
        let session = self.entry(id, life, now);
        if session.life == life {
            session.last_heard = session.last_heard.max(now);
            session.has_heartbeat = true;
        }
    }

    /// A stream of a node was opened.
    pub(crate) fn opened(&mut self, id: Id, life: Life, now: Duration) {
        let session = self.entry(id, life, now);
        if session.life == life {
            session.streams = session.streams.saturating_add(1);
            session.disconnected = None;
        }
    }

    /// A stream of a node broke. Streams of an earlier life do not count.
    pub(crate) fn closed(&mut self, id: Id, life: Life, now: Duration) {
        if let Some(session) = self.sessions.get_mut(&id)
            && session.life == life
        {
            session.streams = session.streams.saturating_sub(1);
            if session.streams == 0 {
                session.disconnected = Some(now);
                session.has_heartbeat = false;
            }
        }
    }

    /// Whether a node had a stream in this life and has none now.
    pub(crate) fn is_gone(&self, id: Id, life: Life) -> bool {
        self.sessions.get(&id).is_some_and(|session| session.life == life && session.disconnected.is_some())
    }

    /// Whether a node has sent a heartbeat within half a session, and its stream has not broken since.
    pub(crate) fn is_heard(&self, id: Id, life: Life, now: Duration) -> bool {
        self.sessions.get(&id).is_some_and(|session| {
            session.life == life
                && session.has_heartbeat
                && now.saturating_sub(session.last_heard) < self.timeout / 2
        })
    }

    /// Whether a node has a stream now.
    pub(crate) fn is_connected(&self, id: Id) -> bool {
        self.sessions.get(&id).is_some_and(|session| session.streams > 0)
    }

    /// Those of `members` whose sessions have ended. A member that was never heard of gets a session from here on;
    /// what is known of others is forgotten.
    pub(crate) fn due(
        &mut self,
        members: impl IntoIterator<Item = Member<Id, Life>>,
        now: Duration,
    ) -> Vec<(Id, Life)> {
        let (mut due, mut known) = (Vec::new(), BTreeSet::new());
        for member in members {
            known.insert(member.id);
            let session = *self.entry(member.id, member.life, now);
            let is_unseen = session.streams == 0 && session.disconnected.is_none();
            let patience = if is_unseen { self.reconnect_grace.min(self.timeout) } else { self.timeout };
            let is_silent = now.saturating_sub(session.last_heard) >= patience;
            let grace = if member.is_stopping { Duration::ZERO } else { self.grace };
            let is_gone = session.disconnected.is_some_and(|at| now.saturating_sub(at) >= grace);
            if is_silent || is_gone {
                due.push((member.id, member.life));
            }
        }
        self.sessions.retain(|id, session| session.streams > 0 || known.contains(id));
        due
    }

    fn entry(&mut self, id: Id, life: Life, now: Duration) -> &mut Session<Life> {
        let fresh = Session { life, last_heard: now, has_heartbeat: false, streams: 0, disconnected: None };
        let session = self.sessions.entry(id).or_insert(fresh);
        if session.life < life {
            *session = fresh;
        }
        session
    }
}

#[cfg(test)]
mod tests {
    use semel_model::{BrokerEpoch, BrokerId};

    use super::*;

    const ONE: BrokerId = BrokerId(1);
    const LIFE: BrokerEpoch = BrokerEpoch(7);

    fn at(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn sessions() -> Sessions<BrokerId, BrokerEpoch> {
        Sessions::new(&Config::default(), Config::default().session_timeout)
    }

    fn is_due(sessions: &mut Sessions<BrokerId, BrokerEpoch>, is_stopping: bool, now: u64) -> bool {
        sessions.due([Member { id: ONE, life: LIFE, is_stopping }], at(now)) == [(ONE, LIFE)]
    }

    #[test]
    fn silence_ends_a_session() {
        let mut sessions = sessions();
        assert!(!is_due(&mut sessions, false, 100));
        assert!(!is_due(&mut sessions, false, 9_099));
        sessions.heard(ONE, LIFE, at(9_099));
        assert!(!is_due(&mut sessions, false, 18_098));
        sessions.heard(ONE, BrokerEpoch(6), at(18_098));
        assert!(is_due(&mut sessions, false, 18_099));
    }

    #[test]
    fn a_broken_stream_ends_it_after_a_grace() {
        let mut sessions = sessions();
        sessions.opened(ONE, LIFE, at(0));
        sessions.opened(ONE, LIFE, at(10));
        sessions.closed(ONE, LIFE, at(20));
        assert!(!sessions.is_gone(ONE, LIFE));
        assert!(!is_due(&mut sessions, false, 1_000));
        sessions.closed(ONE, LIFE, at(1_000));
        assert!(sessions.is_gone(ONE, LIFE) && !sessions.is_gone(ONE, BrokerEpoch(8)));
        assert!(!is_due(&mut sessions, false, 1_499));
        assert!(is_due(&mut sessions, false, 1_500));
        sessions.opened(ONE, LIFE, at(1_501));
        assert!(!is_due(&mut sessions, false, 1_502));
    }

    #[test]
    fn one_that_stops_is_due_at_once() {
        let mut sessions = sessions();
        sessions.opened(ONE, LIFE, at(0));
        sessions.closed(ONE, LIFE, at(5));
        assert!(is_due(&mut sessions, true, 5));
    }

    #[test]
    fn a_new_leader_gives_everyone_a_session() {
        let mut sessions = sessions();
        sessions.opened(ONE, LIFE, at(0));
        sessions.closed(ONE, LIFE, at(5));
        sessions.restart(at(20_000));
        assert!(!is_due(&mut sessions, false, 28_999));
        assert!(is_due(&mut sessions, false, 37_999));
    }

    #[test]
    fn one_that_does_not_reconnect_may_have_less_time() {
        let mut sessions = Sessions { reconnect_grace: at(2_000), ..sessions() };
        assert!(!is_due(&mut sessions, false, 0) && !is_due(&mut sessions, false, 1_999));
        assert!(is_due(&mut sessions, false, 2_000));
        sessions.opened(ONE, LIFE, at(2_000));
        assert!(!is_due(&mut sessions, false, 8_999));
        assert!(is_due(&mut sessions, false, 9_000));
    }

    #[test]
    fn who_is_no_member_is_forgotten_with_its_last_stream() {
        let mut sessions = sessions();
        sessions.opened(ONE, LIFE, at(0));
        assert_eq!((sessions.due([], at(1)), sessions.sessions.len()), (Vec::new(), 1));
        sessions.closed(ONE, LIFE, at(2));
        assert_eq!((sessions.due([], at(3)), sessions.sessions.len()), (Vec::new(), 0));
    }
}
