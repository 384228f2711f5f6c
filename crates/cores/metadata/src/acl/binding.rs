//! One ACL, and the resources that it is about.

use std::{fmt, net::IpAddr, sync::Arc};

use semel_model::TopicName;

use crate::acl::{Operation, PatternType, Permission, ResourceType};

/// As a literal name, a user's name or a host: every one.
pub const ANY: &str = "*";
/// What a user's principal begins with.
pub const USER: &str = "User:";
/// The cluster as a resource.
pub const CLUSTER: Resource<'static> = Resource { kind: ResourceType::Cluster, name: "kafka-cluster" };

/// Of a name, a principal or a host, in bytes: what Kafka's protocol can carry.
const TEXT_BYTES_MAX: usize = i16::MAX as usize;

/// Something that a request is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Resource<'a> {
    /// Its kind.
    pub kind: ResourceType,
    /// Its name.
    pub name: &'a str,
}

/// The resources that an ACL is about.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Pattern {
    /// Their kind.
    pub kind: ResourceType,
    /// How `name` is read.
    pub pattern_type: PatternType,
    /// A name, the beginning of names, or the literal [`ANY`].
    pub name: Arc<str>,
}

/// What an ACL says of its resources.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    /// `User:NAME`, or `User:*`. Other types are stored, and apply to nobody.
    pub principal: Arc<str>,
    /// An IP address, a range in CIDR notation, or [`ANY`].
    pub host: Arc<str>,
    /// The operation.
    pub operation: Operation,
    /// Whether it is allowed or denied.
    pub permission: Permission,
}

/// One rule.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Acl {
    /// Its resources.
    pub pattern: Pattern,
    /// What it says of them.
    pub entry: Entry,
}

/// Why an ACL cannot be created.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidAcl {
    /// It is about nothing.
    #[error("the resource's name must not be empty")]
    NoName,
    /// There is one cluster.
    #[error("the cluster resource must be named kafka-cluster")]
    ClusterName,
    /// It has no type.
    #[error("principal {0:?} is not of the form User:NAME")]
    Principal(Arc<str>),
    /// It has a `/` and is no range.
    #[error("host {0:?} is not a CIDR range such as 10.0.0.0/8")]
    Range(Arc<str>),
    /// No response could carry it.
    #[error("a name, principal or host is longer than {TEXT_BYTES_MAX} bytes")]
    TooLong,
}

/// Why a valid ACL could never apply to a request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum VoidAcl {
    /// Only a whole literal name is one.
    #[error("the * in {0} {1:?} is not a wildcard: use * alone for all names, or a prefixed rule")]
    Wildcard(ResourceType, Arc<str>),
    /// Neither its name nor its beginning.
    #[error(
        "no topic can be named {0:?}: a rule has one name, of letters, digits, dots, hyphens and underscores"
    )]
    TopicName(Arc<str>),
    /// Its kind of resource has others.
    #[error("the operation {0} does not apply to a {1}")]
    Operation(Operation, ResourceType),
    /// Names are not resolved.
    #[error("host {0:?} is not an IP address, a range such as 10.0.0.0/8, or *")]
    Host(Arc<str>),
    /// There are no groups of users.
    #[error("principal {0:?} matches no client: every client's principal is User:NAME")]
    Principal(Arc<str>),
    /// Only a whole name is one.
    #[error("the * in principal {0:?} is not a wildcard: use User:* for all users, or a rule for each")]
    PrincipalWildcard(Arc<str>),
}

impl<'a> Resource<'a> {
    /// A topic.
    #[must_use]
    pub const fn topic(name: &'a str) -> Self {
        Self { kind: ResourceType::Topic, name }
    }

    /// A group.
    #[must_use]
    pub const fn group(name: &'a str) -> Self {
        Self { kind: ResourceType::Group, name }
    }

    /// A transactional id.
    #[must_use]
    pub const fn transactional_id(name: &'a str) -> Self {
        Self { kind: ResourceType::TransactionalId, name }
    }
}

impl Pattern {
    /// Whether it is about a resource of its kind with this name.
    #[must_use]
    pub fn covers(&self, name: &str) -> bool {
        match self.pattern_type {
            PatternType::Literal => &*self.name == name || &*self.name == ANY,
            PatternType::Prefixed => name.starts_with(&*self.name),
        }
    }
}

impl Entry {
    /// Whether it is for a client at that address. Addresses are compared as numbers, so any way of writing one counts.
    pub(crate) fn is_for(&self, client: Option<IpAddr>) -> bool {
        let holds = |client: IpAddr, (network, bits): (IpAddr, u32)| {
            let differing = match (client.to_canonical(), network) {
                (IpAddr::V4(client), IpAddr::V4(network)) => {
                    (client.to_bits() ^ network.to_bits()).leading_zeros()
                }
                (IpAddr::V6(client), IpAddr::V6(network)) => {
                    (client.to_bits() ^ network.to_bits()).leading_zeros()
                }
                _ => return false,
            };
            differing >= bits
        };
        &*self.host == ANY
            || client.zip(range(&self.host)).is_some_and(|(client, range)| holds(client, range))
    }
}

/// The network and the length of its prefix; a single address has the whole length.
fn range(host: &str) -> Option<(IpAddr, u32)> {
    let width = |address: IpAddr| if address.is_ipv4() { 32 } else { 128 };
    let Some((network, bits)) = host.split_once('/') else {
        let address = host.parse::<IpAddr>().ok()?.to_canonical();
        return Some((address, width(address)));
    };
    let (network, bits) = (network.parse::<IpAddr>().ok()?, bits.parse().ok()?);
    // Clients' addresses are compared in their canonical form, so a range of mapped ones would apply to nobody.
    (bits <= width(network) && network.to_canonical() == network).then_some((network, bits))
}

impl Acl {
    /// Errors: [`InvalidAcl`].
    pub fn validate(&self) -> Result<(), InvalidAcl> {
        let (Pattern { kind, name, .. }, Entry { principal, host, .. }) = (&self.pattern, &self.entry);
        if [name, principal, host].iter().any(|text| text.len() > TEXT_BYTES_MAX) {
            Err(InvalidAcl::TooLong)
        } else if name.is_empty() {
            Err(InvalidAcl::NoName)
        } else if *kind == ResourceType::Cluster && &**name != CLUSTER.name {
            Err(InvalidAcl::ClusterName)
        } else if !principal.contains(':') {
            Err(InvalidAcl::Principal(principal.clone()))
        } else if host.contains('/') && range(host).is_none() {
            Err(InvalidAcl::Range(host.clone()))
        } else {
            Ok(())
        }
    }
}

impl Acl {
    /// For a rule that somebody writes. Stored ones, and those of other clusters, may be void.
    pub fn check_applies(&self) -> Result<(), VoidAcl> {
        let (Pattern { kind, pattern_type, name }, Entry { principal, host, operation, .. }) =
            (&self.pattern, &self.entry);
        let (is_prefix, is_all) = (*pattern_type == PatternType::Prefixed, &**name == ANY);
        // `.` is no name, but begins one.
        let is_topic = is_all || TopicName::new(name).is_ok() || is_prefix && matches!(&**name, "." | "..");
        // It stands for DELETE on every topic.
        let is_implied = (*kind, *operation) == (ResourceType::Cluster, Operation::Delete);
        if name.ends_with(ANY) && (is_prefix || !is_all) {
            Err(VoidAcl::Wildcard(*kind, name.clone()))
        } else if *kind == ResourceType::Topic && !is_topic {
            Err(VoidAcl::TopicName(name.clone()))
        } else if *operation != Operation::All && !is_implied && !kind.operations().contains(operation) {
            Err(VoidAcl::Operation(*operation, *kind))
        } else if &**host != ANY && range(host).is_none() {
            Err(VoidAcl::Host(host.clone()))
        } else if principal.strip_prefix(USER).is_none_or(str::is_empty) {
            Err(VoidAcl::Principal(principal.clone()))
        } else if principal.ends_with(ANY) && principal.strip_prefix(USER) != Some(ANY) {
            Err(VoidAcl::PrincipalWildcard(principal.clone()))
        } else {
            Ok(())
        }
    }
}

impl fmt::Display for Resource<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            ResourceType::Cluster => f.write_str("the cluster"),
            kind => write!(f, "{kind} {:?}", self.name),
        }
    }
}

impl fmt::Display for Acl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Pattern { kind, pattern_type, name }, Entry { principal, host, operation, permission }) =
            (&self.pattern, &self.entry);
        write!(f, "{permission} {} {operation} on ", principal.escape_debug())?;
        match pattern_type {
            PatternType::Literal if &**name == ANY => write!(f, "every {kind}")?,
            PatternType::Literal => Resource { kind: *kind, name }.fmt(f)?,
            PatternType::Prefixed => write!(f, "every {kind} that begins with {name:?}")?,
        }
        if &**host == ANY { Ok(()) } else { write!(f, " from {}", host.escape_debug()) }
    }
}
