//! Share sessions, each of which belongs to the principal that opened it and counts against its shares.

use std::collections::{BTreeMap, BTreeSet};

use semel_metadata::config::{Effective, broker::GROUP_SHARE_MAX_SHARE_SESSIONS};
use semel_model::TopicPartition;
use semel_partition::share::{Member, SessionError, Sessions, Ticket};
use semel_runtime::budget::{Budget, Permit, Principal, memory};

/// The memory of a partition in a session.
const PARTITION_BYTES: usize = 80;

pub(super) struct OwnedSessions {
    /// Without limits of its own.
    sessions: Sessions,
    slots: Budget,
    partitions: Budget,
    permits: BTreeMap<Member, SessionPermits>,
}

struct SessionPermits {
    slot: Permit,
    partitions: Permit,
}

impl OwnedSessions {
    /// Whoever sets the number of sessions also gets room for their partitions, whatever the memory.
    pub(super) fn new(settings: &Effective) -> Self {
        let most = settings.size(GROUP_SHARE_MAX_SHARE_SESSIONS);
        let mut partitions = Sessions::partitions_max(most);
        if !settings.is_given(GROUP_SHARE_MAX_SHARE_SESSIONS) {
            partitions = memory::SHARE_SESSION_PARTITIONS.entries(PARTITION_BYTES, partitions);
        }
        Self {
            sessions: Sessions::new(usize::MAX),
            slots: Budget::new("share_sessions", most),
            partitions: Budget::new("share_session_partitions", partitions),
            permits: BTreeMap::new(),
        }
    }

    /// As [`Sessions::enter`]. A member id is a claim: another principal's session is not found. As in Kafka,
    /// whoever may read the group can open a new one in its place.
    pub(super) fn enter(
        &mut self,
        principal: &Principal,
        member: &Member,
        connection: u64,
        epoch: i32,
        fetch: Option<(&[TopicPartition], &[TopicPartition])>,
    ) -> Result<Ticket, SessionError> {
        let take = |budget: &Budget, amount| {
            budget.of(principal.clone()).try_acquire(amount).ok_or(SessionError::ShareSessionLimitReached)
        };
        let slot = match self.permits.get(member) {
            Some(known) if known.slot.share().principal() == principal => None,
            _ if epoch == Sessions::OPEN && fetch.is_some() => Some(take(&self.slots, 1)?),
            Some(_) => return Err(SessionError::ShareSessionNotFound),
            None => None,
        };
        if let Some((named, _)) = fetch.filter(|(named, _)| epoch != Sessions::CLOSE && !named.is_empty()) {
            // There must be room for all; those that turn out to be new are charged below.
            take(&self.partitions, named.len())?;
        }
        let ticket = self.sessions.enter(member, connection, epoch, fetch)?;
        if let Some(slot) = slot {
            let partitions = self.partitions.of(principal.clone()).charge(0);
            self.permits.insert(member.clone(), SessionPermits { slot, partitions });
        }
        match self.sessions.size_of(member).zip(self.permits.get_mut(member)) {
            Some((size, permits)) => permits.partitions.resize(size),
            None => drop(self.permits.remove(member)),
        }
        Ok(ticket)
    }

    pub(super) fn lasts(&self, member: &Member, ticket: &Ticket) -> bool {
        self.sessions.lasts(member, ticket)
    }

    /// As [`Sessions::report`].
    pub(super) fn report(
        &mut self,
        member: &Member,
        ticket: &Ticket,
        failed: BTreeSet<TopicPartition>,
    ) -> BTreeSet<TopicPartition> {
        self.sessions.report(member, ticket, failed)
    }

    /// As [`Sessions::disconnected`].
    pub(super) fn disconnected(&mut self, connection: u64) -> Vec<Member> {
        let ended = self.sessions.disconnected(connection);
        ended.iter().for_each(|member| drop(self.permits.remove(member)));
        ended
    }
}
