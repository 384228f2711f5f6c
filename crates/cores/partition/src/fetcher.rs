//! A follower's end of a replication stream: which partitions it follows, when their flows begin, and what the leader is told.
//!
//! A flow begins with a position that names the leader epoch of the follower's last batch. It ends when the logs diverge, with an
//! error, or with the stream; the next one has a new number, so that what is still on its way for the old one is dropped.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use semel_kafka_wire::ErrorCode;
use semel_metadata::ClusterImage;
use semel_model::{BrokerId, EpochEnd, LeaderEpoch, Offset, TopicPartition};

/// The pause before a broken stream is opened again, or a flow for which one side lacked the metadata.
pub const RECONNECT_BACKOFF: Duration = Duration::from_millis(50);
/// How often a follower that is not in sync repeats its position: see [`ReplicaFetcher::reminders`].
pub const REMINDER_INTERVAL: Duration = Duration::from_secs(5);

/// The pause before a flow that failed with `error` begins again; `None` for an unexpected error, which waits for
/// `replica.fetch.backoff.ms`.
#[must_use]
pub const fn backoff_after(error: ErrorCode) -> Option<Duration> {
    match error {
        // One side has not heard of the newest leadership: it will in a moment.
        ErrorCode::UnknownLeaderEpoch
        | ErrorCode::FencedLeaderEpoch
        | ErrorCode::NotLeaderOrFollower
        | ErrorCode::UnknownTopicId
        | ErrorCode::UnknownTopicOrPartition => Some(RECONNECT_BACKOFF),
        // Retention at the leader was faster than this follower.
        ErrorCode::OffsetOutOfRange => Some(Duration::ZERO),
        _ => None,
    }
}

/// How far a replica has the idempotency keys of its partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeysEnd {
    /// It keeps none, as its topic does not check keys.
    Off,
    /// It lacks some that its log can't give it.
    Missing,
    /// It has those of all records below this offset, which is its log's end or, after a snapshot, beyond it.
    At(Offset),
}

impl KeysEnd {
    const fn is_same_kind(self, other: Self) -> bool {
        matches!(
            (self, other),
            (Self::Off, Self::Off) | (Self::Missing, Self::Missing) | (Self::At(_), Self::At(_))
        )
    }
}

/// The offsets of a follower's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowerOffsets {
    /// The leadership that it follows.
    pub leader_epoch: LeaderEpoch,
    /// Its end, and the leader epoch of its last batch.
    pub tip: EpochEnd,
    /// Exclusive.
    pub flushed_end: Offset,
    /// The log start offset that a restart would find.
    pub durable_log_start: Offset,
    /// Whether the leader waits for `flushed_end` and not for the log's end.
    pub counts_synced: bool,
    /// Its idempotency keys. A leader reads this only when a flow begins.
    pub keys_end: KeysEnd,
}

/// What a follower tells its leader of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Report {
    /// The flow of this number begins.
    Begin(u64, FollowerOffsets),
    /// The flow of this number goes on.
    Progress(u64, FollowerOffsets),
    /// The partition is no longer followed.
    End,
}

/// The partitions that are followed through one stream. `P` is the shell's handle of a partition; times are monotonic.
#[derive(Debug)]
pub struct ReplicaFetcher<P> {
    partitions: BTreeMap<TopicPartition, Followed<P>>,
    to_begin: BTreeSet<(Duration, TopicPartition)>,
    /// No longer followed, which the leader has yet to be told.
    removed: Vec<TopicPartition>,
    last_flow: u64,
}

/// One partition of a [`ReplicaFetcher`].
#[derive(Debug)]
pub struct Followed<P> {
    /// The shell's handle.
    pub handle: P,
    leader_epoch: LeaderEpoch,
    /// The flow's number, and what the leader was told last.
    flow: Option<(u64, FollowerOffsets)>,
}

impl<P> Followed<P> {
    /// The leadership that is followed.
    pub const fn leader_epoch(&self) -> LeaderEpoch {
        self.leader_epoch
    }

    /// The number of its flow; `None` between two flows.
    pub fn flow(&self) -> Option<u64> {
        self.flow.map(|(number, _)| number)
    }

    /// Its position, changed or not. `None` between two flows, or if the replica follows another leadership by now or needs a new flow.
    pub fn progress(&self, offsets: Option<FollowerOffsets>) -> Option<Report> {
        let ((number, told), offsets) = (self.flow?, self.own(offsets)?);
        offsets.keys_end.is_same_kind(told.keys_end).then_some(Report::Progress(number, offsets))
    }

    fn own(&self, offsets: Option<FollowerOffsets>) -> Option<FollowerOffsets> {
        offsets.filter(|offsets| offsets.leader_epoch == self.leader_epoch)
    }
}

impl<P> Default for ReplicaFetcher<P> {
    fn default() -> Self {
        Self { partitions: BTreeMap::new(), to_begin: BTreeSet::new(), removed: Vec::new(), last_flow: 0 }
    }
}

impl<P> ReplicaFetcher<P> {
    /// Whether nothing is followed, so that no stream is needed.
    pub fn is_empty(&self) -> bool {
        self.partitions.is_empty()
    }

    /// A partition that is followed.
    pub fn get(&self, id: TopicPartition) -> Option<&Followed<P>> {
        self.partitions.get(&id)
    }

    /// The same, to change its handle.
    pub fn get_mut(&mut self, id: TopicPartition) -> Option<&mut Followed<P>> {
        self.partitions.get_mut(&id)
    }

    /// The partition that a leader's message is for; `None` if that flow is over.
    pub fn in_flow(&mut self, id: TopicPartition, flow: u64) -> Option<&mut Followed<P>> {
        self.get_mut(id).filter(|followed| followed.flow() == Some(flow))
    }

    /// When [`reports`](Self::reports) has a flow to begin.
    pub fn next_begin(&self) -> Option<Duration> {
        self.to_begin.first().map(|(at, _)| *at)
    }

    /// Follows a partition under `leader_epoch`, with a new flow.
    pub fn insert(&mut self, id: TopicPartition, leader_epoch: LeaderEpoch, handle: P, now: Duration) {
        self.partitions.insert(id, Followed { handle, leader_epoch, flow: None });
        self.to_begin.insert((now, id));
    }

    /// Stops following a partition.
    pub fn remove(&mut self, id: TopicPartition) -> Option<P> {
        let followed = self.partitions.remove(&id)?;
        self.removed.push(id);
        Some(followed.handle)
    }

    /// Ends a partition's flow, as while its log is truncated. The next one begins at `begin_at`, or never.
    pub fn end_flow(&mut self, id: TopicPartition, begin_at: Option<Duration>) {
        if let Some(followed) = self.partitions.get_mut(&id) {
            followed.flow = None;
            self.to_begin.extend(begin_at.map(|at| (at, id)));
        }
    }

    /// Notes that the stream is gone, and all flows with it.
    pub fn stream_ended(&mut self, now: Duration) {
        self.removed.clear();
        self.partitions.values_mut().for_each(|followed| followed.flow = None);
        self.to_begin = self.partitions.keys().map(|id| (now, *id)).collect();
    }

    /// What the leader is to be told now. `changed` are the partitions whose logs may have changed; `offsets_of` gives `None` for
    /// a replica that does not follow.
    pub fn reports(
        &mut self,
        now: Duration,
        changed: impl IntoIterator<Item = TopicPartition>,
        offsets_of: impl Fn(&P) -> Option<FollowerOffsets>,
    ) -> Vec<(TopicPartition, Report)> {
        let ended = self.removed.drain(..).filter(|id| !self.partitions.contains_key(id));
        let mut reports: Vec<_> = ended.map(|id| (id, Report::End)).collect();
        while self.next_begin().is_some_and(|at| at <= now)
            && let Some((_, id)) = self.to_begin.pop_first()
        {
            let Some(followed) = self.partitions.get_mut(&id) else { continue };
            let Some(offsets) = followed.own(offsets_of(&followed.handle)) else { continue };
            self.last_flow += 1;
            followed.flow = Some((self.last_flow, offsets));
            reports.push((id, Report::Begin(self.last_flow, offsets)));
        }
        for id in changed {
            let Some(followed) = self.partitions.get_mut(&id) else { continue };
            let Some((number, told)) = followed.flow else { continue };
            let Some(offsets) = followed.own(offsets_of(&followed.handle)) else { continue };
            if !offsets.keys_end.is_same_kind(told.keys_end) {
                // Keys were turned on or off, or lost: whether it needs a snapshot is decided anew.
                self.last_flow += 1;
                followed.flow = Some((self.last_flow, offsets));
                reports.push((id, Report::Begin(self.last_flow, offsets)));
                continue;
            }
            // What is written and does not count as kept yet is of no use to a leader.
            if offsets.flushed_end != told.flushed_end
                || offsets.durable_log_start != told.durable_log_start
                || (!offsets.counts_synced && offsets.tip.end_offset != told.tip.end_offset)
            {
                followed.flow = Some((number, offsets));
                reports.push((id, Report::Progress(number, offsets)));
            }
        }
        reports
    }

    /// The positions of the replicas on `me` that are not in sync, though nothing may have changed: whatever the leader missed, it
    /// hears now.
    pub fn reminders(
        &self,
        me: BrokerId,
        image: &ClusterImage,
        offsets_of: impl Fn(&P) -> Option<FollowerOffsets>,
    ) -> Vec<(TopicPartition, Report)> {
        let is_out = |id| image.partition(id).is_some_and(|state| !state.isr.contains(&me));
        let flowing = self.partitions.iter().filter(|(id, followed)| followed.flow.is_some() && is_out(**id));
        flowing
            .filter_map(|(id, followed)| Some((*id, followed.progress(offsets_of(&followed.handle))?)))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{ID, ME, image};

    const NOW: Duration = Duration::from_secs(1);
    const LATER: Duration = Duration::from_secs(2);

    const fn at(end: i64, flushed_end: i64, start: i64, counts_synced: bool) -> FollowerOffsets {
        FollowerOffsets {
            leader_epoch: LeaderEpoch(3),
            tip: EpochEnd { leader_epoch: LeaderEpoch(2), end_offset: Offset(end) },
            flushed_end: Offset(flushed_end),
            durable_log_start: Offset(start),
            counts_synced,
            keys_end: KeysEnd::At(Offset(end)),
        }
    }

    const BEGUN: FollowerOffsets = at(5, 5, 0, true);

    fn flowing() -> ReplicaFetcher<()> {
        let mut fetcher = ReplicaFetcher::default();
        fetcher.insert(ID, LeaderEpoch(3), (), NOW);
        assert_eq!(fetcher.reports(NOW, [ID], |()| Some(BEGUN)), [(ID, Report::Begin(1, BEGUN))]);
        fetcher
    }

    #[test]
    fn the_leader_is_told_once_of_what_counts_for_it() {
        for (offsets, is_told) in [
            (BEGUN, false),
            (at(6, 5, 0, true), false),
            (at(6, 5, 0, false), true),
            (at(6, 6, 0, true), true),
            (at(5, 5, 1, true), true),
            (FollowerOffsets { leader_epoch: LeaderEpoch(4), ..at(6, 6, 0, true) }, false),
        ] {
            let expected = Vec::from_iter(is_told.then_some((ID, Report::Progress(1, offsets))));
            assert_eq!(flowing().reports(NOW, [ID, ID], |()| Some(offsets)), expected, "{offsets:?}");
        }
    }

    #[test]
    fn a_flow_that_ended_is_followed_by_one_with_a_new_number() {
        let mut fetcher = flowing();
        fetcher.end_flow(ID, Some(LATER));
        assert!(fetcher.in_flow(ID, 1).is_none());
        assert_eq!(fetcher.reports(NOW, [ID], |()| Some(at(6, 6, 0, true))), []);
        assert_eq!(fetcher.reports(LATER, [], |()| Some(BEGUN)), [(ID, Report::Begin(2, BEGUN))]);
        fetcher.stream_ended(LATER);
        assert_eq!(fetcher.reports(LATER, [], |()| Some(BEGUN)), [(ID, Report::Begin(3, BEGUN))]);
        assert!(fetcher.in_flow(ID, 2).is_none() && fetcher.in_flow(ID, 3).is_some());
        fetcher.remove(ID);
        assert_eq!(fetcher.reports(LATER, [ID], |()| Some(BEGUN)), [(ID, Report::End)]);
    }

    #[test]
    fn a_replica_that_loses_its_keys_begins_a_new_flow() {
        let (mut fetcher, lost) = (flowing(), FollowerOffsets { keys_end: KeysEnd::Missing, ..BEGUN });
        assert_eq!(fetcher.get(ID).unwrap().progress(Some(lost)), None);
        assert_eq!(fetcher.reports(NOW, [ID, ID], |()| Some(lost)), [(ID, Report::Begin(2, lost))]);
    }

    #[test]
    fn only_a_replica_outside_the_isr_reminds_its_leader() {
        let reminders = |isr| flowing().reminders(ME, &image(Some(2), isr, 3), |()| Some(BEGUN));
        assert_eq!(reminders(&[1, 2]), []);
        assert_eq!(reminders(&[2]), [(ID, Report::Progress(1, BEGUN))]);
    }
}
