//! Released functions that the broker no longer calls. Each wraps the one that replaced it.

impl crate::Replica {
    /// The transactions that are open now may have ended without a marker, so they take no more batches.
    pub fn doubt_open_transactions(&mut self) {
        self.doubt_transactions_before(self.log_end_offset());
    }
}
