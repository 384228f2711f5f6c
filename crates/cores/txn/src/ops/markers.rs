//! Markers: owed while a transaction is decided, until each stands in its partition.

use std::{collections::BTreeMap, sync::Arc};

use semel_model::Timestamp;
use semel_rsm::{Ctx, Outcome};

use crate::{
    deferred::Deferral,
    machine::{Reply, Transactions},
    placing::Address,
    record::Record,
    transaction::{LastAbort, Partition, Producer, State, Transaction, TransactionVersion, TransactionalId},
};

/// A marker that is owed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Marker {
    /// Whose transaction.
    pub id: TransactionalId,
    /// Where it has to stand.
    pub partition: Partition,
    /// As whom it is written.
    pub producer: Producer,
    /// When the transaction began, which tells it from the next one where both have one epoch.
    pub start: Timestamp,
    /// Commit, or abort.
    pub commit: bool,
    /// By which protocol.
    pub version: TransactionVersion,
    /// The last abort of its epoch in that partition.
    pub last_abort: Option<LastAbort>,
    /// What it has to do with deleted topics.
    pub deferral: Deferral,
}

impl Marker {
    pub(crate) fn of(id: &TransactionalId, transaction: &Transaction, partition: &Partition) -> Self {
        Self {
            id: id.clone(),
            partition: partition.clone(),
            producer: transaction.producer,
            start: transaction.start,
            commit: transaction.state == State::PrepareCommit,
            version: transaction.version,
            last_abort: transaction.last_aborts.get(partition).copied(),
            deferral: transaction.deferral(partition),
        }
    }
}

/// What became of markers. Those that are in neither list are still owed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct MarkerResults {
    /// They stand, and can't be lost.
    pub written: Vec<Marker>,
    /// Their topics are not in the metadata that the controllers have committed, so they need none.
    pub unknown_topic: Vec<Marker>,
    /// Where those of `written` stand that abort.
    pub aborts: Vec<(Marker, LastAbort)>,
    /// To be kept for a deleted topic. They are still owed to their partitions' names.
    pub deferred: Vec<(Marker, Address)>,
    /// As `deferred`, but the deleted topic's last leader could not be asked.
    pub unconfirmed: Vec<(Marker, Address)>,
}

impl Transactions {
    /// Takes note, and ends transactions that nothing is owed of any more.
    pub(crate) fn marker_results(&self, ctx: &Ctx, results: MarkerResults) -> Outcome<Self> {
        // Their other markers are written again, as by a new owner.
        let changed = self.with_deferrals(ctx, &results);
        let mut settled: BTreeMap<TransactionalId, Vec<Partition>> = BTreeMap::new();
        for marker in results.written.into_iter().chain(results.unknown_topic) {
            if self.is_owed(&marker) && !changed.contains_key(&marker.id) {
                settled.entry(marker.id).or_default().push(marker.partition);
            }
        }
        let mut aborts: BTreeMap<TransactionalId, Vec<_>> = BTreeMap::new();
        for (marker, abort) in results.aborts {
            if marker.version == TransactionVersion::V0 && self.is_owed(&marker) {
                aborts
                    .entry(marker.id)
                    .or_default()
                    .push((marker.partition, LastAbort { time: ctx.now, ..abort }));
            }
        }
        let changed = changed.into_iter().map(|(id, transaction)| Record::Put { id, transaction });
        let mut outcome = Outcome::write(changed.collect(), Reply::Done);
        for (id, partitions) in settled {
            let (Some(known), Some(owed)) = (self.by_id.get(&id), self.owed.get(&id)) else { continue };
            let aborts = aborts.remove(&id);
            if owed.iter().any(|partition| !partitions.contains(partition)) {
                outcome.records.extend(aborts.map(|aborts| Record::AbortsPlaced(id.clone(), aborts)));
                outcome.records.push(Record::Marked { id, partitions });
                continue;
            }
            for wait in self.waiting.get(&id).into_iter().flat_map(|waiting| waiting.iter()) {
                outcome = outcome.waking(wait.clone(), Reply::AskAgain);
            }
            let mut transaction = known.completed(ctx.now);
            let earlier = self.placed_aborts.get(&id).into_iter().flat_map(|earlier| earlier.iter().cloned());
            transaction.last_aborts.extend(earlier.chain(aborts.into_iter().flatten()));
            outcome.records.push(Record::Put { id, transaction: Arc::new(transaction) });
        }
        outcome
    }

    /// The ids whose deferred markers change.
    fn with_deferrals(
        &self,
        ctx: &Ctx,
        results: &MarkerResults,
    ) -> BTreeMap<TransactionalId, Arc<Transaction>> {
        let mut changed = BTreeMap::new();
        let mut change = |id: &TransactionalId, how: &dyn Fn(&mut Transaction)| {
            if let Some(known) = self.by_id.get(id) {
                how(Arc::make_mut(changed.entry(id.clone()).or_insert_with(|| known.clone())));
            }
        };
        for (markers, is_unconfirmed) in [(&results.deferred, false), (&results.unconfirmed, true)] {
            for (marker, at) in markers.iter().filter(|(marker, _)| self.is_owed(marker)) {
                change(&marker.id, &|transaction| transaction.defer(marker.clone(), *at, is_unconfirmed));
            }
        }
        for (markers, is_written) in [(&results.written, true), (&results.unknown_topic, false)] {
            for marker in markers.iter().filter(|marker| marker.deferral.at.is_some()) {
                change(&marker.id, &|transaction| transaction.settle(marker, is_written, ctx.now));
            }
        }
        changed
    }

    fn is_owed(&self, marker: &Marker) -> bool {
        let (Some(known), Some(owed)) = (self.by_id.get(&marker.id), self.owed.get(&marker.id)) else {
            return false;
        };
        owed.contains(&marker.partition) && Marker::of(&marker.id, known, &marker.partition) == *marker
    }
}

#[cfg(test)]
mod tests {
    use proptest::{prelude::*, sample::subsequence};
    use semel_model::{Millis, PartitionIndex, ProducerId, TopicName};
    use semel_rsm::StateMachine as _;

    use super::*;

    fn record() -> impl Strategy<Value = Record> {
        let partitions = (0..4)
            .map(|index| Partition { topic: TopicName::new("a").unwrap(), index: PartitionIndex(index) });
        let id = (0..3_usize).prop_map(|number| TransactionalId::from(["x", "y", "z"][number]));
        let state = prop::sample::select(vec![
            State::Empty,
            State::Ongoing,
            State::PrepareCommit,
            State::PrepareAbort,
            State::CompleteCommit,
        ]);
        let some = subsequence(partitions.collect::<Vec<_>>(), 1..=4);
        (id, state, some, 0..8_u8, 0..3_i64).prop_map(|(id, state, partitions, kind, start)| match kind {
            0 => Record::Removed { id },
            1..=3 => Record::Marked { id, partitions },
            _ => {
                let producer = Producer::new(ProducerId(start));
                let mut transaction = Transaction::new(producer, Millis(1), Timestamp(start));
                transaction.start = Timestamp(start);
                if state == State::Ongoing || state.is_prepared() {
                    transaction.partitions = partitions.into_iter().collect();
                }
                transaction.state = state;
                Record::Put { id, transaction: Arc::new(transaction) }
            }
        })
    }

    proptest! {
        /// What is kept up to date with each record is what all of the state calls for.
        #[test]
        fn markers_to_write_are_those_that_are_owed(records in prop::collection::vec(record(), 1..60)) {
            let mut state = Transactions::new(Arc::default());
            for record in records {
                state.apply(&record);
                prop_assert_eq!(state.invariants(), Ok(()));
            }
        }
    }
}
