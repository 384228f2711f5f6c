//! A shard's log as its host reads it, and the checkpoints that spare reading all of it.

use std::time::Duration;

use bytes::Bytes;
use semel_model::Offset;

use crate::shard::{
    Moment, ReadError, Role, Shard,
    location::{LastCheckpoint, Origin},
};

/// A step in the reading of a shard's log.
#[derive(Debug)]
pub enum Read {
    /// Reading begins, or begins again.
    From {
        /// Where the log is read from.
        position: Offset,
        /// The records of a checkpoint, which stand for all before that.
        checkpoint: Vec<Bytes>,
        /// The log that it is.
        origin: Option<Origin>,
    },
    /// More of the log.
    Batches {
        /// Whole ones, in order.
        batches: Bytes,
        /// The partition's.
        high_watermark: Offset,
    },
    /// Nothing lies before this offset that was not sent.
    End(Offset),
}

/// Brings a shard its log, and tells when its state is to be checkpointed.
#[derive(Clone, Copy, Debug)]
pub struct Reader {
    /// When a checkpoint was last considered, on the monotonic clock.
    considered_at: Duration,
    last: LastCheckpoint,
}

impl Reader {
    /// Before anything was read.
    #[must_use]
    pub const fn new(now: Duration) -> Self {
        Self { considered_at: now, last: LastCheckpoint::NONE }
    }

    /// Tells the shard what was read. Errors: it makes no sense, and reading has to begin again.
    pub fn tell<R: Role, T>(
        &mut self,
        shard: &mut Shard<R, T>,
        at: Moment,
        read: Read,
    ) -> Result<(), ReadError> {
        match read {
            Read::From { position, checkpoint, origin } => {
                *self = Self { considered_at: at.monotonic, last: LastCheckpoint::new(origin, position) };
                shard.restarted(position, checkpoint)
            }
            Read::Batches { batches, high_watermark } => {
                shard.read(at, batches, high_watermark)?;
                shard.log_end(at, high_watermark);
                Ok(())
            }
            Read::End(end) => {
                shard.log_end(at, end);
                Ok(())
            }
        }
    }

    /// Whether a checkpoint was last considered `every` ago or longer; if so, the next period begins.
    pub fn is_checkpoint_due(&mut self, now: Duration, every: Duration) -> bool {
        let is_due = now.saturating_sub(self.considered_at) >= every;
        if is_due {
            self.considered_at = now;
        }
        is_due
    }

    /// The committed state with its position and origin, if [`LastCheckpoint::advance`] wants it written.
    pub fn checkpoint<R: Role, T>(
        &mut self,
        shard: &Shard<R, T>,
        current: Option<Origin>,
        records_min: i64,
    ) -> Option<(R::Machine, Offset, Origin)> {
        let (state, position) = shard.committed()?;
        Some((state, position, self.last.advance(current, position, records_min)?))
    }
}
