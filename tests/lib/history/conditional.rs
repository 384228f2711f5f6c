//! Invariant 17: a conditional append is stored at the offset that it names or not at all, so of those that name one offset at most one
//! wins, and its writer is told the truth.

use std::collections::BTreeMap;
use std::fmt;

use super::set::Element;

/// One conditional append of one record. A writer's attempts are numbered from 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Attempt {
    /// The offset that it named.
    pub expected: i64,
    /// What its writer was told.
    pub outcome: Outcome,
}

/// What a writer knows of an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// It was acknowledged with this offset.
    Stored(i64),
    /// It was sent once, and refused.
    Refused,
    /// A request of it was not answered, or not with a decision.
    Unknown,
}

/// What must not be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Anomaly {
    /// It is stored, or was acknowledged, at the second offset, and named the first.
    Misplaced(Element, i64, i64),
    /// It was acknowledged, and the log has something else at that offset, or nothing.
    Lost(Element, i64),
    /// It was refused, and is stored at that offset.
    RefusedButStored(Element, i64),
    /// The record at this offset is of no attempt.
    NeverSent(i64),
}

impl fmt::Display for Anomaly {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Misplaced(Element { writer, number }, expected, offset) => {
                write!(f, "writer {writer}: append {number} named offset {expected} and got {offset}")
            }
            Self::Lost(Element { writer, number }, offset) => {
                write!(f, "writer {writer}: append {number} was acknowledged and is not at {offset}")
            }
            Self::RefusedButStored(Element { writer, number }, offset) => {
                write!(f, "writer {writer}: append {number} was refused and is at {offset}")
            }
            Self::NeverSent(offset) => write!(f, "the record at {offset} is of no append"),
        }
    }
}

/// Holds a partition's records, by offset, against each writer's attempts. Gives the number of records.
///
/// # Errors
/// Every anomaly: those of the log in its order, then those of each writer.
pub fn check(writers: &[Vec<Attempt>], log: &BTreeMap<i64, Option<Element>>) -> Result<u64, Vec<Anomaly>> {
    let attempt = |of: Element| Some((of, *writers.get(of.writer)?.get(usize::try_from(of.number).ok()?)?));
    let mut anomalies = Vec::new();
    for (offset, element) in log {
        anomalies.extend(match element.and_then(attempt) {
            None => Some(Anomaly::NeverSent(*offset)),
            Some((element, Attempt { expected, .. })) if expected != *offset => {
                Some(Anomaly::Misplaced(element, expected, *offset))
            }
            Some((element, Attempt { outcome: Outcome::Refused, .. })) => {
                Some(Anomaly::RefusedButStored(element, *offset))
            }
            Some(_) => None,
        });
    }
    for (writer, attempts) in writers.iter().enumerate() {
        for (number, Attempt { expected, outcome }) in (0..).zip(attempts) {
            let (element, Outcome::Stored(offset)) = (Element { writer, number }, *outcome) else { continue };
            if log.get(&offset) != Some(&Some(element)) {
                let is_misplaced = offset != *expected;
                anomalies.push(if is_misplaced {
                    Anomaly::Misplaced(element, *expected, offset)
                } else {
                    Anomaly::Lost(element, offset)
                });
            }
        }
    }
    if anomalies.is_empty() { Ok(log.len() as u64) } else { Err(anomalies) }
}

#[cfg(test)]
mod tests {
    use super::{Outcome::*, *};

    /// Two writers have each named offset 0 once; `log` has the writers of its records.
    fn verdict(outcomes: [Outcome; 2], log: &[usize]) -> Result<u64, String> {
        let writers = outcomes.map(|outcome| vec![Attempt { expected: 0, outcome }]);
        let log = (0..).zip(log.iter().map(|writer| Some(Element { writer: *writer, number: 0 })));
        let texts = |all: Vec<Anomaly>| all.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ");
        check(&writers, &log.collect()).map_err(texts)
    }

    #[test]
    fn what_may_be_passes() {
        assert_eq!(verdict([Stored(0), Refused], &[0]), Ok(1));
        assert_eq!(verdict([Refused, Unknown], &[1]), Ok(1));
        assert_eq!(verdict([Refused, Unknown], &[]), Ok(0));
    }

    #[test]
    fn planted_anomalies_are_found() {
        for (outcomes, log, found) in [
            ([Stored(0), Stored(1)], &[0, 1][..], "writer 1: append 0 named offset 0 and got 1"),
            ([Stored(0), Unknown], &[0, 0], "writer 0: append 0 named offset 0 and got 1"),
            ([Stored(1), Refused], &[0], "writer 0: append 0 named offset 0 and got 1"),
            ([Stored(0), Stored(0)], &[0], "writer 1: append 0 was acknowledged and is not at 0"),
            ([Stored(0), Refused], &[], "writer 0: append 0 was acknowledged and is not at 0"),
            ([Refused, Refused], &[1], "writer 1: append 0 was refused and is at 0"),
            ([Refused, Refused], &[2], "the record at 0 is of no append"),
        ] {
            assert_eq!(verdict(outcomes, log), Err(found.to_owned()));
        }
    }
}
