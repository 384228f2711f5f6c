//! Equal shares, and as few partitions as possible move.

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
};

use semel_model::{TopicId, TopicPartition};

use super::{Subscriber, partitions};
use crate::ids::MemberId;

/// Comparisons of loads in one assignment. Beyond them it is complete but less even: other groups wait for the shard.
const STEPS_MAX: usize = 10_000_000;

/// In the order of `members`.
pub(super) fn assign(
    members: &BTreeMap<MemberId, Subscriber<'_>>,
    topics: &BTreeMap<TopicId, i32>,
) -> Vec<Vec<TopicPartition>> {
    let members: Vec<&Subscriber<'_>> = members.values().collect();
    let Some(first) = members.first() else { return Vec::new() };
    if members.iter().all(|member| member.topics == first.topics) {
        alike(&members, topics)
    } else {
        Mixed::new(&members, topics).run()
    }
}

/// What each member had and may keep, and what nobody has.
fn kept(
    members: &[&Subscriber<'_>],
    topics: &BTreeMap<TopicId, i32>,
) -> (Vec<Vec<TopicPartition>>, Vec<TopicPartition>) {
    // Mostly one for all, shared: no need to look at it for each member.
    let mut subscriptions: Vec<_> = members.iter().map(|member| &member.topics).collect();
    subscriptions.dedup();
    let subscribed: BTreeSet<TopicId> =
        subscriptions.into_iter().flat_map(|topics| topics.iter().copied()).collect();
    // In order, so that membership is a binary search.
    let all: Vec<TopicPartition> = subscribed
        .into_iter()
        .flat_map(|topic| partitions(topic, topics.get(&topic).copied().unwrap_or(0)))
        .collect();
    let mut taken = vec![false; all.len()];
    let kept = members
        .iter()
        .map(|member| {
            let had = member.assigned.into_iter().flatten();
            had.filter(|of| member.topics.contains(&of.topic))
                .filter(|of| all.binary_search(of).is_ok_and(|at| !std::mem::replace(&mut taken[at], true)))
                .copied()
                .collect()
        })
        .collect();
    let free = all.into_iter().zip(taken).filter(|(_, taken)| !taken).map(|(of, _)| of).collect();
    (kept, free)
}

/// Everybody subscribes to the same: shares are known beforehand, and only what is above them moves.
fn alike(members: &[&Subscriber<'_>], topics: &BTreeMap<TopicId, i32>) -> Vec<Vec<TopicPartition>> {
    let (mut parts, mut free) = kept(members, topics);
    let count = free.len() + parts.iter().map(Vec::len).sum::<usize>();
    let (each, larger) = (count / members.len(), count % members.len());
    // The larger shares go to those who have the most already.
    let mut order: Vec<usize> = (0..members.len()).collect();
    order.sort_by_key(|at| std::cmp::Reverse(parts[*at].len()));
    let mut shares = vec![each; members.len()];
    order.iter().take(larger).for_each(|at| shares[*at] += 1);

    for (part, share) in parts.iter_mut().zip(&shares) {
        let had = part.len();
        if had > *share {
            // Every so many, and not the last: the busy topic may be among them.
            let mut at = 0;
            part.retain(|of| {
                let keep = at * share % had < *share;
                at += 1;
                if !keep {
                    free.push(*of);
                }
                keep
            });
        }
    }
    free.sort_unstable();
    let mut free = free.into_iter();
    // One to each in turn, so that everybody gets some of every topic.
    while free.len() > 0 {
        for (part, share) in parts.iter_mut().zip(&shares) {
            if part.len() < *share {
                part.extend(free.next());
            }
        }
    }
    parts
}

/// Subscriptions differ: partitions go to the subscriber with the least, then from the fullest to the emptiest until no
/// single move makes two members more equal.
struct Mixed {
    /// What is owned by each member.
    parts: Vec<BTreeMap<TopicId, Vec<TopicPartition>>>,
    loads: Vec<usize>,
    free: Vec<TopicPartition>,
    /// Members of one subscription, by load.
    classes: Vec<BTreeSet<(usize, usize)>>,
    class_of: Vec<usize>,
    /// Which classes subscribe to a topic.
    subscribers: BTreeMap<TopicId, Vec<usize>>,
    steps: Cell<usize>,
}

impl Mixed {
    fn new(members: &[&Subscriber<'_>], topics: &BTreeMap<TopicId, i32>) -> Self {
        let (kept, free) = kept(members, topics);
        let loads: Vec<usize> = kept.iter().map(Vec::len).collect();
        let mut numbers: BTreeMap<&BTreeSet<TopicId>, usize> = BTreeMap::new();
        let mut classes: Vec<BTreeSet<(usize, usize)>> = Vec::new();
        let mut subscribers: BTreeMap<TopicId, Vec<usize>> = BTreeMap::new();
        let mut class_of = Vec::with_capacity(members.len());
        for (at, member) in members.iter().enumerate() {
            let class = *numbers.entry(&member.topics).or_insert_with(|| {
                classes.push(BTreeSet::new());
                for topic in member.topics.iter() {
                    subscribers.entry(*topic).or_default().push(classes.len() - 1);
                }
                classes.len() - 1
            });
            classes[class].insert((loads[at], at));
            class_of.push(class);
        }
        let mut parts = vec![BTreeMap::<_, Vec<_>>::new(); members.len()];
        for (part, kept) in parts.iter_mut().zip(kept) {
            for of in kept {
                part.entry(of.topic).or_default().push(of);
            }
        }
        Self { parts, loads, free, classes, class_of, subscribers, steps: Cell::new(0) }
    }

    fn run(mut self) -> Vec<Vec<TopicPartition>> {
        let mut free = std::mem::take(&mut self.free);
        // Topics with few takers first: the others can make up for it.
        let takers: BTreeMap<TopicId, usize> = self
            .subscribers
            .iter()
            .map(|(topic, classes)| (*topic, classes.iter().map(|class| self.classes[*class].len()).sum()))
            .collect();
        free.sort_by_cached_key(|of| (takers[&of.topic], *of));
        for (nth, of) in free.into_iter().enumerate() {
            let classes = &self.subscribers[&of.topic];
            let among = if self.steps.get() < STEPS_MAX {
                classes
            } else {
                std::slice::from_ref(&classes[nth % classes.len()])
            };
            if let Some((_, taker)) = self.emptiest(among) {
                self.give(taker, of);
            }
        }
        self.level();
        self.parts.into_iter().map(|part| part.into_values().flatten().collect()).collect()
    }

    /// The member of these classes with the fewest partitions, after how many those are.
    fn emptiest(&self, classes: &[usize]) -> Option<(usize, usize)> {
        self.steps.set(self.steps.get() + classes.len());
        classes.iter().filter_map(|class| self.classes[*class].first().copied()).min()
    }

    /// The emptiest subscriber of any topic that `from` has, and that topic.
    fn taker(&self, from: usize) -> Option<((usize, usize), TopicId)> {
        let mut best = None;
        for topic in self.parts[from].keys() {
            let classes = self.subscribers.get(topic)?;
            best = best.into_iter().chain([(self.emptiest(classes)?, *topic)]).min();
            // No other topic can have an emptier one.
            if classes.len() == self.classes.len() {
                break;
            }
        }
        best
    }

    fn level(&mut self) {
        // Each move brings the sum of the squares down, so this ends.
        loop {
            let mut moved = false;
            let mut fullest: BTreeSet<(usize, usize)> =
                self.loads.iter().enumerate().map(|(at, load)| (*load, at)).collect();
            while let Some((load, from)) = fullest.pop_last() {
                if self.steps.get() >= STEPS_MAX {
                    return;
                }
                let taker = self.taker(from);
                let Some(((least, to), topic)) = taker.filter(|((least, _), _)| least + 1 < load) else {
                    continue;
                };
                if let Some(of) = self.take(from, topic) {
                    let waits = fullest.remove(&(least, to));
                    self.give(to, of);
                    fullest.insert((self.loads[from], from));
                    if waits {
                        fullest.insert((self.loads[to], to));
                    }
                    moved = true;
                }
            }
            if !moved {
                return;
            }
        }
    }

    fn give(&mut self, to: usize, of: TopicPartition) {
        self.parts[to].entry(of.topic).or_default().push(of);
        self.change(to, self.loads[to] + 1);
    }

    fn take(&mut self, from: usize, topic: TopicId) -> Option<TopicPartition> {
        let owned = self.parts[from].get_mut(&topic)?;
        let of = owned.pop();
        if owned.is_empty() {
            self.parts[from].remove(&topic);
        }
        self.change(from, self.loads[from] - usize::from(of.is_some()));
        of
    }

    fn change(&mut self, member: usize, load: usize) {
        let class = &mut self.classes[self.class_of[member]];
        class.remove(&(self.loads[member], member));
        class.insert((load, member));
        self.loads[member] = load;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn without_steps_left_every_partition_still_gets_a_subscriber() {
        let [a, b] = [1, 2].map(|id| TopicId::from_bytes([id; 16]));
        let [both, one] = [BTreeSet::from([a, b]), BTreeSet::from([b])].map(|topics| Subscriber {
            instance_id: None,
            topics: Arc::new(topics),
            assigned: None,
        });
        let mixed = Mixed::new(&[&both, &one], &BTreeMap::from([(a, 4), (b, 4)]));
        mixed.steps.set(STEPS_MAX);
        let parts = mixed.run();
        assert_eq!((parts[0].len(), parts[1].len()), (6, 2));
        assert!(parts[1].iter().all(|of| of.topic == b));
    }
}
