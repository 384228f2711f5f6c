//! Whether a follower truncates its log on its leader's word.
//!
//! A leader that was elected cleanly has every committed record. One that asks a follower to drop such a record has lost data, or was
//! elected uncleanly, and only the latter is in the metadata.

use semel_metadata::ClusterImage;
use semel_model::{BrokerId, LeaderEpoch, TopicPartition};

/// The recorded decisions that bear on one follower's truncations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TruncationRules {
    /// Whether a reassignment adds it: elections may have been forgotten since an earlier assignment.
    is_added: bool,
    is_in_sync: bool,
    unclean_epoch: Option<LeaderEpoch>,
    unverified_epoch: Option<LeaderEpoch>,
    has_objected: bool,
    /// The first leader epoch of a restore that its log is older than: it may not have been a replica all the time.
    pub precedes_restore: Option<LeaderEpoch>,
}

/// What a follower does with records that its leader lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Truncation {
    /// It drops them: they were never committed.
    Discard,
    /// It drops them from its log, and keeps them beside it.
    SetAside,
    /// It keeps them, and objects.
    Refuse,
}

impl TruncationRules {
    /// Those of the replica on `me`.
    #[must_use]
    pub fn of(id: TopicPartition, me: BrokerId, image: &ClusterImage) -> Self {
        let recovery = image.recovery(id);
        // A log that is left from an earlier assignment may be older than any record of a decision.
        let is_added = image.partition(id).is_some_and(|state| state.adding_replicas.contains(&me));
        Self {
            is_added,
            is_in_sync: image.partition(id).is_some_and(|state| state.isr.contains(&me)),
            unclean_epoch: recovery.and_then(|one| one.unclean_epoch),
            unverified_epoch: recovery.and_then(|one| one.unverified_epoch),
            has_objected: recovery.is_some_and(|one| one.objections.contains_key(&me)),
            precedes_restore: None,
        }
    }

    /// Whether a log that ends in `last_epoch` is from before an election that may have lost some of it.
    #[must_use]
    pub fn is_overruled(&self, last_epoch: LeaderEpoch) -> bool {
        self.unclean_epoch.max(self.unverified_epoch).is_some_and(|epoch| last_epoch < epoch)
    }

    /// Whether such a log may still have records that the election has given up.
    #[must_use]
    pub fn may_have_given_up(&self, last_epoch: LeaderEpoch) -> bool {
        !self.is_in_sync && last_epoch != LeaderEpoch::NONE && self.is_overruled(last_epoch)
    }

    /// For records up to one of `last_epoch`. `is_committed`: some of them are below the follower's high watermark.
    #[must_use]
    pub fn decide(&self, last_epoch: LeaderEpoch, is_committed: bool) -> Truncation {
        let precedes = |election: Option<LeaderEpoch>| election.is_some_and(|epoch| last_epoch < epoch);
        if self.is_added || precedes(self.unclean_epoch) {
            Truncation::SetAside
        } else if is_committed {
            Truncation::Refuse
        } else if precedes(self.unverified_epoch) {
            // The high watermark of a follower that crashed lags, and this leader was never compared with it.
            if self.has_objected { Truncation::SetAside } else { Truncation::Refuse }
        } else if self.unverified_epoch.is_some() || self.precedes_restore.is_some() {
            // It may have led alone for long, and taken records with acks=1. And a restore forgets elections.
            Truncation::SetAside
        } else {
            Truncation::Discard
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Truncation::*, *};

    #[test]
    fn committed_records_go_only_by_a_recorded_decision() {
        let plain = TruncationRules::default();
        let unclean = TruncationRules { unclean_epoch: Some(LeaderEpoch(5)), ..plain };
        let unverified = TruncationRules { unverified_epoch: Some(LeaderEpoch(5)), ..plain };
        for (rules, last_epoch, expected) in [
            (plain, 4, [Discard, Refuse]),
            (TruncationRules { is_added: true, ..TruncationRules::default() }, 4, [SetAside, SetAside]),
            (TruncationRules { precedes_restore: Some(LeaderEpoch(9)), ..plain }, 4, [SetAside, Refuse]),
            (unclean, 4, [SetAside, SetAside]),
            (unclean, 5, [Discard, Refuse]),
            (unverified, 4, [Refuse, Refuse]),
            (unverified, 5, [SetAside, Refuse]),
            (TruncationRules { has_objected: true, ..unverified }, 4, [SetAside, Refuse]),
        ] {
            let decided =
                [false, true].map(|is_committed| rules.decide(LeaderEpoch(last_epoch), is_committed));
            assert_eq!(decided, expected, "{rules:?} {last_epoch}");
        }
    }
}
