//! Committed offsets before the holes that end a log.
//!
//! Many clients commit only the offsets of records, so dropped duplicates would count as their lag until the next record comes.

use std::collections::BTreeMap;

use futures::future::join_all;
use semel_broker_replicas::{Holes, Isolation, TieredScanner};
use semel_kafka_wire::messages::offset_fetch::OffsetFetchResponseGroup;
use semel_model::{Offset, PartitionIndex, TopicPartition};
use semel_proto::{
    internal::v1::{SkipHolesRequest, skip_holes_request::Position},
    metadata::topic_id_bytes,
};

use super::Records;
use crate::peers::BRIEF;

impl Records {
    /// Moves such offsets to the end, in topics that check idempotency keys. One whose leader does not answer soon stays: a consumer gets
    /// the same records from either.
    pub async fn move_over_final_holes(&self, groups: &mut [OffsetFetchResponseGroup]) {
        let image = self.membership.metadata.image();
        let mut by_leader = BTreeMap::<_, (Vec<_>, Vec<_>)>::new();
        for answer in groups.iter_mut().flat_map(|group| &mut group.topics) {
            let topic = image.topic_by_name(&answer.name);
            let Some(topic) = topic.filter(|topic| self.key_window(&image, topic).is_some()) else {
                continue;
            };
            for committed in answer.partitions.iter_mut().filter(|one| one.committed_offset >= 0) {
                let (partition, offset) = (committed.partition_index, committed.committed_offset);
                if let Some(leader) =
                    topic.partition(PartitionIndex(partition)).and_then(|state| state.leader)
                {
                    let (positions, answers) = by_leader.entry(leader).or_default();
                    positions.push(Position { topic_id: topic_id_bytes(topic.id), partition, offset });
                    answers.push(committed);
                }
            }
        }
        let mut calls = Vec::new();
        for (leader, (positions, answers)) in by_leader {
            let moved = self.peers.ask(leader, BRIEF, |mut peer| async move {
                peer.skip_holes(SkipHolesRequest { positions }).await
            });
            calls.push(async move {
                let offsets = moved.await.unwrap_or_default().offsets;
                for (answer, offset) in
                    answers.into_iter().zip(offsets).filter(|(one, offset)| *offset > one.committed_offset)
                {
                    // The committed epoch may end before that offset, which a client would take for a truncation.
                    (answer.committed_offset, answer.committed_leader_epoch) = (offset, -1);
                }
            });
        }
        join_all(calls).await;
    }

    /// For brokers: see `OnceService`. Blocks.
    #[must_use]
    pub fn skip_final_holes(&self, positions: &[(TopicPartition, Offset)]) -> Vec<Offset> {
        let hosted: Vec<_> =
            positions.iter().map(|(id, offset)| (self.partitions.by_id(*id).ok(), *offset)).collect();
        let scans = hosted.iter().filter_map(|(partition, offset)| Some((partition.as_deref()?, *offset)));
        TieredScanner::scan(scans.collect(), Isolation::ReadUncommitted);
        hosted
            .into_iter()
            .map(|(partition, offset)| {
                partition.and_then(|one| Holes(&one).skip_final(offset).ok()).unwrap_or(offset)
            })
            .collect()
    }
}
