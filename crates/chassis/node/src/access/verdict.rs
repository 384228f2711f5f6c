//! The one decision behind enforcement, the audit log, recent denials and `semel acl explain`.

use semel_metadata::acl::{Acl, Acls, Decision, Operation, Permission, Policy, Resource, Subject};

/// The rules that apply to one client.
#[derive(Clone, Copy)]
pub struct ClientRules<'a> {
    pub(crate) acls: &'a Acls,
    pub(crate) policy: &'a Policy,
    pub(crate) subject: Subject<'a>,
}

/// Why a request is allowed or denied.
#[derive(Debug)]
pub enum Verdict<'a> {
    /// Allowed by `super.users`.
    SuperUser,
    /// Allowed by `allow.everyone.if.no.acl.found`.
    Unnamed,
    /// Allowed or denied by this rule. For a reserved name, it may be a rule on the name's alias or topic.
    Rule(Acl),
    /// Denied, because no rule allows this. For a reserved name, it may be a right on the name's topic.
    Missing(Operation, Resource<'a>),
    /// Denied, because this rule's prefix is too short to grant a reserved name.
    ShortPrefix(Acl),
}

impl<'a> ClientRules<'a> {
    /// The rules that apply to `subject`.
    #[must_use]
    pub fn new(acls: &'a Acls, policy: &'a Policy, subject: Subject<'a>) -> Self {
        Self { acls, policy, subject }
    }

    /// Applies the ACLs and the rules for reserved names.
    #[must_use]
    pub fn decide<'r>(self, operation: Operation, resource: Resource<'r>) -> Verdict<'r> {
        self.decide_reserved(operation, resource).unwrap_or_else(|| self.decide_by_acls(operation, resource))
    }

    pub(crate) fn decide_by_acls<'r>(self, operation: Operation, resource: Resource<'r>) -> Verdict<'r> {
        match self.acls.decide(self.policy, self.subject, operation, resource) {
            Decision::SuperUser => Verdict::SuperUser,
            Decision::Unnamed => Verdict::Unnamed,
            decision => {
                decision.rule(resource.kind).map_or(Verdict::Missing(operation, resource), Verdict::Rule)
            }
        }
    }
}

impl Verdict<'_> {
    /// Whether the request is allowed.
    #[must_use]
    pub fn allows(&self) -> bool {
        match self {
            Self::SuperUser | Self::Unnamed => true,
            Self::Rule(acl) => acl.entry.permission == Permission::Allow,
            Self::Missing(..) | Self::ShortPrefix(_) => false,
        }
    }

    /// The rule that decided.
    #[must_use]
    pub fn rule(&self) -> Option<&Acl> {
        if let Self::Rule(acl) = self { Some(acl) } else { None }
    }
}
