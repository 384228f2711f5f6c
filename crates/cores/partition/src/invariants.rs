//! The invariants of a replica that take constant time to check. The broker checks them in production, the simulator after every step.

use semel_model::{BrokenInvariant, Offset};

use crate::Replica;

impl Replica {
    /// Checks `log start ≤ LSO ≤ HW ≤ LEO` and `flushed end ≤ LEO`.
    pub fn check_offsets(&self) -> Result<(), BrokenInvariant> {
        let at_most = |rule, left, right| BrokenInvariant::check(rule, left, Offset::le, right);
        let last_stable_offset = self.last_stable_offset();
        at_most("log start <= last stable offset", self.log_start_offset, last_stable_offset)?;
        at_most("last stable offset <= high watermark", last_stable_offset, self.high_watermark)?;
        at_most("high watermark <= log end", self.high_watermark, self.log_end_offset)?;
        at_most("flushed end <= log end", self.flushed_end, self.log_end_offset)
    }

    /// Takes the replica offline for good. Only the first broken invariant is kept.
    pub fn mark_broken(&mut self, broken: BrokenInvariant) {
        self.broken.get_or_insert(broken);
        self.go_offline();
        // A checkpoint must not keep a value that may be wrong: after a restart it would count as committed.
        self.high_watermark = Offset::ZERO;
    }

    /// The invariant for which this replica is offline, if any.
    #[must_use]
    pub const fn broken_invariant(&self) -> Option<BrokenInvariant> {
        self.broken
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{RoleKind, testing::replica};

    #[test]
    fn offsets_out_of_order_are_named() {
        for (start, high_watermark, flushed, rule) in [
            (0, 5, 10, None),
            (10, 10, 10, None),
            (6, 5, 10, Some("log start <= last stable offset")),
            (0, 11, 10, Some("high watermark <= log end")),
            (0, 5, 11, Some("flushed end <= log end")),
        ] {
            let mut replica = replica(1);
            (replica.log_start_offset, replica.high_watermark, replica.flushed_end) =
                (Offset(start), Offset(high_watermark), Offset(flushed));
            assert_eq!(replica.check_offsets().err().map(|broken| broken.rule), rule);
            assert_eq!(replica.invariants().err(), rule);
        }
    }

    #[test]
    fn a_broken_replica_is_offline_and_forgets_its_high_watermark() {
        let mut replica = replica(1);
        replica.high_watermark = Offset(11);
        let broken = replica.check_offsets().unwrap_err();
        assert_eq!(broken.to_string(), "high watermark <= log end does not hold for 11 and 10");
        replica.mark_broken(broken);
        assert_eq!((replica.role(), replica.high_watermark()), (RoleKind::Offline, Offset::ZERO));
        assert_eq!(replica.broken_invariant(), Some(broken));
    }
}
