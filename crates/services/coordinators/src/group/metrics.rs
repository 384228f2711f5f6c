//! What the coordinator counts. Only committed offsets are labelled by what clients send, since lag is what people watch; how
//! many are listed is bounded.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, PoisonError},
};

use semel_group::{groups::count::Counts, offsets::PartitionKey};
use semel_model::PartitionIndex;
use semel_runtime::metrics::{IntCounter, IntGauge, IntGaugeVec, Registry};

/// Of all shards of this process. Cheap to clone; all clones are one.
#[derive(Clone)]
pub(crate) struct Metrics {
    groups: IntGaugeVec,
    rebalances: IntCounter,
    commits: IntCounter,
    offsets: IntGaugeVec,
    offsets_left_out: IntGauge,
    seen: Arc<Mutex<BTreeMap<PartitionIndex, Counts>>>,
}

impl Metrics {
    pub(crate) fn new(registry: &Registry) -> Self {
        Self {
            groups: registry.gauge_vec(
                "groups",
                "Groups that have a protocol, in the shards that this coordinator owns, by type and state",
                &["type", "state"],
            ),
            rebalances: registry.counter("group_rebalances_total", "Rebalances: new generations and group epochs"),
            commits: registry
                .counter("group_offset_commits_total", "Offsets committed, one for each partition"),
            offsets: registry.gauge_vec(
                "group_committed_offset",
                "A group's committed offset; its lag is the high watermark minus this value",
                &["group", "topic", "partition"],
            ),
            offsets_left_out: registry.gauge(
                "group_committed_offsets_left_out",
                "Committed offsets that semel_group_committed_offset does not list, because there are too many",
            ),
            seen: Arc::default(),
        }
    }

    pub(crate) fn committed(&self, offsets: usize) {
        self.commits.inc_by(offsets as u64);
    }

    /// Takes note of what each shard has; those that are not named have left. `None`: as before.
    pub(crate) fn counted(&self, counts: impl IntoIterator<Item = (PartitionIndex, Option<Counts>)>) {
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        let mut before = std::mem::take(&mut *seen);
        for (shard, counts) in counts {
            let last = before.remove(&shard).unwrap_or_default();
            if let Some(counts) = &counts {
                self.changed(&last, counts);
            }
            seen.insert(shard, counts.unwrap_or(last));
        }
        before.values().for_each(|left| self.changed(left, &Counts::default()));
    }

    /// Touches only the series that differ.
    fn changed(&self, before: &Counts, now: &Counts) {
        // A shard that came back counts from zero.
        self.rebalances.inc_by(now.rebalances.checked_sub(before.rebalances).unwrap_or(now.rebalances));
        self.offsets_left_out.add(now.offsets_left_out.cast_signed() - before.offsets_left_out.cast_signed());
        for key in before.groups.keys().chain(now.groups.keys()).collect::<BTreeSet<_>>() {
            let [before, now] =
                [before, now].map(|counts| counts.groups.get(key).map_or(0, |count| count.cast_signed()));
            self.groups.with_label_values(&[key.0, key.1]).add(now - before);
        }
        // It fails where there is nothing to remove.
        let remove = |key: &PartitionKey| {
            drop(self.offsets.remove_label_values(&labels(key, &key.partition.to_string())))
        };
        let mut earlier = before.offsets.iter().peekable();
        for entry @ (key, offset) in &now.offsets {
            while let Some((gone, _)) = earlier.next_if(|(known, _)| known < key) {
                remove(gone);
            }
            if earlier.next_if(|(known, _)| known == key) != Some(entry) {
                self.offsets.with_label_values(&labels(key, &key.partition.to_string())).set(offset.get());
            }
        }
        earlier.for_each(|(gone, _)| remove(gone));
    }
}

fn labels<'a>(key: &'a PartitionKey, partition: &'a str) -> [&'a str; 3] {
    [key.group_id.as_str(), &key.topic, partition]
}

#[cfg(test)]
mod tests {
    use semel_model::Offset;

    use super::*;

    #[test]
    fn committed_offsets_are_listed_as_long_as_they_are_there() {
        let registry = Registry::new();
        let metrics = Metrics::new(&registry);
        let counts = |offsets: &[(&str, i64)], offsets_left_out| {
            let one = |(group, offset): &(&str, i64)| {
                let partition = PartitionIndex(3);
                (PartitionKey { group_id: (*group).into(), topic: "t".into(), partition }, Offset(*offset))
            };
            let offsets = offsets.iter().map(one).collect();
            [(PartitionIndex(0), Some(Counts { offsets, offsets_left_out, ..Counts::default() }))]
        };
        let series = |group: &str, offset| {
            format!(
                "semel_group_committed_offset{{group=\"{group}\",partition=\"3\",topic=\"t\"}} {offset}\n"
            )
        };
        metrics.counted(counts(&[("a", 5), ("b", 7)], 9));
        let text = registry.encode();
        assert!(text.contains(&series("a", 5)) && text.contains(&series("b", 7)), "{text}");
        assert!(text.contains("semel_group_committed_offsets_left_out 9\n"), "{text}");
        metrics.counted(counts(&[("b", 8)], 0));
        // One that is busy is still there.
        metrics.counted([(PartitionIndex(0), None)]);
        let text = registry.encode();
        assert!(!text.contains("group=\"a\"") && text.contains(&series("b", 8)), "{text}");
    }
}
