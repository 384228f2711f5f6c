//! The share groups whose dead letters this broker fails to write.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;
use semel_proto::internal::v1::probe_broker_response::WaitingLetters;

use crate::health::sample::{LISTED_MAX, sample};

/// The last attempt of one queue, which has failed.
#[derive(Debug)]
pub struct LetterFailure {
    /// The share group.
    pub group: Arc<str>,
    /// The partition of the records, as `topic-0`.
    pub partition: String,
    /// The records that wait.
    pub records: u64,
    /// Why their letters were not written.
    pub reason: String,
}

/// The failures whose writers still hold them.
#[derive(Default)]
pub(crate) struct LetterFailures(Mutex<Vec<Weak<LetterFailure>>>);

impl LetterFailures {
    pub(crate) fn add(&self, failure: LetterFailure) -> Arc<LetterFailure> {
        let (failure, mut all) = (Arc::new(failure), self.0.lock());
        if all.len() == all.capacity() {
            all.retain(|one| one.strong_count() > 0);
        }
        all.push(Arc::downgrade(&failure));
        failure
    }

    /// The first few groups, each with the reason of its first partition.
    pub(crate) fn report(&self) -> Vec<WaitingLetters> {
        let held: Vec<_> = self.0.lock().iter().filter_map(Weak::upgrade).collect();
        let mut groups = BTreeMap::<&str, BTreeMap<&str, &LetterFailure>>::new();
        for failure in &held {
            groups.entry(&failure.group).or_default().insert(&failure.partition, failure);
        }
        let of_group = |(group, failures): (&str, BTreeMap<&str, &LetterFailure>)| WaitingLetters {
            group: group.to_owned(),
            records: failures.values().map(|one| one.records).sum(),
            reason: failures.values().next().map(|one| one.reason.clone()).unwrap_or_default(),
            partitions: Some(sample(failures.into_keys(), str::to_owned)),
        };
        groups.into_iter().take(LISTED_MAX).map(of_group).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_counts_once_and_only_while_it_is_held() {
        let all = LetterFailures::default();
        let add = |partition: &str, records, reason: &str| {
            let (partition, reason) = (partition.to_owned(), reason.to_owned());
            all.add(LetterFailure { group: "g".into(), partition, records, reason })
        };
        let held = [add("t-1", 2, "no leader"), add("t-0", 1, "no topic"), add("t-0", 5, "no right")];
        (0..1000).for_each(|_| drop(add("t-2", 100, "over")));
        let partitions = Some(sample(["t-0", "t-1"], str::to_owned));
        let expected =
            WaitingLetters { group: "g".into(), records: 7, reason: "no right".into(), partitions };
        assert_eq!(all.report(), [expected]);
        assert!(all.0.lock().len() < 10);
        drop(held);
        assert_eq!(all.report(), []);
    }
}
