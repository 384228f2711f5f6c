//! Where a request stands in its connection. In the older protocol of transactions nothing else tells a late request from one
//! of the next transaction; both coordinators go by it.

use semel_model::{BrokerEpoch, BrokerId};

/// A client's connection to a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Connection {
    /// Which broker.
    pub broker: BrokerId,
    /// In which of its lives.
    pub broker_epoch: BrokerEpoch,
    /// Tells the connections of that life apart: see [`Connections`].
    pub number: u64,
}

/// Where an older client's request stands among all of its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Sent {
    /// Through which connection.
    pub connection: Connection,
    /// Counts the requests of that connection, from 1, in the order in which they were sent.
    pub request: u64,
}

impl Sent {
    /// Whether it was sent behind `earlier`, through the same connection.
    fn follows(self, earlier: Self) -> bool {
        self.connection == earlier.connection && self.request > earlier.request
    }

    /// Whether it is the first word in a connection that the broker accepted behind that of `earlier`.
    ///
    /// Most clients begin with ApiVersions. One that does not may have a new connection for each request, so it can repeat nothing
    /// in the same one, and the order of its connections is all there is to go by. A proxy that holds up a connection as a
    /// whole can upset that order.
    const fn opens_later(self, earlier: Self) -> bool {
        let (own, other) = (self.connection, earlier.connection);
        self.request == 1
            && own.broker.0 == other.broker.0
            && own.broker_epoch.0 == other.broker_epoch.0
            && own.number % IDS > other.number % IDS
    }

    /// Whether it needs no repetition to show that it was sent behind `earlier`.
    #[must_use]
    pub fn is_behind(self, earlier: Self) -> bool {
        self.follows(earlier) || self.opens_later(earlier)
    }

    /// Whether it is proven not to be late: it is behind the last request that was `taken`, or repeats the one `refused` since.
    /// In the connection of the one taken a repetition proves nothing: what was sent before that one is late.
    #[must_use]
    pub fn is_in_order(self, taken: Option<Self>, refused: Option<Self>) -> bool {
        match taken {
            Some(taken) if self.is_behind(taken) => true,
            Some(taken) if taken.connection == self.connection => false,
            _ => refused.is_some_and(|refused| self.follows(refused)),
        }
    }
}

/// The numbers under which coordinators know a broker's connections.
///
/// A request that comes twice through one connection proves that its client has heard the first one refused. That holds only if
/// the first was answered: two that were held up together look the same. So once the fate of a request is unknown, its
/// connection counts as another.
#[derive(Clone, Debug)]
pub struct Connections {
    /// Connections share counters, so nothing is to be forgotten when one closes. Sharing costs a client one repetition.
    losses: Box<[u16; COUNTERS]>,
}

const COUNTERS: usize = 4096;
/// Connections have ids below this, rising in the order in which they were accepted.
const IDS: u64 = 1 << 48;

impl Default for Connections {
    fn default() -> Self {
        Self { losses: Box::new([0; COUNTERS]) }
    }
}

impl Connections {
    /// What to call the connection with this id in its next request.
    #[must_use]
    pub fn number(&self, id: u64) -> u64 {
        id + u64::from(self.losses[id as usize % COUNTERS]) * IDS
    }

    /// Nobody knows what becomes of a request of that connection, named by its id or by one of its numbers.
    pub fn lost_track(&mut self, id: u64) {
        let losses = &mut self.losses[id as usize % COUNTERS];
        *losses = losses.wrapping_add(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_request_of_a_later_connection_goes_by_the_order_of_connections() {
        let sent = |broker, number, request| {
            let connection = Connection { broker: BrokerId(broker), broker_epoch: BrokerEpoch(1), number };
            Sent { connection, request }
        };
        let taken = sent(1, 5, 3);
        for (next, is_behind) in [
            (sent(1, 5, 4), true),
            (sent(1, 6, 1), true),
            (sent(1, 6, 2), false),
            (sent(1, 4, 1), false),
            (sent(1, 4 + IDS, 1), false),
            (sent(2, 6, 1), false),
        ] {
            assert_eq!(next.is_behind(taken), is_behind, "{next:?}");
        }
    }

    #[test]
    fn a_connection_is_another_behind_a_request_of_unknown_fate() {
        let mut connections = Connections::default();
        let mut numbers = std::collections::BTreeSet::from([connections.number(8)]);
        for _ in 0..3 {
            assert!(numbers.insert(connections.number(7)));
            connections.lost_track(connections.number(7));
        }
        assert_eq!(connections.number(8), 8);
    }
}
