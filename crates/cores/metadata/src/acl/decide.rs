//! The decision.

use std::{collections::BTreeSet, net::IpAddr, sync::Arc};

use crate::acl::{
    ANY, Acl, Acls, Entry, Operation, Pattern, PatternType, Permission, Resource, ResourceType, USER,
};

/// The settings that a decision depends on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Policy {
    /// The names of `super.users`, without `User:`.
    pub super_users: BTreeSet<String>,
    /// `allow.everyone.if.no.acl.found`.
    pub allows_unnamed: bool,
}

impl Policy {
    /// `super_users` as Kafka's setting has them: principals, separated by semicolons.
    #[must_use]
    pub fn new(super_users: &str, allows_unnamed: bool) -> Self {
        let names = super_users.split(';').filter_map(|principal| principal.trim().strip_prefix(USER));
        Self { super_users: names.map(str::to_owned).collect(), allows_unnamed }
    }
}

/// The client that asks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Subject<'a> {
    /// Its name, without `User:`.
    pub user: &'a str,
    /// Its address; without one only ACLs for every host apply.
    pub host: Option<IpAddr>,
}

/// A decision, with its reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision<'a> {
    /// Allowed, whatever the ACLs say.
    SuperUser,
    /// Allowed or denied by this entry of the pattern with this type and name.
    Rule(PatternType, &'a Arc<str>, &'a Entry),
    /// Allowed: no ACL of anybody is about the resource, and the policy leaves such resources open.
    Unnamed,
    /// Denied: no ACL allows it.
    NoRule,
}

impl Decision<'_> {
    /// Whether the request may go on.
    #[must_use]
    pub fn allows(&self) -> bool {
        match self {
            Self::SuperUser | Self::Unnamed => true,
            Self::Rule(_, _, entry) => entry.permission == Permission::Allow,
            Self::NoRule => false,
        }
    }

    /// The ACL that decided about a resource of this kind.
    #[must_use]
    pub fn rule(&self, kind: ResourceType) -> Option<Acl> {
        let Self::Rule(pattern_type, name, entry) = *self else { return None };
        Some(Acl { pattern: Pattern { kind, pattern_type, name: name.clone() }, entry: entry.clone() })
    }
}

impl Acls {
    /// Whether `subject` may do `operation` to `resource`. Allocates nothing.
    #[must_use]
    pub fn decide<'a>(
        &'a self,
        policy: &Policy,
        subject: Subject<'a>,
        operation: Operation,
        resource: Resource<'a>,
    ) -> Decision<'a> {
        if policy.super_users.contains(subject.user) {
            return Decision::SuperUser;
        }
        let mut decision = if policy.allows_unnamed { Decision::Unnamed } else { Decision::NoRule };
        for (pattern_type, name, entries) in self.covering(resource) {
            if decision == Decision::Unnamed {
                decision = Decision::NoRule;
            }
            for entry in entries.of_user(subject.user).filter(|entry| entry.is_for(subject.host)) {
                match entry.permission {
                    Permission::Deny if is_about(entry, operation) => {
                        return Decision::Rule(pattern_type, name, entry);
                    }
                    Permission::Allow
                        if decision == Decision::NoRule && entry.operation.implies(operation) =>
                    {
                        decision = Decision::Rule(pattern_type, name, entry);
                    }
                    Permission::Deny | Permission::Allow => {}
                }
            }
        }
        decision
    }

    /// Whether there could be a resource of this kind that `subject` may do `operation` to: Kafka's `authorizeByResourceType`, which
    /// is all that an idempotent producer needs for its id. Looks at every pattern of the kind.
    #[must_use]
    pub fn allows_some(
        &self,
        policy: &Policy,
        subject: Subject<'_>,
        operation: Operation,
        kind: ResourceType,
    ) -> bool {
        // Kafka tries this name, to learn of super users and of what is open to everybody.
        if self.decide(policy, subject, operation, Resource { kind, name: "hardcode" }).allows() {
            return true;
        }
        let says = |entries: &crate::acl::set::Entries, permission| {
            let mut own = entries.of_user(subject.user);
            own.any(|entry| {
                entry.permission == permission && is_about(entry, operation) && entry.is_for(subject.host)
            })
        };
        PatternType::VALUES.iter().any(|&allowing| {
            let mut names = self.names(kind, allowing).into_iter().flatten();
            names.any(|(name, entries)| {
                // A prefix is not denied as a whole by the one name that equals it, nor every name by a prefix.
                let covers = |pattern_type, denied: &str| match (allowing, pattern_type) {
                    (_, PatternType::Literal) if denied == ANY => true,
                    (PatternType::Literal, _) => &**name != ANY,
                    (PatternType::Prefixed, pattern_type) => pattern_type == PatternType::Prefixed,
                };
                says(entries, Permission::Allow)
                    && !self.covering(Resource { kind, name }).any(|(pattern_type, denied, entries)| {
                        covers(pattern_type, denied) && says(entries, Permission::Deny)
                    })
            })
        })
    }
}

fn is_about(entry: &Entry, operation: Operation) -> bool {
    entry.operation == operation || entry.operation == Operation::All
}

#[cfg(test)]
mod tests {
    use proptest::{prelude::*, sample::select};

    use super::*;
    use crate::acl::Filter;

    const ALICE: Subject<'_> =
        Subject { user: "alice", host: Some(IpAddr::V4(std::net::Ipv4Addr::new(10, 1, 2, 3))) };

    fn acl() -> impl Strategy<Value = Acl> {
        let pattern = (
            select(&[ResourceType::Topic, ResourceType::Group][..]),
            select(PatternType::VALUES),
            "[abé*]{1,3}",
        );
        let principal = select(&["User:alice", "User:al", "User:*", "Group:alice", "Users:alice"][..]);
        let entry = (
            principal,
            select(&["*", "10.1.2.3", "10.1.2.4"][..]),
            select(&Operation::VALUES[..7]),
            select(Permission::VALUES),
        );
        (pattern, entry).prop_map(|((kind, pattern_type, name), (principal, host, operation, permission))| {
            Acl {
                pattern: Pattern { kind, pattern_type, name: name.into() },
                entry: Entry { principal: principal.into(), host: host.into(), operation, permission },
            }
        })
    }

    proptest! {
        #[test]
        fn the_index_decides_as_a_look_at_every_acl(
            created in prop::collection::vec(acl(), 0..40), removed in 0..10_usize, name in "[abé*]{0,4}",
            operation in select(&Operation::VALUES[1..7]), allows_unnamed: bool,
        ) {
            let (mut acls, mut all) = (Acls::default(), BTreeSet::from_iter(created.clone()));
            created.iter().for_each(|acl| acls.insert(acl));
            for acl in created.iter().take(removed) {
                acls.remove(acl);
                all.remove(acl);
            }
            prop_assert!(acls.iter().eq(all.iter().cloned()) && acls.len() == all.len());
            let filter = Filter { name: Some(name.as_str().into()), ..Filter::default() };
            prop_assert!(acls.select(&filter).eq(all.iter().filter(|acl| *acl.pattern.name == name).cloned()));

            let about: Vec<_> = all.iter().filter(|acl| acl.pattern.kind == ResourceType::Topic && acl.pattern.covers(&name)).collect();
            let own = || about.iter().map(|acl| &acl.entry).filter(|entry| {
                ["User:alice", "User:*"].contains(&&*entry.principal) && &*entry.host != "10.1.2.4"
            });
            let is_denied = own().any(|entry| entry.permission == Permission::Deny && is_about(entry, operation));
            let is_allowed = own().any(|entry| entry.permission == Permission::Allow && entry.operation.implies(operation));
            let decision = acls.decide(&Policy::new("User:root", allows_unnamed), ALICE, operation, Resource::topic(&name));
            prop_assert_eq!(decision.allows(), !is_denied && (is_allowed || allows_unnamed && about.is_empty()));
            prop_assert!(acls.decide(&Policy::new("User:x; User:alice", false), ALICE, operation, Resource::topic(&name)).allows());
        }
    }

    #[test]
    fn a_host_is_an_address_or_a_range_however_it_is_written() {
        for (host, client, applies) in [
            ("10.0.0.0/8", "10.1.2.3", true),
            ("10.0.0.0/8", "::ffff:10.1.2.3", true),
            ("10.0.0.0/16", "10.1.2.3", false),
            ("0.0.0.0/0", "::1", false),
            ("0:0:0:0:0:0:0:1", "::1", true),
            ("2001:db8::/32", "2001:db8::7", true),
            ("localhost", "127.0.0.1", false),
        ] {
            let entry = Entry {
                principal: "User:a".into(),
                host: host.into(),
                operation: Operation::Read,
                permission: Permission::Deny,
            };
            assert_eq!(entry.is_for(client.parse().ok()), applies, "{host} {client}");
        }
    }
}
