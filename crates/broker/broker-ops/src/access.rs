//! The rights of clients, and the operations on ACLs that need no controller.

mod writers;

use std::{net::IpAddr, sync::Arc};

use semel_broker_replicas::{Failure, membership::Membership};
use semel_kafka_wire::ErrorCode;
use semel_metadata::{
    ClusterImage,
    access::AccessControl,
    acl::{
        ANY, Acl, CLUSTER, Entry, Filter, Operation, Pattern, PatternType, Permission, Policy, Resource,
        ResourceType, Subject, USER,
    },
    config::broker::SUPER_USERS,
};
use semel_model::ANONYMOUS;
use semel_node::{
    access::{Authorizer, ClientRules, Rights, Verdict},
    identity::node,
};
use semel_proto::v1;
use semel_runtime::{audit, metrics::Registry};

use crate::context::RequestContext;

/// Tells what clients may do.
pub struct Access {
    membership: Arc<Membership>,
    authorizer: Authorizer,
}

impl Access {
    pub(crate) fn new(membership: Arc<Membership>, registry: &Registry) -> Self {
        Self {
            authorizer: Authorizer::new(registry, AccessControl::of_file(membership.settings.statics())),
            membership,
        }
    }

    /// A client's rights at this moment.
    #[must_use]
    pub fn of(&self, context: &RequestContext) -> Rights {
        self.by(&self.membership.metadata.image(), context)
    }

    /// Its rights by one image.
    #[must_use]
    pub fn by(&self, image: &ClusterImage, context: &RequestContext) -> Rights {
        if context.is_node {
            Rights::unlimited()
        } else {
            self.authorizer
                .rights(image, &context.principal, context.host)
                .with_transactional_id(context.granted_transactional_id.clone())
        }
    }

    /// Errors: CLUSTER_AUTHORIZATION_FAILED.
    pub fn require_on_cluster(&self, context: &RequestContext, operation: Operation) -> Result<(), Failure> {
        Ok(self.of(context).require(operation, CLUSTER)?)
    }

    /// Without ACLs everybody may do everything else, but who sets passwords can be any user.
    pub(crate) fn require_user_manager_without_acls(&self, context: &RequestContext) -> Result<(), Failure> {
        let (user, super_users) = (&*context.principal, self.membership.settings.value(SUPER_USERS));
        // Where any caller is taken for a node, there is no other credential to ask for.
        let is_open = user == ANONYMOUS && !node::own().is_enforced();
        if context.is_node
            || is_open
            || self.of(context).is_limited()
            || Policy::new(&super_users, false).super_users.contains(user)
        {
            return Ok(());
        }
        let why = format!(
            "User:{} cannot manage users or open listeners: add it to super.users, or use a node's credentials",
            user.escape_debug()
        );
        tracing::warn!(target: audit::DENIALS, event = "denied", user, host = ?context.host, "denied: not a super user");
        Err(Failure::new(ErrorCode::ClusterAuthorizationFailed, why))
    }

    pub(crate) fn recent_denials(&self, context: &RequestContext) -> Vec<v1::Denial> {
        let image = self.membership.metadata.image();
        self.authorizer.recent_denials(&image, &self.by(&image, context))
    }

    /// Errors: SECURITY_DISABLED.
    pub(crate) fn in_force(&self, image: &ClusterImage) -> Result<Arc<AccessControl>, Failure> {
        let none = || Failure::new(ErrorCode::SecurityDisabled, "No Authorizer is configured on the broker");
        self.authorizer.access_control(image).cloned().ok_or_else(none)
    }

    /// The ACLs that a filter selects. Errors: CLUSTER_AUTHORIZATION_FAILED, SECURITY_DISABLED, INVALID_REQUEST.
    pub fn describe_acls(
        &self,
        context: &RequestContext,
        filter: &v1::AclFilter,
    ) -> Result<Vec<Acl>, Failure> {
        let image = self.membership.metadata.image();
        self.by(&image, context).require(Operation::Describe, CLUSTER)?;
        self.in_force(&image)?;
        let filter = Filter::try_from(filter).map_err(|why| invalid(&why))?;
        Ok(image.acls().select(&filter).collect())
    }

    /// How a request would be decided. Errors: as [`describe_acls`](Self::describe_acls).
    pub fn explain(
        &self,
        context: &RequestContext,
        asked: &v1::ExplainAccessRequest,
    ) -> Result<v1::ExplainAccessResponse, Failure> {
        let image = self.membership.metadata.image();
        if let Some(topic) = asked.principal.strip_prefix(writers::PRINCIPAL_PREFIX) {
            let access = self.in_force(&image)?;
            return writers::explain(image.acls(), &access, &self.by(&image, context), topic, asked);
        }
        let is_own = !context.is_node
            && (asked.principal.is_empty() || asked.principal.strip_prefix(USER) == Some(&context.principal));
        if !is_own {
            self.by(&image, context).require(Operation::Describe, CLUSTER)?;
        }
        let access = self.in_force(&image)?;
        let user = if is_own { Some(&*context.principal) } else { asked.principal.strip_prefix(USER) };
        let user = user.ok_or_else(|| invalid(&"specify a principal as User:NAME"))?;
        let host = match &*asked.host {
            "" => context.host.map(|host| host.ip()),
            host => Some(host.parse::<IpAddr>().map_err(|_| invalid(&"the host must be an IP address"))?),
        };
        let operation = Operation::of(asked.operation).ok_or_else(|| invalid(&"specify an operation"))?;
        let resource =
            match ResourceType::of(asked.resource_type).ok_or_else(|| invalid(&"specify a resource type"))? {
                ResourceType::Cluster => CLUSTER,
                kind => Resource { kind, name: &asked.name },
            };
        let decision = ClientRules::new(image.acls(), &access.policy, Subject { user, host })
            .decide(operation, resource);
        let missing = match decision {
            Verdict::Missing(operation, resource) => Some((operation, resource)),
            Verdict::ShortPrefix(_) => Some((operation, resource)),
            Verdict::SuperUser | Verdict::Unnamed | Verdict::Rule(_) => None,
        };
        let missing = missing.map(|(operation, resource)| Acl {
            pattern: Pattern {
                kind: resource.kind,
                pattern_type: PatternType::Literal,
                name: resource.name.into(),
            },
            entry: Entry {
                principal: format!("{USER}{user}").into(),
                host: ANY.into(),
                operation,
                permission: Permission::Allow,
            },
        });
        let reason = match &decision {
            Verdict::Rule(acl) if decision.allows() => format!("by the rule {acl}"),
            Verdict::Rule(acl) => format!("by the rule {acl}, which takes precedence over every ALLOW"),
            Verdict::SuperUser => "as it is in super.users".to_owned(),
            Verdict::Unnamed => {
                "as no ACL matches the resource, and allow.everyone.if.no.acl.found is true".to_owned()
            }
            Verdict::ShortPrefix(acl) => {
                format!("as the prefix of the rule {acl} is too short to grant one of Semel's internal names")
            }
            Verdict::Missing(needed, on) if on.kind != resource.kind => {
                format!("as it also requires {needed} on {on}, which no ACL allows")
            }
            Verdict::Missing(..) => "as no ACL allows it".to_owned(),
        };
        let (verdict, from) = (
            if decision.allows() { "is allowed" } else { "is denied" },
            host.map(|host| format!(" from {host}")),
        );
        Ok(v1::ExplainAccessResponse {
            allowed: decision.allows(),
            enforced: access.is_enforced,
            explanation: format!(
                "{USER}{}{} {verdict} {operation} on {resource}, {reason}",
                user.escape_debug(),
                from.unwrap_or_default()
            ),
            deciding: decision.rule().map(Into::into),
            missing: missing.as_ref().map(Into::into),
        })
    }
}

fn invalid(why: &dyn std::fmt::Display) -> Failure {
    Failure::new(ErrorCode::InvalidRequest, why.to_string())
}
