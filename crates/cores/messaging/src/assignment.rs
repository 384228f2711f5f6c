//! The partitions of one stream.
//!
//! ```text
//!  reading ──not assigned any more──▶ revoking ──its records are settled──▶ released
//! ```

use std::collections::BTreeSet;

use semel_model::TopicPartition;

/// The partitions that a member owns.
#[derive(Debug, Default)]
pub struct Assignment {
    reading: BTreeSet<TopicPartition>,
    revoking: BTreeSet<TopicPartition>,
}

/// What a new assignment changes.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Change {
    /// To be read from the group's offset.
    pub added: Vec<TopicPartition>,
    /// No longer read, but still owned.
    pub revoked: Vec<TopicPartition>,
}

impl Assignment {
    /// The partitions whose records are delivered.
    pub fn reading(&self) -> impl Iterator<Item = TopicPartition> {
        self.reading.iter().copied()
    }

    /// The partitions that the group must not give to another member.
    pub fn owned(&self) -> impl Iterator<Item = TopicPartition> {
        self.reading.union(&self.revoking).copied()
    }

    /// Follows the coordinator. A partition that is being revoked is released first, and added by a later assignment.
    pub fn assign(&mut self, assigned: &BTreeSet<TopicPartition>) -> Change {
        let revoked: Vec<_> = self.reading.extract_if(.., |of| !assigned.contains(of)).collect();
        self.revoking.extend(&revoked);
        let added = assigned.difference(&self.revoking).copied().filter(|of| self.reading.insert(*of));
        Change { added: added.collect(), revoked }
    }

    /// Releases the revoked partitions that are settled; whether there were any.
    pub fn release(&mut self, mut is_settled: impl FnMut(TopicPartition) -> bool) -> bool {
        self.revoking.extract_if(.., |of| is_settled(*of)).count() > 0
    }
}
