//! A partition of `__consumer_offsets` is rewritten from its state, and not copied.
//!
//! A member that is still running could otherwise commit a position from after the cut, and new members would wait for its session to
//! expire. The offsets in an old cut would expire at the first start.

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use anyhow::Result;
use bytes::Bytes;
use semel_group::{Config, Group, Record, share::Change};
use semel_metadata::ClusterImage;
use semel_model::{LeaderEpoch, Offset, PartitionIndex, ProducerId, Timestamp};
use semel_record::Batch;
use semel_rsm::{StateMachine as _, Stored as _};

const BATCH_BYTES: usize = 256 << 10;

pub(crate) struct GroupShard(Group);

impl GroupShard {
    pub(crate) fn new() -> Self {
        Self(Group::new(Arc::new(Config::default())))
    }

    pub(crate) fn replay(&mut self, batches: Bytes) -> Result<()> {
        Ok(semel_rsm::shard::read::<Group>(batches, |record| self.0.apply(record), |_| {})?)
    }

    pub(crate) fn records(&self) -> Vec<Record> {
        self.0.snapshot()
    }

    /// The committed offsets and share groups' progress, and the producers whose undecided offsets are dropped. A group that has
    /// read up to one of the `gaps` continues behind it, as retention may delete the gap before the group commits again.
    pub(super) fn restored(
        &self,
        now: Timestamp,
        gaps: &BTreeMap<(&str, PartitionIndex), Range<Offset>>,
        image: &ClusterImage,
    ) -> Result<(Vec<Batch>, Vec<ProducerId>)> {
        let (mut records, mut aborted) = (self.0.snapshot(), Vec::new());
        records.retain_mut(|record| match record {
            Record::Offset { key, offset: Some(offset) } => {
                let offset = Arc::make_mut(offset);
                (offset.commit_timestamp, offset.expire_timestamp) = (offset.commit_timestamp.max(now), None);
                if let Some(gap) =
                    gaps.get(&(&key.topic, key.partition)).filter(|gap| gap.contains(&offset.offset))
                {
                    (offset.offset, offset.leader_epoch) = (gap.end, LeaderEpoch::NONE);
                }
                true
            }
            Record::Classic { group, .. } => {
                let group = Arc::make_mut(group);
                group.members.clear();
                (group.leader, group.protocol, group.state_since) = (None, None, now);
                true
            }
            Record::Share(_, Change::Progress(id, Some(kept))) => {
                let gap =
                    image.topic(id.topic).and_then(|topic| gaps.get(&(topic.name.as_str(), id.partition)));
                if let Some(gap) = gap.filter(|gap| kept.progress.start == Some(gap.start)) {
                    let progress = &mut Arc::make_mut(kept).progress;
                    (progress.start, progress.runs) = (Some(gap.end), Vec::new());
                }
                true
            }
            Record::Share(_, Change::Epoch(_) | Change::Progress(..)) => true,
            Record::TxnOffset { producer_id, .. } => {
                aborted.push(*producer_id);
                false
            }
            // Consumer and streams groups form again when their members join.
            _ => false,
        });
        let batches = semel_rsm::shard::snapshot::<Group>(&records, BATCH_BYTES, now)?;
        Ok((batches.into_iter().map(Batch::parse).collect::<Result<_, _>>()?, aborted))
    }
}
