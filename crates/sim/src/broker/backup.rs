//! What a backup asks of a broker (the shell's `held` and `reader`).

use semel_cut::{
    End,
    copy::{LeaderLog, is_dense},
};
use semel_env::sim::SimDisk;
use semel_log::{HeldSlice, LogHold};
use semel_metadata::{ClusterImage, ReadIndexRequest};
use semel_model::{LeaderEpoch, Offset, TopicPartition};
use semel_partition::Isolation;
use semel_record::Batches;
use semel_store::Store;

use super::Broker;
use crate::{Flaw, world::World};

/// What a backup has of a partition.
#[derive(Clone, Copy)]
pub(crate) struct Copied {
    pub(crate) start: Offset,
    pub(crate) end: Offset,
    pub(crate) last_epoch: LeaderEpoch,
    pub(crate) origin: (LeaderEpoch, Offset),
}

/// A leader's log during an attempt at a cut.
pub(crate) struct HeldLog {
    /// What the held batches continue.
    pub(crate) copied: Copied,
    pub(crate) is_incremental: bool,
    pub(crate) state: LeaderLog,
    must_be_dense: bool,
    /// Until the end is noted.
    hold: Option<LogHold<SimDisk>>,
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

    /// Holds a log that it leads, from the end of `previous` if it continues that.
    pub(crate) fn hold_log(
        &mut self,
        id: TopicPartition,
        previous: Option<Copied>,
        world: &World,
    ) -> Result<HeldLog, String> {
        let Store { replica, log, .. } = self.open_store(id)?;
        let start = replica.log_start_offset();
        let state = LeaderLog {
            start,
            local_start: start,
            high_watermark: replica
                .latest_offset(Isolation::ReadUncommitted, None)
                .map_err(|error| error.to_string())?,
            leader_epoch: replica.leader_epoch(),
            epoch_at_copy_end: previous.map_or(LeaderEpoch::NONE, |copy| log.epoch_at(copy.end.plus(-1))),
            cleaned_to: Some(log.cleaned_to()).filter(|to| *to > start).unwrap_or(Offset::ZERO),
            bytes: log.size_in_bytes(),
        };
        let minds_holes =
            world.truth.topics.is_compacted(id.topic) && !world.has(Flaw::CompactedIncrementKept);
        let previous = previous.filter(|copy| {
            state.continues(copy.end, copy.last_epoch)
                && !(minds_holes && state.has_overtaken(copy.origin, copy.end))
        });
        let copied = previous.unwrap_or(Copied {
            start,
            end: start,
            last_epoch: LeaderEpoch::NONE,
            origin: state.origin(),
        });
        Ok(HeldLog {
            copied: Copied { start: start.max(copied.start), ..copied },
            is_incremental: previous.is_some(),
            must_be_dense: minds_holes && copied.origin != state.origin(),
            state,
            hold: Some(log.hold(copied.end).map_err(|error| error.to_string())?),
            slices: Vec::new(),
        })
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
        Ok(End { leader_epoch, high_watermark, last_stable_offset: replica.last_stable_offset(), last_epoch })
    }

    fn open_store(&mut self, id: TopicPartition) -> Result<&mut Store<SimDisk>, String> {
        let hosted = self.running.as_mut().and_then(|running| running.partitions.get_mut(&id));
        Ok(&mut hosted.ok_or("the log is closed")?.store)
    }
}

impl HeldLog {
    /// The new batches below `end`; `None` if compaction has been at them, and the copy must begin again.
    pub(crate) fn read(&self, end: Offset) -> Result<Option<Vec<u8>>, String> {
        let (mut bytes, mut next, mut has_holes) = (Vec::new(), self.copied.end, false);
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
