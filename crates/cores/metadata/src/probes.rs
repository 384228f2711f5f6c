//! A node's probes of the brokers and coordinators that it has to reach. It reports those that stay silent or slow.
//!
//! Requests and replication cannot replace probes: they stop when a node is isolated, so the isolation would end and begin again.
//! Silence is counted in rounds and not by the clock, so a node that was itself held up accuses nobody.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use semel_model::{BrokerEpoch, BrokerId};

use crate::{
    ClusterImage, CoordinatorId, CoordinatorKind,
    config::{FileOwner, broker::BROKER_SESSION_TIMEOUT_MS, resolve::given},
    health::HealthSubject,
};

/// The rounds in one `broker.session.timeout.ms`.
pub const ROUNDS_PER_SESSION: u32 = 9;
/// A peer is unreachable once it has been silent for this many whole rounds.
const SILENT_ROUNDS: u32 = 3;
/// A peer is also unreachable once it has been slow for this many rounds. Two prompt rounds make up for a slow one.
const SLOW_ROUNDS: u32 = 4;
/// How often a probe may wait for a processor on its way there and back.
const WAKE_UPS: u32 = 8;
/// After this many rounds without traffic, a node probes only once in a session.
const IDLE_ROUNDS: u32 = 30;

/// One run of a broker or coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Peer {
    /// A broker's registration.
    Broker(BrokerId, BrokerEpoch),
    /// A coordinator.
    Coordinator(CoordinatorId),
}

/// A node that serves: it is a member, and neither fenced nor stopping.
#[derive(Clone, Copy, Debug)]
pub struct Serving<'a> {
    /// The node.
    pub peer: Peer,
    /// `None` for a broker.
    pub kind: Option<CoordinatorKind>,
    /// Its gRPC address.
    pub address: &'a Arc<str>,
}

impl<'a> Serving<'a> {
    /// Every such node, the brokers first.
    pub fn all(image: &'a ClusterImage) -> impl Iterator<Item = Self> {
        let brokers = image.alive_brokers().filter(|one| !one.shutting_down).map(|one| Self {
            peer: Peer::Broker(one.id, one.epoch),
            kind: None,
            address: &one.grpc_address,
        });
        let coordinators = CoordinatorKind::ALL.into_iter().flat_map(|kind| image.coordinators(kind));
        brokers.chain(coordinators.filter(|one| !one.stopping).map(|one| Self {
            peer: Peer::Coordinator(one.id),
            kind: Some(one.kind),
            address: &one.grpc_address,
        }))
    }

    /// Its name in health causes and logs.
    #[must_use]
    pub fn subject(&self) -> HealthSubject<'a> {
        match (self.peer, self.kind) {
            (Peer::Broker(id, _), _) => HealthSubject::Broker(id),
            (Peer::Coordinator(_), Some(kind)) => HealthSubject::Coordinator(kind, Some(self.address)),
            (Peer::Coordinator(_), None) => HealthSubject::Cluster,
        }
    }

    /// Coordinators of one kind never call each other, and roles of one process need no network.
    fn calls(&self, other: &Self) -> bool {
        self.address != other.address && (self.kind.is_none() || self.kind != other.kind)
    }
}

/// The time between two rounds. A short session does not shorten it, or a busy machine would look like a broken link.
#[must_use]
pub fn interval(image: &ClusterImage) -> Duration {
    let key = BROKER_SESSION_TIMEOUT_MS;
    let session = given(image, FileOwner::Controller, None, key).unwrap_or_else(|| key.default_value());
    (Duration::from_millis(session.unsigned_abs().into()) / ROUNDS_PER_SESSION).max(Duration::from_secs(1))
}

/// The state of one node's probes.
#[derive(Debug, Default)]
pub struct Probes {
    /// The peers that are probed in every round: their last probe has not succeeded, or a recent one was slow.
    suspects: BTreeMap<Peer, Suspect>,
    interval: Duration,
    traffic: u64,
    idle_rounds: u32,
    has_accused: bool,
}

#[derive(Debug, Default)]
struct Suspect {
    /// The rounds that have begun since its last response.
    silence: u32,
    is_in_flight: bool,
    /// Whether its last response was slow.
    is_slow: bool,
    /// Rises by two in a slow round, and falls by one in another.
    slowness: u32,
}

impl Suspect {
    fn is_unreachable(&self) -> bool {
        self.silence > SILENT_ROUNDS || self.slowness >= 2 * SLOW_ROUNDS
    }
}

/// What a node does in one round.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Round {
    /// The peers to probe, with their addresses. Each ends in [`Probes::responded`] or [`Probes::failed`].
    pub probes: Vec<(Peer, Arc<str>)>,
    /// The unreachable peers, if the controller is to be told. It is told once more when there are none left.
    pub report: Option<Vec<Peer>>,
}

impl Probes {
    /// Begins a round at the node `me`. `traffic` is any count that changes while it serves clients.
    pub fn round(&mut self, image: &ClusterImage, me: Peer, traffic: u64) -> Round {
        let is_idle = std::mem::replace(&mut self.traffic, traffic) == traffic;
        self.idle_rounds = if is_idle { self.idle_rounds.wrapping_add(1) } else { 0 };
        let is_due = self.idle_rounds < IDLE_ROUNDS || self.idle_rounds.is_multiple_of(ROUNDS_PER_SESSION);
        let own = Serving::all(image).find(|one| one.peer == me);
        self.interval = interval(image);
        let (mut before, mut round) = (std::mem::take(&mut self.suspects), Round::default());
        for other in Serving::all(image).filter(|other| own.is_some_and(|own| own.calls(other))) {
            let Some(mut suspect) = before.remove(&other.peer).or_else(|| is_due.then(Suspect::default))
            else {
                continue;
            };
            if !std::mem::replace(&mut suspect.is_in_flight, true) {
                round.probes.push((other.peer, Arc::clone(other.address)));
            }
            suspect.silence = suspect.silence.saturating_add(1);
            suspect.slowness = if suspect.is_slow {
                (suspect.slowness + 2).min(2 * SLOW_ROUNDS + 2)
            } else {
                suspect.slowness.saturating_sub(1)
            };
            self.suspects.insert(other.peer, suspect);
        }
        let unreachable = self.suspects.iter().filter(|(_, suspect)| suspect.is_unreachable());
        let unreachable: Vec<Peer> = unreachable.map(|(peer, _)| *peer).collect();
        let had_accused = std::mem::replace(&mut self.has_accused, !unreachable.is_empty());
        round.report = (had_accused || self.has_accused).then_some(unreachable);
        round
    }

    /// A probe got a response after `took`. It is slow after half a round, unless the `scheduling_delay` of the busier end explains
    /// that: to do without an overloaded node would only overload the others.
    pub fn responded(&mut self, peer: Peer, took: Duration, scheduling_delay: Duration) {
        let Some(suspect) = self.suspects.get_mut(&peer) else { return };
        let is_slow = took > self.interval / 2 + scheduling_delay * WAKE_UPS;
        *suspect = Suspect { is_slow, slowness: suspect.slowness, ..Suspect::default() };
        if !is_slow && suspect.slowness == 0 {
            self.suspects.remove(&peer);
        }
    }

    /// A probe has ended without a response.
    pub fn failed(&mut self, peer: Peer) {
        if let Some(suspect) = self.suspects.get_mut(&peer) {
            suspect.is_in_flight = false;
        }
    }
}

#[cfg(test)]
mod tests {
    use semel_model::MetadataIndex;

    use super::*;
    use crate::{Record, testing::registration};

    const PEERS: [Peer; 2] =
        [Peer::Broker(BrokerId(1), BrokerEpoch(1)), Peer::Broker(BrokerId(2), BrokerEpoch(1))];

    fn two_brokers() -> ClusterImage {
        let mut image = ClusterImage::new();
        for broker in [BrokerId(1), BrokerId(2)] {
            let registered = registration(broker, "h", 1, &format!("h:{broker}"));
            image.apply(MetadataIndex(1), &Record::RegisterBroker(registered));
            let unfenced =
                Record::BrokerFence { broker, epoch: BrokerEpoch(1), fenced: false, shutting_down: false };
            image.apply(MetadataIndex(2), &unfenced);
        }
        image
    }

    #[test]
    fn a_peer_is_reported_after_three_silent_rounds_and_until_it_responds() {
        let (image, mut probes, [me, other]) = (two_brokers(), Probes::default(), PEERS);
        let round = |probes: &mut Probes| {
            let round = probes.round(&image, me, 0);
            (round.probes.len(), round.report)
        };
        assert_eq!([round(&mut probes), round(&mut probes)], [(1, None), (0, None)]);
        probes.failed(other);
        assert_eq!([round(&mut probes), round(&mut probes)], [(1, None), (0, Some(vec![other]))]);
        probes.responded(other, Duration::ZERO, Duration::ZERO);
        assert_eq!([round(&mut probes), round(&mut probes)], [(1, Some(vec![])), (0, None)]);
    }

    #[test]
    fn a_peer_is_reported_while_its_link_stays_slow() {
        // For each round, whether it accuses the peer.
        let accusations = |took_ms: &[u64], scheduling_delay_ms| {
            let (image, mut probes, [me, other]) = (two_brokers(), Probes::default(), PEERS);
            let rounds = took_ms.iter().map(|took| {
                let report = probes.round(&image, me, 0).report.unwrap_or_default();
                probes.responded(
                    other,
                    Duration::from_millis(*took),
                    Duration::from_millis(scheduling_delay_ms),
                );
                if report.is_empty() { '.' } else { 'x' }
            });
            rounds.collect::<String>()
        };
        assert_eq!(accusations(&[600, 600, 600, 600, 600, 1, 1, 1, 1, 1], 1), "....xxxx..");
        assert_eq!(accusations(&[900, 1, 900, 900, 1, 900, 900, 1], 1), ".......x", "mostly slow");
        assert_eq!(accusations(&[900, 900, 900, 1, 1, 1, 1, 1], 1), "........", "a hiccup");
        assert_eq!(accusations(&[400; 8], 0), "........", "a distant peer");
        assert_eq!(accusations(&[900; 8], 60), "........", "an overloaded machine");
    }

    #[test]
    fn an_idle_node_probes_once_in_a_session() {
        let (image, mut probes, [me, other]) = (two_brokers(), Probes::default(), PEERS);
        let mut count = |rounds, traffic| {
            let probed = (0..rounds).map(|_| {
                let round = probes.round(&image, me, traffic);
                probes.responded(other, Duration::ZERO, Duration::ZERO);
                round.probes.len()
            });
            probed.sum::<usize>()
        };
        assert_eq!([count(30, 1), count(90, 1), count(5, 2)], [30, 10, 5]);
    }
}
