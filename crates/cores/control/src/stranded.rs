//! Nodes that keep coming to a follower because they cannot reach the active controller.
//!
//! A few of them are fenced, and the rest of the cluster serves. If the cluster cannot serve without them, the follower asks for the
//! leadership. The leader could not decide that: to it, such nodes look the same as dead ones.

use std::{collections::BTreeMap, time::Duration};

use semel_metadata::{ClusterImage, Coordinator, CoordinatorId, CoordinatorKind, probes::Peer};
use semel_model::{Backoff, BrokerId};

/// A node that reaches the leader is turned away once, or a few times within moments.
const STRANDED_AFTER: Duration = Duration::from_secs(2);
/// A stranded node tries the controllers in turn, and waits for the leader in between.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(20);
/// Between two requests for the leadership: every controller may be out of some nodes' reach.
const BACKOFF: Backoff = Backoff { first: Duration::from_secs(30), max: Duration::from_secs(1800) };
/// Anybody may call itself a node.
const VISITORS_MAX: usize = 4096;

/// A node whose registration or heartbeat was turned away.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Visitor {
    Broker(BrokerId),
    Coordinator(CoordinatorKind, CoordinatorId),
}

/// What a follower has seen, by its monotonic clock.
#[derive(Debug, Default)]
pub(crate) struct Stranded {
    /// The first and the last visit under the present leader.
    visits: BTreeMap<Visitor, (Duration, Duration)>,
    requests: u32,
    next_request_at: Duration,
}

impl Stranded {
    pub(crate) fn turned_away(&mut self, visitor: Visitor, now: Duration) {
        if self.visits.len() < VISITORS_MAX || self.visits.contains_key(&visitor) {
            self.visits.entry(visitor).or_insert((now, now)).1 = now;
        }
    }

    /// There is another leader, or none.
    pub(crate) fn leader_changed(&mut self) {
        self.visits.clear();
    }

    /// Whether to ask for the leadership now.
    pub(crate) fn is_request_due(&mut self, image: &ClusterImage, now: Duration) -> bool {
        self.visits.retain(|_, (_, last)| now < *last + FORGOTTEN_AFTER);
        if self.visits.is_empty() || now < self.next_request_at || !self.are_needed(image) {
            return false;
        }
        self.requests =
            if now > self.next_request_at + BACKOFF.max { 1 } else { self.requests.saturating_add(1) };
        self.next_request_at = now + BACKOFF.delay(self.requests);
        true
    }

    /// Whether the cluster lacks more than one broker, half of its brokers, or all coordinators of a kind; or cannot avoid a broken link.
    fn are_needed(&self, image: &ClusterImage) -> bool {
        let has =
            |visitor| self.visits.get(&visitor).is_some_and(|(first, last)| *last >= *first + STRANDED_AFTER);
        let served = image.connected_brokers().filter(|one| !has(Visitor::Broker(one.id))).count();
        let stranded = image.brokers().filter(|one| has(Visitor::Broker(one.id))).count();
        let (count, has_broken_link) =
            (image.brokers().count(), image.link_faults().any(|(_, one)| !one.is_isolated));
        let lacks_brokers = stranded > 0 && (served * 2 <= count || served + 1 < count || has_broken_link);
        let is_out = |one: &Coordinator| {
            has(Visitor::Coordinator(one.kind, one.id)) || image.is_peer_isolated(Peer::Coordinator(one.id))
        };
        lacks_brokers
            || self.visits.keys().any(|&visitor| match visitor {
                Visitor::Coordinator(kind, _) => {
                    has(visitor) && (has_broken_link || image.coordinators(kind).all(is_out))
                }
                Visitor::Broker(_) => false,
            })
    }
}

#[cfg(test)]
mod tests {
    use semel_metadata::{
        Record,
        marks::{LinkFault, Mark},
        testing::registration,
    };
    use semel_model::{BrokerEpoch, MetadataIndex};

    use super::*;

    /// The seconds at which a follower asks, while these nodes of a cluster with three brokers keep coming to it.
    fn requests(visitors: &[Visitor]) -> Vec<u64> {
        requests_beside(None, visitors)
    }

    /// The same while broker 3 has that fault.
    fn requests_beside(fault: Option<LinkFault>, visitors: &[Visitor]) -> Vec<u64> {
        let (mut image, mut stranded) = (ClusterImage::new(), Stranded::default());
        for broker in (1..=3).map(BrokerId) {
            image.apply(MetadataIndex(1), &Record::RegisterBroker(registration(broker, "h", 1, "h:2")));
            let epoch = BrokerEpoch(1);
            image.apply(
                MetadataIndex(2),
                &Record::BrokerFence { broker, epoch, fenced: false, shutting_down: false },
            );
        }
        image.apply(
            MetadataIndex(3),
            &Record::Mark(Mark::Link(Peer::Broker(BrokerId(3), BrokerEpoch(1)), fault)),
        );
        let is_due = |second: &u64| {
            let now = Duration::from_secs(*second);
            visitors.iter().for_each(|visitor| stranded.turned_away(*visitor, now));
            stranded.is_request_due(&image, now)
        };
        (0..300).filter(is_due).collect()
    }

    #[test]
    fn a_follower_asks_to_lead_only_for_nodes_that_the_cluster_needs() {
        let [one, two, unknown] = [1, 2, 9].map(|id| Visitor::Broker(BrokerId(id)));
        assert_eq!(requests(&[one, unknown]), [0; 0]);
        assert_eq!(requests(&[one, two]), [2, 32, 92, 212]);
        assert_eq!(requests(&[Visitor::Coordinator(CoordinatorKind::Group, CoordinatorId([1; 16]))])[0], 2);
        for is_isolated in [true, false] {
            let fault = || Some(LinkFault { is_isolated, reason: "".into() });
            assert_eq!(requests_beside(fault(), &[one])[0], 2);
            assert_eq!(requests_beside(fault(), &[unknown]), [0; 0]);
        }
    }
}
