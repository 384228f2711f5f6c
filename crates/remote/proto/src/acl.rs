//! ACLs and their filters. Numbers that Kafka's protocol has for "any" are unspecified here.

use semel_metadata::acl::{
    ANY, Acl, Entry, Filter, Operation, Pattern, PatternFilter, PatternType, Permission, ResourceType,
};

use crate::{metadata::MalformedMetadata, v1};

fn known<T>(field: &'static str, code: i32, of: fn(i32) -> Option<T>) -> Result<T, MalformedMetadata> {
    of(code).ok_or(MalformedMetadata::OutOfRange { field, value: code.into() })
}

fn any_or<T>(
    field: &'static str,
    code: i32,
    of: fn(i32) -> Option<T>,
) -> Result<Option<T>, MalformedMetadata> {
    (code != 0).then(|| known(field, code, of)).transpose()
}

impl From<&Acl> for v1::Acl {
    fn from(Acl { pattern, entry }: &Acl) -> Self {
        Self {
            resource_type: pattern.kind as i32,
            name: pattern.name.to_string(),
            pattern_type: pattern.pattern_type as i32,
            principal: entry.principal.to_string(),
            host: entry.host.to_string(),
            operation: entry.operation as i32,
            permission: entry.permission as i32,
        }
    }
}

impl TryFrom<&v1::Acl> for Acl {
    type Error = MalformedMetadata;

    fn try_from(acl: &v1::Acl) -> Result<Self, Self::Error> {
        let pattern = Pattern {
            kind: known("resource_type", acl.resource_type, ResourceType::of)?,
            pattern_type: any_or("pattern_type", acl.pattern_type, PatternType::of)?
                .unwrap_or(PatternType::Literal),
            name: acl.name.as_str().into(),
        };
        let entry = Entry {
            principal: acl.principal.as_str().into(),
            host: if acl.host.is_empty() { ANY } else { &acl.host }.into(),
            operation: known("operation", acl.operation, Operation::of)?,
            permission: known("permission", acl.permission, Permission::of)?,
        };
        Ok(Self { pattern, entry })
    }
}

impl TryFrom<&v1::AclFilter> for Filter {
    type Error = MalformedMetadata;

    fn try_from(filter: &v1::AclFilter) -> Result<Self, Self::Error> {
        Ok(Self {
            kind: any_or("resource_type", filter.resource_type, ResourceType::of)?,
            name: filter.name.as_deref().map(Into::into),
            pattern: if filter.pattern_type == v1::AclPatternType::Match as i32 {
                PatternFilter::Match
            } else {
                any_or("pattern_type", filter.pattern_type, PatternType::of)?
                    .map_or(PatternFilter::Any, PatternFilter::Is)
            },
            principal: filter.principal.as_deref().map(Into::into),
            host: filter.host.as_deref().map(Into::into),
            operation: any_or("operation", filter.operation, Operation::of)?,
            permission: any_or("permission", filter.permission, Permission::of)?,
        })
    }
}
