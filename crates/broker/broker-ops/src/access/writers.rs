//! What all writers of a topic may do. A record does not say who wrote it, so its headers deserve only the trust that all of them do.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use semel_broker_replicas::Failure;
use semel_metadata::{
    access::AccessControl,
    acl::{ANY, Acls, Filter, Operation, PatternFilter, Policy, Resource, ResourceType, Subject, USER},
};
use semel_node::access::Rights;
use semel_proto::v1;

use super::invalid;

/// Followed by a topic's name, in the place of a principal.
pub(super) const PRINCIPAL_PREFIX: &str = "WritersOf:";

/// Whether every writer of `topic` may write to the topic asked about; for READ, whether each may read it or write to it.
///
/// Any reader of `topic` may ask, so the response names no user and no rule, and is a denial for a topic that is hidden from the caller.
pub(super) fn explain(
    acls: &Acls,
    access: &AccessControl,
    caller: &Rights,
    topic: &str,
    asked: &v1::ExplainAccessRequest,
) -> Result<v1::ExplainAccessResponse, Failure> {
    caller.require(Operation::Read, Resource::topic(topic))?;
    let (Some(ResourceType::Topic), Some(operation @ (Operation::Read | Operation::Write))) =
        (ResourceType::of(asked.resource_type), Operation::of(asked.operation))
    else {
        return Err(invalid(&"for the writers of a topic, specify READ or WRITE on a topic"));
    };
    let (allowed, explanation) = if !caller.sees(&asked.name) {
        (false, "you have no permission on that topic".to_owned())
    } else if all_may(acls, &access.policy, topic, operation, &asked.name) {
        (true, format!("every user who may write to {topic} has that permission"))
    } else {
        (false, format!("a user who may write to {topic} does not have {operation} on that topic"))
    };
    Ok(v1::ExplainAccessResponse { allowed, enforced: access.is_enforced, explanation, ..Default::default() })
}

fn all_may(acls: &Acls, policy: &Policy, topic: &str, operation: Operation, target: &str) -> bool {
    // The users and addresses that the two topics' rules tell apart. `*` and `None` stand for all others.
    let mut hosts = BTreeMap::from([(ANY.to_owned(), BTreeSet::from([None::<IpAddr>]))]);
    for name in [topic, target] {
        let (kind, name) = (Some(ResourceType::Topic), Some(name.into()));
        for acl in acls.select(&Filter { kind, name, pattern: PatternFilter::Match, ..Filter::default() }) {
            let Some(user) = acl.entry.principal.strip_prefix(USER) else { continue };
            let address = acl.entry.host.split('/').next().and_then(|address| address.parse().ok());
            hosts.entry(user.to_owned()).or_default().insert(address);
        }
    }
    hosts.iter().all(|(user, own)| {
        own.union(&hosts[ANY]).all(|&host| {
            let may = |operation, name| {
                acls.decide(policy, Subject { user, host }, operation, Resource::topic(name)).allows()
            };
            !may(Operation::Write, topic) || may(Operation::Write, target) || may(operation, target)
        })
    })
}
