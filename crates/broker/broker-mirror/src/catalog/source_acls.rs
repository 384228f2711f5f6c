//! Reads and changes the source's ACLs.

use std::collections::BTreeSet;

use semel_kafka_wire::{
    ApiKey, ErrorCode,
    messages::{
        MetadataRequest, MetadataResponse,
        create_acls::{AclCreation, CreateAclsRequest},
        delete_acls::{DeleteAclsFilter, DeleteAclsRequest},
        describe_acls::{AclDescription, DescribeAclsRequest, DescribeAclsResource},
    },
};
use semel_metadata::acl::{Acl, Entry, Operation, Pattern, PatternType, Permission, ResourceType};

use super::{BATCH, SOURCE_REQUESTS_MAX, ask, metadata_of, newest, steady_broker, together};
use crate::kafka_client::{Cluster, To, metadata_request};

/// In a filter.
const ANY: i8 = 1;

/// Why the source's ACLs were not changed.
pub(crate) enum ChangeError {
    /// Another attempt would fail too.
    Refused(String),
    Failed(String),
}

impl From<String> for ChangeError {
    fn from(why: String) -> Self {
        Self::Failed(why)
    }
}

/// What the source says of the mirror's user.
#[derive(Default)]
pub(crate) struct Rights {
    /// Whether it may change ACLs.
    pub(crate) may_alter: bool,
    /// The topics that it may not write to, among those that were asked for.
    pub(crate) unwritable: Vec<String>,
}

/// The metadata of these topics, or of all, with the operations that the mirror's user is allowed.
pub(super) async fn authorized_operations(
    cluster: &Cluster,
    topics: Option<&[String]>,
) -> Result<MetadataResponse, String> {
    let request = MetadataRequest {
        include_cluster_authorized_operations: true,
        include_topic_authorized_operations: true,
        ..metadata_request(topics)
    };
    ask(cluster, To::Any, 8..=10, request).await
}

pub(crate) async fn rights(cluster: &Cluster, topics: &[String]) -> Result<Rights, String> {
    if newest(cluster, ApiKey::Metadata).await? < Some(8) {
        return Ok(Rights::default());
    }
    let response = authorized_operations(cluster, Some(topics)).await?;
    let has = |operations: i32, operation: Operation| operations & (1 << operation as i32) != 0;
    // A source that does not say gives the lowest number.
    let unwritable = response.topics.iter().filter(|topic| {
        let operations = topic.topic_authorized_operations;
        topic.error_code == ErrorCode::None && operations > 0 && !has(operations, Operation::Write)
    });
    Ok(Rights {
        may_alter: has(response.cluster_authorized_operations, Operation::Alter),
        unwritable: unwritable.filter_map(|topic| Some(topic.name.as_ref()?.to_string())).collect(),
    })
}

pub(crate) async fn create(cluster: &Cluster, acls: &BTreeSet<&Acl>) -> Result<(), ChangeError> {
    let creations = Vec::from_iter(acls.iter().map(|Acl { pattern, entry }| AclCreation {
        resource_type: pattern.kind as i8,
        resource_name: (*pattern.name).into(),
        resource_pattern_type: pattern.pattern_type as i8,
        principal: (*entry.principal).into(),
        host: (*entry.host).into(),
        operation: entry.operation as i8,
        permission_type: entry.permission as i8,
    }));
    for some in creations.chunks(BATCH) {
        let response = ask(cluster, To::Any, 1..=3, CreateAclsRequest { creations: some.to_vec() }).await?;
        check_changed("create", response.results.iter().map(|result| result.error_code))?;
    }
    Ok(())
}

pub(crate) async fn delete(cluster: &Cluster, acls: &BTreeSet<&Acl>) -> Result<(), ChangeError> {
    let filters = Vec::from_iter(acls.iter().map(|Acl { pattern, entry }| DeleteAclsFilter {
        resource_type_filter: pattern.kind as i8,
        resource_name_filter: Some((*pattern.name).into()),
        pattern_type_filter: pattern.pattern_type as i8,
        principal_filter: Some((*entry.principal).into()),
        host_filter: Some((*entry.host).into()),
        operation: entry.operation as i8,
        permission_type: entry.permission as i8,
    }));
    for some in filters.chunks(BATCH) {
        let response = ask(cluster, To::Any, 1..=3, DeleteAclsRequest { filters: some.to_vec() }).await?;
        check_changed("delete", response.filter_results.iter().map(|result| result.error_code))?;
    }
    Ok(())
}

fn check_changed(verb: &str, mut codes: impl Iterator<Item = ErrorCode>) -> Result<(), ChangeError> {
    let Some(code) = codes.find(|code| *code != ErrorCode::None) else { return Ok(()) };
    let why =
        format!("cannot {verb} the source's ACLs that deny Write on the mirrored topics ({})", code.name());
    Err(match code.retriable() {
        true => ChangeError::Failed(why),
        false => {
            ChangeError::Refused(format!("{why}: {verb} them yourself, or give the mirror's user that right"))
        }
    })
}

/// Whether each live broker has all of `present`, and none of `absent`.
pub(crate) async fn are_everywhere(
    cluster: &Cluster,
    present: &BTreeSet<&Acl>,
    absent: &BTreeSet<&Acl>,
) -> Result<bool, String> {
    let brokers = metadata_of(cluster, Some(&[])).await?.brokers;
    let reads = brokers.into_iter().map(|id| read_at(cluster, To::Broker(id))).collect();
    for acls in together(SOURCE_REQUESTS_MAX, reads).await {
        let acls = acls?;
        let acls = BTreeSet::from_iter(&acls);
        if !(acls.is_superset(present) && acls.is_disjoint(absent)) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// All ACLs of the source. It has none if it has no authorizer.
pub(crate) async fn read(cluster: &Cluster) -> Result<Vec<Acl>, String> {
    if newest(cluster, ApiKey::DescribeAcls).await?.is_none() {
        return Ok(Vec::new());
    }
    read_at(cluster, steady_broker(&metadata_of(cluster, Some(&[])).await?)).await
}

async fn read_at(cluster: &Cluster, broker: To) -> Result<Vec<Acl>, String> {
    let request = DescribeAclsRequest {
        resource_type_filter: ANY,
        resource_name_filter: None,
        pattern_type_filter: ANY,
        principal_filter: None,
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
    };
    let response = ask(cluster, broker, 1..=3, request).await?;
    match response.error_code {
        ErrorCode::None => Ok(response.resources.iter().flat_map(|of| of.acls.iter().filter_map(move |one| acl(of, one))).collect()),
        ErrorCode::SecurityDisabled => Ok(Vec::new()),
        ErrorCode::ClusterAuthorizationFailed => {
            Err("the mirror's user may not read the source's ACLs: allow it DESCRIBE on the cluster, or use --no-acls".to_owned())
        }
        code => Err(format!("cannot read the source's ACLs ({code}): if it manages rights in another way, use --no-acls")),
    }
}

/// `None` for a vendor's own resources and operations, which no request to this cluster is about.
fn acl(resource: &DescribeAclsResource, one: &AclDescription) -> Option<Acl> {
    let pattern = Pattern {
        kind: ResourceType::of(resource.resource_type.into())?,
        pattern_type: PatternType::of(resource.pattern_type.into())?,
        name: resource.resource_name.as_str().into(),
    };
    let entry = Entry {
        principal: one.principal.as_str().into(),
        host: one.host.as_str().into(),
        operation: Operation::of(one.operation.into())?,
        permission: Permission::of(one.permission_type.into())?,
    };
    Some(Acl { pattern, entry }).filter(|acl| acl.validate().is_ok())
}
