//! Leaderships are recorded, and restored metadata learns what nodes have seen beyond it: see [`semel_metadata::history`].

use semel_metadata::{
    ClusterImage, Record,
    history::{Checkpoints, Leadership, Lineage, Restore, Seen, lineage},
};
use semel_model::{BrokerEpoch, BrokerId, MetadataIndex};
use semel_rsm::{Ctx, Outcome};

use crate::{
    error::Error,
    machine::{Changes, Control, Reply},
    ops::inventory::settle_restored,
    recovery::{EPOCH_LEAP, PRODUCER_ID_LEAP, leap, producer_id, serial_at},
};

/// Asked by the node itself, before any other change of its leadership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BeginLeadership {
    /// The first index that is not of the last recorded leadership.
    pub since: MetadataIndex,
    /// Whether another leadership came before. It may have given out producer ids that this log does not have.
    pub is_successor: bool,
}

/// Whether the metadata has yet to record the leadership of its controller epoch.
pub(crate) fn is_unrecorded(image: &ClusterImage) -> bool {
    image.cluster_id().is_some()
        && image.history().last_leadership().is_none_or(|last| last.epoch != image.controller_epoch())
}

/// The recovery that must take note of what a node has seen, before the node follows it.
#[must_use]
pub fn restore_to_update<'a>(image: &'a ClusterImage, seen: &Seen) -> Option<&'a Restore> {
    image.history().restore().filter(|restore| {
        lineage(image, seen) == Lineage::Restored
            && (restore.is_short_of(seen) || Restore::clone(restore).note_brokers(seen, image))
    })
}

impl Control {
    pub(crate) fn begin_leadership(&self, ctx: &Ctx, request: BeginLeadership) -> Outcome<Self> {
        let mut changes = Changes::on(self, ctx);
        if is_unrecorded(&self.image) {
            let id =
                u64::try_from((ctx.entropy ^ (ctx.entropy >> 64)) & u128::from(u64::MAX)).unwrap_or(0).max(1);
            let epoch = self.image.controller_epoch();
            changes.push(Record::Leadership(Leadership { epoch, id, since: request.since }));
        }
        // Nothing tells a controller that it has started on a backup, and an id is in use before any broker has stored that.
        let next_producer_id = producer_id(serial_at(ctx.now));
        if request.is_successor && next_producer_id > self.image.next_producer_id() {
            let (broker, epoch) = (BrokerId::NONE, BrokerEpoch::NONE);
            changes.push(Record::ProducerIdBlock { broker, epoch, next_producer_id });
        }
        changes.finish(false, Reply::Done)
    }

    /// Errors: [`Error::StaleBrokerEpoch`].
    pub(crate) fn report_checkpoints(
        &self,
        ctx: &Ctx,
        mut stored: Checkpoints,
    ) -> Result<Outcome<Self>, Error> {
        let directories = &self.live_broker(stored.broker, stored.epoch)?.directories;
        let known = self.image.history().checkpoints(stored.broker);
        stored.sequences.retain(|id, _| directories.contains(id));
        // A report may come late, or lack a directory that has stalled.
        for (id, earlier) in known.iter().flat_map(|known| &known.sequences) {
            let sequence = stored.sequences.entry(*id).or_default();
            *sequence = (*sequence).max(*earlier);
        }
        let mut changes = Changes::on(self, ctx);
        if known != Some(&stored) {
            changes.push(Record::Checkpoints(stored));
        }
        Ok(changes.finish(false, Reply::Done))
    }

    pub(crate) fn note_seen(&self, ctx: &Ctx, seen: &Seen) -> Outcome<Self> {
        let mut changes = Changes::on(self, ctx);
        if let Some(mut restore) = restore_to_update(&self.image, seen).cloned() {
            if restore.is_short_of(seen) {
                restore.first_epoch = seen.epoch_max.max(self.image.epoch_max()).saturating_add(EPOCH_LEAP);
                let known = seen.next_producer_id.max(self.image.next_producer_id().0).unsigned_abs();
                restore.first_producer_id = producer_id(known + PRODUCER_ID_LEAP);
                for record in leap(&self.image, restore.first_epoch, restore.first_producer_id) {
                    changes.push(record);
                }
            }
            restore.note_brokers(seen, &self.image);
            changes.push(Record::Restore(restore));
            settle_restored(&mut changes);
        }
        changes.finish(false, Reply::Done)
    }
}
