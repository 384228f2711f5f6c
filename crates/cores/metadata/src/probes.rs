//! A node's probes of the brokers and coordinators that it has to reach. It reports those that stay silent to the controller.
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
    /// The peers whose last probe has not succeeded.
    silent: BTreeMap<Peer, Silence>,
    traffic: u64,
    idle_rounds: u32,
    has_accused: bool,
}

#[derive(Debug)]
struct Silence {
    rounds: u32,
    is_in_flight: bool,
}

/// What a node does in one round.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Round {
    /// The peers to probe, with their addresses. Each probe's end goes to [`Probes::ended`].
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
        let (mut before, mut round) = (std::mem::take(&mut self.silent), Round::default());
        for other in Serving::all(image).filter(|other| own.is_some_and(|own| own.calls(other))) {
            let known = before.remove(&other.peer);
            if known.is_none() && !is_due {
                continue;
            }
            if known.as_ref().is_none_or(|known| !known.is_in_flight) {
                round.probes.push((other.peer, Arc::clone(other.address)));
            }
            let rounds = known.map_or(0, |known| known.rounds.saturating_add(1));
            self.silent.insert(other.peer, Silence { rounds, is_in_flight: true });
        }
        let unreachable = self.silent.iter().filter(|(_, silence)| silence.rounds >= SILENT_ROUNDS);
        let unreachable: Vec<Peer> = unreachable.map(|(peer, _)| *peer).collect();
        let had_accused = std::mem::replace(&mut self.has_accused, !unreachable.is_empty());
        round.report = (had_accused || self.has_accused).then_some(unreachable);
        round
    }

    /// A probe got a response, or has failed.
    pub fn ended(&mut self, peer: Peer, has_response: bool) {
        if has_response {
            self.silent.remove(&peer);
        } else if let Some(silence) = self.silent.get_mut(&peer) {
            silence.is_in_flight = false;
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
        probes.ended(other, false);
        assert_eq!([round(&mut probes), round(&mut probes)], [(1, None), (0, Some(vec![other]))]);
        probes.ended(other, true);
        assert_eq!([round(&mut probes), round(&mut probes)], [(1, Some(vec![])), (0, None)]);
    }

    #[test]
    fn an_idle_node_probes_once_in_a_session() {
        let (image, mut probes, [me, other]) = (two_brokers(), Probes::default(), PEERS);
        let mut count = |rounds, traffic| {
            let probed = (0..rounds).map(|_| {
                let round = probes.round(&image, me, traffic);
                probes.ended(other, true);
                round.probes.len()
            });
            probed.sum::<usize>()
        };
        assert_eq!([count(30, 1), count(90, 1), count(5, 2)], [30, 10, 5]);
    }
}
