//! All ACLs of a cluster, indexed for decisions.

use std::{ops::Bound, sync::Arc};

use imbl::OrdMap;

use crate::acl::{ANY, Acl, Entry, Filter, Pattern, PatternType, Resource, ResourceType, USER};

/// A set of ACLs. A clone shares everything with its original.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Acls {
    /// No map in it is empty.
    patterns: OrdMap<(ResourceType, PatternType), Names>,
    len: usize,
}

type Names = OrdMap<Arc<str>, Entries>;

/// The entries of one pattern, in order. Many principals may share a pattern, and a decision is about one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Entries(Arc<Vec<Entry>>);

impl Entries {
    /// Those of one user and of everybody.
    pub(crate) fn of_user<'a>(&'a self, user: &'a str) -> impl Iterator<Item = &'a Entry> {
        [user, ANY].into_iter().flat_map(|name| {
            let order = move |entry: &Entry| match entry.principal.strip_prefix(USER) {
                Some(known) => known.cmp(name),
                None => (*entry.principal).cmp(USER),
            };
            let first = self.0.partition_point(|entry| order(entry).is_lt());
            self.0[first..].iter().take_while(move |entry| order(entry).is_eq())
        })
    }
}

impl Acls {
    /// How many there are.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.len
    }

    /// Whether there are none.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Whether it is known, without a look at any ACL, that the two are equal.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        self.patterns.ptr_eq(&other.patterns)
    }

    /// Whether it has this one.
    #[must_use]
    pub fn contains(&self, Acl { pattern, entry }: &Acl) -> bool {
        let entries =
            self.names(pattern.kind, pattern.pattern_type).and_then(|names| names.get(&pattern.name));
        entries.is_some_and(|entries| entries.0.binary_search(entry).is_ok())
    }

    /// Adds one, unless it is there.
    pub fn insert(&mut self, Acl { pattern, entry }: &Acl) {
        let names = self.patterns.entry((pattern.kind, pattern.pattern_type)).or_default();
        let entries = &mut names.entry(pattern.name.clone()).or_default().0;
        if let Err(at) = entries.binary_search(entry) {
            Arc::make_mut(entries).insert(at, entry.clone());
            self.len += 1;
        }
    }

    /// Removes one, if it is there.
    pub fn remove(&mut self, Acl { pattern, entry }: &Acl) {
        let key = (pattern.kind, pattern.pattern_type);
        let Some(names) = self.patterns.get_mut(&key) else { return };
        let Some(Entries(entries)) = names.get_mut(&pattern.name) else { return };
        let Ok(at) = entries.binary_search(entry) else { return };
        Arc::make_mut(entries).remove(at);
        self.len -= 1;
        if entries.is_empty() {
            names.remove(&pattern.name);
        }
        if names.is_empty() {
            self.patterns.remove(&key);
        }
    }

    /// All, in order.
    pub fn iter(&self) -> impl Iterator<Item = Acl> {
        self.patterns
            .iter()
            .flat_map(|(key, names)| names.iter().flat_map(move |(name, entries)| acls(*key, name, entries)))
    }

    /// Those that a filter selects, in order.
    pub fn select<'a>(&'a self, filter: &'a Filter) -> impl Iterator<Item = Acl> + 'a {
        // Tools delete thousands of ACLs by a filter for each.
        let bound = filter.exact_name().map_or(Bound::Unbounded, Bound::Included);
        let all = self.patterns.iter().flat_map(move |(key, names)| {
            names.range::<_, str>((bound, bound)).flat_map(move |(name, entries)| acls(*key, name, entries))
        });
        all.filter(|acl| filter.selects(acl))
    }

    pub(crate) fn names(&self, kind: ResourceType, pattern_type: PatternType) -> Option<&Names> {
        self.patterns.get(&(kind, pattern_type))
    }

    /// The patterns that cover a resource.
    pub(crate) fn covering<'a>(
        &'a self,
        resource: Resource<'a>,
    ) -> impl Iterator<Item = (PatternType, &'a Arc<str>, &'a Entries)> {
        let literal = self.names(resource.kind, PatternType::Literal).into_iter().flat_map(move |names| {
            [resource.name, ANY].into_iter().filter_map(|name| names.get_key_value(name))
        });
        let prefixed = self
            .names(resource.kind, PatternType::Prefixed)
            .into_iter()
            .flat_map(move |names| prefixes(names, resource.name));
        let typed = |pattern_type| move |(name, entries)| (pattern_type, name, entries);
        literal.map(typed(PatternType::Literal)).chain(prefixed.map(typed(PatternType::Prefixed)))
    }
}

fn acls<'a>(
    (kind, pattern_type): (ResourceType, PatternType),
    name: &'a Arc<str>,
    entries: &'a Entries,
) -> impl Iterator<Item = Acl> + 'a {
    entries.0.iter().map(move |entry| Acl {
        pattern: Pattern { kind, pattern_type, name: name.clone() },
        entry: entry.clone(),
    })
}

/// The keys that `name` begins with, the longest first. Every such key is also a prefix of the greatest key that is not above `name`,
/// so each look-up cuts the name to what it shares with that one.
fn prefixes<'a>(names: &'a Names, name: &'a str) -> impl Iterator<Item = (&'a Arc<str>, &'a Entries)> {
    let mut rest = name;
    std::iter::from_fn(move || {
        while !rest.is_empty() {
            let (key, entries) = names.get_prev(rest)?;
            let shared = rest.bytes().zip(key.bytes()).take_while(|(one, other)| one == other).count();
            if shared == key.len() {
                rest = &rest[..rest.floor_char_boundary(shared.saturating_sub(1))];
                return Some((key, entries));
            }
            rest = &rest[..rest.floor_char_boundary(shared)];
        }
        None
    })
}
