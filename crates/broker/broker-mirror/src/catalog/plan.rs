//! What has moved from a source and what has not, and the applications that tie its topics together.

use std::collections::{BTreeMap, BTreeSet};

use semel_metadata::ClusterImage;
use semel_mirror::catalog::{
    owners::{Owner, owner_of_topic},
    selection::is_reserved,
    some_of,
};
use semel_proto::waves_v1::{
    PlanMoveResponse,
    plan_move_response::{Application, Topic},
};

use super::{Coordinators, Side, metadata_of, topics::is_of_other_wave};
use crate::{
    kafka_client::{Cluster, Metadata},
    node::Node,
};

/// The topics of each group or transactional id.
pub(super) type Uses = BTreeMap<String, BTreeSet<String>>;

/// Errors: the source cannot be reached.
pub(crate) async fn plan(node: &Node, cluster: &Cluster) -> Result<PlanMoveResponse, String> {
    let (metadata, image) = (metadata_of(cluster, None).await?, node.image());
    let [source, here] = [Side::Source, Side::Here].map(|side| Coordinators { node, cluster, side });
    let (topics, mut unknown) = (topics(&image, &metadata), Vec::new());
    let targets = Vec::from_iter(metadata.topics.values().flat_map(|topic| topic.partitions.clone()));
    let results = [
        ("groups", source, source.topics_of_groups(&mut unknown).await),
        ("groups", here, here.topics_of_groups(&mut unknown).await),
        ("producers", source, source.topics_of_producers(&targets).await),
        ("producers", here, here.topics_of_producers(&[]).await),
    ];
    let mut found = BTreeMap::<_, (bool, BTreeSet<_>)>::new();
    for (kind, Coordinators { side, .. }, result) in results {
        let uses =
            result.map_err(|why| unknown.push(format!("the {kind} {side}: {why}"))).unwrap_or_default();
        for (name, used) in uses {
            let entry = found.entry((kind == "producers", name)).or_default();
            entry.0 |= side == Side::Source;
            entry.1.extend(used.into_iter().filter(|topic| topics.contains_key(topic)));
        }
    }
    let applications = found.into_iter().filter(|(_, (_, used))| !used.is_empty());
    let applications = applications.map(|((producer, name), (is_at_source, used))| {
        let moved = match producer {
            true => used.iter().all(|topic| topics[topic].moved),
            false => Owner::of(&image, &metadata.cluster_id, &name)
                .map_or(!is_at_source, |owner| matches!(owner, Owner::Here(_))),
        };
        Application { name, producer, moved, topics: Vec::from_iter(used) }
    });
    let (applications, source_cluster_id) = (applications.collect(), metadata.cluster_id.clone());
    Ok(PlanMoveResponse { source_cluster_id, topics: topics.into_values().collect(), applications, unknown })
}

fn topics(image: &ClusterImage, source: &Metadata) -> BTreeMap<String, Topic> {
    let theirs = source.topics.iter().filter(|(name, topic)| !topic.is_internal && !is_reserved(name));
    let mut topics: BTreeMap<_, _> =
        theirs.map(|(name, _)| (name.clone(), Topic { name: name.clone(), ..Topic::default() })).collect();
    for topic in image.topics() {
        let Some(copy) = image.mirrored(topic.id) else { continue };
        let name = topic.name.to_string();
        let is_of_source = match image.mirror_of(topic.id) {
            Some(mirror) => mirror.source_cluster_id == source.cluster_id,
            None => source.topics.contains_key(&name) && is_of_other_wave(image, None, source, &name),
        };
        if is_of_source {
            let moved = owner_of_topic(image, topic.id) == Some(Side::Here);
            topics.insert(
                name.clone(),
                Topic { name, moved, mirror: copy.mirror.as_deref().unwrap_or_default().to_owned() },
            );
        }
    }
    topics
}

impl Coordinators<'_> {
    async fn topics_of_groups(self, unknown: &mut Vec<String>) -> Result<Uses, String> {
        let listed = self.list_groups().await?;
        let all = Vec::from_iter(listed.iter().map(|(id, group)| (id.as_str(), group.is_share)));
        let (mut uses, mut failed) = (Uses::new(), Vec::new());
        for (id, result) in self.fetch_offsets(&all, false).await? {
            match result {
                Ok(group) => {
                    drop(uses.insert(id, group.offsets.into_keys().map(|(topic, _)| topic).collect()))
                }
                Err(code) => failed.push(format!("{id} ({})", code.name())),
            }
        }
        unknown
            .extend((!failed.is_empty()).then(|| format!("these groups {}: {}", self.side, some_of(failed))));
        Ok(uses)
    }
}
