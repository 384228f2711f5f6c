//! A node's probes of its peers: the real [`Probes`], with datagrams in place of calls.

use std::{collections::BTreeMap, time::Duration};

use semel_metadata::probes::{self, Peer, ROUNDS_PER_SESSION};

use crate::{
    following::Controllers,
    message::Datagram,
    world::{NodeId, World},
};

#[derive(Default)]
pub(crate) struct Probing {
    probes: probes::Probes,
    next_round: Duration,
    /// With the time at which each began.
    in_flight: BTreeMap<Peer, (NodeId, Duration)>,
}

impl Probing {
    pub(crate) fn tend(&mut self, me: (NodeId, Peer), controllers: &Controllers, world: &mut World) {
        if world.now < self.next_round {
            return;
        }
        let (image, now) = (controllers.session.image(), world.now);
        let interval = probes::interval(image);
        self.next_round = now + interval;
        let timeout = interval * ROUNDS_PER_SESSION;
        for (peer, _) in self.in_flight.extract_if(.., |_, (_, began)| *began + timeout <= now) {
            self.probes.failed(peer);
        }
        // Every simulated cluster has clients.
        let round = self.probes.round(image, me.1, now.as_secs());
        for (peer, address) in round.probes {
            self.in_flight.insert(peer, (NodeId::of(&address), now));
        }
        // A connection sends again what was lost.
        for (peer, (to, began)) in &self.in_flight {
            world.cast(me.0, *to, Datagram::Ping(*peer, *began));
        }
        if let Some(unreachable) = round.report {
            // Only the leader takes it, and a node finds that one within a round.
            for controller in (0..world.settings.controllers).map(NodeId) {
                world.cast(me.0, controller, Datagram::Links(me.1, unreachable.clone()));
            }
        }
    }

    pub(crate) fn responded(&mut self, peer: Peer, began: Duration, now: Duration) {
        if self.in_flight.get(&peer).is_some_and(|(_, current)| *current == began) {
            self.in_flight.remove(&peer);
            self.probes.responded(peer, now - began, Duration::ZERO);
        }
    }
}
