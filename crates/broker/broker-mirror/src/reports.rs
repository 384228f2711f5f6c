//! What the brokers say of the mirrored partitions that they lead.

use std::{collections::BTreeMap, time::Duration};

use futures::future::join_all;
use semel_metadata::ClusterImage;
use semel_mirror::{Bounds, Local, OpenTransaction, Report, catalog::some_of};
use semel_model::{LeaderEpoch, Offset, PartitionIndex, ProducerEpoch, ProducerId, TopicPartition};
use semel_proto::{
    internal::v1::{ReportMirrorRequest, report_mirror_response as pb},
    metadata::{topic_id, topic_id_bytes},
    mirror_v1::Copied,
};

use crate::node::Node;

/// For a broker's answer.
pub(crate) const WITHIN: Duration = Duration::from_secs(2);
const ERRORS_MAX: usize = 10;

#[derive(Default)]
pub(crate) struct Reports {
    /// Of the current leaders that answered.
    pub(crate) partitions: BTreeMap<TopicPartition, Report>,
    /// The supervisor's.
    pub(crate) problems: Vec<String>,
    pub(crate) copied: Option<Copied>,
}

impl Reports {
    /// Asks every broker, which answers once it has applied `image`.
    pub(crate) async fn gather(node: &Node, image: &ClusterImage, name: &str) -> Self {
        let ask = |broker| async move {
            let request = ReportMirrorRequest { name: name.to_owned(), metadata_index: image.index().0 };
            Some(
                tokio::time::timeout(WITHIN, node.peer(broker)?.report_mirror(request))
                    .await
                    .ok()?
                    .ok()?
                    .into_inner(),
            )
        };
        let calls: Vec<_> = image.alive_brokers().map(|broker| ask(broker.id)).collect();
        let mut all = Self::default();
        for response in join_all(calls).await.into_iter().flatten() {
            let is_current = |(id, report): &(_, Report)| {
                image.partition(*id).is_some_and(|state| state.leader_epoch == report.leader_epoch)
            };
            all.partitions.extend(response.partitions.into_iter().filter_map(decode).filter(is_current));
            all.problems.extend(response.problems);
            all.copied = all.copied.or(response.copied);
        }
        all
    }

    /// One line for each error, with its partitions.
    pub(crate) fn errors(&self, image: &ClusterImage) -> Vec<String> {
        let mut by_error = BTreeMap::<_, Vec<_>>::new();
        for (id, report) in &self.partitions {
            if let Some((error, topic)) = report.error.as_ref().zip(image.topic(id.topic)) {
                by_error.entry(error).or_default().push(format!("{}-{}", topic.name, id.partition));
            }
        }
        by_error
            .iter()
            .take(ERRORS_MAX)
            .map(|(error, partitions)| format!("{}: {error}", some_of(partitions)))
            .collect()
    }
}

/// The offsets that have yet to be copied, if that is known, and those that have yet to be compared.
pub(crate) fn backlog(
    Report { local, progress, confirmed_ago, .. }: &Report,
    is_back: bool,
) -> (Option<i64>, i64) {
    let (own, source) = (local.bounds.end, progress.source_end.map(|(end, _)| end));
    let lag = source.map(|source| if is_back { own.since(source) } else { source.since(own) }.max(0));
    // An end that is no longer read would show a lag of zero.
    let lag = lag.filter(|lag| *lag > 0 || confirmed_ago.is_some());
    (lag, source.unwrap_or(own).min(own).since(progress.compared.max(local.bounds.start)).max(0))
}

pub(crate) fn encode((id, report): (TopicPartition, Report)) -> pb::Partition {
    let Local { bounds, log_end, open } = report.local;
    pb::Partition {
        topic_id: topic_id_bytes(id.topic),
        partition: id.partition.0,
        leader_epoch: report.leader_epoch.0,
        log_start_offset: bounds.start.0,
        last_stable_offset: bounds.stable.0,
        high_watermark: bounds.end.0,
        log_end_offset: log_end.0,
        progress: Some(report.progress.into()),
        confirmed_ms_ago: report.confirmed_ago.map(|ago| ago.as_millis() as u64 + 1),
        silence_left_ms: report.silence_left.as_millis() as u64,
        error: report.error.unwrap_or_default(),
        open_transactions: open.iter().map(|open| (open.producer_id.0, open.first_offset.0)).collect(),
    }
}

fn decode(sent: pb::Partition) -> Option<(TopicPartition, Report)> {
    let open = |(id, first)| OpenTransaction {
        producer_id: ProducerId(id),
        producer_epoch: ProducerEpoch::NONE,
        first_offset: Offset(first),
    };
    let report = Report {
        leader_epoch: LeaderEpoch(sent.leader_epoch),
        local: Local {
            bounds: Bounds {
                start: Offset(sent.log_start_offset),
                stable: Offset(sent.last_stable_offset),
                end: Offset(sent.high_watermark),
            },
            log_end: Offset(sent.log_end_offset),
            open: sent.open_transactions.into_iter().map(open).collect(),
        },
        progress: sent.progress?.into(),
        confirmed_ago: sent.confirmed_ms_ago.map(Duration::from_millis),
        silence_left: Duration::from_millis(sent.silence_left_ms),
        error: Some(sent.error).filter(|error| !error.is_empty()),
    };
    Some((
        TopicPartition { topic: topic_id(&sent.topic_id).ok()?, partition: PartitionIndex(sent.partition) },
        report,
    ))
}
