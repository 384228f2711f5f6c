//! Which partitions each member reads at this broker: its requests say only what has changed.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use semel_model::TopicPartition;

/// Partitions of all sessions together. More are refused: they need not exist.
const PARTITIONS_MAX: usize = 1_000_000;
/// Or so many for each session that is allowed, if that is more.
const PARTITIONS_PER_SESSION: usize = 500;

/// Whose session.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Member {
    /// Its group's id.
    pub group: Arc<str>,
    /// Its own.
    pub id: Arc<str>,
}

/// Why a request is of no session. Variants are named as Kafka names its errors.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SessionError {
    /// The member is to open one.
    #[error("the member has no share session on this broker")]
    ShareSessionNotFound,
    /// Likewise.
    #[error("the share session's epoch is not the next one")]
    InvalidShareSessionEpoch,
    /// `group.share.max.share.sessions`.
    #[error("the limit of share sessions, or of partitions in them, is reached")]
    ShareSessionLimitReached,
}

/// A request that has its place in a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ticket {
    /// All of the session, beginning with another each time so that none is always last.
    pub partitions: Vec<TopicPartition>,
    /// Those that were not in it before.
    pub added: Vec<TopicPartition>,
    life: u64,
}

#[derive(Debug)]
struct Session {
    life: u64,
    connection: u64,
    /// Of the next request.
    epoch: i32,
    /// Counts the fetches.
    turn: usize,
    partitions: BTreeSet<TopicPartition>,
    /// The partitions that were added after the session was opened, or had an error, and have not been in a response since.
    unreported: BTreeSet<TopicPartition>,
}

/// The share sessions of one broker. Each ends when its member says so, or with the connection that opened it.
#[derive(Debug)]
pub struct Sessions {
    most: usize,
    lives: u64,
    /// Of all sessions.
    partitions: usize,
    by_member: BTreeMap<Member, Session>,
}

impl Sessions {
    /// The epoch of a request that opens a session.
    pub const OPEN: i32 = 0;
    /// The epoch of a request that closes one.
    pub const CLOSE: i32 = -1;

    /// For up to `most` sessions.
    #[must_use]
    pub const fn new(most: usize) -> Self {
        Self { most, lives: 0, partitions: 0, by_member: BTreeMap::new() }
    }

    /// Takes a request of that epoch into its session; `fetch` has the partitions that it names and those that it forgets, unless it
    /// only acknowledges. One that opens a session ends the member's earlier one, and the member keeps its records. The ticket has no
    /// partitions after one that closes it, or is no fetch.
    ///
    /// Errors: [`SessionError`]; nothing has changed then.
    pub fn enter(
        &mut self,
        member: &Member,
        connection: u64,
        epoch: i32,
        fetch: Option<(&[TopicPartition], &[TopicPartition])>,
    ) -> Result<Ticket, SessionError> {
        let (named, forgotten) = fetch.unwrap_or_default();
        let is_new = epoch == Self::OPEN && !self.by_member.contains_key(member);
        if epoch == Self::OPEN && fetch.is_none() {
            return Err(SessionError::InvalidShareSessionEpoch);
        }
        if epoch != Self::CLOSE && self.partitions + named.len() > Self::partitions_max(self.most)
            || is_new && self.by_member.len() >= self.most
        {
            return Err(SessionError::ShareSessionLimitReached);
        }
        if epoch == Self::OPEN {
            self.end(member);
            self.lives += 1;
            let session = Session {
                life: self.lives,
                connection,
                epoch,
                turn: 0,
                partitions: BTreeSet::new(),
                unreported: BTreeSet::new(),
            };
            self.by_member.insert(member.clone(), session);
        }
        let session = self.by_member.get_mut(member).ok_or(SessionError::ShareSessionNotFound)?;
        let mut ticket = Ticket { partitions: Vec::new(), added: Vec::new(), life: session.life };
        if epoch == Self::CLOSE {
            self.end(member);
            return Ok(ticket);
        }
        if epoch != session.epoch {
            return Err(SessionError::InvalidShareSessionEpoch);
        }
        session.epoch = epoch.checked_add(1).unwrap_or(1);
        if fetch.is_some() {
            self.partitions -= session.partitions.len();
            ticket.added.extend(named.iter().filter(|of| session.partitions.insert(**of)));
            forgotten.iter().for_each(|of| _ = session.partitions.remove(of));
            self.partitions += session.partitions.len();
            ticket.added.retain(|of| session.partitions.contains(of));
            session.unreported.retain(|of| session.partitions.contains(of));
            session.unreported.extend(ticket.added.iter().filter(|_| epoch != Self::OPEN));
            ticket.partitions.extend(&session.partitions);
            ticket.partitions.rotate_left(session.turn.checked_rem(session.partitions.len()).unwrap_or(0));
            session.turn = session.turn.wrapping_add(1);
        }
        Ok(ticket)
    }

    /// Whether the ticket's session still lasts: a request that waits takes no records for one that has ended.
    #[must_use]
    pub fn lasts(&self, member: &Member, ticket: &Ticket) -> bool {
        self.by_member.get(member).is_some_and(|session| session.life == ticket.life)
    }

    /// Returns the partitions that this response must list even without records. The next response must list those that `failed`.
    pub fn report(
        &mut self,
        member: &Member,
        ticket: &Ticket,
        failed: BTreeSet<TopicPartition>,
    ) -> BTreeSet<TopicPartition> {
        let session = self.by_member.get_mut(member).filter(|session| session.life == ticket.life);
        session.map(|session| std::mem::replace(&mut session.unreported, failed)).unwrap_or_default()
    }

    /// The number of partitions in a member's session, if it has one.
    #[must_use]
    pub fn size_of(&self, member: &Member) -> Option<usize> {
        self.by_member.get(member).map(|session| session.partitions.len())
    }

    /// The partitions that `most` sessions may have together.
    #[must_use]
    pub fn partitions_max(most: usize) -> usize {
        PARTITIONS_MAX.max(most.saturating_mul(PARTITIONS_PER_SESSION))
    }

    /// Ends the sessions that a connection has opened; whose they were.
    pub fn disconnected(&mut self, connection: u64) -> Vec<Member> {
        let ended = self.by_member.iter().filter(|(_, session)| session.connection == connection);
        let ended: Vec<_> = ended.map(|(member, _)| member.clone()).collect();
        ended.iter().for_each(|member| self.end(member));
        ended
    }

    fn end(&mut self, member: &Member) {
        self.partitions -= self.by_member.remove(member).map_or(0, |session| session.partitions.len());
    }
}

#[cfg(test)]
mod tests {
    use semel_model::{PartitionIndex, TopicId};

    use super::{SessionError::*, *};

    fn of(partitions: &[i32]) -> Vec<TopicPartition> {
        let topic = TopicId::from_bytes([1; 16]);
        partitions.iter().map(|index| TopicPartition { topic, partition: PartitionIndex(*index) }).collect()
    }

    fn member(id: &str) -> Member {
        Member { group: "g".into(), id: id.into() }
    }

    #[test]
    fn requests_follow_each_other_and_say_what_has_changed() {
        let mut sessions = Sessions::new(1);
        for (who, epoch, named, forgotten, expected) in [
            ("a", 1, &[][..], &[][..], Err(ShareSessionNotFound)),
            ("a", 0, &[0, 1], &[], Ok((&[0, 1][..], &[0, 1][..]))),
            ("b", 0, &[0], &[], Err(ShareSessionLimitReached)),
            ("a", 1, &[1, 2], &[], Ok((&[1, 2, 0], &[2]))),
            ("a", 1, &[], &[], Err(InvalidShareSessionEpoch)),
            ("a", 2, &[3], &[0, 3], Ok((&[1, 2], &[]))),
            ("a", 0, &[1], &[], Ok((&[1], &[1]))),
            ("a", -1, &[1], &[], Ok((&[], &[]))),
            ("a", -1, &[], &[], Err(ShareSessionNotFound)),
            ("b", 0, &[0], &[], Ok((&[0], &[0]))),
        ] {
            let ticket = sessions.enter(&member(who), 1, epoch, Some((&of(named), &of(forgotten))));
            let expected = expected.map(|(all, added)| (of(all), of(added)));
            assert_eq!(ticket.map(|ticket| (ticket.partitions, ticket.added)), expected, "{who} {epoch}");
        }
    }

    #[test]
    fn each_partition_comes_first_in_turn_whatever_is_acknowledged_between() {
        let (mut sessions, a) = (Sessions::new(1), member("a"));
        assert_eq!(sessions.enter(&a, 1, 0, None), Err(InvalidShareSessionEpoch));
        for (epoch, first) in [(0, 0), (2, 1), (4, 0)] {
            let ticket = sessions.enter(&a, 1, epoch, Some((&of(&[0, 1]), &[]))).unwrap();
            assert_eq!(ticket.partitions[0].partition.0, first);
            assert_eq!(sessions.enter(&a, 1, epoch + 1, None).unwrap().partitions, []);
        }
        sessions.disconnected(1);
        assert_eq!(sessions.partitions, 0);
    }

    #[test]
    fn a_session_ends_with_its_own_connection() {
        let (mut sessions, a) = (Sessions::new(5), member("a"));
        let first = sessions.enter(&a, 1, 0, Some((&[], &[]))).unwrap();
        let second = sessions.enter(&a, 2, 0, Some((&[], &[]))).unwrap();
        assert_eq!(sessions.disconnected(1), []);
        assert!(!sessions.lasts(&a, &first) && sessions.lasts(&a, &second));
        assert_eq!(sessions.disconnected(2), std::slice::from_ref(&a));
        assert!(!sessions.lasts(&a, &second));
    }
}
