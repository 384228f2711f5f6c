//! ShareGroupHeartbeat: how members join, hear of their partitions, and leave.

use std::{collections::BTreeSet, sync::Arc};

use semel_model::{Millis, TopicId};
use semel_rsm::{Ctx, Outcome, TimerOp};

use super::{Change, Current, Member, Reply, ShareGroup, records};
use crate::{
    consumer::{
        assignor::{Partitions, partitions},
        heartbeat::Beaten,
    },
    error::Error,
    ids::{GroupId, MemberId},
    machine::{Group, Reply as GroupReply, Timer},
};

/// A member's sign of life. `None` fields: as in its last heartbeat.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    /// Which group.
    pub group_id: GroupId,
    /// Drawn by the member.
    pub member_id: MemberId,
    /// 0 joins, -1 leaves; else what was last answered.
    pub epoch: i32,
    /// Where it runs.
    pub rack_id: Option<Arc<str>>,
    /// Needed to join.
    pub topics: Option<Vec<Arc<str>>>,
    /// As the client names itself.
    pub client_id: Arc<str>,
    /// The client's address.
    pub client_host: Arc<str>,
}

impl Group {
    pub(super) fn share_heartbeat(&self, ctx: &Ctx, request: Heartbeat) -> Result<Outcome<Self>, Error> {
        request.check()?;
        let (group_id, id, new) = (&request.group_id, &request.member_id, ShareGroup::default());
        let group = match request.epoch {
            0 => self.share_group_if_any(group_id)?.unwrap_or(&new),
            _ => self.share_group(group_id)?,
        };
        let config = self.config.share.of(self.image.group_configs(group_id));
        let (earlier, before) = (group.members.get(id), group.currents.get(id).cloned().unwrap_or_default());
        let answer = |epoch, interval, assignment| {
            let beaten = Beaten { member_id: id.clone(), epoch, interval, assignment };
            GroupReply::Share(Reply::Heartbeat(beaten))
        };
        match (earlier, request.epoch) {
            (None, 0) if group.members.len() >= config.max_size => return Err(Error::GroupMaxSizeReached),
            (_, 0) => {}
            (None, _) => return Err(Error::UnknownMemberId),
            (Some(_), ..0) => return Ok(group.without(group_id, id, answer(request.epoch, Millis(0), None))),
            (Some(_), epoch) if epoch == before.epoch || epoch == before.previous_epoch => {}
            (Some(_), epoch) => {
                return Err(Error::FencedMemberEpoch { kind: "share", sent: epoch, known: before.epoch });
            }
        }

        let member = request.member(earlier.map(|earlier| &**earlier));
        let topics = member.topics.iter().filter_map(|name| self.image.topic_by_name(name));
        let topics: Vec<_> = if config.defers_assignment(group.assigned_at.get(id).copied(), ctx.now) {
            before.topics.clone()
        } else {
            topics.map(|topic| (topic.id, topic.partition_count())).collect()
        };
        let (mut changes, mut epoch) = (Vec::new(), before.epoch);
        if earlier.is_none_or(|earlier| **earlier != member) {
            changes.push(Change::Member(id.clone(), Some(Arc::new(member))));
        }
        if earlier.is_none() || topics != before.topics {
            changes.extend(
                topics.iter().flat_map(|(topic, count)| self.begin_added(group_id, group, *topic, *count)),
            );
            epoch = group.epoch_for(earlier.map(|_| &*before), &topics);
            // What it sent is what it knows: that answer too may be lost.
            let current = Current { epoch, previous_epoch: request.epoch, topics: topics.clone() };
            changes
                .extend([Change::Epoch(Some(epoch)), Change::Current(id.clone(), Some(Arc::new(current)))]);
            changes.extend(
                (config.assignment_interval > Millis(0)).then(|| Change::Assigned(id.clone(), ctx.now)),
            );
        }
        let is_news = epoch != request.epoch || request.topics.is_some();
        let interval = self.interval_among(group.members.len(), &config);
        let reply = answer(epoch, interval, is_news.then(|| all_of(&topics)));
        let session = TimerOp::Set(Timer::Share(group_id.clone(), id.clone()), config.session_timeout);
        Ok(Outcome::write(records(group_id, changes), reply).timing(session))
    }

    /// A member has not been heard of for its session timeout.
    pub(crate) fn share_fired(&self, group_id: &GroupId, id: &MemberId) -> Outcome<Self> {
        match self.share_group(group_id) {
            Ok(group) if group.members.contains_key(id) => group.without(group_id, id, GroupReply::Done),
            Ok(_) | Err(_) => Outcome::read(GroupReply::Done),
        }
    }
}

impl ShareGroup {
    /// Of a member that is new, or `had` other topics. Counted as Kafka does: a new group is in epoch 1, partitions that are new
    /// to the group take two (it sets their state up in between), and who only catches up with the others takes none.
    fn epoch_for(&self, had: Option<&Current>, topics: &[(TopicId, i32)]) -> i32 {
        let rise = match had {
            None => 1,
            Some(had)
                if had.epoch < self.epoch && self.currents.values().any(|other| other.topics == topics) =>
            {
                0
            }
            Some(had) if BTreeSet::from_iter(topics).is_subset(&had.topics.iter().collect()) => 1,
            Some(_) => 2,
        };
        self.epoch.max(1).saturating_add(rise)
    }

    fn without(&self, group_id: &GroupId, id: &MemberId, reply: GroupReply) -> Outcome<Group> {
        let epoch = Change::Epoch(Some(self.epoch.saturating_add(1)));
        let changes = [Change::Current(id.clone(), None), Change::Member(id.clone(), None), epoch];
        let session = TimerOp::Cancel(Timer::Share(group_id.clone(), id.clone()));
        Outcome::write(records(group_id, changes), reply).timing(session)
    }
}

impl Heartbeat {
    fn check(&self) -> Result<(), Error> {
        let why = match self.epoch {
            _ if self.group_id.is_empty() => "GroupId can't be empty.",
            _ if self.member_id.is_empty() => "MemberId can't be empty.",
            _ if self.rack_id.as_deref() == Some("") => "RackId can't be empty.",
            0 if self.topics.as_ref().is_none_or(Vec::is_empty) => {
                "SubscribedTopicNames must be set in first request."
            }
            ..=-2 => "MemberEpoch is invalid.",
            _ => return Ok(()),
        };
        Err(Error::InvalidRequest(why.to_owned()))
    }

    fn member(&self, earlier: Option<&Member>) -> Member {
        let topics = self.topics.clone().map(|mut topics| {
            topics.sort_unstable();
            topics.dedup();
            topics.into()
        });
        Member {
            rack_id: self.rack_id.clone().or_else(|| earlier?.rack_id.clone()),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
            topics: topics.or_else(|| Some(earlier?.topics.clone())).unwrap_or_default(),
        }
    }
}

/// Every partition of these topics.
pub(super) fn all_of(topics: &[(TopicId, i32)]) -> Partitions {
    topics.iter().flat_map(|(topic, count)| partitions(*topic, *count)).collect()
}
