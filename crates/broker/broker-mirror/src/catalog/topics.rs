//! The source's topics, as their copies should be.

use std::collections::BTreeMap;

use semel_kafka_wire::{
    ErrorCode,
    messages::describe_configs::{
        DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResourceResult,
    },
};
use semel_metadata::{
    ClusterImage, Configs,
    config::{Effective, FileOwner, StaticConfigs, resolve_topic},
    mirror::{Mirror, MirrorSpec, SourceTopic},
    replication::DEFAULT_FACTOR,
};
use semel_mirror::catalog::{
    selection::Selection,
    settings::{Described, Entry, translate},
    some_of,
};
use semel_model::TopicId;

use super::{BATCH, ask, steady_broker};
use crate::{
    kafka_client::{Cluster, Metadata, TopicMetadata},
    node::Node,
};

/// Kafka's numbers of the resources that have settings.
pub(super) const TOPIC: i8 = 2;
pub(super) const BROKER: i8 = 4;

/// Every topic that matches or is mirrored, except those that the source has recreated. One that cannot be described completely is
/// left out, and named in the problems that are returned second.
pub(crate) async fn topics(
    node: &Node,
    cluster: &Cluster,
    name: &str,
    mirror: &Mirror,
    metadata: &Metadata,
) -> Result<(Vec<SourceTopic>, Vec<String>), String> {
    let (image, selection, defaults) = (node.image(), Selection::of(&mirror.spec)?, topic_defaults(node));
    let copies: BTreeMap<_, _> =
        image.topics_of_mirror(name).map(|copy| (copy.0.name.as_str(), copy)).collect();
    let is_taken = |topic: &str| is_of_other_wave(&image, Some(name), metadata, topic);
    let names = Vec::from_iter(metadata.topics.iter().filter_map(|(name, topic)| {
        let is_wanted = match copies.get(name.as_str()) {
            Some((_, copy)) => !topic.error.is_none() || [topic.id, TopicId::ZERO].contains(&copy.source_id),
            None => !topic.is_internal && selection.has_topic(name) && !is_taken(name),
        };
        is_wanted.then_some(name.as_str())
    }));
    let (mut topics, mut problems, none) = (Vec::new(), BTreeMap::<_, Vec<_>>::new(), Configs::new());
    for names in names.chunks(BATCH) {
        let results = describe(cluster, metadata, TOPIC, names).await?;
        for (&name, entries) in names.iter().zip(results) {
            let (topic, copy) = (&metadata.topics[name], copies.get(name));
            let replicas =
                copy.and_then(|(here, _)| here.iter().map(|(_, state)| state.replicas.len() as i32).min());
            let replication_factor =
                replicas.unwrap_or_else(|| replication_factor(&image, &mirror.spec, topic));
            let translated = match entries {
                _ if !topic.error.is_none() => {
                    Err(format!("the source's metadata has the error {}", topic.error))
                }
                _ if topic.partitions.is_empty() => Err("the source reports no partitions".to_owned()),
                Err(ErrorCode::TopicAuthorizationFailed) => {
                    Err("the mirror's user lacks DESCRIBE_CONFIGS at the source".to_owned())
                }
                Err(code) => Err(format!("DescribeConfigs failed at the source with {code}")),
                Ok(entries) => translate(
                    &described(&entries),
                    &defaults,
                    replication_factor,
                    copy.map_or(&none, |(_, copy)| &copy.configs),
                ),
            };
            match translated {
                Ok(translated) => topics.push(SourceTopic {
                    name: name.to_owned(),
                    id: topic.id,
                    partitions: topic.partitions.len() as i32,
                    replication_factor,
                    configs: translated.configs,
                }),
                Err(why) => problems.entry(why).or_default().push(name),
            }
        }
    }
    Ok((
        topics,
        problems
            .into_iter()
            .map(|(why, names)| format!("{why} for these topics: {}", some_of(names)))
            .collect(),
    ))
}

/// Whether a topic of the source is in a mirror other than `mirror`, or has moved with one that was deleted since.
pub(super) fn is_of_other_wave(
    image: &ClusterImage,
    mirror: Option<&str>,
    source: &Metadata,
    topic: &str,
) -> bool {
    let Some(copy) = image.topic_by_name(topic).and_then(|here| image.mirrored(here.id)) else {
        return false;
    };
    match copy.mirror.as_deref() {
        Some(of) => {
            Some(of) != mirror
                && image.mirror(of).is_some_and(|one| one.source_cluster_id == source.cluster_id)
        }
        None => {
            !copy.cut_offsets.is_empty()
                && !copy.source_id.is_zero()
                && copy.source_id == source.topics[topic].id
        }
    }
}

/// The topics of this cluster that match the pattern and were never mirrored.
pub(crate) fn unmirrored_topics(node: &Node, mirror: &Mirror) -> Vec<String> {
    let Ok(selection) = Selection::of(&mirror.spec) else { return Vec::new() };
    let image = node.image();
    let names =
        image.topics().filter(|topic| image.mirrored(topic.id).is_none()).map(|topic| topic.name.as_str());
    names.filter(|name| selection.has_topic(name)).map(str::to_owned).collect()
}

/// Of a new copy. Brokers that are down count, or a restart would leave a topic with fewer replicas for good.
pub(super) fn replication_factor(image: &ClusterImage, spec: &MirrorSpec, topic: &TopicMetadata) -> i32 {
    match spec.replication_factor {
        0 => topic.replication_factor.max(DEFAULT_FACTOR as i32).min(image.brokers().count() as i32).max(1),
        given => given,
    }
}

/// A new topic's settings on each broker, so that the result does not depend on which of them is the supervisor.
pub(super) fn topic_defaults(node: &Node) -> Vec<Effective> {
    let (image, none) = (node.image(), Configs::new());
    let mut all = vec![resolve_topic(&image, node.membership.id, node.membership.settings.statics(), &none)];
    for broker in image.brokers() {
        let file = image
            .files()
            .filter(|(owner, _)| *owner == FileOwner::Broker(broker.id))
            .flat_map(|(_, file)| file.iter());
        let file: StaticConfigs = file.map(|(name, value)| (name.to_string(), value.to_string())).collect();
        all.push(resolve_topic(&image, broker.id, &file, &none));
    }
    all.dedup_by(|one, other| one.iter().eq(other.iter()));
    all
}

/// The settings of resources at the source, in the order of `names`.
pub(super) async fn describe(
    cluster: &Cluster,
    metadata: &Metadata,
    resource_type: i8,
    names: &[&str],
) -> Result<Vec<Result<Vec<DescribeConfigsResourceResult>, ErrorCode>>, String> {
    let resources = Vec::from_iter(names.iter().map(|&name| DescribeConfigsResource {
        resource_type,
        resource_name: name.into(),
        configuration_keys: None,
    }));
    let response = ask(
        cluster,
        steady_broker(metadata),
        1..=4,
        DescribeConfigsRequest { resources, ..Default::default() },
    )
    .await?;
    let results = response.results.into_iter().map(|one| {
        (one.resource_name, if one.error_code.is_none() { Ok(one.configs) } else { Err(one.error_code) })
    });
    let mut results: BTreeMap<_, _> = results.collect();
    Ok(names.iter().map(|&name| results.remove(name).unwrap_or(Err(ErrorCode::UnknownServerError))).collect())
}

pub(super) fn described(entries: &[DescribeConfigsResourceResult]) -> Described<'_> {
    entries
        .iter()
        .map(|one| (one.name.as_str(), Entry { value: one.value.as_deref(), source: one.config_source }))
        .collect()
}
