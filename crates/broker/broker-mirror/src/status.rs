//! A mirror as DescribeMirrors returns it.

use prost::Message as _;
use semel_metadata::{
    ClusterImage, Topic,
    mirror::{Mirror, MirroredTopic},
};
use semel_proto::mirror_v1 as pb;

use crate::{
    node::Node,
    reports::{Reports, backlog},
};

pub(crate) async fn describe(
    node: &Node,
    image: &ClusterImage,
    (name, mirror): (&str, &Mirror),
    with_partitions: bool,
) -> pb::MirrorStatus {
    let reports = Reports::gather(node, image, name).await;
    let mut topics: Vec<_> = image
        .topics_of_mirror(name)
        .map(|topic| topic_status(mirror, topic, &reports, with_partitions))
        .collect();
    topics.sort_unstable_by(|one, other| one.name.cmp(&other.name));
    let errors = if mirror.spec.paused { Vec::new() } else { reports.errors(image) };
    pb::MirrorStatus {
        name: name.to_owned(),
        spec: Some(mirror.spec.clone().into()),
        phase: pb::Phase::from(mirror.phase).into(),
        source_cluster_id: mirror.source_cluster_id.clone(),
        topics,
        problems: [reports.problems, errors].concat(),
        alarm: mirror.alarm.clone().unwrap_or_default(),
        evidence: pb::Evidence::decode(&*mirror.evidence).ok().filter(|_| !mirror.evidence.is_empty()),
        copied: reports.copied,
    }
}

fn topic_status(
    mirror: &Mirror,
    (topic, mirrored): (&Topic, &MirroredTopic),
    reports: &Reports,
    with_partitions: bool,
) -> pb::TopicStatus {
    let is_back = !mirror.phase.precedes_cutover();
    let mut status = pb::TopicStatus {
        name: topic.name.to_string(),
        partition_count: topic.partition_count(),
        // An end that is no longer read would show a lag of zero.
        lag: (is_back || !mirror.spec.paused && mirrored.stopped.is_none()).then_some(0),
        stopped: mirrored.stopped.clone().unwrap_or_default(),
        ..Default::default()
    };
    for (id, _) in topic.iter() {
        let report = reports.partitions.get(&id);
        let (lag, uncompared) = report.map_or((None, 0), |report| backlog(report, is_back));
        status.lag = status.lag.zip(lag).map(|(sum, lag)| sum + lag);
        status.uncompared += uncompared;
        let progress = report.map_or(mirrored.progress_of(id.partition), |report| report.progress);
        status.partitions.extend(with_partitions.then(|| pb::PartitionStatus {
            partition: id.partition.0,
            source_end_offset: progress.source_end.map(|(end, _)| end.0),
            end_offset: report.map(|report| report.local.bounds.end.0),
            compared_offset: progress.compared.0,
            skipped: progress.skipped,
            error: report.and_then(|report| report.error.clone()).unwrap_or_default(),
        }));
    }
    status
}
