//! The reference for invariant 22: every record, and the order in which commits were decided. It goes by the coordinators' logs, which a
//! cut never reads.

use std::collections::BTreeMap;

use semel_model::{Offset, ProducerId, TopicId, TopicPartition};
use semel_record::{Batch, Record};
use semel_rsm::{Entry, Stored as _};
use semel_txn::{State, Transaction, Transactions};

use super::mirrored::{Records, records_of};

#[derive(Debug, Default)]
pub(crate) struct CommitHistory {
    /// The output of the plain stage, which no other model knows.
    pub(crate) relay: Option<TopicId>,
    /// How many commits have been decided.
    pub(crate) decided: usize,
    /// What the coordinators' logs have in PrepareCommit.
    pub(crate) committing: BTreeMap<ProducerId, Transaction>,
    /// With the number of their commit; `None` outside of transactions.
    records: BTreeMap<TopicPartition, BTreeMap<Offset, (Option<usize>, Record)>>,
    undecided: BTreeMap<ProducerId, BTreeMap<TopicPartition, Records>>,
}

impl CommitHistory {
    /// A batch of any topic but the coordinators' has been replicated.
    pub(super) fn written(&mut self, id: TopicPartition, batch: &Batch) {
        let (attributes, producer) = (batch.header.attributes, batch.header.producer_id);
        if attributes.is_control() {
            self.undecided.entry(producer).or_default().remove(&id);
        } else if attributes.is_transactional() {
            self.undecided.entry(producer).or_default().entry(id).or_default().extend(records_of(batch));
        } else {
            self.add(id, None, records_of(batch));
        }
    }

    /// A batch of `__transaction_state` has been replicated.
    pub(super) fn logged(&mut self, batch: &Batch) {
        for (_, record) in records_of(batch).filter(|_| !batch.header.attributes.is_control()) {
            let Ok(Some(semel_txn::Record::Put { transaction, .. })) =
                Transactions::decode(entry_of(&record))
            else {
                continue;
            };
            let producer = transaction.producer.id;
            if transaction.state != State::PrepareCommit {
                self.committing.remove(&producer);
            } else if self.committing.insert(producer, Transaction::clone(&transaction)).is_none() {
                for (id, records) in self.undecided.remove(&producer).unwrap_or_default() {
                    self.add(id, Some(self.decided), records.into_iter());
                }
                self.decided += 1;
            }
        }
    }

    /// All records of the first `commits` transactions, wherever they are, and the plain records below `end`.
    pub(crate) fn expected(&self, id: TopicPartition, commits: usize, end: Offset) -> Records {
        let all = self.records.get(&id).into_iter().flatten();
        let counted =
            all.filter(|(offset, (commit, _))| commit.map_or(**offset < end, |number| number < commits));
        counted.map(|(offset, (_, record))| (*offset, record.clone())).collect()
    }

    fn add(
        &mut self,
        id: TopicPartition,
        commit: Option<usize>,
        records: impl Iterator<Item = (Offset, Record)>,
    ) {
        self.records
            .entry(id)
            .or_default()
            .extend(records.map(|(offset, record)| (offset, (commit, record))));
    }
}

/// A record of a coordinator's log, for its state machine to decode.
pub(crate) fn entry_of(record: &Record) -> Entry {
    Entry::Plain {
        key: record.key.as_deref().unwrap_or_default().to_vec(),
        value: record.value.as_deref().map(<[u8]>::to_vec),
    }
}
