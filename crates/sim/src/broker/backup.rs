//! What a backup asks of a broker (the shell's `held` and `reader`).

use semel_env::sim::SimDisk;
use semel_log::{HeldSlice, LogHold};
use semel_metadata::{ClusterImage, ReadIndexRequest};
use semel_model::{LeaderEpoch, Offset, TopicPartition};
use semel_object_storage::cut::{
    End, PartitionCopy,
    copy::{LeaderLog, is_dense},
};
use semel_partition::Isolation;
use semel_record::Batches;
use semel_store::Store;

use super::Broker;
use crate::{Flaw, world::World};

/// A leader's log during an attempt at a cut.
pub(crate) struct HeldLog {
    /// What the backup keeps. The held batches begin at its end.
    pub(crate) copy: PartitionCopy,
    pub(crate) state: LeaderLog,
    must_be_dense: bool,
    /// Until the end is noted.
    hold: Option<LogHold<SimDisk>>,
    /// From then on.
    pub(crate) end: Option<End>,
    slices: Vec<HeldSlice<SimDisk>>,
}

impl Broker {
    pub(crate) fn request_read_index(&mut self, world: &mut World) -> Option<ReadIndexRequest> {
        let running = self.running.as_mut()?;
        let request = running.controllers.read_index.request();
        running.beat(world);
        Some(request)
    }

    pub(crate) fn image_after(&self, request: ReadIndexRequest) -> Option<&ClusterImage> {
        self.running.as_ref().filter(|running| running.controllers.has_applied(request)).and(self.image())
    }

    /// Holds a log that it leads, from the end of `copy` if it continues that.
    pub(crate) fn hold_log(
        &mut self,
        id: TopicPartition,
        mut copy: PartitionCopy,
        repack_below: u64,
        world: &World,
    ) -> Result<HeldLog, String> {
        let Store { replica, log, .. } = self.open_store(id)?;
        let start = replica.log_start_offset();
        let is_compacted =
            world.truth.topics.is_compacted(id.topic) && !world.has(Flaw::CompactedIncrementKept);
        let state = LeaderLog {
            start,
            local_start: start,
            high_watermark: replica
                .latest_offset(Isolation::ReadUncommitted, None)
                .map_err(|error| error.to_string())?,
            leader_epoch: replica.leader_epoch(),
            epoch_at_copy_end: log.epoch_at(copy.end.plus(-1)),
            cleaned_to: Some(log.cleaned_to())
                .filter(|to| is_compacted && *to > start)
                .unwrap_or(Offset::ZERO),
            bytes: log.size_in_bytes(),
        };
        copy.follow(&state);
        copy.repack(&state, 0, repack_below, semel_object_storage::cut::OWN_BYTES_MIN);
        (copy.leader_epoch, copy.last_epoch) = (state.leader_epoch, log.epoch_at(copy.end.plus(-1)));
        let hold = Some(log.hold(copy.end).map_err(|error| error.to_string())?);
        let must_be_dense = is_compacted && !copy.is_of(&state);
        Ok(HeldLog { copy, state, must_be_dense, hold, end: None, slices: Vec::new() })
    }

    pub(crate) fn note_end(&mut self, id: TopicPartition, held: &mut HeldLog) -> Result<End, String> {
        let (Store { replica, log, .. }, leader_epoch) = (self.open_store(id)?, held.state.leader_epoch);
        let high_watermark = replica
            .latest_offset(Isolation::ReadUncommitted, Some(leader_epoch))
            .map_err(|error| error.to_string())?;
        held.slices =
            held.hold.take().and_then(|hold| log.finish_hold(hold)).ok_or("the hold of a log was lost")?;
        let last_epoch =
            Some(log.epoch_at(high_watermark.plus(-1))).filter(|epoch| *epoch != LeaderEpoch::NONE);
        let last_stable_offset = replica.last_stable_offset();
        Ok(*held.end.insert(End { leader_epoch, high_watermark, last_stable_offset, last_epoch }))
    }

    fn open_store(&mut self, id: TopicPartition) -> Result<&mut Store<SimDisk>, String> {
        let hosted = self.running.as_mut().and_then(|running| running.partitions.get_mut(&id));
        Ok(&mut hosted.ok_or("the log is closed")?.store)
    }
}

impl HeldLog {
    /// The new batches below `end`; `None` if compaction has been at them, and the copy must begin again.
    pub(crate) fn read(&self, end: Offset) -> Result<Option<Vec<u8>>, String> {
        let (mut bytes, mut next, mut has_holes) = (Vec::new(), self.copy.end, false);
        for held in self.slices.iter().take_while(|held| held.slice.start_offset < end) {
            let batches = Batches::new(held.slice.read().map_err(|error| error.to_string())?).flatten();
            for batch in batches.take_while(|batch| batch.header.next_offset() <= end) {
                has_holes |= !is_dense(next, &batch.header);
                next = batch.header.next_offset();
                bytes.extend_from_slice(&batch.bytes);
            }
        }
        Ok((!self.must_be_dense || !has_holes && next >= end).then_some(bytes))
    }
}
