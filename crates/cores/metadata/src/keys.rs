//! Which idempotency keys a topic checks.
//!
//! To a Kafka client a header is data: Kafka Streams and retry topics copy one to several records. So with nothing set, a topic checks
//! only keys that were given as keys, through Semel's own interfaces. The first of them marks the topic, and only then do its replicas
//! keep an index.

use semel_model::Timestamp;

use crate::{
    ClusterImage, Topic,
    config::{Effective, topic::SEMEL_IDEMPOTENCY_KEYS},
    key_placement::Partitioners,
    version,
};

/// What a leader has the controller note before it stores a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyNote {
    /// The topic gets its first given key.
    Given,
    /// These hashes explain the partition of a batch that came at this time.
    Placed(Partitioners, Timestamp),
}

/// The keys that a topic checks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum KeyCheck {
    /// None; a given key is refused.
    #[default]
    Off,
    /// Given keys, of which it has had none yet.
    Unused,
    /// Given keys.
    Given,
    /// Every header `idempotency-key`.
    All,
}

impl KeyCheck {
    /// Of a topic with these settings.
    #[must_use]
    pub fn of(image: &ClusterImage, topic: &Topic, settings: &Effective) -> Self {
        // A default reaches also the coordinators' topics.
        if topic.name.is_internal() {
            Self::Off
        } else if settings.value(SEMEL_IDEMPOTENCY_KEYS) {
            Self::All
        } else if settings.is_given(SEMEL_IDEMPOTENCY_KEYS)
            || image.metadata_version() < version::SAFE_DEFAULTS
        {
            Self::Off
        } else if image.has_given_keys(topic.id) {
            Self::Given
        } else {
            Self::Unused
        }
    }

    /// Whether a key can be given.
    #[must_use]
    pub const fn accepts_keys(self) -> bool {
        !matches!(self, Self::Off)
    }

    /// Whether its replicas keep an index.
    #[must_use]
    pub const fn keeps_keys(self) -> bool {
        matches!(self, Self::Given | Self::All)
    }
}
