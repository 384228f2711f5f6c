//! Which of the source's ACLs are copied, and how they are kept from reaching this cluster's other resources.

use std::collections::BTreeSet;

use semel_metadata::acl::{ANY, Acl, Operation, Pattern, PatternType, Permission, ResourceType};

use super::selection::Selection;

pub(super) const EVERYONE: &str = "User:*";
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
            copies.extend(literals(acl, names));
        }
        if copies.len() > COPIES_MAX {
            return Err(format!(
                "the mirror would copy more than {COPIES_MAX} ACLs: use --no-acls, and create them yourself"
            ));
        }
    }
    Ok(Vec::from_iter(copies))
}

/// What earlier waves have moved, and the ACLs that are here.
#[derive(Debug)]
pub struct Moved<'a> {
    /// The topics whose originals are here.
    pub topics: BTreeSet<&'a str>,
    /// The same for groups.
    pub groups: BTreeSet<&'a str>,
    /// All ACLs of this cluster.
    pub present: BTreeSet<&'a Acl>,
    /// Those that this mirror has copied.
    pub own: &'a [Acl],
    /// Those of the source's mirrors that have been cut over.
    pub inherited: BTreeSet<&'a Acl>,
}

impl Moved<'_> {
    /// Adjusts the result of [`select`], so that what has moved keeps its rights here whatever becomes of them at the source.
    #[must_use]
    pub fn adjust(&self, wanted: Vec<Acl>, source: &[Acl], mirrored: &BTreeSet<&str>) -> Vec<Acl> {
        let reaches = |acl: &Acl, names| covered(&acl.pattern, names).next().is_some();
        let on_topic = |acl: &Acl| acl.pattern.kind == ResourceType::Topic;
        let users = self.present.iter().filter(|acl| {
            on_topic(acl) && acl.entry.permission == Permission::Allow && reaches(acl, &self.topics)
        });
        let users: BTreeSet<_> = users.map(|acl| &acl.entry.principal).collect();
        let on_moved_group =
            |acl: &Acl| acl.pattern.kind == ResourceType::Group && reaches(acl, &self.groups);
        let is_revoked_here = |acl: &Acl| {
            let is_single = acl.pattern.pattern_type == PatternType::Literal && !is_wildcard(&acl.pattern);
            is_single && on_moved_group(acl) && !self.present.contains(acl)
        };
        let mut wanted: BTreeSet<_> = wanted.into_iter().filter(|acl| !is_revoked_here(acl)).collect();
        let source = BTreeSet::from_iter(source);
        for acl in self.own.iter().filter(|acl| self.present.contains(acl)) {
            if !on_topic(acl) {
                wanted.extend(
                    (users.contains(&acl.entry.principal) || on_moved_group(acl)).then(|| acl.clone()),
                );
            } else if reaches(acl, mirrored) && !source.contains(acl) {
                wanted.extend(literals(acl, &self.topics));
            } else if reaches(acl, &self.topics) {
                wanted.insert(acl.clone());
            }
        }
        // An earlier wave's prefix follows the source for the topics of this one.
        let is_new = |acl: &Acl| self.present.contains(acl) && self.own.binary_search(acl).is_err();
        let reaching =
            self.inherited.iter().filter(|acl| on_topic(acl) && reaches(acl, mirrored) && is_new(acl));
        wanted.extend(reaching.map(|acl| (*acl).clone()));
        Vec::from_iter(wanted)
    }

    /// The principals that may use one of the `mirrored` topics only because of an ACL that is not among the `wanted`.
    #[must_use]
    pub fn only_allowed_here(
        &self,
        wanted: &[Acl],
        source: &[Acl],
        mirrored: &BTreeSet<&str>,
    ) -> Vec<String> {
        let known: BTreeSet<_> = wanted.iter().chain(source).chain(self.own).collect();
        let extra = self.present.difference(&known).filter(|Acl { pattern, entry }| {
            (pattern.kind, entry.permission) == (ResourceType::Topic, Permission::Allow)
                && covered(pattern, mirrored).next().is_some()
        });
        Vec::from_iter(extra.map(|acl| acl.entry.principal.to_string()).collect::<BTreeSet<_>>())
    }
}

/// The principals that an ACL `here` allows one of the `topics`, and none at the `source`.
#[must_use]
pub fn unknown_at_source(here: &[Acl], source: &[Acl], topics: &BTreeSet<&str>) -> Vec<String> {
    let allowed = |acls: &[Acl]| {
        let on_topics = acls.iter().filter(|acl| {
            (acl.pattern.kind, acl.entry.permission) == (ResourceType::Topic, Permission::Allow)
        });
        let pairs = on_topics.flat_map(|acl| {
            covered(&acl.pattern, topics).map(|topic| (acl.entry.principal.to_string(), topic.to_owned()))
        });
        pairs.collect::<BTreeSet<_>>()
    };
    let (here, source) = (allowed(here), allowed(source));
    let lacking =
        here.difference(&source).filter(|(_, topic)| !source.contains(&(EVERYONE.to_owned(), topic.clone())));
    Vec::from_iter(lacking.map(|(principal, _)| principal.clone()).collect::<BTreeSet<_>>())
}

/// One ACL for each of `names` that `acl` covers.
fn literals<'a>(acl: &'a Acl, names: &'a BTreeSet<&'a str>) -> impl Iterator<Item = Acl> {
    covered(&acl.pattern, names).filter(|name| !["", ANY].contains(name)).map(|name| Acl {
        pattern: Pattern { kind: acl.pattern.kind, pattern_type: PatternType::Literal, name: name.into() },
        entry: acl.entry.clone(),
    })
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
