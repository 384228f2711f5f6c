//! The steps of a plan, each of which leaves every partition whole.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, VecDeque},
};

use super::Layout;

/// What a live broker holds in the plan.
#[derive(Clone, Debug, Default)]
struct Held {
    /// By size, the smallest first, so that the first that may go is the one to take.
    replicas: BTreeSet<(u64, usize)>,
    /// Partitions that prefer it as their leader.
    leads: BTreeSet<usize>,
}

/// A plan in the making. Partitions go by their place in the layout.
pub(super) struct Spread<'a> {
    layout: &'a Layout,
    /// Whether a broker leaves: then only what it held is touched.
    drains: bool,
    /// Of every broker.
    racks: BTreeMap<i32, &'a str>,
    replicas: Vec<Vec<i32>>,
    /// Only of brokers that may be given replicas.
    held: BTreeMap<i32, Held>,
}

impl<'a> Spread<'a> {
    /// `leaving`: a broker that is given nothing.
    pub(super) fn new(layout: &'a Layout, leaving: Option<i32>) -> Self {
        let live = layout.brokers.iter().filter(|broker| broker.live && Some(broker.id) != leaving);
        let mut spread = Self {
            layout,
            drains: leaving.is_some(),
            racks: layout.brokers.iter().map(|broker| (broker.id, &*broker.rack)).collect(),
            replicas: vec![Vec::new(); layout.partitions.len()],
            held: live.map(|broker| (broker.id, Held::default())).collect(),
        };
        for (at, partition) in layout.partitions.iter().enumerate() {
            spread.set(at, partition.replicas.clone());
        }
        spread
    }

    pub(super) fn replicas(&self, at: usize) -> &[i32] {
        &self.replicas[at]
    }

    pub(super) fn into_replicas(self) -> Vec<Vec<i32>> {
        self.replicas
    }

    pub(super) fn live_count(&self) -> usize {
        self.held.len()
    }

    fn set(&mut self, at: usize, replicas: Vec<i32>) {
        let entry = (self.layout.partitions[at].bytes, at);
        for id in &self.replicas[at] {
            if let Some(held) = self.held.get_mut(id) {
                held.replicas.remove(&entry);
                held.leads.remove(&at);
            }
        }
        for (place, id) in replicas.iter().enumerate() {
            if let Some(held) = self.held.get_mut(id) {
                held.replicas.insert(entry);
                if place == 0 {
                    held.leads.insert(at);
                }
            }
        }
        self.replicas[at] = replicas;
    }

    /// Whether a partition's leader is not for this plan to choose.
    fn is_fixed(&self, at: usize) -> bool {
        let partition = &self.layout.partitions[at];
        if self.drains { partition.replicas == self.replicas[at] } else { partition.moving }
    }

    fn rack(&self, id: i32) -> &'a str {
        self.racks.get(&id).copied().unwrap_or_default()
    }

    fn load(&self, id: i32) -> usize {
        self.held.get(&id).map_or(0, |held| held.replicas.len())
    }

    fn leads(&self, id: i32) -> usize {
        self.held.get(&id).map_or(usize::MAX, |held| held.leads.len())
    }

    /// In how many racks the brokers stand.
    fn racks_of(&self, ids: impl Iterator<Item = i32>) -> usize {
        ids.map(|id| self.rack(id)).collect::<BTreeSet<_>>().len()
    }

    /// The best broker for one more replica beside `others`: in a rack of its own if there is one, then the least loaded.
    fn candidate(&self, others: &[i32]) -> Option<i32> {
        let free = self.held.keys().copied().filter(|id| !others.contains(id));
        free.min_by_key(|&id| {
            let shares_rack = others.iter().any(|&other| self.rack(other) == self.rack(id));
            (shares_rack, self.load(id), id)
        })
    }

    /// Takes a partition from a broker; false if no other can have it.
    ///
    /// A replica that has the data is preferred as leader to the new one.
    pub(super) fn replace(&mut self, at: usize, broker: i32) -> bool {
        let mut replicas = self.replicas[at].clone();
        let others: Vec<i32> = replicas.iter().copied().filter(|id| *id != broker).collect();
        let (Some(to), Some(place)) = (self.candidate(&others), replicas.iter().position(|id| *id == broker))
        else {
            return false;
        };
        replicas[place] = to;
        if place == 0 {
            let heirs = (1..replicas.len()).filter(|&other| self.held.contains_key(&replicas[other]));
            if let Some(heir) = heirs.min_by_key(|&other| (self.leads(replicas[other]), other)) {
                replicas.swap(0, heir);
            }
        }
        self.set(at, replicas);
        true
    }

    /// One more replica; false if no broker is left.
    pub(super) fn grow(&mut self, at: usize) -> bool {
        let Some(to) = self.candidate(&self.replicas[at]) else { return false };
        let mut replicas = self.replicas[at].clone();
        replicas.push(to);
        self.set(at, replicas);
        true
    }

    /// One replica less: first one that is of the least use.
    pub(super) fn shrink(&mut self, at: usize) {
        let in_sync = &self.layout.partitions[at].in_sync;
        let mut replicas = self.replicas[at].clone();
        let worst = (0..replicas.len()).min_by_key(|&place| {
            let id = replicas[place];
            let rack_is_shared =
                replicas.iter().any(|&other| other != id && self.rack(other) == self.rack(id));
            let is_live = self.held.contains_key(&id);
            (
                is_live,
                in_sync.contains(&id),
                place == 0,
                !rack_is_shared,
                Reverse(self.load(id)),
                Reverse(place),
            )
        });
        if let Some(place) = worst {
            replicas.remove(place);
        }
        self.set(at, replicas);
    }

    /// Where two replicas share a rack while another rack has none, one of them moves there.
    pub(super) fn use_all_racks(&mut self) {
        for at in 0..self.replicas.len() {
            while !self.layout.partitions[at].moving {
                let replicas = &self.replicas[at];
                let unused = self
                    .held
                    .keys()
                    .copied()
                    .filter(|&id| replicas.iter().all(|&other| self.rack(other) != self.rack(id)));
                let to = unused.min_by_key(|&id| (self.load(id), id));
                // The preferred leader stays if another one can go.
                let doubled = (0..replicas.len()).filter(|&place| {
                    let rack = self.rack(replicas[place]);
                    self.held.contains_key(&replicas[place])
                        && replicas.iter().filter(|&&other| self.rack(other) == rack).count() > 1
                });
                let place = doubled.max_by_key(|&place| (place != 0, self.load(replicas[place]), place));
                let (Some(to), Some(place)) = (to, place) else { break };
                let mut replicas = replicas.clone();
                replicas[place] = to;
                self.set(at, replicas);
            }
        }
    }

    /// Moves replicas from full brokers to emptier ones for as long as one has two more than another that could take one.
    pub(super) fn even_replicas(&mut self) {
        // Each move lessens the sum of the squares of the loads, so this ends.
        while let Some((at, from, to)) = self.next_move() {
            let replicas = self.replicas[at].iter().map(|&id| if id == from { to } else { id }).collect();
            self.set(at, replicas);
        }
    }

    fn next_move(&self) -> Option<(usize, i32, i32)> {
        let mut by_load: Vec<(usize, i32)> = self.held.keys().map(|&id| (self.load(id), id)).collect();
        by_load.sort_unstable();
        let mut pairs: Vec<(usize, i32, i32)> = Vec::new();
        for &(most, from) in by_load.iter().rev() {
            let emptier = by_load.iter().take_while(|(least, _)| most >= least + 2);
            pairs.extend(emptier.map(|&(least, to)| (most - least, from, to)));
        }
        // Without racks the first pair has a move: the fuller broker holds something that the other one doesn't.
        pairs.sort_by_key(|&(difference, ..)| Reverse(difference));
        pairs.into_iter().find_map(|(_, from, to)| self.movable(from, to).map(|at| (at, from, to)))
    }

    /// The smallest partition that may go from one broker to another.
    fn movable(&self, from: i32, to: i32) -> Option<usize> {
        let mut held = self.held.get(&from)?.replicas.iter().map(|&(_, at)| at);
        held.find(|&at| {
            let replicas = &self.replicas[at];
            let after = replicas.iter().map(|&id| if id == from { to } else { id });
            !self.layout.partitions[at].moving
                && !replicas.contains(&to)
                && self.racks_of(after) >= self.racks_of(replicas.iter().copied())
        })
    }

    /// Lets other replicas be preferred as leaders, which copies nothing.
    ///
    /// A broker may hand a leadership to one that it shares no partition with over others between them, who take one and
    /// give one.
    pub(super) fn even_leaders(&mut self) {
        while let Some(path) = self.leader_path() {
            for (at, to) in path {
                let mut replicas = self.replicas[at].clone();
                if let Some(place) = replicas.iter().position(|id| *id == to) {
                    replicas.swap(0, place);
                }
                self.set(at, replicas);
            }
        }
    }

    /// Partitions and their new leaders, by which a broker that leads many hands one leadership to a broker that leads at
    /// least two less.
    fn leader_path(&self) -> Option<Vec<(usize, i32)>> {
        let mut by_leads: Vec<(usize, i32)> = self.held.keys().map(|&id| (self.leads(id), id)).collect();
        by_leads.sort_unstable_by(|a, b| b.cmp(a));
        let least = by_leads.last()?.0;
        for &(most, from) in by_leads.iter().take_while(|(most, _)| *most >= least + 2) {
            // How each broker was reached: by which partition, from whom.
            let mut reached: BTreeMap<i32, (usize, i32)> = BTreeMap::new();
            let mut queue = VecDeque::from([from]);
            while let Some(id) = queue.pop_front() {
                if self.leads(id) + 2 <= most {
                    let mut path = Vec::new();
                    let mut at = id;
                    while let Some(&(partition, before)) = reached.get(&at) {
                        path.push((partition, at));
                        at = before;
                    }
                    return Some(path);
                }
                for &partition in self.held.get(&id).into_iter().flat_map(|held| &held.leads) {
                    if self.is_fixed(partition) {
                        continue;
                    }
                    for &next in &self.replicas[partition][1..] {
                        if next != from && self.held.contains_key(&next) && !reached.contains_key(&next) {
                            reached.insert(next, (partition, id));
                            queue.push_back(next);
                        }
                    }
                }
            }
        }
        None
    }
}
