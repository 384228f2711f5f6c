//! Internal to Semel.
//! A client's rights at one moment: [`semel_metadata::acl`] decides, and denials are counted and go to the audit log.

mod denials;
mod denied;
mod permissions;
mod reserved;
mod verdict;

use std::{net::SocketAddr, sync::Arc};

use parking_lot::Mutex;
use semel_metadata::{
    ClusterImage,
    access::AccessControl,
    acl::{Acl, Acls, CLUSTER, Operation, Resource, ResourceType, Subject},
};
use semel_proto::v1::{self, ErrorCode};
use semel_runtime::{
    audit,
    metrics::{IntCounterVec, Registry},
};
use tokio::time::Instant;
use tonic::{Request, Status};
use tracing::field::display;

use self::denied::RecentDenials;
pub use self::verdict::{ClientRules, Verdict};
use crate::{access::denials::Logged, identity::caller::Caller, transport::grpc::Delegation};

/// Gives clients their [`Rights`].
#[derive(Clone)]
pub struct Authorizer {
    denials: Arc<Denials>,
    /// By this node's own file; it counts until the metadata has an authorizer.
    own: Option<Arc<AccessControl>>,
}

struct Denials {
    counted: IntCounterVec,
    logged: Mutex<Logged>,
    recent: Mutex<RecentDenials>,
}

/// What one client may do, by the ACLs of the moment in which this was made.
#[derive(Clone)]
pub struct Rights(Option<Checked>);

#[derive(Clone)]
struct Checked {
    access: Arc<AccessControl>,
    acls: Acls,
    user: Arc<str>,
    host: Option<SocketAddr>,
    /// Made by a node for this client, which may write it whatever the ACLs say.
    transactional_id: Option<Arc<str>>,
    denials: Arc<Denials>,
}

/// A right that a client lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Denied {
    kind: ResourceType,
    message: String,
}

impl Authorizer {
    /// `own`: what the node's own file says.
    #[must_use]
    pub fn new(registry: &Registry, own: Option<AccessControl>) -> Self {
        let help = "Requests that ACLs deny, by the kind of resource and the operation; not enforced with semel.acl.mode=log";
        let counted = registry.counter_vec("acl_denials_total", help, &["resource", "operation", "enforced"]);
        let denials = Denials { counted, logged: Mutex::default(), recent: Mutex::new(RecentDenials::new()) };
        Self { denials: Arc::new(denials), own: own.map(Arc::new) }
    }

    /// The settings in force; `None` without an authorizer.
    #[must_use]
    pub fn access_control<'a>(&'a self, image: &'a ClusterImage) -> Option<&'a Arc<AccessControl>> {
        image.access_control().or(self.own.as_ref())
    }

    /// Of a client.
    #[must_use]
    pub fn rights(&self, image: &ClusterImage, user: &Arc<str>, host: Option<SocketAddr>) -> Rights {
        Rights(self.access_control(image).map(|access| Checked {
            access: access.clone(),
            acls: image.acls().clone(),
            user: user.clone(),
            host,
            transactional_id: None,
            denials: self.denials.clone(),
        }))
    }

    /// Of the sender of a gRPC call.
    #[must_use]
    pub fn rights_of<T>(&self, image: &ClusterImage, request: &Request<T>) -> Rights {
        match Caller::of(request) {
            Caller::Node => Rights::unlimited(),
            Caller::User(user) => self
                .rights(image, &user, request.remote_addr())
                .with_transactional_id(Delegation::transactional_id_of(request)),
        }
    }
}

impl Rights {
    /// Of a node, and of everybody without an authorizer.
    #[must_use]
    pub const fn unlimited() -> Self {
        Self(None)
    }

    /// These, and WRITE on a transactional id that a node has made for the client.
    #[must_use]
    pub fn with_transactional_id(self, transactional_id: Option<Arc<str>>) -> Self {
        Self(self.0.map(|own| Checked { transactional_id, ..own }))
    }

    /// Whether any ACL has a say.
    #[must_use]
    pub const fn is_limited(&self) -> bool {
        self.0.is_some()
    }

    /// Whether these are known to be the same as the client's `earlier` ones.
    #[must_use]
    pub fn is_unchanged(&self, earlier: &Self) -> bool {
        match (&self.0, &earlier.0) {
            (Some(now), Some(then)) => Arc::ptr_eq(&now.access, &then.access) && now.acls.is_same(&then.acls),
            (now, then) => now.is_none() && then.is_none(),
        }
    }

    /// Whether the client gets to see or do something that it has not asked for by name. Leaves no trace.
    #[must_use]
    pub fn permits(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.0.as_ref().is_none_or(|own| !own.access.is_enforced || own.allows(operation, resource))
    }

    /// Whether it may learn of a topic.
    #[must_use]
    pub fn sees(&self, topic: &str) -> bool {
        self.permits(Operation::Describe, Resource::topic(topic))
    }

    /// For something that the client has asked for.
    pub fn require(&self, operation: Operation, resource: Resource<'_>) -> Result<(), Denied> {
        self.0.as_ref().map_or(Ok(()), |own| own.require(operation, resource, own.access.is_enforced))
    }

    /// As [`require`](Self::require), also while denials are only logged: for what would let a client give itself rights.
    pub fn require_always(&self, operation: Operation, resource: Resource<'_>) -> Result<(), Denied> {
        self.0.as_ref().map_or(Ok(()), |own| own.require(operation, resource, true))
    }

    /// As [`require`](Self::require), unless the client may do `on_cluster` to the cluster.
    pub fn require_unless(
        &self,
        on_cluster: Operation,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Result<(), Denied> {
        match &self.0 {
            Some(own) if !own.allows(on_cluster, CLUSTER) => self.require(operation, resource),
            _ => Ok(()),
        }
    }

    /// For the id of an idempotent producer: it must be able to write somewhere (KIP-679).
    pub fn require_producer_id(&self) -> Result<(), Denied> {
        match &self.0 {
            Some(own)
                if !own.acls.allows_some(
                    &own.access.policy,
                    own.subject(),
                    Operation::Write,
                    ResourceType::Topic,
                ) =>
            {
                self.require(Operation::IdempotentWrite, CLUSTER)
            }
            _ => Ok(()),
        }
    }

    /// The bit field of KIP-430.
    #[must_use]
    pub fn operations(&self, resource: Resource<'_>) -> i32 {
        let permitted =
            resource.kind.operations().iter().filter(|operation| self.permits(**operation, resource));
        permitted.map(|operation| 1 << *operation as i32).sum()
    }
}

impl Checked {
    fn subject(&self) -> Subject<'_> {
        Subject { user: &self.user, host: self.host.map(|host| host.ip()) }
    }

    fn rules(&self) -> ClientRules<'_> {
        ClientRules::new(&self.acls, &self.access.policy, self.subject())
    }

    fn allows(&self, operation: Operation, resource: Resource<'_>) -> bool {
        let is_granted = resource.kind == ResourceType::TransactionalId
            && operation == Operation::Write
            && self.transactional_id.as_deref() == Some(resource.name);
        is_granted || permissions::allows(&self.access, &self.acls, self.subject(), operation, resource)
    }

    fn require(&self, operation: Operation, resource: Resource<'_>, is_enforced: bool) -> Result<(), Denied> {
        /// Of a name in the log, in bytes: a client may send any.
        const NAME_BYTES_MAX: usize = 512;
        if self.allows(operation, resource) {
            return Ok(());
        }
        let decision = self.rules().decide(operation, resource);
        let resource = Resource {
            name: &resource.name[..resource.name.floor_char_boundary(NAME_BYTES_MAX)],
            ..resource
        };
        self.denials
            .counted
            .with_label_values(&[
                &resource.kind.to_string(),
                &operation.to_string(),
                &is_enforced.to_string(),
            ])
            .inc();
        let (user, host, rule) = (&self.user, self.host.map(display), decision.rule());
        let rule = rule.map(display::<&Acl>);
        let denial =
            (self.subject().host, operation as i32, resource.kind as i32, resource.name, is_enforced);
        if self.denials.logged.lock().admit(user, denial, Instant::now()) {
            let (event, message) =
                if is_enforced { ("denied", "denied") } else { ("would_deny", "would be denied") };
            tracing::warn!(target: audit::DENIALS, event, ?user, host, %operation, %resource, rule, "{message}");
        }
        if !is_enforced {
            return Ok(());
        }
        self.denials.recent.lock().add(user, self.subject().host, operation, resource);
        Err(Denied {
            kind: resource.kind,
            message: format!("User:{} lacks {operation} on {resource}", user.escape_debug()),
        })
    }
}

impl Denied {
    /// For a client that must not learn the name of the resource.
    #[must_use]
    pub fn unnamed(self) -> Self {
        Self { message: format!("not authorized for this {}", self.kind), ..self }
    }
}

impl From<Denied> for v1::Error {
    fn from(Denied { kind, message }: Denied) -> Self {
        let code = match kind {
            ResourceType::Topic => ErrorCode::TopicAuthorizationFailed,
            ResourceType::Group => ErrorCode::GroupAuthorizationFailed,
            ResourceType::TransactionalId => ErrorCode::TransactionalIdAuthorizationFailed,
            ResourceType::Cluster | ResourceType::DelegationToken | ResourceType::User => {
                ErrorCode::ClusterAuthorizationFailed
            }
        };
        Self::new(code, message)
    }
}

impl From<Denied> for Status {
    fn from(denied: Denied) -> Self {
        v1::Error::from(denied).into_status()
    }
}
