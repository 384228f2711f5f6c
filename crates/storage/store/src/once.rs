//! Idempotency keys and conditional appends on a leader: what [`semel_partition::idempotency`] decides by is looked up here, and
//! what it decides is done to the batch.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;
use semel_env::{Disk, DiskFile as _};
use semel_log::ReadError;
use semel_model::{Offset, ProducerId};
use semel_partition::idempotency::{
    Duplicate, Original, Rejection, dropped_from, find_duplicates, was_stored_at,
};
use semel_record::{
    Batch, BatchError, BatchHeader, DecodeLimits, RecordView, Retained,
    idempotency::{KeyedRecord, Placement, keyed_records},
};

use crate::{Refusal, Store, produced::Produced};

/// What a batch's storing depends on, beside its producer's sequence.
#[derive(Clone, Debug, Default)]
pub struct Conditions {
    /// Its records with idempotency keys, if they were hashed before the partition was locked. Otherwise they are read from the
    /// batch where the log has a key index.
    pub keys: Option<Vec<KeyedRecord>>,
    /// Where it may land.
    pub placement: Placement,
    /// Refuse it if the log has no key index.
    pub requires_keys: bool,
    /// Set if its keys were looked up in the topic's other partitions.
    pub elsewhere: Option<Elsewhere>,
}

/// What the other partitions of a topic have said of a batch's keys.
#[derive(Clone, Debug)]
pub struct Elsewhere {
    /// The keys. While this lives, other partitions are told that they are on their way here.
    pub announced: Arc<BTreeSet<u128>>,
    /// Those that are stored and replicated there. Their offsets are [`Self::OFFSET`].
    pub originals: BTreeMap<u128, Original>,
}

impl Elsewhere {
    /// Stands for an offset of another partition: it names no record here, and nothing waits for it.
    pub const OFFSET: Offset = Offset(-1);
}

/// A batch whose conditions hold.
pub(crate) struct Deduplicated<'a> {
    /// Its records that are stored already, in order.
    pub(crate) duplicates: Vec<Duplicate>,
    /// Where an earlier attempt stored it, if it is a conditional append's retry. All its records are duplicates then.
    pub(crate) stored_at: Option<Offset>,
    /// Its other records with keys; `None` if the log has no key index.
    pub(crate) new_keys: Option<Cow<'a, [KeyedRecord]>>,
}

impl<D: Disk> Store<D> {
    /// Checks the conditions of a batch that would be appended now.
    ///
    /// Errors: [`Refusal::Rejected`]; [`Refusal::Read`] and [`Refusal::Unreadable`] if the index or the log can't tell.
    pub(crate) fn deduplicate<'a>(&self, produced: &'a Produced) -> Result<Deduplicated<'a>, Refusal> {
        let Produced { batch, conditions, .. } = produced;
        let log_end_offset = self.replica.log_end_offset();
        let mut keys = self.keys_of(produced)?;
        let duplicates = match &keys {
            Some(keys) => {
                let originals = self.originals(keys, produced)?;
                find_duplicates(batch.header.producer_id, log_end_offset, keys, &originals)?
            }
            None if conditions.requires_keys => return Err(Rejection::KeysOff.into()),
            None => Vec::new(),
        };
        match conditions.placement {
            Placement::Anywhere => {}
            Placement::At(offset) if offset == log_end_offset => {}
            Placement::At(offset) if self.has_at(offset, batch, &duplicates)? => {
                let duplicates = all_duplicates(offset, &batch.header, &duplicates);
                let new_keys = keys.map(|_| Cow::default());
                return Ok(Deduplicated { duplicates, stored_at: Some(offset), new_keys });
            }
            placement => return Err(Rejection::UnexpectedOffset { placement, log_end_offset }.into()),
        }
        if let Some(keys) = &mut keys {
            if !duplicates.is_empty() {
                keys.to_mut().retain(|record| find(&duplicates, record.offset_delta).is_none());
            }
            if let Some(index) = self.log.keys().filter(|_| !keys.is_empty()) {
                index.admit().map_err(|full| Rejection::KeysFull(full.to_string()))?;
            }
        }
        Ok(Deduplicated { duplicates, stored_at: None, new_keys: keys })
    }

    /// For the retry of a batch that its producer's sequence shows to be at `base_offset`: the base offset and the duplicates of
    /// the first answer.
    pub(crate) fn first_answer(
        &self,
        produced: &Produced,
        base_offset: Offset,
    ) -> Result<(Offset, Vec<Duplicate>), Refusal> {
        let (answered, is_retry) = match produced.conditions.placement {
            // What stands at `base_offset` only took the sequences of a batch that was there before.
            Placement::At(offset) if offset < base_offset => (offset, true),
            Placement::Anywhere | Placement::At(_) | Placement::Nowhere => (base_offset, false),
        };
        let dropped = match self.keys_of(produced)? {
            Some(keys) => dropped_from(answered, &keys, &self.originals(&keys, produced)?),
            None => Vec::new(),
        };
        Ok((
            answered,
            if is_retry { all_duplicates(answered, &produced.batch.header, &dropped) } else { dropped },
        ))
    }

    /// For a batch with the sequences of the one at `base_offset`. A client that has aborted without the answer to that one may have given
    /// them to other records, so they show a retry only if it still counts.
    pub(crate) fn check_not_aborted(&self, header: &BatchHeader, base_offset: Offset) -> Result<(), Refusal> {
        let BatchHeader { producer_id, producer_epoch, base_sequence: sequence, .. } = *header;
        if !header.attributes.is_transactional()
            || self.open_in(&BatchHeader { base_offset, ..*header }).is_some()
            || base_offset >= self.replica.log_start_offset()
                && self.data_batch_at(base_offset)?.is_some_and(|stored| stored.header.record_count > 0)
        {
            return Ok(());
        }
        let known = self.replica.active_producers().find(|row| row.producer_id == producer_id);
        let expected = known.map_or(sequence, |row| row.last_sequence.next());
        Err(semel_partition::Error::OutOfOrderSequenceNumber {
            producer_id,
            producer_epoch,
            sequence,
            expected,
        }
        .into())
    }

    /// `batch` with holes in place of its `duplicates`.
    pub(crate) fn without<'a>(
        &self,
        batch: &'a Batch,
        duplicates: &[Duplicate],
    ) -> Result<Cow<'a, Batch>, BatchError> {
        if duplicates.is_empty() {
            return Ok(Cow::Borrowed(batch));
        }
        if are_all(duplicates, &batch.header) {
            return Ok(Cow::Owned(batch.emptied()));
        }
        let is_new = |view: &RecordView<'_>| find(duplicates, view.offset_delta).is_none();
        Ok(match batch.retain_within(&self.decode_limits(), None, is_new)? {
            Retained::All => Cow::Borrowed(batch),
            Retained::Some(holed) => Cow::Owned(holed),
            Retained::None => Cow::Owned(batch.emptied()),
        })
    }

    /// The keyed records of a batch, if the log has a key index. The index decides: settings may change on the way to the lock.
    fn keys_of<'a>(&self, produced: &'a Produced) -> Result<Option<Cow<'a, [KeyedRecord]>>, BatchError> {
        Ok(match (self.log.keys(), &produced.conditions.keys) {
            (None, _) => None,
            (Some(_), Some(keys)) => Some(Cow::Borrowed(keys)),
            (Some(_), None) if !self.log.config().reads_keys_of(&produced.batch.header) => {
                Some(Cow::default())
            }
            (Some(_), None) => Some(keyed_records(&produced.batch.payload(&self.decode_limits())?)?.into()),
        })
    }

    fn originals(
        &self,
        keys: &[KeyedRecord],
        produced: &Produced,
    ) -> Result<Vec<Option<Original>>, ReadError> {
        let elsewhere = |key| produced.conditions.elsewhere.as_ref()?.originals.get(&key).copied();
        let mut originals: Vec<_> = keys.iter().map(|record| elsewhere(record.key)).collect();
        for found in self.find_keys(keys, produced.now)? {
            originals[found.index] = Some(Original {
                offset: found.offset,
                content: found.content,
                open_in: found.open_transaction,
            });
        }
        Ok(originals)
    }

    /// Whether an earlier attempt stored `batch` at `base_offset`. Only idempotency keys can show that: two writers that race
    /// with equal records must not both win.
    fn has_at(&self, base_offset: Offset, batch: &Batch, duplicates: &[Duplicate]) -> Result<bool, Refusal> {
        let header = &batch.header;
        if base_offset.since(self.replica.log_end_offset()) > -i64::from(header.record_count) {
            return Ok(false);
        }
        // The index knows also of records that retention or compaction has removed.
        if was_stored_at(base_offset, header.record_count, duplicates) {
            return Ok(true);
        }
        if base_offset < self.replica.log_start_offset() {
            return Ok(false);
        }
        let place = |view: &RecordView<'_>| base_offset.plus(view.offset_delta.into());
        let was_dropped = |view: &RecordView<'_>| {
            find(duplicates, view.offset_delta).is_some_and(|one| one.first_offset < place(view))
        };
        let payload = batch.payload(&self.decode_limits())?;
        let mut sent = payload.views().map_while(Result::ok).filter(|view| !was_dropped(view)).peekable();
        if !sent.clone().any(|view| matches!(view.idempotency_key(), Ok(Some(_)))) {
            return Ok(false);
        }
        let mut pending = None;
        // The first attempt may have been batched otherwise.
        while let Some(first) = sent.peek().copied() {
            let Some(stored) = self.data_batch_at(place(&first))? else { return Ok(false) };
            let records = stored.payload(&self.decode_limits())?;
            let offset_of = |view: &RecordView<'_>| stored.header.base_offset.plus(view.offset_delta.into());
            let mut views = records.views().map_while(Result::ok);
            while let Some(own) = sent.next_if(|own| place(own) <= stored.header.last_offset()) {
                let there = views.find(|view| offset_of(view) >= place(&own));
                if !there.is_some_and(|view| offset_of(&view) == place(&own) && is_same(&view, &own)) {
                    return Ok(false);
                }
            }
            if let Some(producer_id) = self.open_in(&stored.header).filter(|id| *id != header.producer_id) {
                pending.get_or_insert(Rejection::KeyPending { index: first.offset_delta, producer_id });
            }
        }
        pending.map_or(Ok(true), |pending| Err(pending.into()))
    }

    /// The batch that holds `offset`, unless it is a marker or aborted, or compaction has removed it.
    fn data_batch_at(&self, offset: Offset) -> Result<Option<Batch>, Refusal> {
        let slice = self.log.read(offset, 0, self.log.log_end_offset(), true)?;
        if slice.is_empty() {
            return Ok(None);
        }
        let mut bytes = vec![0; slice.len as usize];
        slice.file.read_exact_at(&mut bytes, slice.position).map_err(Refusal::Unreadable)?;
        let batch = Batch::parse(Bytes::from(bytes))?;
        batch.verify_crc()?;
        let header = &batch.header;
        let is_data =
            !header.attributes.is_control() && (header.base_offset..=header.last_offset()).contains(&offset);
        if is_data && header.attributes.is_transactional() {
            let aborted = self.log.aborted_transactions(offset, offset.next(), usize::MAX)?;
            if aborted.iter().any(|transaction| transaction.producer_id == header.producer_id) {
                return Ok(None);
            }
        }
        Ok(is_data.then_some(batch))
    }

    /// The producer of a stored batch, if the batch is in its open transaction.
    fn open_in(&self, header: &BatchHeader) -> Option<ProducerId> {
        let first_offset = self.replica.open_transaction_of(header.producer_id)?;
        (first_offset <= header.base_offset).then_some(header.producer_id)
    }

    fn decode_limits(&self) -> DecodeLimits {
        DecodeLimits { decompressed_bytes_max: self.log.config().decompressed_bytes_max }
    }
}

/// Whether no record of a produced batch is left beside its `duplicates`.
pub(crate) fn are_all(duplicates: &[Duplicate], header: &BatchHeader) -> bool {
    usize::try_from(header.record_count) == Ok(duplicates.len())
}

/// Every record of a batch that was stored at `base_offset`, where an earlier original does not stand for it.
fn all_duplicates(base_offset: Offset, header: &BatchHeader, known: &[Duplicate]) -> Vec<Duplicate> {
    let duplicate = |index: i32| {
        let place = base_offset.plus(index.into());
        Duplicate { index, first_offset: find(known, index).map_or(place, |one| one.first_offset.min(place)) }
    };
    (0..header.record_count).map(duplicate).collect()
}

fn find(duplicates: &[Duplicate], index: i32) -> Option<&Duplicate> {
    duplicates.binary_search_by_key(&index, |one| one.index).ok().map(|at| &duplicates[at])
}

fn is_same(one: &RecordView<'_>, other: &RecordView<'_>) -> bool {
    (one.idempotency_key(), one.key, one.value) == (other.idempotency_key(), other.key, other.value)
}
