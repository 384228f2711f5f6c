//! Equal shares, and as few partitions as possible move.

use std::{collections::BTreeMap, sync::Arc};

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};

use super::{Subscriber, all};
use crate::consumer::exchange::{Partitions, TopicPartition};

/// What a member had, in the encoding of Kafka's sticky assignor: topics with their partitions, then the generation.
pub(super) fn remember(previous: &Partitions, generation: i32) -> Bytes {
    let mut topics = BTreeMap::<&str, Vec<i32>>::new();
    previous.iter().for_each(|of| topics.entry(&of.topic).or_default().push(of.partition.get()));
    let mut bytes = BytesMut::new();
    let count = |len: usize| i32::try_from(len).unwrap_or(i32::MAX);
    bytes.put_i32(count(topics.len()));
    for (topic, partitions) in topics {
        // A topic's name has 249 letters at the most.
        bytes.put_i16(i16::try_from(topic.len()).unwrap_or(i16::MAX));
        bytes.put_slice(topic.as_bytes());
        bytes.put_i32(count(partitions.len()));
        partitions.into_iter().for_each(|index| bytes.put_i32(index));
    }
    bytes.put_i32(generation);
    bytes.freeze()
}

/// The other way; `None` if it is nothing of that kind, as from a member that never had anything.
fn recall(mut bytes: Bytes) -> Option<(Partitions, i32)> {
    let mut previous = Partitions::new();
    for _ in 0..bytes.try_get_i32().ok()? {
        let length = usize::try_from(bytes.try_get_i16().ok()?).ok()?;
        if bytes.len() < length {
            return None;
        }
        let topic: Arc<str> = std::str::from_utf8(&bytes.split_to(length)).ok()?.into();
        for _ in 0..bytes.try_get_i32().ok()? {
            previous.insert(TopicPartition::new(topic.clone(), bytes.try_get_i32().ok()?));
        }
    }
    // Kafka's first version ends here.
    Some((previous, bytes.try_get_i32().unwrap_or(-1)))
}

struct Shares<'a> {
    ids: Vec<&'a Arc<str>>,
    members: Vec<&'a Subscriber>,
    parts: Vec<Partitions>,
}

pub(super) fn assign(
    members: &BTreeMap<Arc<str>, Subscriber>,
    topics: &BTreeMap<Arc<str>, i32>,
    is_cooperative: bool,
) -> BTreeMap<Arc<str>, Partitions> {
    let (ids, members): (Vec<_>, Vec<_>) = members.iter().unzip();
    let owners = owners(&members, is_cooperative);
    let mut shares = Shares { ids, parts: vec![Partitions::new(); members.len()], members };
    let mut free = Vec::new();
    for partition in all(topics) {
        let owner = owners.get(&partition).copied();
        match owner.filter(|owner| shares.members[*owner].topics.contains(&partition.topic)) {
            Some(owner) => drop(shares.parts[owner].insert(partition)),
            None => free.push(partition),
        }
    }
    for partition in free {
        if let Some(lightest) = shares.lightest(&partition) {
            shares.parts[lightest].insert(partition);
        }
    }
    shares.balance();
    let mut parts: BTreeMap<_, _> = shares.ids.into_iter().cloned().zip(shares.parts).collect();
    if is_cooperative {
        // What somebody else still reads is given out when it is free.
        for (at, part) in parts.values_mut().enumerate() {
            part.retain(|partition| owners.get(partition).is_none_or(|owner| *owner == at));
        }
    }
    parts
}

/// Who has what now, by place among the members. Where two claim a partition, the later generation is right; of one generation
/// neither is.
fn owners(members: &[&Subscriber], is_cooperative: bool) -> BTreeMap<TopicPartition, usize> {
    let mut claims = BTreeMap::<TopicPartition, (i32, Option<usize>)>::new();
    for (at, member) in members.iter().enumerate() {
        let (owned, generation) = if is_cooperative {
            (member.owned.clone(), member.generation)
        } else {
            recall(member.user_data.clone()).unwrap_or_default()
        };
        for partition in owned {
            let claim = claims.entry(partition).or_insert((generation, Some(at)));
            if generation > claim.0 {
                *claim = (generation, Some(at));
            } else if generation == claim.0 && claim.1 != Some(at) {
                claim.1 = None;
            }
        }
    }
    claims.into_iter().filter_map(|(partition, (_, owner))| Some((partition, owner?))).collect()
}

impl Shares<'_> {
    /// Who has the least of those who want it.
    fn lightest(&self, partition: &TopicPartition) -> Option<usize> {
        let wants = |at: &usize| self.members[*at].topics.contains(&partition.topic);
        (0..self.members.len()).filter(wants).min_by_key(|at| self.parts[*at].len())
    }

    /// Moves partitions, from those who have the most, to members that have at least two fewer, until there are none. Each move
    /// makes the sum of squares smaller, so this ends.
    fn balance(&mut self) {
        while let Some((partition, heavy, light)) = self.next_move() {
            self.parts[heavy].remove(&partition);
            self.parts[light].insert(partition);
        }
    }

    fn next_move(&self) -> Option<(TopicPartition, usize, usize)> {
        let mut order: Vec<usize> = (0..self.members.len()).collect();
        order.sort_by_key(|at| std::cmp::Reverse(self.parts[*at].len()));
        order.into_iter().find_map(|heavy| {
            let is_lighter = |light: &usize| self.parts[*light].len() + 1 < self.parts[heavy].len();
            self.parts[heavy].iter().rev().find_map(|partition| {
                let light = self.lightest(partition).filter(is_lighter)?;
                Some((partition.clone(), heavy, light))
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_member_had_is_read_as_it_was_written() {
        let previous: Partitions =
            [("a", 0), ("a", 7), ("b", 1)].map(|(topic, index)| TopicPartition::new(topic, index)).into();
        let bytes = remember(&previous, 5);
        assert_eq!(recall(bytes.clone()), Some((previous, 5)));
        for end in 0..bytes.len() - 4 {
            // A part of it is another thing or nothing, and never a panic.
            assert_ne!(recall(bytes.slice(..end)).map(|(_, generation)| generation), Some(5));
        }
    }
}
