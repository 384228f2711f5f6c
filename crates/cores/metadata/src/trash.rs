//! Topics that were deleted: those that can still be restored, and the ids of those that are gone for good.
//!
//! A topic in the trash has no name and no leaders, and brokers keep its logs. It leaves the trash by being created again with its
//! id, or by being removed.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet, Vector};
use semel_model::{Timestamp, TopicId};

use crate::image::{ClusterImage, Topic};

/// A broker that was away for more deletions than this sets the older ones' logs aside instead of deleting them.
const REMOVED_MAX: usize = 10_000;

/// A deleted topic that can be restored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TrashedTopic {
    /// As it was. Replicas that have lost records since are no longer in its ISRs, which may be empty for that.
    pub topic: Topic,
    /// When it was deleted, by the controller's clock.
    pub deleted_at: Timestamp,
    /// When it is removed for good, by the controller's clock.
    pub until: Timestamp,
}

/// The part of the image that is about deleted topics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Trash {
    pub(crate) topics: OrdMap<TopicId, Arc<TrashedTopic>>,
    /// The last [`REMOVED_MAX`] topics that were removed for good.
    removed: OrdSet<TopicId>,
    /// The same, oldest first.
    pub(crate) removal_order: Vector<TopicId>,
}

impl Trash {
    pub(crate) fn remove(&mut self, id: TopicId) {
        self.topics.remove(&id);
        if self.removed.insert(id).is_none() {
            self.removal_order.push_back(id);
        }
        if self.removal_order.len() > REMOVED_MAX
            && let Some(oldest) = self.removal_order.pop_front()
        {
            self.removed.remove(&oldest);
        }
    }
}

impl ClusterImage {
    /// Every deleted topic that can be restored, by id.
    pub fn trash(&self) -> impl ExactSizeIterator<Item = &TrashedTopic> {
        self.trash.topics.values().map(|trashed| &**trashed)
    }

    /// One deleted topic, while it can be restored.
    #[must_use]
    pub fn trashed(&self, id: TopicId) -> Option<&TrashedTopic> {
        self.trash.topics.get(&id).map(|trashed| &**trashed)
    }

    /// Whether a topic is known to have been deleted for good. That it is missing does not say so: metadata can be lost.
    #[must_use]
    pub fn was_deleted(&self, id: TopicId) -> bool {
        self.trash.removed.contains(&id) && self.topic(id).is_none() && self.trashed(id).is_none()
    }
}
