//! What must hold of tiered partitions, also across unclean elections: an upload that has counted is final.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use semel_metadata::ClusterImage;
use semel_model::{LeaderEpoch, Offset, ProducerId, Timestamp, TopicId, TopicPartition};
use semel_record::{Batch, Batches, Outcome};

use super::{Truth, mirrored::consumed};
use crate::{TieredCounts, message::Fetched};

pub(crate) const READABLE: &str = "every committed offset from the public start on can be read";
pub(crate) const LISTED: &str = "no listed object is missing";
pub(crate) const GIVEN_ONCE: &str = "no uploaded offset is given twice";
pub(crate) const DECIDED: &str = "5: readers see what is committed and nothing else";

/// Empty unless the run has tiering.
#[derive(Debug, Default)]
pub(crate) struct TieredLogs {
    pub(crate) logs: BTreeMap<TopicPartition, TieredLog>,
    /// The topic with retention, DeleteRecords and unclean elections, to which the other models do not apply.
    pub(crate) archive: Option<TopicId>,
    /// The last metadata that was checked.
    pub(crate) image: Option<ClusterImage>,
    pub(crate) counts: TieredCounts,
}

#[derive(Debug, Default)]
pub(crate) struct TieredLog {
    /// All batches that a replica has had below its high watermark.
    committed: BTreeSet<Bytes>,
    /// Those that a pointer has listed, by their next offset, with the epoch of the leader that moved it.
    uploaded: BTreeMap<Offset, (Batch, LeaderEpoch)>,
    /// The highest offset of a DeleteRecords request.
    deleted: i64,
    /// The highest start of a pointer.
    start: i64,
}

/// In the archive each transaction has a producer of its own, so its outcome is known even if an election loses the marker.
pub(crate) const fn archived_outcome(producer: ProducerId) -> Outcome {
    if producer.0 % 2 == 0 { Outcome::Commit } else { Outcome::Abort }
}

impl TieredLogs {
    pub(crate) fn is_archive(&self, id: TopicPartition) -> bool {
        self.archive == Some(id.topic)
    }

    pub(super) fn committed(&mut self, id: TopicPartition, batch: &Batch) {
        self.logs.entry(id).and_modify(|log| _ = log.committed.insert(batch.bytes.clone()));
    }

    pub(crate) fn deletion_requested(&mut self, id: TopicPartition, before: Offset) {
        self.logs.entry(id).and_modify(|log| log.deleted = log.deleted.max(before.0));
    }
}

impl TieredLog {
    /// Whether a leader of that epoch or an earlier one has uploaded another batch in its place.
    fn contradicts(&self, batch: &Batch, under: LeaderEpoch) -> bool {
        // DeleteRecords can overtake an upload.
        let first = batch.header.base_offset.max(Offset(self.deleted));
        self.uploaded.range(first.next()..).next().is_some_and(|(_, (known, by))| {
            *by <= under
                && known.header.base_offset.max(first) < batch.header.next_offset()
                && known.bytes != batch.bytes
        })
    }
}

impl Truth {
    /// A pointer lists these batches.
    pub(crate) fn uploaded(&mut self, id: TopicPartition, by: LeaderEpoch, batches: Bytes) {
        let Some(log) = self.tiered.logs.get_mut(&id) else { return };
        for batch in Batches::new(batches).flatten() {
            if !log.committed.contains(&batch.bytes) {
                return self.fail(
                    "only committed batches are uploaded",
                    Some(id),
                    format!("{:?}", batch.header),
                );
            }
            if log.contradicts(&batch, by) {
                return self.fail(GIVEN_ONCE, Some(id), format!("epoch {by} uploads {:?}", batch.header));
            }
            log.uploaded.entry(batch.header.next_offset()).or_insert((batch, by));
        }
    }

    /// A pointer gives up the records before `start`.
    pub(crate) fn tier_starts_at(&mut self, id: TopicPartition, start: Offset, expired_before: Timestamp) {
        let Some(log) = self.tiered.logs.get_mut(&id) else { return };
        let known = Offset(log.start.max(log.deleted));
        let expired = log
            .uploaded
            .range(known.next()..)
            .take_while(|(_, (batch, _))| batch.header.max_timestamp < expired_before);
        let allowed = expired.last().map_or(known, |(end, _)| *end);
        log.start = log.start.max(start.0);
        if start > allowed {
            self.fail(
                READABLE,
                Some(id),
                format!("the pointer starts at {start}, and only what is before {allowed} may be deleted"),
            );
        }
    }

    pub(super) fn leads_tiered(&mut self, id: TopicPartition, under: LeaderEpoch, log_end_offset: Offset) {
        let Some(log) = self.tiered.logs.get(&id) else { return };
        if let Some((&end, _)) = log.uploaded.range(log_end_offset.next()..).rfind(|(_, (_, by))| *by < under)
        {
            self.fail(
                GIVEN_ONCE,
                Some(id),
                format!("epoch {under} begins at {log_end_offset}, and uploads end at {end}"),
            );
        }
    }

    /// The leader of `under` has answered a read_committed fetch at `offset`, from either tier.
    pub(crate) fn served(
        &mut self,
        id: TopicPartition,
        under: LeaderEpoch,
        offset: Offset,
        fetched: &Fetched,
    ) {
        let Some(log) = self.tiered.logs.get(&id) else { return };
        if fetched.log_start_offset.0 > log.start {
            return self.fail(
                READABLE,
                Some(id),
                format!("the leader starts at {}, not at {}", fetched.log_start_offset, log.start),
            );
        }
        let (visible, mut next) = (consumed(fetched), offset);
        for batch in Batches::new(fetched.batches.clone()).flatten() {
            let header = batch.header;
            let is_committed = || match self.tiered.is_archive(id) {
                true => archived_outcome(header.producer_id) == Outcome::Commit,
                false => self.transactions.is_committed(id, header.base_offset),
            };
            let is_visible =
                !header.attributes.is_control() && (!header.attributes.is_transactional() || is_committed());
            let broken = if !(header.base_offset..header.next_offset()).contains(&next)
                || !log.committed.contains(&batch.bytes)
            {
                READABLE
            } else if log.contradicts(&batch, under) {
                GIVEN_ONCE
            } else if is_visible != visible.contains_key(&header.base_offset) {
                DECIDED
            } else {
                next = header.next_offset();
                continue;
            };
            return self.fail(
                broken,
                Some(id),
                format!("epoch {under} has at {next} {header:?}, with aborted {:?}", fetched.aborted),
            );
        }
        if next != fetched.next_offset {
            self.fail(
                READABLE,
                Some(id),
                format!("the batches end at {next}, the response at {}", fetched.next_offset),
            );
        }
    }
}
