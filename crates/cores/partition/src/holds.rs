//! Retention waits for readers: what they hold of a partition, and when a hold takes too much of a disk.

use std::{collections::BTreeMap, sync::Arc};

use semel_model::{Offset, ReaderHold, TopicId};

/// A disk with more free space than this many percent has room for any hold.
const FREE_PERCENT_MIN: u128 = 15;

/// The readers that a topic's retention by age waits for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Readers {
    /// Whether groups count, which is so if nobody has set the retention.
    pub has_groups: bool,
    /// The state topics and the names of the queues that read it.
    pub queues: Vec<(TopicId, Arc<str>)>,
}

/// A group, and its position.
pub type GroupPosition = (Offset, Arc<str>);

/// The lowest positions of a partition's groups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupPositions {
    /// Among those that read the topic, or have committed lately.
    pub live: Option<GroupPosition>,
    /// Among the others whose positions are in the log.
    pub idle: Option<GroupPosition>,
}

/// What a partition's leader knows of its readers. One of which it knows nothing holds everything.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Positions {
    /// `None`: not known.
    pub groups: Option<GroupPositions>,
    /// The first offset that each queue needs, by its state topic.
    pub queues: BTreeMap<TopicId, Offset>,
}

impl Readers {
    /// Whether retention waits for nobody.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        !self.has_groups && self.queues.is_empty()
    }

    /// The queue that is furthest behind, with its position.
    #[must_use]
    pub fn last_queue(&self, known: &Positions) -> Option<(Offset, &str)> {
        self.queues
            .iter()
            .map(|(id, name)| (known.queues.get(id).copied().unwrap_or(Offset::ZERO), &**name))
            .min()
    }

    /// What the queues hold.
    #[must_use]
    pub fn hold_of_queues(&self, known: &Positions) -> ReaderHold {
        ReaderHold { from: self.last_queue(known).map(|(offset, _)| offset), idle_from: None }
    }

    /// What all of them hold.
    #[must_use]
    pub fn hold(&self, known: &Positions) -> ReaderHold {
        let offset = |of: &Option<GroupPosition>| of.as_ref().map(|(offset, _)| *offset);
        let (live, idle_from) = match &known.groups {
            _ if !self.has_groups => (None, None),
            Some(groups) => (offset(&groups.live), offset(&groups.idle)),
            None => (Some(Offset::ZERO), None),
        };
        ReaderHold { from: self.hold_of_queues(known).from.into_iter().chain(live).min(), idle_from }
    }
}

/// Whether `kept` bytes, which could be deleted, endanger the other topics on a disk. On one that is nearly full for another reason,
/// deleting a few bytes would lose records and help nobody.
#[must_use]
pub fn is_crowding(kept: u64, free: u64, total: u64) -> bool {
    kept > 0 && kept >= free && u128::from(free) * 100 < u128::from(total) * FREE_PERCENT_MIN
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reader_whose_position_is_unknown_holds_everything() {
        let queue = TopicId::from_bytes([1; 16]);
        let readers = Readers { has_groups: true, queues: vec![(queue, "q".into())] };
        let mut known = Positions::default();
        assert_eq!(readers.hold(&known).from, Some(Offset::ZERO));
        known.queues.insert(queue, Offset(7));
        assert_eq!(readers.hold(&known).from, Some(Offset::ZERO));
        assert_eq!(Readers { has_groups: false, ..readers.clone() }.hold(&known).from, Some(Offset(7)));
        known.groups =
            Some(GroupPositions { live: Some((Offset(9), "g".into())), idle: Some((Offset(2), "h".into())) });
        assert_eq!(readers.hold(&known), ReaderHold { from: Some(Offset(7)), idle_from: Some(Offset(2)) });
        assert_eq!(Readers::default().hold(&Positions::default()), ReaderHold::default());
    }

    #[test]
    fn kept_bytes_crowd_only_a_nearly_full_disk_that_they_could_relieve() {
        assert!(is_crowding(50, 14, 100));
        assert!(!is_crowding(80, 15, 100) && !is_crowding(4, 5, 100) && !is_crowding(0, 0, 100));
    }
}
