//! Producers whose last batches lie before the log's start. A replica that copies the log cannot learn of them from it, so its leader
//! tells it. Otherwise it would store their retries again once it leads.

use semel_model::{Offset, Timestamp};
use semel_record::ProducerSnapshotEntry;

use super::{KnownBatch, Producer, ProducerTable};

impl ProducerTable {
    /// A row for each batch below `end` of the producers that have one below `start`, each one's newest first. And a row without
    /// a batch for each one whose epoch was raised by a marker below `start`.
    pub(crate) fn with_deleted_batches(&self, start: Offset, end: Offset) -> Vec<ProducerSnapshotEntry> {
        let mut rows = Vec::new();
        for (id, producer) in &self.producers {
            if producer.window.last().is_none() && producer.marker_offset < start {
                rows.push(producer.to_snapshot(*id));
            } else if producer.window.iter().any(|batch| batch.last_offset < start) {
                let copied = producer.window.iter().rev().filter(|batch| batch.last_offset < end);
                rows.extend(copied.map(|batch| batch.to_row(producer.to_snapshot(*id))));
            }
        }
        rows
    }

    /// Takes in those rows; whether a snapshot would differ now. Their transactions are of a later offset, and are left out.
    pub(crate) fn learn(&mut self, rows: &[ProducerSnapshotEntry], now: Timestamp) -> bool {
        let mut has_changed = false;
        for row in rows {
            if row.last_offset < Offset::ZERO {
                has_changed |= self.learn_fence(row, now);
                continue;
            }
            let new = || Box::new(Producer { last_used: now, ..Producer::new(row.producer_epoch) });
            let (producer, batch) =
                (self.producers.entry(row.producer_id).or_insert_with(new), KnownBatch::of_row(row));
            if producer.epoch < row.producer_epoch {
                producer.move_to(row.producer_epoch);
            }
            if producer.epoch != row.producer_epoch {
                continue;
            }
            if producer.window.last().is_none_or(|last| last.last_offset < batch.last_offset) {
                producer.window.clear();
                producer.window.push(batch);
                (producer.timestamp, has_changed) = (batch.timestamp, true);
            } else {
                has_changed |= producer.window.extend_back(batch);
            }
        }
        has_changed
    }

    fn learn_fence(&mut self, row: &ProducerSnapshotEntry, now: Timestamp) -> bool {
        // The marker of a transaction that is open here is still to come.
        let is_older =
            |known: &Producer| known.epoch < row.producer_epoch && known.current_txn_first_offset.is_none();
        let is_new = self.producers.get(&row.producer_id).is_none_or(|known| is_older(known));
        if is_new {
            let &ProducerSnapshotEntry { timestamp, coordinator_epoch, .. } = row;
            let fenced = Producer {
                timestamp,
                coordinator_epoch,
                last_used: now,
                ..Producer::new(row.producer_epoch)
            };
            self.producers.insert(row.producer_id, fenced.into());
        }
        is_new
    }
}
