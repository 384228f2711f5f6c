//! Which of the source's ACLs should exist here.

use std::collections::{BTreeMap, BTreeSet};

use semel_metadata::{
    acl::{Acl, ResourceType},
    config::broker::ALLOW_EVERYONE_IF_NO_ACL_FOUND,
    mirror::Mirror,
};
use semel_mirror::catalog::{
    acls::{Moved, Scope, select, unknown_at_source},
    owners::{Owner, siblings, topics_owned_by},
    selection::Selection,
};

use super::{Side, broker_settings, coordinators::Coordinators, mirrored_names, source_acls::read};
use crate::{kafka_client::Cluster, node::Node};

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
