//! DeleteRecords at a partition's leader.

use semel_env::Disk;
use semel_kafka_wire::ErrorCode;
use semel_log::RetentionError;
use semel_model::Offset;
use semel_partition::{Error, ServedBy};

use crate::Store;

/// Why no records were deleted.
#[derive(Debug, thiserror::Error)]
pub enum DeleteRecordsError {
    /// The replica does not lead.
    #[error(transparent)]
    Refused(#[from] Error),
    /// The offset is negative, or its records are not committed.
    #[error("can't delete before {offset}: the high watermark is {high_watermark}")]
    OffsetOutOfRange {
        /// As requested.
        offset: Offset,
        /// The greatest that may be requested.
        high_watermark: Offset,
    },
    /// The log failed.
    #[error(transparent)]
    Log(#[from] RetentionError),
}

impl DeleteRecordsError {
    /// The error code of the response.
    #[must_use]
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::Refused(error) => error.code(),
            Self::OffsetOutOfRange { .. } => ErrorCode::OffsetOutOfRange,
            Self::Log(_) => ErrorCode::KafkaStorageError,
        }
    }
}

impl<D: Disk> Store<D> {
    /// The offset below which [`delete_records`](Self::delete_records) would delete.
    pub fn check_delete_records(&mut self, before: Offset) -> Result<Offset, DeleteRecordsError> {
        self.replica.validate_fetch_epoch(None, ServedBy::Leader)?;
        self.enforce_invariants()?;
        let high_watermark = self.replica.high_watermark();
        let offset = if before == Offset(-1) { high_watermark } else { before };
        if offset < Offset::ZERO || offset > high_watermark {
            return Err(DeleteRecordsError::OffsetOutOfRange { offset, high_watermark });
        }
        Ok(offset)
    }

    /// Deletes the records below `before`, of which -1 means the high watermark. Returns the log start offset, which may have
    /// moved a part of the way after [`DeleteRecordsError::Log`] too.
    pub fn delete_records(&mut self, before: Offset) -> Result<Offset, DeleteRecordsError> {
        let (offset, high_watermark) = (self.check_delete_records(before)?, self.replica.high_watermark());
        if self.log.corrupt_ranges().iter().any(|range| range.start < offset) {
            // Otherwise a start after a crash meets the damage again, and reports the loss of its producers.
            let _ = self.log.snapshot_producers(&self.replica.snapshot_rows());
        }
        let deleted = self.log.delete_before(offset, high_watermark);
        self.replica.log_start_moved(self.log.log_start_offset());
        deleted?;
        Ok(self.replica.log_start_offset())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::leader;

    #[test]
    fn only_committed_records_are_deleted() {
        let out_of_range = Err(ErrorCode::OffsetOutOfRange);
        for (before, expected) in [(2, Ok(2)), (3, Ok(3)), (-1, Ok(3)), (4, out_of_range), (-2, out_of_range)]
        {
            let deleted = leader().delete_records(Offset(before));
            assert_eq!(deleted.map(Offset::get).map_err(|error| error.code()), expected, "{before}");
        }
    }
}
