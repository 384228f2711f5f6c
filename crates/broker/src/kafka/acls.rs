//! DescribeAcls, CreateAcls, DeleteAcls. There is no authorizer, and tools are told so as Kafka without one tells them.

use semel_kafka_wire::{
    ErrorCode, KString,
    messages::{
        DescribeAclsResponse,
        create_acls::{AclCreationResult, CreateAclsRequest, CreateAclsResponse},
        delete_acls::{DeleteAclsFilterResult, DeleteAclsRequest, DeleteAclsResponse},
    },
};

const CODE: ErrorCode = ErrorCode::SecurityDisabled;
const WHY: KString = KString::from_static("No Authorizer is configured on the broker");

pub(super) fn describe() -> DescribeAclsResponse {
    DescribeAclsResponse { error_code: CODE, error_message: Some(WHY), ..Default::default() }
}

pub(super) fn create(request: &CreateAclsRequest) -> CreateAclsResponse {
    let refused = AclCreationResult { error_code: CODE, error_message: Some(WHY) };
    CreateAclsResponse { results: vec![refused; request.creations.len()], ..Default::default() }
}

pub(super) fn delete(request: &DeleteAclsRequest) -> DeleteAclsResponse {
    let refused = DeleteAclsFilterResult { error_code: CODE, error_message: Some(WHY), ..Default::default() };
    DeleteAclsResponse { filter_results: vec![refused; request.filters.len()], ..Default::default() }
}
