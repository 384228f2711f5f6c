//! Filters that select ACLs, for listing and deleting them.

use std::sync::Arc;

use crate::acl::{Acl, Operation, PatternType, Permission, ResourceType};

/// Selects ACLs; `None` selects any.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Filter {
    /// The kind of resource.
    pub kind: Option<ResourceType>,
    /// The name, as `pattern` reads it.
    pub name: Option<Arc<str>>,
    /// The pattern's type.
    pub pattern: PatternFilter,
    /// Compared as text: `User:*` selects only ACLs that say so.
    pub principal: Option<Arc<str>>,
    /// Compared as text.
    pub host: Option<Arc<str>>,
    /// `ALL` selects only ACLs that say so.
    pub operation: Option<Operation>,
    /// Allow or deny.
    pub permission: Option<Permission>,
}

/// How a filter compares patterns.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PatternFilter {
    /// Those with the same name, of either type.
    #[default]
    Any,
    /// Those that apply to a resource of the name.
    Match,
    /// Those with the same name and this type.
    Is(PatternType),
}

impl Filter {
    /// The name that all ACLs have which it selects, if there is one.
    #[must_use]
    pub fn exact_name(&self) -> Option<&str> {
        self.name.as_deref().filter(|_| self.pattern != PatternFilter::Match)
    }

    /// Whether it selects an ACL.
    #[must_use]
    pub fn selects(&self, Acl { pattern, entry }: &Acl) -> bool {
        fn fits<T: PartialEq>(wanted: Option<&T>, value: &T) -> bool {
            wanted.is_none_or(|wanted| wanted == value)
        }
        let is_named = match self.pattern {
            PatternFilter::Any => fits(self.name.as_ref(), &pattern.name),
            PatternFilter::Match => self.name.as_ref().is_none_or(|name| pattern.covers(name)),
            PatternFilter::Is(wanted) => {
                wanted == pattern.pattern_type && fits(self.name.as_ref(), &pattern.name)
            }
        };
        is_named
            && fits(self.kind.as_ref(), &pattern.kind)
            && fits(self.principal.as_ref(), &entry.principal)
            && fits(self.host.as_ref(), &entry.host)
            && fits(self.operation.as_ref(), &entry.operation)
            && fits(self.permission.as_ref(), &entry.permission)
    }
}
