//! The isolation level with which a group reads each partition. Coordinators do not know it; brokers see it in fetch requests.

use std::collections::BTreeMap;

use semel_client::v1::{self, describe_group_response::Member};

use super::grouped;
use crate::explain::evidence::{Evidence, Group};

/// The client id that a coordinator gives a gRPC member that has none.
const UNNAMED_MEMBER: &str = "grpc";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Isolation {
    Committed,
    Uncommitted,
    /// No fetch was seen, or fetches with both levels were.
    Unknown,
}

impl Isolation {
    pub(super) fn of(read_committed: impl IntoIterator<Item = bool>) -> Self {
        let levels =
            read_committed.into_iter().map(|is| if is { Self::Committed } else { Self::Uncommitted });
        levels.reduce(|a, b| if a == b { a } else { Self::Unknown }).unwrap_or(Self::Unknown)
    }
}

/// By topic and index, for the partitions that are assigned to a member.
pub(super) fn of_partitions<'a>(
    group: &'a Group,
    evidence: &Evidence,
) -> BTreeMap<(&'a str, i32), Isolation> {
    let readers = grouped(evidence.readers.iter().map(|reader| (&reader.topic, reader)));
    let mut levels = BTreeMap::new();
    for member in group.members() {
        for assigned in &member.assigned {
            let level = if group.inspection.r#type == "share" {
                Isolation::of(evidence.share_read_committed)
            } else {
                let own = readers
                    .get(&assigned.topic)
                    .into_iter()
                    .flatten()
                    .filter(|one| is_client_of(member, one.client.as_ref()));
                Isolation::of(own.map(|reader| reader.read_committed))
            };
            levels.extend(assigned.partitions.iter().map(|index| ((&*assigned.topic, *index), level)));
        }
    }
    levels
}

/// Fetch and produce requests do not name a group, so a member is recognized by its client id and host.
pub(super) fn is_client_of(member: &Member, client: Option<&v1::ClientIdentity>) -> bool {
    client.is_some_and(|client| {
        (member.client_id == client.client_id
            || client.client_id.is_empty() && member.client_id == UNNAMED_MEMBER)
            && member.client_host.trim_start_matches('/') == client.host
    })
}
