//! Who may call what: one pure function.

use semel_sasl::AuthScheme;

use super::logins::Credential;
use crate::identity::node::{Identity, Transport};

/// Who a method is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Audience {
    Everybody,
    Clients,
    Nodes,
}

impl Audience {
    /// Whatever is not known to be for others is for nodes, so that a new service is closed from its first day.
    pub(super) fn of(path: &str) -> Self {
        const OPEN: [&str; 3] = [
            "/grpc.health.v1.Health/",
            "/grpc.reflection.v1.ServerReflection/",
            "/grpc.reflection.v1alpha.ServerReflection/",
        ];
        if path == "/semel.v1.AuthenticationService/Challenge" || OPEN.iter().any(|one| path.starts_with(one))
        {
            Self::Everybody
        } else if [
            "/semel.v1.",
            "/semel.recovery.v1.",
            "/semel.reassign.v1.",
            "/semel.jobs.v1.",
            "/semel.keys.v1.",
            "/semel.mirror.v1.",
            "/semel.waves.v1.",
            "/semel.storage.v1.",
            "/semel.diagnosis.v1.",
        ]
        .iter()
        .any(|package| path.starts_with(package))
        {
            Self::Clients
        } else {
            Self::Nodes
        }
    }
}

/// What a caller has shown, by its connection and by the headers of its call.
#[derive(Clone, Copy, Default)]
pub(super) struct Shown<'a> {
    pub(super) node: Option<&'a str>,
    pub(super) authorization: Option<&'a str>,
    pub(super) subject: Option<&'a str>,
    /// It comes from where [nobody is served without a credential](crate::exposure::refuses_anonymous).
    pub(super) needs_credential: bool,
}

#[derive(Clone, Copy)]
pub(super) enum Decision<'a> {
    Node,
    /// As a node, though it is none: `semel.node.authentication=log`.
    Tolerate,
    Anonymous,
    /// It is the user that this proves; else it is refused, or tolerated.
    Verify {
        credential: Credential<&'a str>,
        or_tolerate: bool,
    },
    Refuse(Refusal),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Refusal {
    #[error("this service is for the cluster's nodes only")]
    NodesOnly,
    #[error("this service is for the cluster's nodes, and the caller has no node identity")]
    NoNode,
    #[error(
        "the node secret does not match any secret in semel.node.secret.file, or the clocks differ by more than 15 minutes"
    )]
    WrongProof,
    #[error("the caller has neither a node secret nor a certificate listed in semel.node.principals")]
    UnknownNode,
}

/// `has_clients`: the server can have logins verified.
pub(super) fn decide<'a>(
    identity: &Identity,
    audience: Audience,
    shown: &Shown<'a>,
    has_clients: bool,
) -> Decision<'a> {
    let verify = |credential| Decision::Verify { credential, or_tolerate: false };
    if audience == Audience::Everybody {
        return Decision::Anonymous;
    }
    if !identity.is_closed() {
        // An open node has no other mechanism, and a proxy in front of it may add headers of its own.
        let is_scram = |header: &str| matches!(AuthScheme::of(header), Some(AuthScheme::Scram(_)));
        return match shown.authorization.filter(|header| has_clients && is_scram(header)) {
            _ if audience == Audience::Nodes => Decision::Node,
            Some(header) => verify(Credential::Header(header)),
            None => Decision::Anonymous,
        };
    }
    if shown.node.is_some_and(|header| identity.accepts(header)) {
        return Decision::Node;
    }
    // A tool on a node's host may log in as a user, with the certificates that are at hand.
    if shown.authorization.is_none() && shown.subject.is_some_and(|subject| identity.is_node(subject)) {
        return Decision::Node;
    }
    // Only who got in while the node was open: `log` must not open what mutual TLS had closed.
    let needs_certificate = identity.transport() == Transport::Tls;
    let is_tolerated = identity.only_logs
        && shown.authorization.is_none()
        && (shown.subject.is_some() || !needs_certificate);
    let refuse = |refusal| if is_tolerated { Decision::Tolerate } else { Decision::Refuse(refusal) };
    let subject = shown.subject.filter(|subject| !subject.is_empty());
    match (shown.node, shown.authorization, subject) {
        (Some(""), ..) => refuse(Refusal::UnknownNode),
        (Some(_), ..) => refuse(Refusal::WrongProof),
        (None, None, None) if audience == Audience::Nodes || !has_clients => refuse(Refusal::NoNode),
        _ if audience == Audience::Nodes || !has_clients => refuse(Refusal::NodesOnly),
        (None, Some(header), _) => verify(Credential::Header(header)),
        // It may be a node that is not closed yet, and reads its shards as clients do.
        (None, None, Some(_)) if is_tolerated => Decision::Tolerate,
        (None, None, Some(subject)) => verify(Credential::Certificate(subject)),
        (None, None, None) if needs_certificate || shown.needs_credential => verify(Credential::Missing),
        (None, None, None) => {
            Decision::Verify { credential: Credential::Anonymous, or_tolerate: is_tolerated }
        }
    }
}
