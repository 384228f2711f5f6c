//! Whether a replica that is opened still has all that it has acknowledged.

use semel_model::{Completeness, EpochEnd, Offset, Regression};

use crate::Durability;

/// All that is known of a log when it has been opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Evidence {
    /// What was known before: by its last opening, or because its directory or the journal has been found missing or damaged.
    pub earlier: Completeness,
    /// The end of all that it had acknowledged; `None` after a crash.
    pub tip: Option<EpochEnd>,
    /// As it was last checkpointed.
    pub high_watermark: Offset,
    /// Whether offsets that were on stable storage are gone from its end, or what it knew of the producers of deleted batches.
    pub has_lost_end: bool,
    /// Whether its directory may be an older copy, or may have failed, by what the controllers know.
    pub is_doubted: bool,
    /// Of its topic.
    pub durability: Durability,
    /// As found now.
    pub log_end_offset: Offset,
}

impl Evidence {
    /// The verdict. It never gets better here: only a replica that is in sync with a leader is complete again.
    #[must_use]
    pub fn completeness(&self) -> Completeness {
        let Self { earlier, tip, high_watermark, log_end_offset, .. } = *self;
        let is_synced = self.durability == Durability::Fsync;
        let has_shrunk = high_watermark.max(tip.map_or(Offset::ZERO, |tip| tip.end_offset)) > log_end_offset;
        match earlier {
            _ if Regression::DamageBelieved.is_planted() => Completeness::Complete,
            // It may have followed a leader since, and acknowledged more.
            Completeness::Incomplete { high_watermark: had, tip: ended } => Completeness::Incomplete {
                high_watermark: had.max(high_watermark),
                tip: ended.filter(|_| tip.is_some()),
            },
            _ if self.has_lost_end || (is_synced && has_shrunk) => Completeness::Incomplete {
                high_watermark,
                tip: tip.filter(|_| earlier != Completeness::Unsynced),
            },
            Completeness::Unsynced => Completeness::Unsynced,
            _ if !is_synced && (tip.is_none() || has_shrunk) => Completeness::Unsynced,
            _ if tip.is_none() || self.is_doubted => Completeness::Unverified,
            Completeness::Complete | Completeness::Unverified => earlier,
        }
    }
}

#[cfg(test)]
mod tests {
    use semel_model::{Completeness::*, LeaderEpoch};

    use super::*;

    #[test]
    fn only_a_log_that_ends_where_it_was_closed_is_complete() {
        let tip = Some(EpochEnd { leader_epoch: LeaderEpoch(3), end_offset: Offset(10) });
        let high_watermark = Offset(8);
        let closed = Evidence {
            earlier: Complete,
            tip,
            high_watermark,
            has_lost_end: false,
            is_doubted: false,
            durability: Durability::Fsync,
            log_end_offset: Offset(10),
        };
        let crashed = Evidence { tip: None, ..closed };
        let (lost, lost_unknown) =
            (Incomplete { high_watermark, tip }, Incomplete { high_watermark, tip: None });
        for (evidence, expected) in [
            (closed, Complete),
            (Evidence { earlier: Unverified, ..closed }, Unverified),
            (Evidence { is_doubted: true, ..closed }, Unverified),
            (Evidence { log_end_offset: Offset(9), ..closed }, lost),
            (Evidence { has_lost_end: true, ..closed }, lost),
            (Evidence { earlier: lost, ..closed }, lost),
            (crashed, Unverified),
            (Evidence { log_end_offset: Offset(8), ..crashed }, Unverified),
            (Evidence { log_end_offset: Offset(7), ..crashed }, lost_unknown),
            (Evidence { earlier: lost, ..crashed }, lost_unknown),
            (Evidence { durability: Durability::Os, ..closed }, Complete),
            (Evidence { durability: Durability::Os, log_end_offset: Offset(7), ..crashed }, Unsynced),
            (Evidence { durability: Durability::Os, has_lost_end: true, ..crashed }, lost_unknown),
        ] {
            assert_eq!(evidence.completeness(), expected, "{evidence:?}");
        }
    }
}
