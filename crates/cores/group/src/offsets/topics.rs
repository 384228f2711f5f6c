//! Offsets go with their topic: a later one of the same name starts without. While a deleted topic can be restored they are hidden.

use std::sync::Arc;

use semel_metadata::{Change, ClusterImage, CoordinatorKind, changes_between};
use semel_model::Millis;
use semel_rsm::{Ctx, Outcome, TimerOp};

use crate::{
    machine::{Group, GroupState, Record, Reply, Timer},
    offsets::{
        CommittedOffset, PartitionKey,
        expire::{NEXT_TURN, RECORDS_MAX},
    },
};

/// How long after loading a topic may be missing before its offsets go: the last owner may have committed for one that
/// this coordinator has not heard of yet.
const GRACE: Millis = Millis::from_secs(10);

/// Whether this is the cluster's image and not an empty one from before the first was received: this shard's own topic is
/// in it. What is missing from an image that is not whole is not gone.
fn is_whole(image: &ClusterImage) -> bool {
    image.topic_by_name(CoordinatorKind::Group.topic()).is_some()
}

impl Group {
    pub(crate) fn activated(&self, _: &Ctx, image: ClusterImage) -> Outcome<Self> {
        let mut outcome = Outcome::write(vec![Record::Image(Arc::new(image.clone()))], Reply::Done)
            .timing(TimerOp::Set(Timer::Expiry, self.config.offsets_retention_check_interval))
            .timing(TimerOp::Set(Timer::Topics, GRACE));
        for (group_id, group) in &self.groups {
            let (config, own, timers) = (&self.config, image.group_configs(group_id), &mut outcome.timers);
            match group {
                GroupState::Classic(group) => timers.extend(Self::classic_timers(group_id, group)),
                GroupState::Consumer(group) => timers.extend(group.timers(&config.consumer, own, group_id)),
                GroupState::Streams(group) => timers.extend(group.timers(config, own, group_id)),
                GroupState::Share(group) => timers.extend(group.timers(config, own, group_id)),
            }
        }
        outcome
    }

    pub(crate) fn metadata(&self, _: &Ctx, image: ClusterImage) -> Outcome<Self> {
        if !is_whole(&image) {
            return Outcome::read(Reply::Done);
        }
        let mut records = Vec::new();
        let mut is_done = true;
        for change in changes_between(&self.image, &image) {
            let (id, name, had_name) = match change {
                Change::TopicRemoved { id, name } => (id, name, true),
                Change::TopicPurged { id, name } => (id, name, false),
                _ => continue,
            };
            let is_for_good = image.trashed(id).is_none();
            // One without a topic id could not be told from those of the next topic of this name.
            let is_gone = |offset: &CommittedOffset| {
                (had_name && offset.topic_id.is_zero()) || (is_for_good && offset.topic_id == id)
            };
            is_done &= self.forget_topic(name.as_str(), is_gone, &mut records);
            if is_for_good {
                // What does not fit stays until its group goes, and is never read: no topic gets that id again.
                records.extend(self.progress_gone_with(id).take(RECORDS_MAX.saturating_sub(records.len())));
            }
        }
        records.push(Record::Image(Arc::new(image)));
        let outcome = Outcome::write(records, Reply::Done);
        if is_done { outcome } else { outcome.timing(TimerOp::Set(Timer::Topics, NEXT_TURN)) }
    }

    /// Forgets offsets whose topic is not there, whenever it went.
    pub(crate) fn forget_lost_topics(&self, ctx: &Ctx) -> Outcome<Self> {
        if !is_whole(&self.image) {
            return Outcome::read(Reply::Done).timing(TimerOp::Set(Timer::Topics, GRACE));
        }
        let mut records = Vec::new();
        let mut is_done = true;
        for topic in self.offsets.topics.keys() {
            let id = self.image.topic_by_name(topic).map(|topic| topic.id);
            // Committed a moment ago for a topic that was not known here: a broker knew it, so this image is behind.
            let is_new = |offset: &CommittedOffset| {
                offset.topic_id.is_zero() && ctx.now.since(offset.commit_timestamp) < Millis(2 * GRACE.0)
            };
            let is_lost = |offset: &CommittedOffset| match id {
                _ if self.is_hidden(offset) => false,
                Some(id) => !offset.topic_id.is_zero() && offset.topic_id != id,
                None => !is_new(offset),
            };
            is_done &= self.forget_topic(topic, is_lost, &mut records);
        }
        let outcome = Outcome::write(records, Reply::Done);
        if is_done { outcome } else { outcome.timing(TimerOp::Set(Timer::Topics, NEXT_TURN)) }
    }

    /// Restored metadata may give a name back to an earlier topic, and the later one's offsets are only forgotten after [`GRACE`].
    pub(crate) fn is_served(&self, key: &PartitionKey, offset: &CommittedOffset) -> bool {
        let is_of_another = self.image.history().restore().is_some()
            && !offset.topic_id.is_zero()
            && self.image.topic_by_name(&key.topic).is_some_and(|topic| topic.id != offset.topic_id);
        !is_of_another && !self.is_hidden(offset)
    }

    /// Whether an offset is of a deleted topic that can be restored.
    fn is_hidden(&self, offset: &CommittedOffset) -> bool {
        self.image.trashed(offset.topic_id).is_some()
    }

    /// Forgets those of a topic's offsets; false if there are more than one batch can say.
    fn forget_topic(
        &self,
        topic: &str,
        is_gone: impl Fn(&CommittedOffset) -> bool,
        records: &mut Vec<Record>,
    ) -> bool {
        let Some((topic, groups)) = self.offsets.topics.get_key_value(topic) else { return true };
        for group_id in groups {
            let from = PartitionKey::first_in(group_id, topic);
            let here = self.offsets.committed.range(from..);
            for (key, placed) in here.take_while(|(key, _)| key.group_id == *group_id && key.topic == *topic)
            {
                if !is_gone(&placed.offset) {
                    continue;
                }
                if records.len() >= RECORDS_MAX {
                    return false;
                }
                records.push(Record::Offset { key: key.clone(), offset: None });
            }
        }
        true
    }
}
