//! How far a share group is in each partition: written by the partition's leader, and by operators while the group has no members.
//!
//! A leader takes the progress over and is given a state epoch, drawn at random; each of its writes has the next number. So a
//! write of an earlier leader, of a leader that has not heard of a reset, and a write that was held up on its way, are all refused.

use std::sync::Arc;

use semel_model::{LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition};
use semel_partition::share::Progress;
use semel_rsm::{Ctx, Outcome};

use super::{Change, Reply, ShareGroup, records};
use crate::{
    error::Error,
    ids::GroupId,
    machine::{Group, Record, Reply as GroupReply},
};

/// What is asked of one group's progress.
#[derive(Clone, Debug)]
pub enum Request {
    /// ReadShareGroupState: the leader of that epoch goes on from here, and nobody else.
    Take(TopicPartition, LeaderEpoch),
    /// WriteShareGroupState.
    Write(TopicPartition, Arc<Kept>),
    /// DescribeShareGroupOffsets: of every partition. A group that does not exist has none.
    List,
    /// AlterShareGroupOffsets: everything from these offsets on is to be read (again). The first offset makes the group.
    Reset(Vec<(TopicPartition, Offset)>),
    /// DeleteShareGroupOffsets.
    Forget(Vec<TopicId>),
}

/// A progress with who may write the next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Kept {
    /// Of the last write; it wraps around.
    pub state_epoch: i32,
    /// Of the last leader that took it; [`LeaderEpoch::NONE`] if none has since it was set.
    pub leader_epoch: LeaderEpoch,
    /// How far the group is.
    pub progress: Progress,
}

impl Group {
    pub(super) fn progress(
        &self,
        ctx: &Ctx,
        group_id: &GroupId,
        request: Request,
    ) -> Result<Outcome<Self>, Error> {
        let known = |of: TopicPartition| self.progress.get(&(group_id.clone(), of));
        let drawn = (ctx.entropy as u32).cast_signed();
        let done = |changes: Vec<Change>| Ok(Outcome::write(records(group_id, changes), GroupReply::Done));
        match request {
            Request::Take(of, leader_epoch) => {
                self.share_group(group_id)?;
                self.image.partition(of).ok_or(Error::UnknownTopicOrPartition)?;
                if known(of).is_some_and(|kept| kept.leader_epoch > leader_epoch) {
                    return Err(Error::FencedLeaderEpoch);
                }
                let progress = known(of).map_or(Progress::at(None), |kept| kept.progress.clone());
                let kept = Arc::new(Kept { state_epoch: drawn, leader_epoch, progress });
                let taken = records(group_id, [Change::Progress(of, Some(kept.clone()))]);
                Ok(Outcome::write(taken, GroupReply::Share(Reply::Progress(vec![(of, kept)]))))
            }
            Request::Write(of, kept) => {
                // The last one may come again: its answer was lost.
                let follows =
                    |last: &Arc<Kept>| kept == *last || kept.state_epoch == last.state_epoch.wrapping_add(1);
                if !known(of).is_some_and(follows) {
                    return Err(Error::FencedStateEpoch);
                }
                done(vec![Change::Progress(of, Some(kept))])
            }
            Request::List => {
                let all = self.progress_of(group_id).filter(|(of, _)| self.image.trashed(of.topic).is_none());
                let all = all.map(|(of, kept)| (of, kept.clone()));
                Ok(Outcome::read(GroupReply::Share(Reply::Progress(all.collect()))))
            }
            Request::Reset(starts) => {
                if group_id.is_empty() {
                    return Err(Error::InvalidGroupId);
                }
                let group = self.share_group_if_any(group_id)?;
                if group.is_some_and(|group| !group.is_empty()) {
                    return Err(Error::NonEmptyGroup);
                }
                let is_new = group.is_none() && !starts.is_empty();
                let starts = starts.into_iter().map(|(of, start)| {
                    let progress = Progress::of(start.0, []);
                    let kept = Kept { state_epoch: drawn, leader_epoch: LeaderEpoch::NONE, progress };
                    Change::Progress(of, Some(Arc::new(kept)))
                });
                done(starts.chain(is_new.then_some(Change::Epoch(Some(0)))).collect())
            }
            Request::Forget(topics) => {
                if !self.share_group(group_id)?.is_empty() {
                    return Err(Error::NonEmptyGroup);
                }
                let gone = self.progress_of(group_id).filter(|(of, _)| topics.contains(&of.topic));
                done(gone.map(|(of, _)| Change::Progress(of, None)).collect())
            }
        }
    }

    /// Partitions that were added to a topic after the group had begun to read it are read from their start, whatever
    /// `share.auto.offset.reset` says: records may be in them before any member hears of them.
    pub(super) fn begin_added(
        &self,
        group_id: &GroupId,
        group: &ShareGroup,
        topic: TopicId,
        count: i32,
    ) -> Vec<Change> {
        let assigned = group.currents.values().flat_map(|current| &current.topics);
        let assigned = assigned.filter(|(id, _)| *id == topic).map(|(_, count)| *count);
        let read =
            self.progress_of(group_id).filter(|(of, _)| of.topic == topic).map(|(of, _)| of.partition.0 + 1);
        let added = assigned.chain(read).max().unwrap_or(count)..count;
        let start = Kept { state_epoch: 0, leader_epoch: LeaderEpoch::NONE, progress: Progress::of(0, []) };
        let begin = |index| {
            Change::Progress(
                TopicPartition { topic, partition: PartitionIndex(index) },
                Some(Arc::new(start.clone())),
            )
        };
        added.map(begin).collect()
    }

    pub(crate) fn progress_of(
        &self,
        group_id: &GroupId,
    ) -> impl Iterator<Item = (TopicPartition, &Arc<Kept>)> {
        let first = TopicPartition { topic: TopicId::ZERO, partition: PartitionIndex(0) };
        let from = self.progress.range((group_id.clone(), first)..);
        from.take_while(move |((id, _), _)| id == group_id).map(|((_, of), kept)| (*of, kept))
    }

    /// What forgets every group's progress in a topic that was deleted.
    pub(crate) fn progress_gone_with(&self, topic: TopicId) -> impl Iterator<Item = Record> {
        let gone = self.progress.keys().filter(move |(_, of)| of.topic == topic);
        gone.map(|(group_id, of)| Record::Share(group_id.clone(), Change::Progress(*of, None)))
    }
}
