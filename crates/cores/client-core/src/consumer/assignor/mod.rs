//! How a classic group's leader shares partitions among members.

mod sticky;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};

use bytes::Bytes;

use super::exchange::{MemberSubscription, Partitions, TopicPartition};

/// Shares partitions among a group's members. One's own is one `impl`; all members of a group must know it by its name.
///
/// ```
/// use std::{collections::BTreeMap, sync::Arc};
/// use semel_client_core::consumer::{Assignor, GroupProtocol, Partitions, Subscriber, TopicPartition};
///
/// /// One member reads, the others stand by.
/// #[derive(Debug)]
/// struct OneReads;
///
/// impl Assignor for OneReads {
///     fn name(&self) -> &str {
///         "one-reads"
///     }
///
///     fn assign(
///         &self,
///         members: &BTreeMap<Arc<str>, Subscriber>,
///         topics: &BTreeMap<Arc<str>, i32>,
///     ) -> BTreeMap<Arc<str>, Partitions> {
///         let all = topics.iter().flat_map(|(topic, count)| {
///             (0..*count).map(|partition| TopicPartition::new(topic.clone(), partition))
///         });
///         members.keys().take(1).map(|id| (id.clone(), all.clone().collect())).collect()
///     }
/// }
///
/// let protocol = GroupProtocol::Classic { assignors: vec![Arc::new(OneReads)] };
/// ```
pub trait Assignor: fmt::Debug + Send + Sync {
    /// As members call it: `range`.
    fn name(&self) -> &str;

    /// Whether members may hold on to their partitions while they join. [`assign`](Self::assign) must then give none of them to
    /// somebody else: it leaves out what is to move, and once its owner has given it up the group is assigned again.
    fn is_cooperative(&self) -> bool {
        false
    }

    /// What a member tells the leader besides its subscription. `previous` is what it had last, in that generation.
    fn user_data(&self, previous: &Partitions, generation: i32) -> Bytes {
        let _ = (previous, generation);
        Bytes::new()
    }

    /// Each member's part, by its id. `topics` are those that somebody subscribes to, with their numbers of partitions.
    fn assign(
        &self,
        members: &BTreeMap<Arc<str>, Subscriber>,
        topics: &BTreeMap<Arc<str>, i32>,
    ) -> BTreeMap<Arc<str>, Partitions>;
}

/// A member as an assignor sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Subscriber {
    /// What it wants.
    pub topics: BTreeSet<Arc<str>>,
    /// What it holds on to.
    pub owned: Partitions,
    /// In which it got that; -1: in none. Of two members that claim a partition, the one of the later generation is right.
    pub generation: i32,
    /// Where it runs.
    pub rack: Option<Arc<str>>,
    /// See [`Assignor::user_data`].
    pub user_data: Bytes,
}

impl From<&MemberSubscription> for Subscriber {
    fn from(told: &MemberSubscription) -> Self {
        Self {
            topics: told.topics.clone(),
            owned: told.owned.clone(),
            generation: told.generation,
            rack: told.rack.clone(),
            user_data: told.user_data.clone(),
        }
    }
}

/// Kafka's assignors, by Kafka's names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Strategy {
    /// `range`: neighbouring partitions of each topic, so that partitions of equal number of several topics go together.
    Range,
    /// `roundrobin`: all partitions in turn.
    RoundRobin,
    /// `sticky`: equal shares, and as few partitions as possible move.
    Sticky,
    /// `cooperative-sticky`: the same, and those that don't move are read all the time.
    CooperativeSticky,
}

impl Assignor for Strategy {
    fn name(&self) -> &str {
        match self {
            Self::Range => "range",
            Self::RoundRobin => "roundrobin",
            Self::Sticky => "sticky",
            Self::CooperativeSticky => "cooperative-sticky",
        }
    }

    fn is_cooperative(&self) -> bool {
        *self == Self::CooperativeSticky
    }

    fn user_data(&self, previous: &Partitions, generation: i32) -> Bytes {
        match self {
            Self::Sticky => sticky::remember(previous, generation),
            Self::Range | Self::RoundRobin | Self::CooperativeSticky => Bytes::new(),
        }
    }

    fn assign(
        &self,
        members: &BTreeMap<Arc<str>, Subscriber>,
        topics: &BTreeMap<Arc<str>, i32>,
    ) -> BTreeMap<Arc<str>, Partitions> {
        match self {
            Self::Range => range(members, topics),
            Self::RoundRobin => round_robin(members, topics),
            Self::Sticky => sticky::assign(members, topics, false),
            Self::CooperativeSticky => sticky::assign(members, topics, true),
        }
    }
}

fn all(topics: &BTreeMap<Arc<str>, i32>) -> impl Iterator<Item = TopicPartition> + '_ {
    topics
        .iter()
        .flat_map(|(topic, count)| (0..*count).map(|index| TopicPartition::new(topic.clone(), index)))
}

fn nothing(members: &BTreeMap<Arc<str>, Subscriber>) -> BTreeMap<Arc<str>, Partitions> {
    members.keys().map(|id| (id.clone(), Partitions::new())).collect()
}

fn range(
    members: &BTreeMap<Arc<str>, Subscriber>,
    topics: &BTreeMap<Arc<str>, i32>,
) -> BTreeMap<Arc<str>, Partitions> {
    let mut parts = nothing(members);
    for (topic, count) in topics {
        let subscribed: Vec<_> =
            members.iter().filter(|(_, member)| member.topics.contains(topic)).map(|(id, _)| id).collect();
        let Ok(among) = i32::try_from(subscribed.len()) else { continue };
        if among == 0 {
            continue;
        }
        let (each, larger) = (count / among, count % among);
        let mut next = 0;
        for (at, id) in (0..).zip(subscribed) {
            let end = next + each + i32::from(at < larger);
            let part = (next..end).map(|index| TopicPartition::new(topic.clone(), index));
            parts.entry(id.clone()).or_default().extend(part);
            next = end;
        }
    }
    parts
}

fn round_robin(
    members: &BTreeMap<Arc<str>, Subscriber>,
    topics: &BTreeMap<Arc<str>, i32>,
) -> BTreeMap<Arc<str>, Partitions> {
    let mut parts = nothing(members);
    let mut turn = members.iter().cycle();
    for partition in all(topics) {
        let next =
            turn.by_ref().take(members.len()).find(|(_, member)| member.topics.contains(&partition.topic));
        if let Some((id, _)) = next {
            parts.entry(id.clone()).or_default().insert(partition);
        }
    }
    parts
}
