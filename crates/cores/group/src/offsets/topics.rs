//! Offsets go with their topic: a later one of the same name starts without. While a deleted topic can be restored they are hidden.
//!
//! An offset's key has the topic's name. So while another topic has that name, those of the deleted one are kept under `NAME#ID`.

use std::{collections::BTreeSet, sync::Arc};

use semel_metadata::{Change, ClusterImage, CoordinatorKind, Topic, changes_between};
use semel_model::{Millis, TopicId};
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

/// In no topic's name.
const ASIDE: char = '#';

fn name_aside(name: &str, id: TopicId) -> Arc<str> {
    format!("{name}{ASIDE}{id}").into()
}

impl PartitionKey {
    /// Whether it is of a deleted topic whose name another has.
    fn is_aside(&self) -> bool {
        self.topic.contains(ASIDE)
    }
}

impl Group {
    pub(crate) fn activated(&self, _: &Ctx, image: ClusterImage) -> Outcome<Self> {
        let mut records = Vec::new();
        self.sort_all_namesakes(&image, &mut records);
        records.push(Record::Image(Arc::new(image.clone())));
        let mut outcome = Outcome::write(records, Reply::Done)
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
                Change::TopicCreated(id) => {
                    is_done &=
                        image.topic(id).is_none_or(|topic| self.sort_namesakes(&image, topic, &mut records));
                    continue;
                }
                _ => continue,
            };
            let is_for_good = image.trashed(id).is_none();
            // One without a topic id could not be told from those of the next topic of this name.
            let is_gone = |offset: &CommittedOffset| {
                (had_name && offset.topic_id.is_zero()) || (is_for_good && offset.topic_id == id)
            };
            is_done &= self.forget_topic(name.as_str(), is_gone, &mut records);
            if is_for_good {
                is_done &= self.forget_topic(&name_aside(name.as_str(), id), |_| true, &mut records);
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
        self.sort_all_namesakes(&self.image, &mut records);
        if !records.is_empty() {
            return Outcome::write(records, Reply::Done).timing(TimerOp::Set(Timer::Topics, NEXT_TURN));
        }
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
        !is_of_another && !self.is_hidden(offset) && !key.is_aside()
    }

    /// Whether an offset is of a deleted topic that can be restored.
    fn is_hidden(&self, offset: &CommittedOffset) -> bool {
        self.image.trashed(offset.topic_id).is_some()
    }

    /// [`sort_namesakes`](Self::sort_namesakes) for whatever was created or restored while nobody looked, as far as one batch goes.
    fn sort_all_namesakes(&self, image: &ClusterImage, records: &mut Vec<Record>) {
        let names: BTreeSet<_> =
            self.offsets.topics.keys().filter_map(|name| name.split(ASIDE).next()).collect();
        for topic in names.into_iter().filter_map(|name| image.topic_by_name(name)) {
            self.sort_namesakes(image, topic, records);
        }
    }

    /// Sets the offsets of deleted topics of this one's name aside, and brings its own back; false if there are more than one batch
    /// can say.
    fn sort_namesakes(&self, image: &ClusterImage, topic: &Topic, records: &mut Vec<Record>) -> bool {
        let name = topic.name.as_str();
        let own_aside = name_aside(name, topic.id);
        let leaving = self.offsets_in(name).filter(|(_, offset)| image.trashed(offset.topic_id).is_some());
        let leaving = leaving.map(|(key, offset)| (key, offset, name_aside(name, offset.topic_id)));
        let returning = self.offsets_in(&own_aside).map(|(key, offset)| (key, offset, name.into()));
        for (from, offset, to) in leaving.chain(returning) {
            if records.len() + 2 > RECORDS_MAX {
                return false;
            }
            let to = PartitionKey { topic: to, ..from.clone() };
            let is_outdated =
                from.is_aside() && self.offsets.get(&to).is_some_and(|later| later.topic_id == topic.id);
            // First, as a group goes with its last offset.
            records.extend((!is_outdated).then(|| Record::Offset { key: to, offset: Some(offset.clone()) }));
            records.push(Record::Offset { key: from.clone(), offset: None });
        }
        true
    }

    /// Forgets those of a topic's offsets; false if there are more than one batch can say.
    fn forget_topic(
        &self,
        topic: &str,
        is_gone: impl Fn(&CommittedOffset) -> bool,
        records: &mut Vec<Record>,
    ) -> bool {
        for (key, _) in self.offsets_in(topic).filter(|(_, offset)| is_gone(offset)) {
            if records.len() >= RECORDS_MAX {
                return false;
            }
            records.push(Record::Offset { key: key.clone(), offset: None });
        }
        true
    }

    /// All groups' offsets under a topic's name.
    fn offsets_in(
        &self,
        topic: &str,
    ) -> impl Iterator<Item = (&PartitionKey, &Arc<CommittedOffset>)> + use<'_> {
        let groups = self.offsets.topics.get_key_value(topic).into_iter();
        let groups = groups.flat_map(|(topic, groups)| groups.iter().map(move |group_id| (topic, group_id)));
        groups.flat_map(|(topic, group_id)| {
            let here = self.offsets.committed.range(PartitionKey::first_in(group_id, topic)..);
            here.take_while(move |(key, _)| key.group_id == *group_id && key.topic == *topic)
                .map(|(key, placed)| (key, &placed.offset))
        })
    }
}
