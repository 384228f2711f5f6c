//! Released functions that the broker no longer calls. Each wraps the one that replaced it.

use semel_record::ProducerSnapshotEntry;

impl crate::Replica {
    /// The producer table as a snapshot of Kafka has it, valid at the log's end: one row for each producer, by producer id.
    #[must_use]
    pub fn snapshot_producers(&self) -> Vec<ProducerSnapshotEntry> {
        self.active_producers().collect()
    }

    /// The transactions that are open now may have ended without a marker, so they take no more batches.
    pub fn doubt_open_transactions(&mut self) {
        self.doubt_transactions_before(self.log_end_offset());
    }
}
