//! What a leader does with the idempotency keys of a batch, and with the offset at which it must land.
//!
//! | the key is | its content | answer |
//! |---|---|---|
//! | unknown, or in an aborted transaction | any | the record is stored |
//! | in another producer's open transaction | any | [`Rejection::KeyPending`] |
//! | stored, in the sender's open transaction, or earlier in the batch | the same | the record is dropped |
//! | the same | other | [`Rejection::KeyReused`] |
//!
//! A batch keeps its offsets and sequences, with holes where records were dropped. A rejected batch stores nothing.

use semel_kafka_wire::ErrorCode;
use semel_model::{Offset, ProducerId};
use semel_record::idempotency::{KeyedRecord, Placement};

/// How many records a rejection names.
const NAMED_MAX: usize = 1_000;

/// The stored record that has an idempotency key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Original {
    /// Its offset. The record itself may be gone by retention or compaction.
    pub offset: Offset,
    /// Its [`KeyedRecord::content`].
    pub content: u64,
    /// The producer in whose open transaction it is.
    pub open_in: Option<ProducerId>,
}

/// A record that is not stored because its original is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Duplicate {
    /// Its place in its batch, from 0.
    pub index: i32,
    /// The offset of its original.
    pub first_offset: Offset,
}

/// Why a batch is refused for its idempotency keys or its expected offset. Each message begins with the [name](Self::name).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// Keys are stored, or stand earlier in the batch, with other content.
    #[error("{}: {}", self.name(), reused(records))]
    KeyReused {
        /// The first 1,000 such records by their place, each with the offset of its original if that is stored. Never empty.
        records: Vec<(i32, Option<Offset>)>,
    },
    /// A key is in another producer's open transaction, whose end decides whether it is taken.
    #[error("{}: the idempotency key of record {index} is in the open transaction of producer {producer_id}", self.name())]
    KeyPending {
        /// The record's place in its batch.
        index: i32,
        /// The owner of the transaction.
        producer_id: ProducerId,
    },
    /// The key index takes no more keys until some expire; the text names the limit.
    #[error("{name}: {0}", name = self.name())]
    KeysFull(String),
    /// The producer relies on keys that nobody checks.
    #[error("{}: the topic has semel.idempotency.keys=false, or the cluster's upgrade is not finished", self.name())]
    KeysOff,
    /// A conditional append would land elsewhere.
    #[error("{}: {}, and the log ends at {log_end_offset}", self.name(), expected(*placement))]
    UnexpectedOffset {
        /// Where it had to land.
        placement: Placement,
        /// Where it would.
        log_end_offset: Offset,
    },
}

impl Rejection {
    /// Semel's name of it, which Kafka's codes do not tell.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::KeyReused { .. } => "IDEMPOTENCY_KEY_REUSED",
            Self::KeyPending { .. } => "IDEMPOTENCY_KEY_PENDING",
            Self::KeysFull(_) => "IDEMPOTENCY_KEYS_FULL",
            Self::KeysOff => "IDEMPOTENCY_KEYS_OFF",
            Self::UnexpectedOffset { .. } => "UNEXPECTED_OFFSET",
        }
    }

    /// The error code that a client gets.
    #[must_use]
    pub const fn code(&self) -> ErrorCode {
        match self {
            // Every Kafka client retries this one, and knows by it that nothing was stored.
            Self::KeyPending { .. } | Self::KeysFull(_) => ErrorCode::NotEnoughReplicas,
            Self::KeyReused { .. } | Self::KeysOff | Self::UnexpectedOffset { .. } => {
                ErrorCode::InvalidRecord
            }
        }
    }

    /// The offset that a refused conditional append named. If that is
    /// [beyond this log](crate::Replica::may_lie_with_a_successor), only a confirmed leader may refuse it.
    #[must_use]
    pub const fn expected_offset(&self) -> Option<Offset> {
        match self {
            Self::UnexpectedOffset { placement: Placement::At(offset), .. } => Some(*offset),
            _ => None,
        }
    }

    /// The high watermark from which on it is final. Until then a change of leaders can remove the records that it rests on, and
    /// the next leader may hold an earlier attempt of this very batch.
    #[must_use]
    pub fn final_at(&self) -> Offset {
        match self {
            Self::KeyReused { records } => {
                records.iter().filter_map(|(_, original)| *original).max().map_or(Offset::ZERO, Offset::next)
            }
            Self::UnexpectedOffset { log_end_offset, .. } => *log_end_offset,
            Self::KeyPending { .. } | Self::KeysFull(_) | Self::KeysOff => Offset::ZERO,
        }
    }
}

/// The duplicates in a batch of `sender` that gets `base_offset`, in order. `originals` has an entry for each of `keys`.
///
/// Errors: [`Rejection::KeyReused`] before [`Rejection::KeyPending`], as waiting would not help such a batch.
pub fn find_duplicates(
    sender: ProducerId,
    base_offset: Offset,
    keys: &[KeyedRecord],
    originals: &[Option<Original>],
) -> Result<Vec<Duplicate>, Rejection> {
    let (mut duplicates, mut reused, mut pending) = (Vec::new(), Vec::new(), None);
    let mut repeats = repeats(keys).into_iter().peekable();
    for (at, (record, original)) in keys.iter().zip(originals).enumerate() {
        let index = record.offset_delta;
        let earlier = repeats.next_if(|(repeat, _)| *repeat == at).map(|(_, first)| &keys[first]);
        let (first_offset, content) = match (original, earlier) {
            (Some(Original { open_in: Some(producer_id), .. }), _) if *producer_id != sender => {
                pending.get_or_insert(Rejection::KeyPending { index, producer_id: *producer_id });
                continue;
            }
            (Some(original), _) => (original.offset, original.content),
            (None, Some(earlier)) => (base_offset.plus(earlier.offset_delta.into()), earlier.content),
            (None, None) => continue,
        };
        if content == record.content {
            duplicates.push(Duplicate { index, first_offset });
        } else if reused.len() < NAMED_MAX {
            reused.push((index, original.map(|original| original.offset)));
        }
    }
    if !reused.is_empty() {
        return Err(Rejection::KeyReused { records: reused });
    }
    pending.map_or(Ok(duplicates), Err)
}

/// The records that were dropped from a batch that is stored at `base_offset`: those whose keys are stored before their places.
#[must_use]
pub fn dropped_from(
    base_offset: Offset,
    keys: &[KeyedRecord],
    originals: &[Option<Original>],
) -> Vec<Duplicate> {
    let found = keys.iter().zip(originals).filter_map(|(record, original)| {
        Some(Duplicate { index: record.offset_delta, first_offset: original.as_ref()?.offset })
    });
    found.filter(|one| one.first_offset < base_offset.plus(one.index.into())).collect()
}

/// Whether the `duplicates` of a batch of `record_count` records show that it was stored at `base_offset`: each record is at its
/// place or was dropped for an earlier one, and not all were dropped.
#[must_use]
pub fn was_stored_at(base_offset: Offset, record_count: i32, duplicates: &[Duplicate]) -> bool {
    let place = |one: &Duplicate| base_offset.plus(one.index.into());
    usize::try_from(record_count) == Ok(duplicates.len())
        && duplicates.iter().all(|one| one.first_offset <= place(one))
        && duplicates.iter().any(|one| one.first_offset == place(one))
}

/// For each of `keys` that repeats an earlier one, in order: its position and that of the first.
fn repeats(keys: &[KeyedRecord]) -> Vec<(usize, usize)> {
    if keys.len() < 2 {
        return Vec::new();
    }
    // Nearly every batch has none, so only the few keys are sorted that share their bit in a bitmap with another.
    let last_word = keys.len().next_power_of_two() - 1;
    let bit_of = |key: u128| ((key >> 6) as usize & last_word, 1_u64 << (key % 64));
    let mut bitmap = vec![(0, 0); last_word + 1];
    for record in keys {
        let (word, bit) = bit_of(record.key);
        let (taken, shared) = &mut bitmap[word];
        *shared |= *taken & bit;
        *taken |= bit;
    }
    let is_shared = |(word, bit): (usize, u64)| bitmap[word].1 & bit != 0;
    let suspects = keys.iter().enumerate().filter(|(_, record)| is_shared(bit_of(record.key)));
    let mut sorted: Vec<(u128, usize)> = suspects.map(|(at, record)| (record.key, at)).collect();
    sorted.sort_unstable();
    let same = sorted.chunk_by(|one, next| one.0 == next.0);
    let mut repeats: Vec<_> =
        same.flat_map(|same| same[1..].iter().map(|(_, at)| (*at, same[0].1))).collect();
    repeats.sort_unstable();
    repeats
}

fn reused(records: &[(i32, Option<Offset>)]) -> String {
    let first = match records.first() {
        Some((index, Some(Offset(..0)))) => {
            format!("record {index} has the idempotency key of one in another partition")
        }
        Some((index, Some(offset))) => format!("record {index} has the idempotency key of offset {offset}"),
        Some((index, None)) => {
            format!("record {index} has the idempotency key of an earlier one in its batch")
        }
        None => "a record has a stored idempotency key".to_owned(),
    };
    first + ", but a different key or value"
}

fn expected(placement: Placement) -> String {
    match placement {
        Placement::At(offset) => format!("the batch must be appended at offset {offset}"),
        Placement::Anywhere | Placement::Nowhere => {
            "the expected offsets of the records do not match their positions in the batch".to_owned()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SENDER: ProducerId = ProducerId(7);

    /// Records are a key and a content, such as `a1`; `-` has no key. Stored are `a1` at 3, `o1` in the sender's transaction at
    /// 4, and `p1` in another's at 5. The batch gets offset 10.
    fn decide(records: &str) -> String {
        let stored = [(b'a', 3, None), (b'o', 4, Some(SENDER)), (b'p', 5, Some(ProducerId(8)))];
        let keys: Vec<_> = (0..)
            .zip(records.split(' ').map(str::as_bytes))
            .filter(|(_, text)| *text != b"-")
            .map(|(offset_delta, text)| KeyedRecord {
                offset_delta,
                key: text[0].into(),
                content: text[1].into(),
            })
            .collect();
        let original = |record: &KeyedRecord| {
            let (_, offset, open_in) = stored.iter().find(|(key, ..)| u128::from(*key) == record.key)?;
            Some(Original { offset: Offset(*offset), content: b'1'.into(), open_in: *open_in })
        };
        let originals: Vec<_> = keys.iter().map(original).collect();
        match find_duplicates(SENDER, Offset(10), &keys, &originals) {
            Ok(found) => found.iter().map(|one| format!("{}@{} ", one.index, one.first_offset)).collect(),
            Err(rejection) => format!("{} final at {}", rejection.name(), rejection.final_at()),
        }
    }

    #[test]
    fn each_record_is_stored_dropped_or_refuses_its_batch() {
        for (records, expected) in [
            ("x1 - y1", ""),
            ("x1 - a1 o1", "2@3 3@4 "),
            ("- y1 x1 y1 x1 y1", "3@11 4@12 5@11 "),
            ("a1 a1", "0@3 1@3 "),
            ("x1 a2", "IDEMPOTENCY_KEY_REUSED final at 4"),
            ("o2", "IDEMPOTENCY_KEY_REUSED final at 5"),
            ("x1 x2", "IDEMPOTENCY_KEY_REUSED final at 0"),
            ("x1 p1", "IDEMPOTENCY_KEY_PENDING final at 0"),
            // The transaction may yet abort, and free the key for any content.
            ("p2", "IDEMPOTENCY_KEY_PENDING final at 0"),
            ("p1 a2", "IDEMPOTENCY_KEY_REUSED final at 4"),
        ] {
            assert_eq!(decide(records).as_str(), expected, "{records}");
        }
    }

    #[test]
    fn repeats_are_found_in_batches_of_any_size_also_among_keys_that_end_alike() {
        let mut random = semel_model::SplitMix64::new(1);
        for (count, shift) in (0..200).flat_map(|count| [(count, 0), (count, 100)]) {
            let mut draw = || u128::from(random.next_u64() % 500) << shift;
            let keys: Vec<_> = (0..count)
                .map(|offset_delta| KeyedRecord { offset_delta, key: draw(), content: 0 })
                .collect();
            let first_of = |at: usize| keys[..at].iter().position(|earlier| earlier.key == keys[at].key);
            let expected: Vec<_> = (0..keys.len()).filter_map(|at| Some((at, first_of(at)?))).collect();
            assert_eq!(repeats(&keys), expected, "{count} keys");
        }
    }

    #[test]
    fn a_batch_was_stored_where_its_keys_are() {
        for (first_offsets, expected) in [
            (&[10, 11, 12][..], true),
            (&[3, 11, 11], true),
            (&[10, 11], false),
            (&[3, 4, 5], false),
            (&[10, 11, 13], false),
        ] {
            let duplicates: Vec<_> = (0..)
                .zip(first_offsets)
                .map(|(index, at)| Duplicate { index, first_offset: Offset(*at) })
                .collect();
            assert_eq!(was_stored_at(Offset(10), 3, &duplicates), expected, "{first_offsets:?}");
        }
    }
}
