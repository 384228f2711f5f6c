//! Who gets which partitions: pure functions over subscriptions, the topics' partition counts and what was assigned
//! before. Source: KIP-848, "Server Side Assignors".

mod range;
mod uniform;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};

use semel_model::{PartitionIndex, TopicId, TopicPartition};

use crate::ids::{InstanceId, MemberId};

/// Partitions of any topics.
pub type Partitions = BTreeSet<TopicPartition>;

/// What the coordinator can assign by.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Assignor {
    /// Every member the same number of partitions, give or take one, and as few as possible move.
    Uniform,
    /// Of each topic a run of partitions for each member: partitions of one number go to one member, so topics that are
    /// joined stay together.
    Range,
}

impl Assignor {
    /// All, the default first.
    pub const ALL: [Self; 2] = [Self::Uniform, Self::Range];

    /// Kafka's name: what `group.remote.assignor` says.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }

    /// By Kafka's name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|assignor| assignor.name() == name)
    }

    /// Gives each partition of each topic that anybody subscribes to, to exactly one of its subscribers. Each member is
    /// in the answer, also with nothing.
    ///
    /// The answer depends on the arguments alone, and assigning again on top of it changes nothing, unless `uniform` stopped
    /// balancing a huge group with differing subscriptions: then it goes on.
    #[must_use]
    pub fn assign(
        self,
        members: &BTreeMap<MemberId, Subscriber<'_>>,
        topics: &BTreeMap<TopicId, i32>,
    ) -> BTreeMap<MemberId, Partitions> {
        let parts = match self {
            Self::Uniform => uniform::assign(members, topics),
            Self::Range => range::assign(members, topics),
        };
        members.keys().cloned().zip(parts.into_iter().map(Partitions::from_iter)).collect()
    }
}

impl fmt::Display for Assignor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// What an assignor knows of a member.
#[derive(Clone, Debug)]
pub struct Subscriber<'a> {
    /// Of a static member: `range` orders by it, so that a restart moves nothing.
    pub instance_id: Option<&'a InstanceId>,
    /// Subscribed to. Those that do not exist are not in the topics' map and are passed over.
    pub topics: Arc<BTreeSet<TopicId>>,
    /// What it was to have until now.
    pub assigned: Option<&'a Partitions>,
}

/// Every partition of a topic.
pub(crate) fn partitions(topic: TopicId, count: i32) -> impl Iterator<Item = TopicPartition> {
    (0..count).map(move |index| TopicPartition { topic, partition: PartitionIndex(index) })
}

#[cfg(test)]
mod tests;
