//! Which of the source's ACLs are copied, and how they are kept from reaching this cluster's other resources.

use std::collections::BTreeSet;

use semel_acl::{ANY, Acl, Operation, Pattern, PatternType, Permission, ResourceType};

use super::selection::Selection;

const EVERYONE: &str = "User:*";
/// Narrowing multiplies ACLs by topics.
const COPIES_MAX: usize = 100_000;

/// What ACLs may be about.
#[derive(Debug)]
pub struct Scope<'a> {
    /// The mirror's patterns.
    pub selection: &'a Selection,
    /// The mirrored topics.
    pub topics: BTreeSet<&'a str>,
    /// All other topics of this cluster.
    pub other_topics: BTreeSet<&'a str>,
    /// The selected groups that the source has.
    pub groups: BTreeSet<&'a str>,
    /// With `allow.everyone.if.no.acl.found`, even an ALLOW takes rights from everyone else.
    pub is_open_by_default: bool,
}

/// Whether an ACL is the kind that stops the source's producers for a cutover.
#[must_use]
pub fn is_fence(Acl { pattern, entry }: &Acl) -> bool {
    (pattern.kind, entry.permission, entry.operation, &*entry.principal)
        == (ResourceType::Topic, Permission::Deny, Operation::Write, EVERYONE)
}

/// Those of `names` that a pattern covers.
pub fn covered<'a>(pattern: &'a Pattern, names: &'a BTreeSet<&'a str>) -> impl Iterator<Item = &'a str> {
    names.range(stem(pattern)..).copied().take_while(|name| pattern.covers(name))
}

/// The ACLs that should exist here, sorted. Errors: they are too many.
pub fn select(source: &[Acl], scope: &Scope<'_>) -> Result<Vec<Acl>, String> {
    let (allows, denials): (Vec<_>, Vec<_>) =
        source.iter().filter(|acl| !is_fence(acl)).partition(|acl| acl.entry.permission == Permission::Allow);
    let on_topics = allows.iter().filter(|acl| {
        acl.pattern.kind == ResourceType::Topic && covered(&acl.pattern, &scope.topics).next().is_some()
    });
    let users: BTreeSet<_> = on_topics.map(|acl| &*acl.entry.principal).collect();
    let is_user =
        |principal: &str| principal == EVERYONE || users.contains(principal) || users.contains(EVERYONE);
    let narrowed: Vec<_> = denials.iter().filter(|acl| !scope.takes_unchanged(acl)).collect();
    let mut copies = BTreeSet::new();
    for &acl in allows.iter().chain(&denials) {
        let (pattern, is_allow) = (&acl.pattern, acl.entry.permission == Permission::Allow);
        // Only the principal links these to the mirror.
        let is_general =
            is_wildcard(pattern) || !matches!(pattern.kind, ResourceType::Topic | ResourceType::Group);
        if is_allow && is_general && !is_user(&acl.entry.principal) {
            continue;
        }
        // An ALLOW must not reach further here than a DENY that limits it at the source.
        if scope.takes_unchanged(acl) && !(is_allow && narrowed.iter().any(|denial| limits(denial, acl))) {
            copies.insert(acl.clone());
        } else if matches!(pattern.kind, ResourceType::Topic | ResourceType::Group) {
            let names = if pattern.kind == ResourceType::Topic { &scope.topics } else { &scope.groups };
            copies.extend(covered(pattern, names).filter(|name| !["", ANY].contains(name)).map(|name| Acl {
                pattern: Pattern {
                    kind: pattern.kind,
                    pattern_type: PatternType::Literal,
                    name: name.into(),
                },
                entry: acl.entry.clone(),
            }));
        }
        if copies.len() > COPIES_MAX {
            return Err(format!(
                "the mirror would copy more than {COPIES_MAX} ACLs: use --no-acls, and create them yourself"
            ));
        }
    }
    Ok(Vec::from_iter(copies))
}

impl Scope<'_> {
    fn takes_unchanged(&self, Acl { pattern, entry }: &Acl) -> bool {
        let denies_everyone = entry.permission == Permission::Deny && &*entry.principal == EVERYONE;
        let is_prefix = pattern.pattern_type == PatternType::Prefixed;
        match pattern.kind {
            _ if is_wildcard(pattern) && (self.is_open_by_default || denies_everyone) => false,
            // Internal topics and the registry's may not exist yet.
            ResourceType::Topic if is_wildcard(pattern) || is_prefix && pattern.name.starts_with('_') => {
                false
            }
            ResourceType::Topic => {
                covered(pattern, &self.topics).next().is_some()
                    && covered(pattern, &self.other_topics).next().is_none()
            }
            ResourceType::Group if is_prefix || is_wildcard(pattern) => {
                self.selection.has_groups_under(stem(pattern))
            }
            ResourceType::Group => self.selection.has_group(&pattern.name),
            ResourceType::TransactionalId => true,
            ResourceType::Cluster => {
                !self.is_open_by_default
                    && (entry.permission, entry.operation) == (Permission::Allow, Operation::IdempotentWrite)
            }
            ResourceType::DelegationToken | ResourceType::User => false,
        }
    }
}

fn limits(denial: &Acl, allow: &Acl) -> bool {
    let (denied, allowed) = (&denial.entry, &allow.entry);
    denial.pattern.kind == allow.pattern.kind
        && (denied.principal == allowed.principal
            || [&*denied.principal, &*allowed.principal].contains(&EVERYONE))
        && (denied.operation == allowed.operation
            || allowed.operation == Operation::All
            || matches!(denied.operation, Operation::All | Operation::Describe | Operation::DescribeConfigs))
        && (denial.pattern.covers(&allow.pattern.name) || allow.pattern.covers(&denial.pattern.name))
}

fn is_wildcard(pattern: &Pattern) -> bool {
    pattern.pattern_type == PatternType::Literal && &*pattern.name == ANY
}

/// What every covered name begins with.
fn stem(pattern: &Pattern) -> &str {
    if is_wildcard(pattern) { "" } else { &pattern.name }
}
