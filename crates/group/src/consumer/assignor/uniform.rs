//! Equal shares, and as few partitions as possible move.

use std::collections::{BTreeMap, BTreeSet};

use semel_model::{TopicId, TopicPartition};

use super::{Subscriber, partitions};
use crate::ids::MemberId;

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
        Self { parts, loads, free, classes, class_of, subscribers }
    }

    fn run(mut self) -> Vec<Vec<TopicPartition>> {
        let mut free = std::mem::take(&mut self.free);
        // Topics with few takers first: the others can make up for it.
        free.sort_by_cached_key(|of| {
            let classes = &self.subscribers[&of.topic];
            (classes.iter().map(|class| self.classes[*class].len()).sum::<usize>(), *of)
        });
        for of in free {
            if let Some((_, taker)) = self.emptiest(of.topic) {
                self.give(taker, of);
            }
        }
        self.level();
        self.parts.into_iter().map(|part| part.into_values().flatten().collect()).collect()
    }

    /// The subscriber of a topic with the fewest partitions, and how many those are.
    fn emptiest(&self, topic: TopicId) -> Option<(usize, usize)> {
        self.subscribers.get(&topic)?.iter().filter_map(|class| self.classes[*class].first().copied()).min()
    }

    fn level(&mut self) {
        // Each move brings the sum of the squares down, so this ends.
        loop {
            let mut moved = false;
            let mut fullest: BTreeSet<(usize, usize)> =
                self.loads.iter().enumerate().map(|(at, load)| (*load, at)).collect();
            while let Some((load, from)) = fullest.pop_last() {
                let taker =
                    self.parts[from].keys().filter_map(|topic| Some((self.emptiest(*topic)?, *topic))).min();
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
