//! DescribeAcls, CreateAcls, DeleteAcls.

use semel_broker_ops::{Access, Admin, Failure, within};
use semel_kafka_wire::{
    ErrorCode,
    messages::{
        create_acls::{AclCreation, AclCreationResult, CreateAclsRequest, CreateAclsResponse},
        delete_acls::{
            DeleteAclsFilter, DeleteAclsFilterResult, DeleteAclsMatchingAcl, DeleteAclsRequest,
            DeleteAclsResponse,
        },
        describe_acls::{AclDescription, DescribeAclsRequest, DescribeAclsResource, DescribeAclsResponse},
    },
};
use semel_metadata::acl::{Acl, Filter};
use semel_proto::v1;

use crate::{
    call::Call,
    errors::{error_fields, invalid},
};

/// These requests have no limit of their own: Kafka's clients' default for a request.
const TIMEOUT_MS: i32 = 30_000;

/// Kafka's 1 is "any", which gRPC leaves unspecified; its 0 is "unknown", and stays a mistake.
fn selected(code: i8) -> i32 {
    match code {
        0 => -1,
        1 => 0,
        code => code.into(),
    }
}

fn filter(asked: &DeleteAclsFilter) -> v1::AclFilter {
    v1::AclFilter {
        resource_type: selected(asked.resource_type_filter),
        name: asked.resource_name_filter.as_deref().map(str::to_owned),
        pattern_type: selected(asked.pattern_type_filter),
        principal: asked.principal_filter.as_deref().map(str::to_owned),
        host: asked.host_filter.as_deref().map(str::to_owned),
        operation: selected(asked.operation),
        permission: selected(asked.permission_type),
    }
}

pub(crate) fn describe(access: &Access, call: &Call, request: &DescribeAclsRequest) -> DescribeAclsResponse {
    let asked = DeleteAclsFilter {
        resource_type_filter: request.resource_type_filter,
        resource_name_filter: request.resource_name_filter.clone(),
        pattern_type_filter: request.pattern_type_filter,
        principal_filter: request.principal_filter.clone(),
        host_filter: request.host_filter.clone(),
        operation: request.operation,
        permission_type: request.permission_type,
    };
    let codes =
        [asked.resource_type_filter, asked.pattern_type_filter, asked.operation, asked.permission_type];
    let has_unknown = codes.contains(&0);
    let (acls, failure) = match access.describe_acls(&call.context, &filter(&asked)) {
        Ok(acls) => (acls, None),
        // A code from a newer client matches nothing. Only the code UNKNOWN itself is an error.
        Err(failure) if failure.code == ErrorCode::InvalidRequest && !has_unknown => (Vec::new(), None),
        Err(failure) => (Vec::new(), Some(failure)),
    };
    let resources = acls.chunk_by(|one, next| one.pattern == next.pattern).map(|acls| DescribeAclsResource {
        resource_type: acls[0].pattern.kind as i8,
        resource_name: (*acls[0].pattern.name).into(),
        pattern_type: acls[0].pattern.pattern_type as i8,
        acls: Vec::from_iter(acls.iter().map(|Acl { entry, .. }| AclDescription {
            principal: (*entry.principal).into(),
            host: (*entry.host).into(),
            operation: entry.operation as i8,
            permission_type: entry.permission as i8,
        })),
    });
    let (error_code, error_message) = error_fields(failure);
    DescribeAclsResponse { error_code, error_message, resources: resources.collect(), ..Default::default() }
}

fn creation(asked: &AclCreation) -> Result<v1::Acl, Failure> {
    // gRPC has defaults for these, and Kafka has none.
    if asked.resource_pattern_type == 0 || asked.host.is_empty() {
        return Err(invalid("an ACL needs a pattern type and a host"));
    }
    let acl = v1::Acl {
        resource_type: asked.resource_type.into(),
        name: asked.resource_name.to_string(),
        pattern_type: asked.resource_pattern_type.into(),
        principal: asked.principal.to_string(),
        host: asked.host.to_string(),
        operation: asked.operation.into(),
        permission: asked.permission_type.into(),
    };
    let rule = Acl::try_from(&acl).map_err(invalid)?;
    rule.validate().map_err(invalid)?;
    // Kafka's tools create void ALLOW rules, which open nothing. A void DENY would pass for protection.
    if rule.entry.permission == semel_metadata::acl::Permission::Deny {
        rule.check_applies().map_err(invalid)?;
    }
    Ok(acl)
}

/// Each ACL has its own result; those that are valid are created together.
pub(crate) async fn create(admin: &Admin, call: &Call, request: CreateAclsRequest) -> CreateAclsResponse {
    let may = admin.check_may_alter_acls(&call.context);
    let read: Vec<_> =
        request.creations.iter().map(|asked| may.clone().and_then(|()| creation(asked))).collect();
    let change =
        v1::AlterAclsRequest { create: read.iter().flatten().cloned().collect(), ..Default::default() };
    let failed = if change.create.is_empty() {
        None
    } else {
        admin.alter_acls(&call.context, change, within(TIMEOUT_MS)).await.err()
    };
    let results = read.into_iter().map(|acl| {
        let (error_code, error_message) = error_fields(acl.err().or_else(|| failed.clone()));
        AclCreationResult { error_code, error_message }
    });
    CreateAclsResponse { results: results.collect(), ..Default::default() }
}

/// Each filter is told the deleted ACLs that it selects.
pub(crate) async fn delete(admin: &Admin, call: &Call, request: DeleteAclsRequest) -> DeleteAclsResponse {
    let may = admin.check_may_alter_acls(&call.context);
    let read = request
        .filters
        .iter()
        .map(filter)
        .map(|asked| may.clone().and_then(|()| Ok((Filter::try_from(&asked).map_err(invalid)?, asked))));
    let read: Vec<_> = read.collect();
    let change = v1::AlterAclsRequest {
        delete: read.iter().flatten().map(|(_, asked)| asked.clone()).collect(),
        ..Default::default()
    };
    let done = if change.delete.is_empty() {
        Ok(Default::default())
    } else {
        admin.alter_acls(&call.context, change, within(TIMEOUT_MS)).await
    };
    let mut deleted = semel_metadata::acl::Acls::default();
    done.iter().flat_map(|done| &done.deleted).flat_map(Acl::try_from).for_each(|acl| deleted.insert(&acl));
    let results = read.into_iter().map(|read| {
        let matching =
            read.iter().flat_map(|(filter, _)| deleted.select(filter)).map(|Acl { pattern, entry }| {
                DeleteAclsMatchingAcl {
                    error_code: ErrorCode::None,
                    error_message: None,
                    resource_type: pattern.kind as i8,
                    resource_name: (*pattern.name).into(),
                    pattern_type: pattern.pattern_type as i8,
                    principal: (*entry.principal).into(),
                    host: (*entry.host).into(),
                    operation: entry.operation as i8,
                    permission_type: entry.permission as i8,
                }
            });
        let matching_acls = matching.collect();
        let (error_code, error_message) = error_fields(read.err().or_else(|| done.as_ref().err().cloned()));
        DeleteAclsFilterResult { error_code, error_message, matching_acls }
    });
    DeleteAclsResponse { filter_results: results.collect(), ..Default::default() }
}
