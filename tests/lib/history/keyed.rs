//! Invariant 16: a record with an idempotency key is stored at most once within the key's window, and an acknowledged one is stored.
//!
//! The window must be longer than the history.

use std::collections::BTreeSet;
use std::fmt;

use super::set::Element;

/// What a service did: it sent the orders 0, 1, 2, ..., each under a key of its own, any number of times.
#[derive(Debug, Clone, Default)]
pub struct Sent {
    /// How many were acknowledged.
    pub acknowledged: u64,
    /// How many were sent; those above `acknowledged` may be stored or not.
    pub sent: u64,
    /// Orders whose key was acknowledged once more, with other content.
    pub reused: Vec<u64>,
}

/// What must not be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Anomaly {
    /// Acknowledged and never stored.
    Lost(Element),
    /// Stored again, at this offset.
    Doubled(Element, i64),
    /// Its key was acknowledged with other content.
    ReuseAccepted(Element),
    /// The record at this offset is no order that was sent.
    NeverSent(i64),
}

impl fmt::Display for Anomaly {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Lost(Element { writer, number }) => write!(f, "service {writer}: order {number} is lost"),
            Self::Doubled(Element { writer, number }, offset) => {
                write!(f, "service {writer}: order {number} is stored again at {offset}")
            }
            Self::ReuseAccepted(Element { writer, number }) => {
                write!(f, "service {writer}: the key of order {number} was accepted with other content")
            }
            Self::NeverSent(offset) => write!(f, "the record at {offset} is no order that was sent"),
        }
    }
}

/// Holds all records that were ever committed, with their offsets, against what the services know. Gives the number of orders.
///
/// # Errors
/// Every anomaly: those of the log in its order, then those of each service.
pub fn check(services: &[Sent], log: &[(i64, Option<Element>)]) -> Result<u64, Vec<Anomaly>> {
    let (mut anomalies, mut stored) = (Vec::new(), BTreeSet::new());
    for (offset, order) in log {
        let was_sent = |order: &Element| services.get(order.writer).is_some_and(|by| order.number < by.sent);
        match order.filter(was_sent) {
            None => anomalies.push(Anomaly::NeverSent(*offset)),
            Some(order) if !stored.insert(order) => anomalies.push(Anomaly::Doubled(order, *offset)),
            Some(_) => {}
        }
    }
    for (writer, service) in services.iter().enumerate() {
        let order = |number| Element { writer, number };
        let lost = (0..service.acknowledged).map(order).filter(|order| !stored.contains(order));
        anomalies.extend(lost.map(Anomaly::Lost));
        anomalies.extend(service.reused.iter().copied().map(order).map(Anomaly::ReuseAccepted));
    }
    if anomalies.is_empty() { Ok(stored.len() as u64) } else { Err(anomalies) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verdict(numbers: &[u64], reused: &[u64]) -> Result<u64, String> {
        let service = Sent { acknowledged: 3, sent: 4, reused: reused.to_vec() };
        let orders = numbers.iter().map(|number| Some(Element { writer: 0, number: *number }));
        let texts = |all: Vec<Anomaly>| all.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ");
        check(&[service], &(0..).zip(orders).collect::<Vec<_>>()).map_err(texts)
    }

    #[test]
    fn what_may_be_passes() {
        assert_eq!(verdict(&[0, 1, 2], &[]), Ok(3));
        // Keys promise no order, and nobody knows whether the last one was written.
        assert_eq!(verdict(&[1, 0, 2, 3], &[]), Ok(4));
    }

    #[test]
    fn planted_anomalies_are_found() {
        for (numbers, reused, found) in [
            (&[0, 2][..], &[][..], "service 0: order 1 is lost"),
            (&[0, 1, 2, 1], &[], "service 0: order 1 is stored again at 3"),
            (&[0, 1, 2, 3, 3], &[], "service 0: order 3 is stored again at 4"),
            (&[0, 1, 2, 4], &[], "the record at 3 is no order that was sent"),
            (&[0, 1, 2], &[2], "service 0: the key of order 2 was accepted with other content"),
        ] {
            assert_eq!(verdict(numbers, reused), Err(found.to_owned()));
        }
        assert_eq!(check(&[], &[(7, None)]), Err(vec![Anomaly::NeverSent(7)]));
    }
}
