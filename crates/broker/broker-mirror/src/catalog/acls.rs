//! Reads the source's ACLs.

use std::collections::{BTreeMap, BTreeSet};

use semel_kafka_wire::{
    ApiKey, ErrorCode,
    messages::describe_acls::{AclDescription, DescribeAclsRequest, DescribeAclsResource},
};
use semel_metadata::{
    acl::{Acl, Entry, Operation, Pattern, PatternType, Permission, ResourceType},
    config::broker::ALLOW_EVERYONE_IF_NO_ACL_FOUND,
    mirror::Mirror,
};
use semel_mirror::catalog::{
    acls::{Moved, Scope, select, unknown_at_source},
    owners::{Owner, siblings, topics_owned_by},
    selection::Selection,
};

use super::{
    Side, ask, broker_settings, coordinators::Coordinators, metadata_of, mirrored_names, newest,
    steady_broker,
};
use crate::{kafka_client::Cluster, node::Node};

/// In a filter.
const ANY: i8 = 1;

/// The principals that a rollback would lock out of the mirror's topics, as after their ACLs were tidied away.
pub(crate) async fn locked_out(
    node: &Node,
    cluster: &Cluster,
    name: &str,
    mirror: &Mirror,
) -> Result<Vec<String>, String> {
    if mirror.spec.skip_acls || mirror.acls.is_empty() {
        return Ok(Vec::new());
    }
    let (source, image) = (read(cluster).await?, node.image());
    Ok(unknown_at_source(&Vec::from_iter(image.acls().iter()), &source, &mirrored_names(&image, name)))
}

/// The ACLs that should exist here, sorted, and the principals with further rights on the mirror's topics. With `skip_acls`, those that
/// were copied earlier stay.
pub(crate) async fn acls(
    node: &Node,
    cluster: &Cluster,
    name: &str,
    mirror: &Mirror,
) -> Result<(Vec<Acl>, Vec<String>), String> {
    let image = node.image();
    if mirror.spec.skip_acls {
        return Ok((
            mirror.acls.iter().filter(|acl| image.acls().contains(acl)).cloned().collect(),
            Vec::new(),
        ));
    }
    let (source, topics) = (read(cluster).await?, mirrored_names(&image, name));
    if source.is_empty() && mirror.acls.is_empty() {
        return Ok(Default::default());
    }
    let wanted = copies(node, cluster, &source, &Selection::of(&mirror.spec)?, topics.clone()).await?;
    let is_here =
        |id: &&str| matches!(Owner::of(&image, &mirror.source_cluster_id, id), Some(Owner::Here(_)));
    let promoted = siblings(&image, name).filter(|(_, one)| !one.phase.precedes_cutover());
    let present = Vec::from_iter(image.acls().iter());
    let moved = Moved {
        topics: topics_owned_by(&image, Side::Here),
        groups: image.configured_groups().filter(is_here).collect(),
        present: present.iter().collect(),
        own: &mirror.acls,
        inherited: promoted.flat_map(|(_, one)| &one.acls).collect(),
    };
    let wanted = moved.adjust(wanted, &source, &topics);
    let others = moved.only_allowed_here(&wanted, &source, &topics);
    Ok((wanted, others))
}

/// What `source` becomes here if `topics` are mirrored.
pub(super) async fn copies(
    node: &Node,
    cluster: &Cluster,
    source: &[Acl],
    selection: &Selection,
    topics: BTreeSet<&str>,
) -> Result<Vec<Acl>, String> {
    let has_groups = source.iter().any(|acl| acl.pattern.kind == ResourceType::Group);
    let groups = if has_groups {
        Coordinators { node, cluster, side: Side::Source }.list_groups().await?
    } else {
        BTreeMap::new()
    };
    let image = node.image();
    let scope = Scope {
        selection,
        other_topics: image
            .topics()
            .map(|topic| topic.name.as_str())
            .filter(|name| !topics.contains(name))
            .collect(),
        topics,
        groups: groups.keys().map(String::as_str).filter(|id| selection.has_group(id)).collect(),
        is_open_by_default: broker_settings(node).value(ALLOW_EVERYONE_IF_NO_ACL_FOUND),
    };
    select(source, &scope)
}

/// All ACLs of the source. It has none if it has no authorizer.
pub(super) async fn read(cluster: &Cluster) -> Result<Vec<Acl>, String> {
    if newest(cluster, ApiKey::DescribeAcls).await?.is_none() {
        return Ok(Vec::new());
    }
    let request = DescribeAclsRequest {
        resource_type_filter: ANY,
        resource_name_filter: None,
        pattern_type_filter: ANY,
        principal_filter: None,
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
    };
    let broker = steady_broker(&metadata_of(cluster, Some(&[])).await?);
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
