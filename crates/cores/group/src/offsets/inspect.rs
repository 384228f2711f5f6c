//! Offsets as evidence: since when they stand, and which transactions would change them.

use semel_model::ProducerId;

use super::{Offsets, PartitionKey};
use crate::{
    groups::inspect::{PendingOffset, Position},
    ids::GroupId,
};

impl Offsets {
    pub(crate) fn positions<'a>(&'a self, group_id: &'a GroupId) -> impl Iterator<Item = Position> {
        let own = self
            .committed
            .range(PartitionKey::first_of(group_id)..)
            .take_while(move |(key, _)| key.group_id == *group_id);
        own.map(|(key, placed)| Position {
            topic: key.topic.clone(),
            partition: key.partition,
            offset: placed.offset.offset,
            changed: Some(placed.changed),
        })
    }

    pub(crate) fn pending<'a>(&'a self, group_id: &'a GroupId) -> impl Iterator<Item = PendingOffset> {
        let from = (PartitionKey::first_of(group_id), ProducerId(i64::MIN));
        let own = self.undecided.range(from..).take_while(move |(key, _)| key.group_id == *group_id);
        own.filter_map(|(key, producer_id)| {
            let offset = self.open.get(producer_id)?.offsets.get(key)?.offset.offset;
            Some(PendingOffset {
                topic: key.topic.clone(),
                partition: key.partition,
                offset,
                producer_id: *producer_id,
            })
        })
    }

    /// The groups with offsets in open transactions, each once.
    pub(crate) fn undecided_groups(&self) -> impl Iterator<Item = &GroupId> {
        let mut last = None;
        self.undecided.iter().map(|(key, _)| &key.group_id).filter(move |id| last.replace(*id) != Some(*id))
    }
}
