//! The dead letters that brokers write for share groups (KIP-1191).

use semel_client::{DeadLetter, IDEMPOTENCY_KEY, NewRecord};
use semel_model::{Offset, PartitionIndex};
use semel_record::{escaping, share_letter};

/// By the last header, as a letter of either kind may have become a letter of the other.
pub(crate) fn is_letter(record: &NewRecord) -> bool {
    record.headers.last().is_some_and(|header| header.key.starts_with(share_letter::PREFIX.as_bytes()))
}

/// `None` if it does not name its source.
pub(crate) fn read(mut record: NewRecord) -> Option<DeadLetter> {
    let first = record.headers.iter().rposition(|header| header.key == share_letter::TOPIC.as_bytes())?;
    let added = record.headers.split_off(first);
    // The letter's own key; its record's is escaped.
    record.headers.retain(|header| header.key != IDEMPOTENCY_KEY.as_bytes());
    escaping::unescape(&mut record.headers);
    let text = |name: &str| {
        let found = added.iter().find(|header| header.key == name.as_bytes())?;
        Some(String::from_utf8_lossy(found.value.as_deref()?).into_owned())
    };
    let error = text(share_letter::MESSAGE).unwrap_or_default();
    Some(DeadLetter {
        topic: text(share_letter::TOPIC)?,
        partition: text(share_letter::PARTITION).and_then(|one| one.parse().ok()).map(PartitionIndex),
        offset: text(share_letter::OFFSET).and_then(|one| one.parse().ok()).map(Offset),
        group: text(share_letter::GROUP),
        cause: error.clone(),
        error,
        attempts: text(share_letter::DELIVERY_COUNT).and_then(|one| one.parse().ok()).unwrap_or(0),
        is_uncertain: false,
        record,
    })
}
