//! The `subject` of a cause in `semel.v1.HealthService`. It is text on the wire, and tools read it from brokers of every release,
//! so these forms must not change.

use std::fmt;

use semel_model::{BrokerId, ControllerId};

use crate::CoordinatorKind;

/// The cluster or the node that a cause is about. A detail, such as a path, may follow after a space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HealthSubject<'a> {
    /// `cluster`
    Cluster,
    /// `broker 2`
    Broker(BrokerId),
    /// `controller 1`
    Controller(ControllerId),
    /// `group coordinator HOST:PORT`, or without an address all `group coordinators`.
    Coordinator(CoordinatorKind, Option<&'a str>),
}

impl<'a> HealthSubject<'a> {
    /// Reads a subject without its detail. `None` for any other, such as a partition or a mirror.
    #[must_use]
    pub fn parse(subject: &'a str) -> Option<Self> {
        let mut words = subject.split(' ');
        Some(match (words.next()?, words.next()) {
            ("cluster", None) => Self::Cluster,
            ("broker", Some(id)) => Self::Broker(BrokerId(id.parse().ok()?)),
            ("controller", Some(id)) => Self::Controller(ControllerId(id.parse().ok()?)),
            (role, Some("coordinator" | "coordinators")) => {
                let kind = CoordinatorKind::ALL.into_iter().find(|kind| role_name(*kind) == role)?;
                Self::Coordinator(kind, words.next())
            }
            _ => return None,
        })
    }

    /// The subject for a share group at this broker.
    #[must_use]
    pub fn share_group(self, group: &str) -> String {
        format!("{self} share group {group:?}")
    }
}

impl fmt::Display for HealthSubject<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Cluster => f.write_str("cluster"),
            Self::Broker(id) => write!(f, "broker {id}"),
            Self::Controller(id) => write!(f, "controller {}", id.0),
            Self::Coordinator(kind, Some(address)) => write!(f, "{} coordinator {address}", role_name(kind)),
            Self::Coordinator(kind, None) => write!(f, "{} coordinators", role_name(kind)),
        }
    }
}

/// What a kind of coordinator coordinates.
#[must_use]
pub const fn role_name(role: CoordinatorKind) -> &'static str {
    match role {
        CoordinatorKind::Transaction => "transaction",
        CoordinatorKind::Group => "group",
    }
}

#[cfg(test)]
mod tests {
    use super::{HealthSubject::*, *};

    #[test]
    fn subjects_keep_their_released_forms() {
        for (subject, text) in [
            (Cluster, "cluster"),
            (Broker(BrokerId(2)), "broker 2"),
            (Controller(ControllerId(1)), "controller 1"),
            (Coordinator(CoordinatorKind::Group, Some("a:1")), "group coordinator a:1"),
            (Coordinator(CoordinatorKind::Transaction, None), "transaction coordinators"),
        ] {
            assert_eq!((&*subject.to_string(), HealthSubject::parse(text)), (text, Some(subject)));
        }
        assert_eq!(HealthSubject::parse("broker 2 /a coordinator"), Some(Broker(BrokerId(2))));
        assert_eq!(HealthSubject::parse("topic coordinator"), None);
    }
}
