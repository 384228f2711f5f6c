//! Batches that a producer sends again under a later epoch, with new sequences. Only their checksums tell them from new ones.

use semel_model::{Offset, ProducerEpoch, ProducerId, Sequence, Timestamp};
use semel_record::BatchHeader;

use super::{BATCHES_REMEMBERED, KnownBatch, Producer, ProducerTable, Window};

/// A stored batch whose answer its producer may lack, as its header had it.
#[derive(Clone, Copy, Debug)]
#[expect(missing_docs, reason = "the fields of a header")]
pub struct Unanswered {
    pub base_offset: Offset,
    pub producer_epoch: ProducerEpoch,
    pub base_sequence: Sequence,
    pub max_timestamp: Timestamp,
    pub crc: u32,
}

/// Of a producer that has raised its epoch outside transactions.
#[derive(Clone, Debug, Default)]
pub(super) struct EarlierEpochs {
    /// Their last batches that were no repeats.
    batches: Window,
    /// The base offset of each repeat in the present epoch, and that of its original.
    repeats: Vec<(Offset, Offset)>,
}

impl Producer {
    /// Its last batches that were no repeats, of whichever epoch.
    fn originals(&self) -> Window {
        let mut originals = self.earlier.as_ref().map(|earlier| earlier.batches.clone()).unwrap_or_default();
        self.window.iter().filter(|batch| !batch.is_repeat).for_each(|batch| originals.push(*batch));
        originals
    }

    fn original_of(&self, repeat: Offset) -> Option<Offset> {
        self.earlier.as_ref()?.repeats.iter().find(|(at, _)| *at == repeat).map(|(_, original)| *original)
    }

    /// Before a batch enters the window.
    pub(super) fn keep_earlier(&mut self, header: &BatchHeader) {
        if self.epoch != header.producer_epoch && !header.attributes.is_transactional() {
            self.earlier = Some(Box::new(EarlierEpochs { batches: self.originals(), repeats: Vec::new() }));
        }
        self.connection = None;
        self.note_repeat(header);
    }

    /// For a batch from before the snapshot. They come newest first.
    pub(super) fn recall_earlier(&mut self, header: &BatchHeader) {
        if header.producer_epoch == self.epoch {
            self.note_repeat(header);
        } else if !header.attributes.is_transactional() && header.repeated_offset().is_none() {
            self.earlier.get_or_insert_default().batches.push_front(KnownBatch::of(header));
        }
    }

    fn note_repeat(&mut self, header: &BatchHeader) {
        if let Some(original) = header.repeated_offset() {
            let repeats = &mut self.earlier.get_or_insert_default().repeats;
            repeats.push((header.base_offset, original));
            repeats.truncate(BATCHES_REMEMBERED);
        }
    }
}

impl ProducerTable {
    /// See [`Replica::unanswered_batches`](crate::Replica::unanswered_batches).
    pub(crate) fn unanswered(&self, header: &BatchHeader, connection: u64) -> Option<Vec<Unanswered>> {
        let producer = self.producers.get(&header.producer_id)?;
        if header.attributes.is_transactional() || producer.connection == Some(connection) {
            return None;
        }
        // They are sent again in order, and before anything new.
        let last_repeated = match producer.window.last().filter(|_| producer.epoch == header.producer_epoch) {
            Some(last) => Some(producer.original_of(last.first_offset())?),
            None => None,
        };
        let originals = producer.originals();
        let alike = originals.iter().filter(|batch| {
            Some(batch.first_offset()) > last_repeated && batch.offset_delta == header.last_offset_delta
        });
        let unanswered = alike.map(|batch| Unanswered {
            base_offset: batch.first_offset(),
            producer_epoch: batch.epoch,
            base_sequence: batch.first_sequence(),
            max_timestamp: batch.timestamp,
            crc: batch.crc,
        });
        Some(unanswered.collect())
    }

    /// Where the records of a producer's batch stand.
    pub(crate) fn first_offset_of(&self, producer_id: ProducerId, batch: &KnownBatch) -> Offset {
        let offset = batch.first_offset();
        self.producers.get(&producer_id).and_then(|producer| producer.original_of(offset)).unwrap_or(offset)
    }

    pub(crate) fn note_connection(&mut self, producer_id: ProducerId, connection: u64) {
        if let Some(producer) = self.producers.get_mut(&producer_id) {
            producer.connection = Some(connection);
        }
    }
}
