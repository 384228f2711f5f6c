//! How the records of a Publish call are written.

/// The properties of a request that decide its [`WritePlan`].
#[derive(Clone, Copy, Debug, Default)]
pub struct PublishShape {
    /// It has several records, of which all or none must be stored.
    pub is_atomic: bool,
    /// It names the offset of its first record, and so is for one partition.
    pub is_conditional: bool,
    /// It has one idempotency key for all its records.
    pub has_request_key: bool,
}

/// How a request is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WritePlan {
    /// Outside a transaction.
    Append(Batching),
    /// As a single batch, or in a transaction if the topic refuses that as too large and has certainly stored nothing.
    BatchOrTransaction,
    /// In a transaction.
    Transaction,
}

/// Whether a partition's records may be split into several batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Batching {
    /// As many batches as the topic's `max.message.bytes` needs.
    Split,
    /// One batch, which the partition stores whole or refuses.
    Single,
}

impl PublishShape {
    /// Chooses the cheapest plan that keeps the request's guarantees.
    pub fn plan(self, fits_one_batch: impl FnOnce() -> bool) -> WritePlan {
        if self.is_conditional {
            // A transaction's marker would move the end of the log, even if the condition fails.
            WritePlan::Append(Batching::Single)
        } else if !self.is_atomic {
            WritePlan::Append(Batching::Split)
        } else if self.has_request_key || !fits_one_batch() {
            // A reused request key may show only in the results, and then the records must be aborted.
            WritePlan::Transaction
        } else {
            WritePlan::BatchOrTransaction
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Batching::*, WritePlan::*, *};

    #[test]
    fn an_atomic_request_is_split_only_in_a_transaction() {
        let plans = |shape: PublishShape| [true, false].map(|fits| shape.plan(|| fits));
        let atomic = PublishShape { is_atomic: true, ..PublishShape::default() };
        let keyed = PublishShape { has_request_key: true, ..atomic };
        assert_eq!(plans(PublishShape::default()), [Append(Split); 2]);
        assert_eq!(plans(atomic), [BatchOrTransaction, Transaction]);
        assert_eq!(plans(keyed), [Transaction; 2]);
        assert_eq!(plans(PublishShape { is_conditional: true, ..keyed }), [Append(Single); 2]);
    }
}
