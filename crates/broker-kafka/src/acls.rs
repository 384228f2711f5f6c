//! DescribeAcls, CreateAcls, DeleteAcls. There is no authorizer, and tools are told so as Kafka without one tells them.

use semel_kafka_wire::{
    ErrorCode, KString,
    messages::{
        DescribeAclsRequest, DescribeAclsResponse,
        create_acls::{AclCreationResult, CreateAclsRequest, CreateAclsResponse},
        delete_acls::{DeleteAclsFilterResult, DeleteAclsRequest, DeleteAclsResponse},
    },
};

use crate::call::Call;

const CODE: ErrorCode = ErrorCode::SecurityDisabled;
const WHY: KString = KString::from_static("No Authorizer is configured on the broker");

pub(crate) fn describe(_: &Call, _: &DescribeAclsRequest) -> DescribeAclsResponse {
    DescribeAclsResponse { error_code: CODE, error_message: Some(WHY), ..Default::default() }
}

pub(crate) fn create(_: &Call, request: &CreateAclsRequest) -> CreateAclsResponse {
    let refused = AclCreationResult { error_code: CODE, error_message: Some(WHY) };
    CreateAclsResponse { results: vec![refused; request.creations.len()], ..Default::default() }
}

pub(crate) fn delete(_: &Call, request: &DeleteAclsRequest) -> DeleteAclsResponse {
    let refused = DeleteAclsFilterResult { error_code: CODE, error_message: Some(WHY), ..Default::default() };
    DeleteAclsResponse { filter_results: vec![refused; request.filters.len()], ..Default::default() }
}
