//! Roles, the in-sync replicas and the high watermark.
//!
//! The high watermark is the smallest end among the in-sync replicas of what counts as kept: flushed ends under
//! [`Durability::Fsync`], log ends otherwise. It moves only while enough replicas are in
//! sync, so that a consumer never sees a record with fewer copies (KIP-966).

use std::collections::{BTreeMap, BTreeSet};

use semel_model::{
    BrokerEpoch, BrokerId, LeaderEpoch, Millis, Offset, PartitionEpoch, Regression, Timestamp,
};

use crate::{Durability, Error, Replica, replica::Role};

/// What the controller decided for a leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaderState {
    /// The leadership.
    pub leader_epoch: LeaderEpoch,
    /// Counts the partition's changes.
    pub partition_epoch: PartitionEpoch,
    /// The in-sync replicas, the leader among them.
    pub isr: BTreeSet<BrokerId>,
    /// The assigned replicas, the leader among them.
    pub replicas: BTreeSet<BrokerId>,
}

/// What the controller decided for a follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowerState {
    /// The leadership.
    pub leader_epoch: LeaderEpoch,
    /// Counts the partition's changes.
    pub partition_epoch: PartitionEpoch,
    /// Who leads; [`BrokerId::NONE`] if nobody does for now.
    pub leader: BrokerId,
}

/// Where a follower is, as it says when it fetches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowerPosition {
    /// In which life the follower says so: one that has restarted since is not the one that was in sync (KIP-903).
    pub broker_epoch: BrokerEpoch,
    /// The leadership that it follows.
    pub leader_epoch: LeaderEpoch,
    /// Exclusive: the offset it fetches from.
    pub log_end_offset: Offset,
    /// Exclusive: up to where its log is on stable storage.
    pub flushed_end: Offset,
}

/// A change of the in-sync replicas that a leader asks the controller for: compare-and-set on the partition epoch
/// (KIP-497).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IsrChange {
    /// The leadership under which it is asked.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch that the change builds on.
    pub partition_epoch: PartitionEpoch,
    /// The in-sync replicas to be, the leader among them, with the life in which each was heard of;
    /// [`BrokerEpoch::NONE`] for the leader itself and for one that it has not heard of since it leads.
    pub isr: BTreeMap<BrokerId, BrokerEpoch>,
}

/// What only a leader knows.
#[derive(Clone, Debug)]
pub(crate) struct Leadership {
    isr: BTreeSet<BrokerId>,
    replicas: BTreeSet<BrokerId>,
    /// How many of them a reassignment is adding.
    adding: usize,
    /// Asked of the controller and not answered. Until then whoever is in either set counts as in sync.
    asked: Option<BTreeSet<BrokerId>>,
    /// The log's end when this leadership began.
    epoch_start_offset: Offset,
    followers: BTreeMap<BrokerId, Follower>,
}

impl Leadership {
    /// Whether the high watermark does not pass this follower.
    fn waits_for(&self, follower: BrokerId) -> bool {
        let counts = |set: &BTreeSet<BrokerId>| set.contains(&follower);
        counts(&self.isr) || self.asked.as_ref().is_some_and(counts)
    }
}

#[derive(Clone, Copy, Debug)]
struct Follower {
    broker_epoch: BrokerEpoch,
    log_end_offset: Offset,
    flushed_end: Offset,
    /// When it last had all that the leader had.
    caught_up_at: Timestamp,
    /// When it last fetched, and the leader's end then: a follower that is always one fetch behind keeps up.
    fetched_at: Timestamp,
    leader_end_at_fetch: Offset,
}

impl Follower {
    /// Of which nothing is heard yet; one in the ISR has the time of a lag to show itself.
    const fn silent(now: Timestamp) -> Self {
        Self {
            broker_epoch: BrokerEpoch::NONE,
            log_end_offset: Offset(-1),
            flushed_end: Offset(-1),
            caught_up_at: now,
            fetched_at: Timestamp::NONE,
            leader_end_at_fetch: Offset(-1),
        }
    }

    fn kept_end(&self, durability: Durability) -> Offset {
        match durability {
            Durability::Fsync => self.flushed_end,
            Durability::Interval | Durability::Os => self.log_end_offset,
        }
    }
}

impl Leadership {
    pub(crate) const fn in_sync(&self) -> &BTreeSet<BrokerId> {
        &self.isr
    }

    pub(crate) const fn epoch_start_offset(&self) -> Offset {
        self.epoch_start_offset
    }
}

impl Replica {
    /// Whether `offset` lies beyond this log, but would be in that of a successor of whom this leader has not heard yet.
    ///
    /// A reader that is told `OFFSET_OUT_OF_RANGE` gives up its position, and reads all again or skips what it has not read. So
    /// that is said of such an offset only after the controllers have confirmed the leadership.
    #[must_use]
    pub fn may_lie_with_a_successor(&self, offset: Offset) -> bool {
        offset > self.log_end_offset()
            && self.check_leader(None).is_ok_and(|leadership| leadership.replicas.len() > 1)
    }

    /// Leads from now on, or goes on leading with other in-sync or assigned replicas; `Some` if the high
    /// watermark moved with that.
    ///
    /// A change that is already obeyed is passed over.
    /// Errors: [`Error::FencedLeaderEpoch`], [`Error::StalePartitionEpoch`], [`Error::KafkaStorageError`];
    /// [`Error::NotLeaderOrFollower`] once it has [retired](Self::retire).
    pub fn become_leader(&mut self, state: LeaderState, now: Timestamp) -> Result<Option<Offset>, Error> {
        self.lead(state, 0, now)
    }

    /// As [`become_leader`](Self::become_leader), while a reassignment is `adding` so many of the replicas.
    pub(crate) fn lead(
        &mut self,
        state: LeaderState,
        adding: usize,
        now: Timestamp,
    ) -> Result<Option<Offset>, Error> {
        self.check_newer(state.leader_epoch, state.partition_epoch)?;
        if state.partition_epoch == self.partition_epoch && state.leader_epoch == self.leader_epoch {
            return Ok(None);
        }
        let now = self.time(now);
        let same_leadership = state.leader_epoch == self.leader_epoch;
        let (epoch_start_offset, mut followers) = match &mut self.role {
            Role::Leader(leadership) if same_leadership => {
                (leadership.epoch_start_offset, std::mem::take(&mut leadership.followers))
            }
            Role::Unassigned | Role::Follower { .. } | Role::Leader(_) | Role::Offline | Role::Retired => {
                (self.log_end_offset, BTreeMap::new())
            }
        };
        followers.retain(|broker, _| state.replicas.contains(broker));
        for &broker in state.replicas.iter().filter(|&&broker| broker != self.broker) {
            followers.entry(broker).or_insert_with(|| Follower::silent(now));
        }
        self.leader_epoch = state.leader_epoch;
        self.partition_epoch = state.partition_epoch;
        self.role = Role::Leader(Leadership {
            isr: state.isr,
            replicas: state.replicas,
            adding,
            asked: None,
            epoch_start_offset,
            followers,
        });
        Ok(self.advance_high_watermark())
    }

    /// Follows from now on. A change that is already obeyed is passed over.
    ///
    /// Errors: [`Error::FencedLeaderEpoch`], [`Error::StalePartitionEpoch`], [`Error::KafkaStorageError`];
    /// [`Error::NotLeaderOrFollower`] once it has [retired](Self::retire).
    pub fn become_follower(&mut self, state: FollowerState) -> Result<(), Error> {
        self.check_newer(state.leader_epoch, state.partition_epoch)?;
        self.leader_epoch = state.leader_epoch;
        self.partition_epoch = state.partition_epoch;
        self.role = Role::Follower { leader: state.leader, replicated_end: Offset::ZERO };
        Ok(())
    }

    /// The log's directory has failed: nothing is taken or served until the replica is recovered anew.
    pub fn go_offline(&mut self) {
        self.role = Role::Offline;
    }

    /// The partition was deleted or moved, or the broker stops. Whoever still asks here is sent elsewhere
    /// ([`Error::NotLeaderOrFollower`]): nothing is wrong with the disk, and some clients give up on hearing that.
    pub fn retire(&mut self) {
        self.role = Role::Retired;
    }

    fn check_newer(&self, leader_epoch: LeaderEpoch, partition_epoch: PartitionEpoch) -> Result<(), Error> {
        if matches!(self.role, Role::Retired) {
            return Err(Error::NotLeaderOrFollower);
        }
        if matches!(self.role, Role::Offline) {
            return Err(Error::KafkaStorageError);
        }
        if leader_epoch < self.leader_epoch {
            return Err(Error::FencedLeaderEpoch { given: leader_epoch, current: self.leader_epoch });
        }
        if partition_epoch < self.partition_epoch {
            return Err(Error::StalePartitionEpoch { given: partition_epoch, current: self.partition_epoch });
        }
        Ok(())
    }

    /// Takes note of where a follower is; `Some` if the high watermark moved with it.
    ///
    /// Errors: those of a leader's epoch check, [`Error::NotAReplica`], [`Error::StaleBrokerEpoch`],
    /// [`Error::OffsetOutOfRange`] if it is beyond this log.
    pub fn follower_fetched(
        &mut self,
        broker: BrokerId,
        position: FollowerPosition,
        now: Timestamp,
    ) -> Result<Option<Offset>, Error> {
        self.check_leader(Some(position.leader_epoch))?;
        let now = self.time(now);
        let (leader_end, durability) = (self.log_end_offset, self.config.durability);
        if position.log_end_offset > leader_end {
            return Err(Error::OffsetOutOfRange {
                offset: position.log_end_offset,
                log_start_offset: self.log_start_offset,
                log_end_offset: leader_end,
            });
        }
        let Role::Leader(leadership) = &mut self.role else { return Err(Error::NotLeaderOrFollower) };
        let Some(follower) = leadership.followers.get_mut(&broker) else {
            return Err(Error::NotAReplica { broker });
        };
        if position.broker_epoch < follower.broker_epoch {
            let (given, current) = (position.broker_epoch, follower.broker_epoch);
            return Err(Error::StaleBrokerEpoch { broker, given, current });
        }
        follower.broker_epoch = position.broker_epoch;
        follower.log_end_offset = position.log_end_offset;
        follower.flushed_end = position.flushed_end.min(position.log_end_offset);
        // By what counts as kept: a follower whose disk hangs holds the high watermark back like one that is gone.
        let kept_end = follower.kept_end(durability);
        if kept_end >= leader_end {
            follower.caught_up_at = follower.caught_up_at.max(now);
        } else if follower.fetched_at != Timestamp::NONE && kept_end >= follower.leader_end_at_fetch {
            follower.caught_up_at = follower.caught_up_at.max(follower.fetched_at);
        }
        follower.fetched_at = now;
        follower.leader_end_at_fetch = leader_end;
        Ok(self.advance_high_watermark())
    }

    /// The high watermark as a follower hears it from its leader; `Some` if its own moved, never back.
    pub fn leader_high_watermark(&mut self, high_watermark: Offset) -> Option<Offset> {
        match self.role {
            Role::Follower { .. } => self.raise_high_watermark(high_watermark.min(self.log_end_offset)),
            Role::Unassigned | Role::Leader(_) | Role::Offline | Role::Retired => None,
        }
    }

    /// The offset (exclusive) below which every assigned replica, in sync or not, is known to have the log on stable storage.
    /// Compaction keeps tombstones and markers from there on: a replica that missed one would keep what it deleted or aborted.
    ///
    /// It goes back when a replica is added, and is 0 until all have been heard under this leader.
    #[must_use]
    pub fn replicated_end(&self) -> Offset {
        match &self.role {
            _ if Regression::TombstoneMissed.is_planted() => self.high_watermark,
            Role::Leader(leadership) => {
                let ends = leadership.followers.values().map(|follower| follower.flushed_end);
                ends.fold(self.high_watermark, Offset::min).max(Offset::ZERO)
            }
            Role::Follower { replicated_end, .. } => *replicated_end,
            Role::Unassigned | Role::Offline | Role::Retired => Offset::ZERO,
        }
    }

    /// A follower hears its leader's [`replicated_end`](Self::replicated_end).
    pub fn leader_replicated_end(&mut self, told: Offset) {
        if let Role::Follower { replicated_end, .. } = &mut self.role {
            *replicated_end = told;
        }
    }

    /// A leader's log grows from here: until now whoever has all of it has kept up, however long ago it last said so.
    pub(crate) fn followers_kept_up(&mut self, now: Timestamp) {
        let (leader_end, durability) = (self.log_end_offset, self.config.durability);
        if let Role::Leader(leadership) = &mut self.role {
            for follower in leadership.followers.values_mut() {
                if follower.kept_end(durability) >= leader_end {
                    follower.caught_up_at = follower.caught_up_at.max(now);
                }
            }
        }
    }

    /// Which in-sync replicas a leader wants: without those that fell behind for longer than `lag_max`
    /// (`replica.lag.time.max.ms`), with those that have reached the high watermark and this leadership.
    ///
    /// `may_join` says whether the controller would take a broker in the life in which it was last heard of (KIP-841,
    /// KIP-903): a change that names one it refuses is refused whole, and with it what concerns the others.
    /// `None` if they are what they are, if an earlier change is not answered yet, or on a replica that does not
    /// lead. Changes nothing: [`isr_asked`](Self::isr_asked) follows when it is sent.
    #[must_use]
    pub fn isr_change(
        &self,
        now: Timestamp,
        lag_max: Millis,
        may_join: &dyn Fn(BrokerId, BrokerEpoch) -> bool,
    ) -> Option<IsrChange> {
        let Role::Leader(leadership) = &self.role else { return None };
        if leadership.asked.is_some() {
            return None;
        }
        let (now, mut isr) = (self.time(now), leadership.isr.clone());
        for (&broker, follower) in &leadership.followers {
            // By what counts as kept: a follower whose disk hangs has every byte and holds the high watermark back.
            let kept_end = follower.kept_end(self.config.durability);
            let keeps_up = kept_end == self.log_end_offset || now.since(follower.caught_up_at) <= lag_max;
            let arrived = kept_end >= self.high_watermark && kept_end >= leadership.epoch_start_offset;
            if leadership.isr.contains(&broker) && !keeps_up {
                isr.remove(&broker);
            } else if !leadership.isr.contains(&broker)
                && arrived
                && keeps_up
                && may_join(broker, follower.broker_epoch)
            {
                isr.insert(broker);
            }
        }
        if isr == leadership.isr {
            return None;
        }
        let life =
            |id: &BrokerId| leadership.followers.get(id).map_or(BrokerEpoch::NONE, |one| one.broker_epoch);
        Some(IsrChange {
            leader_epoch: self.leader_epoch,
            partition_epoch: self.partition_epoch,
            isr: isr.into_iter().map(|id| (id, life(&id))).collect(),
        })
    }

    /// The change was sent to the controller: until it is answered, who may be in sync by either is waited for.
    pub fn isr_asked(&mut self, change: &IsrChange) {
        if let Role::Leader(leadership) = &mut self.role
            && change.leader_epoch == self.leader_epoch
            && change.partition_epoch == self.partition_epoch
        {
            leadership.asked = Some(change.isr.keys().copied().collect());
        }
    }

    /// The controller has refused the change, which never becomes true; `Some` if the high watermark moved with it.
    ///
    /// Not to be called if its fate is unknown. (A change that was made arrives by
    /// [`become_leader`](Self::become_leader), after which this does nothing.)
    pub fn isr_refused(&mut self, change: &IsrChange) -> Option<Offset> {
        if let Role::Leader(leadership) = &mut self.role
            && change.leader_epoch == self.leader_epoch
            && change.partition_epoch == self.partition_epoch
        {
            leadership.asked = None;
        }
        self.advance_high_watermark()
    }

    /// Refuses an acks=all append while the ISR is smaller than `min.insync.replicas`.
    ///
    /// Errors: [`Error::KafkaStorageError`], [`Error::NotLeaderOrFollower`], [`Error::NotEnoughReplicas`].
    pub fn check_in_sync(&self) -> Result<(), Error> {
        let leadership = self.check_leader(None)?;
        let (in_sync, needed) = (leadership.in_sync().len(), self.replicas_needed(leadership));
        if in_sync < needed { Err(Error::NotEnoughReplicas { in_sync, needed }) } else { Ok(()) }
    }

    /// The in-sync replicas of a leader.
    #[must_use]
    pub const fn isr(&self) -> Option<&BTreeSet<BrokerId>> {
        match &self.role {
            Role::Leader(leadership) => Some(&leadership.isr),
            Role::Unassigned | Role::Follower { .. } | Role::Offline | Role::Retired => None,
        }
    }

    /// Whether what this leader acknowledges waits for that follower: it is in sync, or about to be.
    pub fn waits_for(&self, follower: BrokerId) -> bool {
        match &self.role {
            Role::Leader(leadership) => leadership.waits_for(follower),
            Role::Unassigned | Role::Follower { .. } | Role::Offline | Role::Retired => false,
        }
    }

    /// The in-sync followers of a leader, with the ends of their logs (exclusive) as last heard; none on another replica.
    pub fn in_sync_followers(&self) -> impl Iterator<Item = (BrokerId, Offset)> {
        let leadership = match &self.role {
            Role::Leader(leadership) => Some(leadership),
            Role::Unassigned | Role::Follower { .. } | Role::Offline | Role::Retired => None,
        };
        leadership.into_iter().flat_map(|leadership| {
            let followers = leadership.followers.iter().filter(|(id, _)| leadership.isr.contains(id));
            followers.map(|(id, follower)| (*id, follower.log_end_offset))
        })
    }

    /// See [`Partition::replication_factor`](semel_metadata::Partition::replication_factor).
    pub(crate) fn replicas_needed(&self, leadership: &Leadership) -> usize {
        let factor = leadership.replicas.len().saturating_sub(leadership.adding);
        self.config.min_insync_replicas.needed(factor)
    }

    /// Moves a leader's high watermark to the smallest kept end among the in-sync replicas; `Some(new)` if it moved.
    pub(crate) fn advance_high_watermark(&mut self) -> Option<Offset> {
        let Role::Leader(leadership) = &self.role else { return None };
        if leadership.isr.len() < self.replicas_needed(leadership) {
            return None;
        }
        let durability = self.config.durability;
        let mut smallest = match durability {
            Durability::Fsync => self.flushed_end,
            Durability::Interval | Durability::Os => self.log_end_offset,
        };
        for (broker, follower) in &leadership.followers {
            if leadership.waits_for(*broker) {
                smallest = smallest.min(follower.kept_end(durability));
            }
        }
        self.raise_high_watermark(smallest)
    }

    fn raise_high_watermark(&mut self, to: Offset) -> Option<Offset> {
        if to <= self.high_watermark {
            return None;
        }
        self.high_watermark = to;
        self.transactions.release(to);
        Some(to)
    }
}
