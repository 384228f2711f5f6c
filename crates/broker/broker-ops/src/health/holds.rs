//! What retention holds for readers, for a health check.

use std::sync::Arc;

use semel_broker_replicas::{Partition, ReaderHolds};
use semel_proto::internal::v1::probe_broker_response::Faults;

use crate::health::sample::sample;

/// The partitions that keep records for a reader, the most expensive first.
pub(crate) fn held(partitions: &[Arc<Partition>]) -> Option<Faults> {
    let costs = partitions.iter().map(|one| (one, ReaderHolds(one).cost()));
    let mut held: Vec<_> = costs.filter_map(|(one, cost)| Some((one, cost.bytes, cost.reader?))).collect();
    held.sort_by_key(|(_, bytes, _)| std::cmp::Reverse(*bytes));
    faults(
        held.into_iter()
            .map(|(one, bytes, reader)| (one, format!("{} MiB for {reader}", bytes.div_ceil(1 << 20)))),
    )
}

/// Those that refuse writes for a queue's sake.
pub(crate) fn backlogged(partitions: &[Arc<Partition>]) -> Option<Faults> {
    faults(partitions.iter().filter_map(|one| Some((one, ReaderHolds(one).admit_append().err()?.message))))
}

/// Those in which a group has lost records.
pub(crate) fn given_up(partitions: &[Arc<Partition>]) -> Option<Faults> {
    faults(partitions.iter().filter_map(|one| Some((one, format!("group {}", ReaderHolds(one).given_up()?)))))
}

fn faults<'a>(found: impl Iterator<Item = (&'a Arc<Partition>, String)>) -> Option<Faults> {
    let mut found = found.peekable();
    let reason = found.peek().map(|(first, why)| format!("{}: {why}", first.name()))?;
    Some(Faults { partitions: Some(sample(found, |(one, _)| one.name().to_string())), reason })
}
