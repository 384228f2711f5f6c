//! One ACL as people and programs write it.

use semel_client::v1::{self, AclOperation, AclPatternType, AclPermission, AclResourceType};
use semel_troubleshoot::explain::quoted;
use serde_json::{Value, json};

/// As a literal name, a user's name or a host: every one.
pub(super) const ANY: &str = "*";
pub(super) const CLUSTER_NAME: &str = "kafka-cluster";
pub(super) const USER: &str = "User:";
pub(super) const TITLES: [&str; 7] =
    ["PRINCIPAL", "PERMISSION", "OPERATION", "RESOURCE", "PATTERN", "NAME", "HOST"];

/// The values of one of an ACL's enumerations, with their names in JSON.
pub(super) struct Names<T: 'static>(&'static [(T, &'static str)]);

pub(super) const OPERATIONS: Names<AclOperation> = Names(&[
    (AclOperation::Read, "read"),
    (AclOperation::Write, "write"),
    (AclOperation::Create, "create"),
    (AclOperation::Delete, "delete"),
    (AclOperation::Alter, "alter"),
    (AclOperation::Describe, "describe"),
    (AclOperation::DescribeConfigs, "describe_configs"),
    (AclOperation::AlterConfigs, "alter_configs"),
    (AclOperation::ClusterAction, "cluster_action"),
    (AclOperation::IdempotentWrite, "idempotent_write"),
    (AclOperation::TwoPhaseCommit, "two_phase_commit"),
    (AclOperation::CreateTokens, "create_tokens"),
    (AclOperation::DescribeTokens, "describe_tokens"),
    (AclOperation::All, "all"),
]);
pub(super) const RESOURCE_TYPES: Names<AclResourceType> = Names(&[
    (AclResourceType::Topic, "topic"),
    (AclResourceType::Group, "group"),
    (AclResourceType::TransactionalId, "transactional_id"),
    (AclResourceType::Cluster, "cluster"),
    (AclResourceType::DelegationToken, "delegation_token"),
    (AclResourceType::User, "user"),
]);
pub(super) const PATTERN_TYPES: Names<AclPatternType> =
    Names(&[(AclPatternType::Literal, "literal"), (AclPatternType::Prefixed, "prefixed")]);
pub(super) const PERMISSIONS: Names<AclPermission> =
    Names(&[(AclPermission::Allow, "allow"), (AclPermission::Deny, "deny")]);

impl<T: Copy + PartialEq> Names<T> {
    /// In any letter case, with or without `_` and `-`: `DescribeConfigs` as Kafka's tools and Strimzi write it.
    pub(super) fn parse(&self, text: &str) -> Result<T, String> {
        let letters = |text: &str| text.trim().replace(['_', '-'], "").to_ascii_lowercase();
        let found = self.0.iter().find(|(_, name)| letters(name) == letters(text));
        found.map(|(value, _)| *value).ok_or_else(|| {
            let names: Vec<_> = self.0.iter().map(|(_, name)| *name).collect();
            format!("{text:?} is not one of {}", names.join(", "))
        })
    }

    pub(super) fn name(&self, value: T) -> &'static str {
        self.0.iter().find(|(known, _)| *known == value).map_or("unknown", |(_, name)| name)
    }

    /// As a flag or an argument has it.
    fn word(&self, value: T) -> String {
        self.name(value).replace('_', "-")
    }
}

/// A principal without a type is a user.
pub(super) fn principal(text: &str) -> Result<String, &'static str> {
    match text {
        "" | USER => Err("the principal's name is empty"),
        _ if text.contains(':') => Ok(text.to_owned()),
        _ => Ok(format!("{USER}{text}")),
    }
}

pub(super) fn pattern_type(kind: AclResourceType, is_prefixed: bool) -> AclPatternType {
    if is_prefixed && kind != AclResourceType::Cluster {
        AclPatternType::Prefixed
    } else {
        AclPatternType::Literal
    }
}

/// `template` for each of the operations on one resource.
pub(super) fn rules(
    template: &v1::Acl,
    operations: &[AclOperation],
    kind: AclResourceType,
    name: &str,
    is_prefixed: bool,
) -> Vec<v1::Acl> {
    let rule = |&operation: &AclOperation| v1::Acl {
        resource_type: kind.into(),
        name: name.to_owned(),
        pattern_type: pattern_type(kind, is_prefixed).into(),
        operation: operation.into(),
        ..template.clone()
    };
    operations.iter().map(rule).collect()
}

/// By principal, then by resource; each rule once.
pub(super) fn sort(acls: &mut Vec<v1::Acl>) {
    acls.sort_by_cached_key(|acl| {
        let acl = acl.clone();
        (
            acl.principal,
            acl.resource_type,
            acl.name,
            acl.pattern_type,
            acl.operation,
            acl.permission,
            acl.host,
        )
    });
    acls.dedup();
}

/// Under [`TITLES`].
pub(super) fn cells(acl: &v1::Acl) -> [String; 7] {
    [
        acl.principal.clone(),
        PERMISSIONS.word(acl.permission()),
        OPERATIONS.word(acl.operation()),
        RESOURCE_TYPES.word(acl.resource_type()),
        PATTERN_TYPES.word(acl.pattern_type()),
        acl.name.clone(),
        acl.host.clone(),
    ]
}

pub(super) fn json(acl: &v1::Acl) -> Value {
    json!({
        "principal": acl.principal,
        "permission": PERMISSIONS.name(acl.permission()),
        "operation": OPERATIONS.name(acl.operation()),
        "resource_type": RESOURCE_TYPES.name(acl.resource_type()),
        "pattern_type": PATTERN_TYPES.name(acl.pattern_type()),
        "name": acl.name,
        "host": acl.host,
    })
}

/// The arguments of `semel acl add` and `remove` that name it, quoted for a shell.
pub(super) fn arguments(acl: &v1::Acl) -> String {
    let mut words = vec![quoted(&acl.principal), OPERATIONS.word(acl.operation())];
    let flag = format!("--{}", RESOURCE_TYPES.word(acl.resource_type()));
    words.push(match acl.resource_type() {
        AclResourceType::Cluster => flag,
        _ if acl.name.starts_with('-') => format!("{flag}={}", quoted(&acl.name)),
        _ => format!("{flag} {}", quoted(&acl.name)),
    });
    if acl.pattern_type() == AclPatternType::Prefixed {
        words.push("--prefixed".to_owned());
    }
    if !["", ANY].contains(&acl.host.as_str()) {
        words.push(format!("--host {}", quoted(&acl.host)));
    }
    if acl.permission() == AclPermission::Deny {
        words.push("--deny".to_owned());
    }
    words.join(" ")
}
