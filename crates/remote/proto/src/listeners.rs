//! A cluster's policy for listeners, to and from messages.

use semel_metadata::listeners::{ListenerPolicy, OpenListeners};

use crate::internal::v1 as pb;

/// `None`: the controller has no cluster yet.
#[must_use]
pub fn policy_message(policy: Option<ListenerPolicy>) -> pb::ListenerPolicy {
    policy.map_or_else(pb::ListenerPolicy::default, |policy| pb::ListenerPolicy {
        is_known: true,
        is_closed: policy.is_closed,
        open_listeners: policy.open.to_setting(),
        authenticates_nodes: policy.authenticates_nodes,
    })
}

/// `None`: the controller has no cluster yet.
#[must_use]
pub fn policy_in(quorum: &pb::DescribeQuorumResponse) -> Option<ListenerPolicy> {
    let Some(told) = &quorum.listener_policy else {
        return Some(ListenerPolicy { is_closed: false, ..ListenerPolicy::NEW });
    };
    told.is_known.then(|| ListenerPolicy {
        is_closed: told.is_closed,
        open: OpenListeners::parse(&told.open_listeners),
        authenticates_nodes: told.authenticates_nodes,
    })
}
