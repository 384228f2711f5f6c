//! The invariants that are checked around each read and write, in production and in the simulator. Each takes constant time.
//!
//! A broken one is logged once, as an ERROR, and takes the replica offline until its broker restarts. The shell finds that in
//! [`Replica::broken_invariant`](semel_partition::Replica::broken_invariant) and tells the controllers.

use semel_env::Disk;
use semel_log::Slice;
use semel_model::{BrokenInvariant, Offset};
use semel_partition::Error;

use crate::Store;

impl<D: Disk> Store<D> {
    /// Checks the order of the replica's offsets, and that it ends where its log does.
    pub fn check_invariants(&self) -> Result<(), BrokenInvariant> {
        if let Some(broken) = self.replica.broken_invariant() {
            return Err(broken);
        }
        self.replica.check_offsets()?;
        // A log that failed in the middle of a change is opened again.
        if self.log.has_failed() {
            return Ok(());
        }
        let (replica_end, log_end) = (self.replica.log_end_offset(), self.log.log_end_offset());
        BrokenInvariant::check("replica's end == log's end", replica_end, Offset::eq, log_end)
    }

    /// Takes the replica offline unless [`check_invariants`](Self::check_invariants) passes.
    ///
    /// Errors: [`Error::KafkaStorageError`].
    pub fn enforce_invariants(&mut self) -> Result<(), Error> {
        self.enforce(self.check_invariants())
    }

    pub(crate) fn check_before_write(&self, base_offset: Offset) -> Result<(), BrokenInvariant> {
        self.check_invariants()?;
        BrokenInvariant::check(
            "base offset == log end",
            base_offset,
            Offset::eq,
            self.replica.log_end_offset(),
        )
    }

    pub(crate) fn enforce(&mut self, checked: Result<(), BrokenInvariant>) -> Result<(), Error> {
        let Err(broken) = checked else { return Ok(()) };
        if self.replica.broken_invariant().is_none() {
            tracing::error!(
                log = %self.log.dir().display(), invariant = %broken,
                "invariant violated, the replica is offline until this broker restarts"
            );
            self.replica.mark_broken(broken);
            // So that no snapshot of the replica's state is written, and the next start recovers the log.
            self.log.mark_failed();
        }
        Err(Error::KafkaStorageError)
    }
}

/// Checks what a read at `offset` has found below `bound` (exclusive).
pub(crate) fn check_after_read<D: Disk>(
    slice: &Slice<D>,
    offset: Offset,
    bound: Offset,
) -> Result<(), BrokenInvariant> {
    if slice.is_empty() {
        return Ok(());
    }
    BrokenInvariant::check("fetch offset < end of read", offset, Offset::lt, slice.next_offset)?;
    BrokenInvariant::check("end of read <= reader's bound", slice.next_offset, Offset::le, bound)
}

#[cfg(test)]
mod tests {
    use semel_env::sim::SimDisk;
    use semel_kafka_wire::ErrorCode;
    use semel_model::LeaderEpoch;
    use semel_partition::{RoleKind, Verifications};

    use super::*;
    use crate::testing::{EPOCH, NOW, batch, leader, spec, state};

    #[test]
    fn each_read_and_write_takes_a_broken_replica_offline() {
        type Operation = fn(&mut Store<SimDisk>) -> Option<ErrorCode>;
        let operations: [Operation; 4] = [
            |store| {
                store
                    .write(crate::ToWrite {
                        awaits_commit: true,
                        batch: &batch(),
                        marker: None,
                        base_offset: Offset(4),
                        leader_epoch: EPOCH,
                        now: NOW,
                        keys: None,
                    })
                    .err()
                    .map(|error| error.code())
            },
            |store| store.find(&spec(0), false).map(|(read, _)| read).err().map(|error| error.code()),
            |store| store.feed(EPOCH, Offset(0), 100).err().map(|error| error.code()),
            |store| {
                store.replica.take_role(&state(2, LeaderEpoch(4)), &mut Verifications::<()>::default(), NOW);
                store.replicate(&batch().stamped(Offset(4), EPOCH).bytes, NOW).err().map(|error| error.code())
            },
        ];
        for operation in operations {
            assert_eq!(operation(&mut leader()), None);
            let mut store = leader();
            store.replica.truncated(Offset(2));
            assert_eq!(operation(&mut store), Some(ErrorCode::KafkaStorageError));
            let broken = store.replica.broken_invariant().unwrap();
            assert_eq!(broken.to_string(), "replica's end == log's end does not hold for 2 and 4");
            assert_eq!((store.replica.role(), store.log.log_end_offset()), (RoleKind::Offline, Offset(4)));
            assert_eq!(operation(&mut store), Some(ErrorCode::KafkaStorageError));
            assert!(store.close().is_err(), "the next start recovers it");
        }
    }

    #[test]
    fn a_write_elsewhere_than_at_the_log_end_is_not_made() {
        for offset in [3, 5] {
            let mut store = leader();
            assert!(
                store
                    .write(crate::ToWrite {
                        awaits_commit: true,
                        batch: &batch(),
                        marker: None,
                        base_offset: Offset(offset),
                        leader_epoch: EPOCH,
                        now: NOW,
                        keys: None
                    })
                    .is_err()
            );
            assert_eq!(store.replica.broken_invariant().unwrap().rule, "base offset == log end");
            assert_eq!(store.log.log_end_offset(), Offset(4));
        }
    }

    #[test]
    fn a_read_ends_behind_its_offset_and_within_its_bound() {
        let slice = leader().find(&spec(1), false).map(|(read, _)| read).unwrap().slice.unwrap();
        for (offset, bound, rule) in [
            (1, 3, None),
            (3, 3, Some("fetch offset < end of read")),
            (1, 2, Some("end of read <= reader's bound")),
        ] {
            assert_eq!(
                check_after_read(&slice, Offset(offset), Offset(bound)).err().map(|broken| broken.rule),
                rule
            );
        }
    }
}
