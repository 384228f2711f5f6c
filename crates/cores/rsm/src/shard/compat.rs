//! Released items that the product no longer uses.

use bytes::Bytes;
use semel_model::Offset;

use crate::shard::{Moment, Role, Shard, codec};

impl<R: Role, T> Shard<R, T> {
    /// What the log has next: whole batches.
    ///
    /// Errors: it can't be read; the state is empty again, and the log has to be read anew.
    pub fn read(&mut self, at: Moment, batches: Bytes) -> Result<(), codec::ReadError> {
        self.read_below(at, batches, Offset(i64::MAX))
    }
}
