//! Which nodes the cluster does without, because links between brokers and coordinators are broken.
//!
//! Nodes report the peers that do not answer their [probes](semel_metadata::probes) in time.
//! The leader isolates one end of each broken link. An isolated node leads, owns and is in sync only where no other can be. It is not
//! fenced: it may have the only replica of something.
//!
//! All of this is soft state of one leadership, by its monotonic clock. Only the resulting marks are replicated.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    time::Duration,
};

use semel_metadata::{
    ClusterImage,
    marks::{LinkFault, Mark},
    probes::{self, Peer, ROUNDS_PER_SESSION, Serving},
};
use semel_model::BrokerId;

/// A report is repeated each round, and counts for this many.
const REPORT_ROUNDS: u32 = 5;
/// For how many rounds a node stays isolated after its last broken link, by the number of its relapses. The last is under 5 minutes.
const HOLD_ROUNDS: [u32; 4] = [4, 36, 144, 270];
/// After this many rounds without a broken link, about an hour, a node's relapses are forgotten.
const FORGET_ROUNDS: u32 = 3600;
/// Enough for every choice among nine nodes. The search runs on the controller's loop.
const SEARCH_STEPS: u32 = 1024;

/// The reports, and what has happened to isolated nodes.
#[derive(Debug, Default)]
pub(crate) struct Isolation {
    reports: BTreeMap<Peer, Report>,
    history: BTreeMap<Peer, History>,
    due_at: Duration,
    /// When the isolated nodes may next be exchanged for others.
    exchange_due_at: Duration,
}

#[derive(Debug)]
struct Report {
    at: Duration,
    /// Each with the time of its first mention.
    unreachable: BTreeMap<Peer, Duration>,
}

#[derive(Clone, Copy, Debug)]
struct History {
    last_broken: Duration,
    /// Two for each isolation while it sent heartbeats, and one for each other: a host that was frozen is back when its heartbeats are,
    /// unless that keeps happening.
    strikes: usize,
    /// Whether it was isolated when it last served. A node loses its mark with its session.
    was_isolated: bool,
}

/// A connection that `from` cannot make to `to`.
#[derive(Clone, Copy, Debug)]
struct Link {
    from: Peer,
    to: Peer,
    /// Whether the other nodes have had a round to report theirs, so that it is clear which end is at fault.
    is_confirmed: bool,
}

impl Link {
    fn other_end(&self, peer: Peer) -> Option<Peer> {
        [(self.from, self.to), (self.to, self.from)]
            .into_iter()
            .find(|(end, _)| *end == peer)
            .map(|(_, other)| other)
    }

    fn is_avoided(&self, isolated: &BTreeSet<Peer>) -> bool {
        isolated.contains(&self.from) || isolated.contains(&self.to)
    }
}

impl Isolation {
    /// `from` cannot reach these peers, and reaches all others.
    pub(crate) fn report(&mut self, from: Peer, unreachable: &[Peer], now: Duration) {
        let before = self.reports.remove(&from).map(|report| report.unreachable).unwrap_or_default();
        let since = |peer: &Peer| (*peer, before.get(peer).copied().unwrap_or(now));
        if !unreachable.is_empty() {
            self.reports
                .insert(from, Report { at: now, unreachable: unreachable.iter().map(since).collect() });
        }
    }

    /// The marks to change now. `is_heard` tells whether a node's heartbeats arrive.
    pub(crate) fn changes(
        &mut self,
        image: &ClusterImage,
        now: Duration,
        is_heard: &dyn Fn(Peer) -> bool,
    ) -> Vec<Mark> {
        let has_marks = image.link_faults().next().is_some() || image.unreachable_brokers().next().is_some();
        let awaits_node = self.history.values().any(|history| history.was_isolated);
        if now < self.due_at || self.reports.is_empty() && !has_marks && !awaits_node {
            return Vec::new();
        }
        let round = probes::interval(image);
        self.due_at = now + round / 4;
        let nodes: BTreeMap<Peer, Serving<'_>> = Serving::all(image).map(|one| (one.peer, one)).collect();
        self.reports
            .retain(|from, report| nodes.contains_key(from) && now < report.at + round * REPORT_ROUNDS);
        self.history.retain(|_, history| now < history.last_broken + round * FORGET_ROUNDS);
        let links = self.reports.iter().flat_map(|(from, report)| {
            let known = report.unreachable.iter().filter(|(to, _)| nodes.contains_key(to));
            known.map(move |(to, since)| Link { from: *from, to: *to, is_confirmed: now >= *since + round })
        });
        let network = Network { image, links: links.collect(), nodes, is_heard };

        let held = self.held(&network, now, round);
        let mut isolated = network.cover(held);
        if now >= self.exchange_due_at && network.left(&isolated).next().is_some() {
            // An earlier choice may have hit the wrong end, and used up what the cluster can spare. But if the whole network is bad, the
            // best choice changes with every report, and each exchange moves leaders.
            let mut fresh = network.cover(BTreeSet::new());
            if network.left(&fresh).next().is_some() {
                fresh = network.search(BTreeSet::new(), &mut { SEARCH_STEPS }).unwrap_or(fresh);
            }
            if network.left(&fresh).count() < network.left(&isolated).count() {
                (isolated, self.exchange_due_at) = (fresh, now + round * ROUNDS_PER_SESSION);
            }
        }
        for peer in isolated.iter().filter(|peer| !image.is_peer_isolated(**peer)) {
            let first = History { last_broken: now, strikes: 0, was_isolated: false };
            let history = self.history.entry(*peer).or_insert(first);
            history.last_broken = history.last_broken.max(now);
            if !history.was_isolated {
                history.strikes += 1 + usize::from(is_heard(*peer));
            }
        }
        for (peer, history) in self.history.iter_mut().filter(|(peer, _)| network.nodes.contains_key(peer)) {
            history.was_isolated = isolated.contains(peer) && history.strikes > 1;
        }
        [network.unreachable_marks(&isolated), network.marks(&isolated)].concat()
    }

    /// The isolated nodes whose links have not worked for long enough.
    fn held(&mut self, network: &Network<'_>, now: Duration, round: Duration) -> BTreeSet<Peer> {
        let (image, mut held) = (network.image, BTreeSet::new());
        // The nodes may need a session to find a new leader, or to probe a node that has returned.
        let reported_by = now + round * ROUNDS_PER_SESSION;
        for peer in network.nodes.keys().copied() {
            let history = match (self.history.entry(peer), image.is_peer_isolated(peer)) {
                (entry, true) => {
                    entry.or_insert(History { last_broken: reported_by, strikes: 2, was_isolated: true })
                }
                // Its link to the controller is bad too, so it may come and go for as long as the fault lasts.
                (Entry::Occupied(entry), false) if entry.get().was_isolated => {
                    let history = entry.into_mut();
                    history.last_broken = reported_by;
                    history
                }
                (_, false) => continue,
            };
            if network
                .links
                .iter()
                .filter_map(|link| link.other_end(peer))
                .any(|other| !image.is_peer_isolated(other))
            {
                history.last_broken = now;
            }
            let rounds = HOLD_ROUNDS[history.strikes.div_ceil(2).clamp(1, HOLD_ROUNDS.len()) - 1];
            if now < history.last_broken + round * rounds && network.can_spare(peer, &held) {
                held.insert(peer);
            }
        }
        held
    }
}

/// The nodes that serve, and the broken links between them.
struct Network<'a> {
    image: &'a ClusterImage,
    nodes: BTreeMap<Peer, Serving<'a>>,
    links: Vec<Link>,
    is_heard: &'a dyn Fn(Peer) -> bool,
}

impl Network<'_> {
    /// The confirmed links that still matter without the `isolated` nodes.
    fn left<'a>(&'a self, isolated: &'a BTreeSet<Peer>) -> impl Iterator<Item = &'a Link> {
        self.links.iter().filter(|link| link.is_confirmed && !link.is_avoided(isolated))
    }

    /// Half of the brokers stay, and one coordinator of each kind.
    fn can_spare(&self, peer: Peer, isolated: &BTreeSet<Peer>) -> bool {
        let kind = self.nodes[&peer].kind;
        let alike = || self.nodes.values().filter(|one| one.kind == kind);
        let staying = alike().filter(|one| one.peer != peer && !isolated.contains(&one.peer)).count();
        if kind.is_some() { staying > 0 } else { staying * 2 >= alike().count() }
    }

    /// Adds nodes to `isolated` until no confirmed link matters, or no further node can be spared.
    fn cover(&self, mut isolated: BTreeSet<Peer>) -> BTreeSet<Peer> {
        let mut added = Vec::new();
        while let Some(peer) = self.most_at_fault(&isolated) {
            isolated.insert(peer);
            added.push(peer);
        }
        // Nothing is gained by isolating one of many nodes that cannot reach a node that has to stay.
        let staying: BTreeSet<Peer> = self.left(&isolated).flat_map(|link| [link.from, link.to]).collect();
        for peer in added.into_iter().rev() {
            let mut others = self.links.iter().filter_map(|link| link.other_end(peer));
            if others.all(|other| staying.contains(&other) || isolated.contains(&other)) {
                isolated.remove(&peer);
            }
        }
        isolated
    }

    /// Adds nodes to `isolated` so that no confirmed link matters, by trying both ends of each. [`Self::cover`] can miss such a set.
    fn search(&self, isolated: BTreeSet<Peer>, steps: &mut u32) -> Option<BTreeSet<Peer>> {
        let Some(&Link { from, to, .. }) = self.left(&isolated).next() else { return Some(isolated) };
        *steps = steps.checked_sub(1)?;
        let mut ends = [(to, from), (from, to)];
        ends.sort_by_key(|(end, _)| matches!(end, Peer::Broker(..)));
        let mut ends = ends
            .into_iter()
            .filter(|(end, other)| self.may_blame(*end, *other) && self.can_spare(*end, &isolated));
        ends.find_map(|(end, _)| self.search(isolated.iter().copied().chain([end]).collect(), steps))
    }

    /// A node that the controller does not hear either is the one at fault.
    fn may_blame(&self, end: Peer, other: Peer) -> bool {
        (self.is_heard)(other) || !(self.is_heard)(end)
    }

    /// The node in the most broken links. Among equals a coordinator is cheaper to lose than a broker. A broker that others cannot
    /// reach, but that reaches them, goes on copying records and forwarding requests.
    fn most_at_fault(&self, isolated: &BTreeSet<Peer>) -> Option<Peer> {
        // For each node: its links, whether one is confirmed, and those that lead to it.
        let mut blame: BTreeMap<Peer, (usize, bool, usize)> = BTreeMap::new();
        for link in self.links.iter().filter(|link| !link.is_avoided(isolated)) {
            for (end, other) in [(link.from, link.to), (link.to, link.from)] {
                if self.may_blame(end, other) {
                    let (links, is_confirmed, incoming) = blame.entry(end).or_default();
                    *links += 1;
                    *is_confirmed |= link.is_confirmed;
                    *incoming += usize::from(end == link.to);
                }
            }
        }
        blame.retain(|peer, (_, is_confirmed, _)| *is_confirmed && self.can_spare(*peer, isolated));
        let worst = blame.into_iter().max_by_key(|(peer, (links, _, incoming))| {
            (*links, self.image.is_peer_isolated(*peer), matches!(peer, Peer::Coordinator(_)), *incoming)
        });
        worst.map(|(peer, _)| peer)
    }

    /// The changed links between brokers. A partition that needs one of several isolated brokers must know which of them can serve.
    fn unreachable_marks(&self, isolated: &BTreeSet<Peer>) -> Vec<Mark> {
        let has_choice = isolated.iter().filter(|peer| matches!(peer, Peer::Broker(..))).count() > 1;
        let mut wanted: BTreeMap<BrokerId, BTreeSet<BrokerId>> = BTreeMap::new();
        for link in self.links.iter().filter(|link| has_choice && link.is_confirmed) {
            if let (Peer::Broker(from, _), Peer::Broker(to, _)) = (link.from, link.to) {
                wanted.entry(from).or_default().insert(to);
            }
        }
        for (broker, marked) in self.image.unreachable_brokers() {
            if wanted.entry(broker).or_default() == marked {
                wanted.remove(&broker);
            }
        }
        wanted.into_iter().map(|(broker, others)| Mark::Unreachable(broker, others)).collect()
    }

    /// The marks that differ from the image's. A mark keeps its first reason, so that reports cause no further records.
    fn marks(&self, isolated: &BTreeSet<Peer>) -> Vec<Mark> {
        let mut wanted: BTreeMap<Peer, (bool, Option<&Link>)> =
            self.left(isolated).map(|link| (link.to, (false, Some(link)))).collect();
        for peer in isolated {
            let own = self.links.iter().filter(|link| link.other_end(*peer).is_some());
            wanted.insert(*peer, (true, own.max_by_key(|link| link.to == *peer)));
        }
        let mut marks = Vec::new();
        for (peer, fault) in self.image.link_faults() {
            match wanted.get(&peer) {
                None => marks.push(Mark::Link(peer, None)),
                Some((is_isolated, _)) if *is_isolated == fault.is_isolated => _ = wanted.remove(&peer),
                Some(_) => {}
            }
        }
        marks.extend(wanted.into_iter().map(|(peer, (is_isolated, link))| {
            let reason = match link.map(|link| [link.from, link.to].map(|end| self.nodes[&end].subject())) {
                Some([from, to]) => format!("{from} cannot reach {to} in time").into(),
                None => "it had a broken link when it last lost its session".into(),
            };
            Mark::Link(peer, Some(LinkFault { is_isolated, reason }))
        }));
        marks
    }
}

#[cfg(test)]
mod tests;
