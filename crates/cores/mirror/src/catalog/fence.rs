//! The ACLs with which a cutover shuts producers out of the source's topics.

use std::collections::BTreeSet;

use semel_metadata::acl::{ANY, Acl, Entry, Operation, Pattern, PatternType, Permission, ResourceType};

use super::acls::{EVERYONE, covered, is_fence};

/// Those of `topics` on which the `source` denies everyone Write.
#[must_use]
pub fn denied<'a>(source: &'a [Acl], topics: &'a BTreeSet<&'a str>) -> BTreeSet<&'a str> {
    let fences = source.iter().filter(|acl| is_fence(acl) && &*acl.entry.host == ANY);
    fences.flat_map(|acl| covered(&acl.pattern, topics)).collect()
}

/// The ACLs to add to the `source`. A topic without any gets none: `allow.everyone.if.no.acl.found` would no longer admit its readers.
#[must_use]
pub fn against_everyone(source: &[Acl], topics: &BTreeSet<&str>) -> Vec<Acl> {
    let on_topics = source.iter().filter(|acl| acl.pattern.kind == ResourceType::Topic);
    let with_acls: BTreeSet<_> = on_topics.flat_map(|acl| covered(&acl.pattern, topics)).collect();
    with_acls.difference(&denied(source, topics)).map(|topic| denial(topic, EVERYONE)).collect()
}

/// What becomes of `fence` for the copy back, whose user cannot write to the topics `blocked`. There the other principals with a right to
/// write are denied by name, if `own` is known. If that has not helped, none is.
#[must_use]
pub fn sparing(own: Option<&str>, fence: &[Acl], source: &[Acl], blocked: &BTreeSet<&str>) -> Vec<Acl> {
    let (lifted, kept): (Vec<_>, Vec<_>) = fence.iter().partition(|acl| blocked.contains(&*acl.pattern.name));
    let mut wanted: BTreeSet<_> = kept.into_iter().cloned().collect();
    let closed: BTreeSet<_> =
        lifted.into_iter().filter(|acl| is_fence(acl)).map(|acl| &*acl.pattern.name).collect();
    let existing = &BTreeSet::from_iter(source) - &BTreeSet::from_iter(fence);
    for Acl { pattern, entry } in source {
        let may_write = (pattern.kind, entry.permission) == (ResourceType::Topic, Permission::Allow)
            && matches!(entry.operation, Operation::Write | Operation::All);
        if may_write && own.is_some_and(|own| ![own, EVERYONE].contains(&&*entry.principal)) {
            let denials = covered(pattern, &closed).map(|topic| denial(topic, &entry.principal));
            wanted.extend(denials.filter(|acl| !existing.contains(acl)));
        }
    }
    Vec::from_iter(wanted)
}

fn denial(topic: &str, principal: &str) -> Acl {
    Acl {
        pattern: Pattern {
            kind: ResourceType::Topic,
            pattern_type: PatternType::Literal,
            name: topic.into(),
        },
        entry: Entry {
            principal: principal.into(),
            host: ANY.into(),
            operation: Operation::Write,
            permission: Permission::Deny,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn allow(prefix: &str, principal: &str, operation: Operation) -> Acl {
        let Acl { pattern, entry } = denial(prefix, principal);
        Acl {
            pattern: Pattern { pattern_type: PatternType::Prefixed, ..pattern },
            entry: Entry { operation, permission: Permission::Allow, ..entry },
        }
    }

    #[test]
    fn only_topics_with_acls_are_fenced_and_an_operators_fence_stays_theirs() {
        let source = [allow("a", "User:shop", Operation::Read), denial("a2", EVERYONE)];
        let topics = ["a1", "a2", "open"].into();
        assert_eq!(against_everyone(&source, &topics), [denial("a1", EVERYONE)]);
        assert_eq!(denied(&source, &topics), ["a2"].into());
    }

    #[test]
    fn the_copy_back_is_let_in_and_the_other_writers_are_not() {
        let fence = [denial("a1", EVERYONE), denial("a2", EVERYONE)];
        let source = [
            allow("a", "User:mirror", Operation::Write),
            allow("a", "User:shop", Operation::All),
            allow("a", "User:reader", Operation::Read),
            allow("a", EVERYONE, Operation::Write),
            allow("a", "User:banned", Operation::Write),
            denial("a1", "User:banned"),
        ];
        let (own, blocked) = (Some("User:mirror"), ["a1"].into());
        let narrowed = sparing(own, &fence, &source, &blocked);
        assert_eq!(narrowed, [denial("a1", "User:shop"), denial("a2", EVERYONE)]);
        assert_eq!(sparing(own, &narrowed, &source, &blocked), fence[1..]);
        assert_eq!(sparing(None, &fence, &source, &blocked), fence[1..]);
    }
}
