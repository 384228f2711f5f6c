//! A consumer's fetch from one partition.

use semel_env::Disk;
use semel_kafka_wire::ErrorCode;
use semel_log::{AbortedTransaction, Reach, ReadError, Slice};
use semel_model::{LeaderEpoch, Offset};
use semel_partition::{Error, Isolation, ServedBy};

use crate::{Store, invariants::check_after_read, read_error_code};

/// The parameters of a fetch.
#[derive(Clone, Copy, Debug)]
pub struct ReadSpec {
    /// The fetch offset.
    pub offset: Offset,
    /// The limit for whole batches.
    pub max_bytes: u32,
    /// Up to where the reader sees.
    pub isolation: Isolation,
    /// A batch larger than `max_bytes` is given all the same, if it is the first.
    pub at_least_one: bool,
    /// The leadership that the reader believes in.
    pub leader_epoch: Option<LeaderEpoch>,
    /// A reader that knows of KIP-392 may be sent to a follower, or stay with one.
    pub served_by: ServedBy,
    /// The broker has applied a read index that it requested after the fetch came: see [`FetchError::NeedsReadIndex`].
    pub is_proven: bool,
}

impl ReadSpec {
    /// A read of at least one batch from the leader, in any leader epoch and without a read index.
    #[must_use]
    pub const fn new(offset: Offset, max_bytes: u32, isolation: Isolation) -> Self {
        let (leader_epoch, served_by) = (None, ServedBy::Leader);
        Self { offset, max_bytes, isolation, at_least_one: true, leader_epoch, served_by, is_proven: false }
    }
}

/// The result of a fetch.
pub struct Read<D: Disk> {
    /// `None` if there is nothing at the offset yet.
    pub slice: Option<Slice<D>>,
    /// Whether the reader could have been given more than `slice`: it ends with its segment, or at the limit.
    pub more_follows: bool,
    /// Exclusive.
    pub high_watermark: Offset,
    /// Exclusive.
    pub last_stable_offset: Offset,
    /// Inclusive.
    pub log_start_offset: Offset,
    /// Under read_committed, the aborted transactions among the batches.
    pub aborted: Vec<AbortedTransaction>,
}

/// Why a consumer or a follower gets no batches.
#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    /// The replica does not serve this reader.
    #[error(transparent)]
    Refused(#[from] Error),
    /// OFFSET_OUT_OF_RANGE would make the reader give up its position, and a deposed leader must not say that. The shell waits for
    /// a read index, at most [`READ_INDEX_TIMEOUT`](semel_metadata::read_index::READ_INDEX_TIMEOUT), and reads once more.
    #[error("offset {0} is beyond this log, and another broker may be the leader by now")]
    NeedsReadIndex(Offset),
    /// The log can't be read there.
    #[error(transparent)]
    Log(#[from] ReadError),
    /// The same, and the partition has other in-sync replicas.
    #[error(transparent)]
    ReplicatedLog(ReadError),
    /// The shell has to read it from the object store.
    #[error("offset {0} is in the object store")]
    Tiered(Offset),
}

impl FetchError {
    /// The error code that the reader gets.
    #[must_use]
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::Refused(error) => error.code(),
            Self::NeedsReadIndex(_) => ErrorCode::OffsetNotAvailable,
            Self::Tiered(_) => ErrorCode::KafkaStorageError,
            Self::Log(error) => read_error_code(error),
            Self::ReplicatedLog(error) => match read_error_code(error) {
                // Another replica is about to serve it: clients retry after this error, and give up after CORRUPT_MESSAGE.
                ErrorCode::CorruptMessage => ErrorCode::KafkaStorageError,
                code => code,
            },
        }
    }

    /// The log's error, if it is the log that failed.
    #[must_use]
    pub const fn read_error(&self) -> Option<&ReadError> {
        match self {
            Self::Refused(_) | Self::NeedsReadIndex(_) | Self::Tiered(_) => None,
            Self::Log(error) | Self::ReplicatedLog(error) => Some(error),
        }
    }
}

impl<D: Disk> Store<D> {
    /// Finds what a reader may see at an offset, and whether the slice comes from the log's tail.
    ///
    /// With `tries_tail`, the caller has to check the slice: see [`semel_log::PartitionLog::find_in_tail`].
    pub fn find(&mut self, spec: &ReadSpec, tries_tail: bool) -> Result<(Read<D>, bool), FetchError> {
        self.replica.validate_fetch_epoch(spec.leader_epoch, spec.served_by)?;
        self.enforce_invariants()?;
        if !spec.is_proven && self.replica.may_lie_with_a_successor(spec.offset) {
            return Err(FetchError::NeedsReadIndex(spec.offset));
        }
        let bound = self.replica.fetch_bound(spec.isolation);
        // Also for an offset at or past the bound: out of the log is an error, in it is "nothing yet".
        // Most partitions of a wide fetch have nothing new, and their logs are not in the processor's cache.
        if spec.offset == bound {
            return Ok((self.read_result(None, bound, Vec::new()), false));
        }
        semel_env::prefetch(&self.log);
        self.log.prefetch();
        self.check_local(spec.offset)?;
        let (slice, is_in_tail) = self.slice(spec, bound, tries_tail).map_err(|error| {
            let has_others = self.replica.isr().is_none_or(|isr| isr.len() > 1);
            if has_others { FetchError::ReplicatedLog(error) } else { FetchError::Log(error) }
        })?;
        self.enforce(check_after_read(&slice, spec.offset, bound))?;
        let slice = (!slice.is_empty()).then_some(slice);
        let aborted = match &slice {
            Some(slice) if spec.isolation == Isolation::ReadCommitted => {
                // The slice's markers and the open transactions bound the list.
                self.aborted_transactions(spec.offset, slice.next_offset)?
            }
            _ => Vec::new(),
        };
        Ok((self.read_result(slice, bound, aborted), is_in_tail))
    }

    fn slice(
        &self,
        spec: &ReadSpec,
        mut bound: Offset,
        tries_tail: bool,
    ) -> Result<(Slice<D>, bool), ReadError> {
        if spec.isolation == Isolation::ReadCommitted
            && spec.offset >= self.log.log_start_offset()
            && let Some(undecided) = self.log.undecided_range(spec.offset)?
        {
            if undecided.start <= spec.offset {
                return Err(ReadError::Corrupt { from: undecided.start, to: undecided.end });
            }
            bound = bound.min(undecided.start);
        }
        let ReadSpec { offset, max_bytes, at_least_one, .. } = *spec;
        Ok(
            match tries_tail.then(|| self.log.find_in_tail(offset, max_bytes, bound, at_least_one)).flatten()
            {
                Some(slice) => (slice, true),
                None => (self.log.read(offset, max_bytes, bound, at_least_one)?, false),
            },
        )
    }

    /// A damaged index of aborted transactions is built again on the way.
    fn aborted_transactions(
        &mut self,
        start: Offset,
        end: Offset,
    ) -> Result<Vec<AbortedTransaction>, ReadError> {
        match self.log.aborted_transactions(start, end, usize::MAX) {
            Err(ReadError::Storage(error)) if error.reach() == Reach::Log => {
                self.log.repair_aborted()?;
                self.log.aborted_transactions(start, end, usize::MAX)
            }
            found => found,
        }
    }

    fn read_result(
        &self,
        slice: Option<Slice<D>>,
        bound: Offset,
        aborted: Vec<AbortedTransaction>,
    ) -> Read<D> {
        Read {
            more_follows: slice.as_ref().is_some_and(|slice| slice.next_offset < bound),
            slice,
            high_watermark: self.replica.high_watermark(),
            last_stable_offset: self.replica.last_stable_offset(),
            log_start_offset: self.replica.earliest_offset(),
            aborted,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{leader, spec};

    #[test]
    fn an_offset_beyond_the_log_is_out_of_range_only_after_a_read_index() {
        for (spec, expected) in [
            (spec(0), Ok((Some(3), false))),
            (ReadSpec { max_bytes: 1, ..spec(0) }, Ok((Some(1), true))),
            (spec(3), Ok((None, false))),
            (spec(4), Ok((None, false))),
            (spec(5), Err(ErrorCode::OffsetNotAvailable)),
            (ReadSpec { is_proven: true, ..spec(5) }, Err(ErrorCode::OffsetOutOfRange)),
            (spec(-1), Err(ErrorCode::OffsetOutOfRange)),
            (ReadSpec { leader_epoch: Some(LeaderEpoch(2)), ..spec(5) }, Err(ErrorCode::FencedLeaderEpoch)),
        ] {
            let read = leader().find(&spec, false).map(|(read, _)| read).map_err(|error| error.code());
            let read = read.map(|read| (read.slice.map(|slice| slice.next_offset.0), read.more_follows));
            assert_eq!(read, expected, "{spec:?}");
        }
    }

    #[test]
    fn damage_is_final_only_where_no_other_replica_has_the_records() {
        let damage = || ReadError::Corrupt { from: Offset(1), to: Offset(2) };
        assert_eq!(FetchError::Log(damage()).code(), ErrorCode::CorruptMessage);
        assert_eq!(FetchError::ReplicatedLog(damage()).code(), ErrorCode::KafkaStorageError);
    }
}
