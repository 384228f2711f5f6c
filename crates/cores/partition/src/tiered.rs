//! A replica of a tiered topic. Its log start offset is the local one; clients see [`Replica::earliest_offset`].

use semel_metadata::tier::TierPointer;
use semel_model::Offset;

use crate::Replica;

/// What a topic's settings say of tiering.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TierMode {
    /// `remote.storage.enable=false`.
    #[default]
    Off,
    /// `remote.log.copy.disable=true`.
    ReadOnly,
    /// Records are uploaded.
    Copying,
}

/// A replica's view of the object store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TierState {
    /// Changes together with the log's retention settings.
    pub mode: TierMode,
    /// From the metadata.
    pub pointer: Option<TierPointer>,
    /// See [`semel_metadata::ClusterImage::is_tier_stale`].
    pub is_stale: bool,
}

impl TierState {
    /// Whether the object store has records of the partition, or may get some.
    #[must_use]
    pub fn is_in_use(&self) -> bool {
        self.mode != TierMode::Off || self.has_records()
    }

    /// Whether the pointer lists any.
    #[must_use]
    pub fn has_records(&self) -> bool {
        self.pointer.as_ref().is_some_and(|pointer| !pointer.is_empty())
    }

    /// Whether the object store has to be listed to know what is in it.
    #[must_use]
    pub fn is_unknown(&self) -> bool {
        self.is_stale && self.mode != TierMode::Off
    }

    /// Records before it are deleted everywhere.
    #[must_use]
    pub fn start(&self) -> Offset {
        self.pointer.as_ref().map_or(Offset::ZERO, |pointer| pointer.start)
    }

    /// Records from here on are only in the local log.
    #[must_use]
    pub fn end(&self) -> Offset {
        self.pointer.as_ref().map_or(Offset::ZERO, |pointer| pointer.end)
    }
}

impl Replica {
    /// The first offset that a client can read, from the log or from the object store.
    #[must_use]
    pub fn earliest_offset(&self) -> Offset {
        let start = self.tier.start().min(self.high_watermark);
        if self.tier.has_records() || self.tier.is_unknown() {
            start
        } else {
            start.max(self.log_start_offset)
        }
    }

    /// Up to where local records may be deleted, if they must be uploaded first or older ones must expire first.
    pub(crate) fn tiered_bound(&self) -> Option<Offset> {
        let tier = &self.tier;
        let uploaded = if tier.is_stale { Offset::ZERO } else { tier.end() };
        (tier.mode == TierMode::Copying || tier.has_records() || tier.is_unknown())
            .then(|| uploaded.max(self.log_start_offset))
    }
}
