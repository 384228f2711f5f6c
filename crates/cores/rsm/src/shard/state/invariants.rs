//! The invariants of a shard's offsets, checked before each append and after each read, in production and in the simulator.
//!
//! A broken one is logged as an ERROR, and takes the shard offline. After a pause, or under another lease, it is loaded again from an empty
//! state: the cause may be a damaged replica, whose partition has another leader by then.

use semel_model::{BrokenInvariant, Offset};

use super::{Hold, Moment, OFFLINE, Shard, Stage, is_same};
use crate::shard::role::Role;

/// Checks a batch's offsets, which no checksum covers. One that the state has already would undo later records, and one beyond the
/// high watermark would end the load before the log does.
pub(super) fn check_after_read(
    position: Offset,
    batch_end: Offset,
    high_watermark: Offset,
) -> Result<(), BrokenInvariant> {
    BrokenInvariant::check("loaded offset < end of next batch", position, Offset::lt, batch_end)?;
    BrokenInvariant::check("end of batch <= high watermark", batch_end, Offset::le, high_watermark)
}

impl Hold {
    /// Checks `committed offset ≤ log end ≤ offset of the next decision`.
    pub(super) fn check_before_append(&self) -> Result<(), BrokenInvariant> {
        BrokenInvariant::check("committed offset <= log end", self.certain, Offset::le, self.outbox.end())?;
        BrokenInvariant::check(
            "log end <= offset of next decision",
            self.outbox.end(),
            Offset::le,
            self.outbox.position(),
        )
    }
}

impl<R: Role, T> Shard<R, T> {
    /// The invariant for which this shard is offline, if any.
    pub const fn broken_invariant(&self) -> Option<BrokenInvariant> {
        match self.stage {
            Stage::Offline { broken, .. } => Some(broken),
            _ => None,
        }
    }

    /// Whether it is offline under `lease`. Another lease begins with an empty state, and reads the log again.
    pub(super) fn is_offline_under(&self, lease: &semel_metadata::ShardLease) -> bool {
        matches!(&self.stage, Stage::Offline { lease: known, .. } if is_same(known, lease))
    }

    pub(super) fn go_offline(&mut self, at: Moment, broken: BrokenInvariant) {
        let lease = match &self.stage {
            Stage::Following { lease } | Stage::Loading { lease, .. } => lease.clone(),
            Stage::Active(hold) | Stage::Draining(hold) => hold.lease.clone(),
            Stage::Idle | Stage::Over { .. } | Stage::Offline { .. } => return,
        };
        tracing::error!(
            topic = self.id.kind.topic(), shard = %self.id.index, invariant = %broken,
            "invariant violated, the shard is offline until it is loaded again"
        );
        self.end();
        self.stage = Stage::Offline { lease, broken, until: at.monotonic + OFFLINE };
    }
}
