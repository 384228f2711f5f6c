//! Refusals that Kafka has no error code for.

/// Why a broker refused a batch for its idempotency keys or its expected offset. Nothing of the batch was stored.
///
/// ```
/// use semel_client_core::Refusal;
///
/// assert_eq!(Refusal::named("IDEMPOTENCY_KEY_REUSED: record 3 differs from offset 17"), Some(Refusal::KeyReused));
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Refusal {
    /// The idempotency key is stored with another record key or value.
    KeyReused,
    /// The idempotency key is null, empty, longer than 256 bytes, or twice in one record.
    KeyInvalid,
    /// The idempotency key is in another producer's open transaction. Retriable.
    KeyPending,
    /// The broker holds as many idempotency keys as it may. Retriable.
    KeysFull,
    /// The topic does not check idempotency keys.
    KeysOff,
    /// A conditional append would not land at the offset that it names.
    UnexpectedOffset,
    /// Partitions were added, and another attempt has taken the idempotency key to its new one. Send the record again.
    KeyMoved,
}

impl Refusal {
    const ALL: [Self; 7] = [
        Self::KeyMoved,
        Self::KeyReused,
        Self::KeyInvalid,
        Self::KeyPending,
        Self::KeysFull,
        Self::KeysOff,
        Self::UnexpectedOffset,
    ];

    /// The name that brokers give it, such as `IDEMPOTENCY_KEY_REUSED`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::KeyReused => "IDEMPOTENCY_KEY_REUSED",
            Self::KeyInvalid => "IDEMPOTENCY_KEY_INVALID",
            Self::KeyPending => "IDEMPOTENCY_KEY_PENDING",
            Self::KeyMoved => "IDEMPOTENCY_KEY_MOVED",
            Self::KeysFull => "IDEMPOTENCY_KEYS_FULL",
            Self::KeysOff => "IDEMPOTENCY_KEYS_OFF",
            Self::UnexpectedOffset => "UNEXPECTED_OFFSET",
        }
    }

    /// The refusal whose name is `text`, or stands before its first colon.
    #[must_use]
    pub fn named(text: &str) -> Option<Self> {
        let name = text.split_once(':').map_or(text, |(name, _)| name);
        Self::ALL.into_iter().find(|refusal| refusal.name() == name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_leading_name_counts() {
        for refusal in Refusal::ALL {
            assert_eq!(Refusal::named(refusal.name()), Some(refusal));
            assert_eq!(Refusal::named(&format!("{}: a: b", refusal.name())), Some(refusal));
        }
        assert_eq!(Refusal::named("topic UNEXPECTED_OFFSET: no such partition"), None);
        assert_eq!(Refusal::named(""), None);
    }
}
