//! Checks of the batches that a backup holds.

use semel_model::Offset;

use super::Partition;
use crate::failure::Failure;

#[doc(hidden)]
impl Partition {
    /// Scrubs a segment in which a backup has met something wrong, so that damage is noted and repaired. True if the segment is still
    /// there and intact. Blocks.
    pub fn scrub_segment(&self, segment: Offset) -> Result<bool, Failure> {
        let scrub = self.tend(|_, log| log.scrub(segment)).transpose();
        let scrub = scrub.map_err(|cause| self.read_failed(&cause.into()))?.flatten();
        scrub.map_or(Ok(false), |scrub| self.is_intact(&scrub, u32::MAX))
    }
}
