//! The index of the open partitions.

use std::sync::Arc;

use imbl::OrdMap;
use semel_model::{PartitionIndex, TopicId, TopicName, TopicPartition};

use crate::partition::Partition;

/// So many neighbours lie side by side: a wide request finds them in a few lines of memory, and a change copies no more.
const RUN: i32 = 64;

/// By index within the run; never ends with `None`.
type Run = Arc<Vec<Option<Arc<Partition>>>>;

/// The partitions that are open. Cheap to clone: a change makes the next one.
#[derive(Clone, Default)]
pub(super) struct Hosted {
    runs: OrdMap<(TopicId, i32), Run>,
    names: OrdMap<TopicName, TopicId>,
}

/// The key of its run, and its place there.
const fn place(id: TopicPartition) -> ((TopicId, i32), usize) {
    ((id.topic, id.partition.0.div_euclid(RUN)), id.partition.0.rem_euclid(RUN) as usize)
}

impl Hosted {
    pub(super) fn get(&self, id: TopicPartition) -> Option<&Arc<Partition>> {
        let (key, at) = place(id);
        self.runs.get(&key)?.get(at)?.as_ref()
    }

    pub(super) fn named(&self, topic: &str, partition: PartitionIndex) -> Option<&Arc<Partition>> {
        self.get(TopicPartition { topic: *self.names.get(topic)?, partition })
    }

    /// In the order of their ids.
    pub(super) fn all(&self) -> impl Iterator<Item = &Arc<Partition>> {
        self.runs.values().flat_map(|run| run.iter().flatten())
    }

    /// As [`all`](Self::all), from `first` on.
    pub(super) fn starting_at(&self, first: TopicPartition) -> impl Iterator<Item = &Arc<Partition>> {
        let runs = self.runs.range(place(first).0..).flat_map(|(_, run)| run.iter().flatten());
        runs.skip_while(move |partition| partition.id < first)
    }

    pub(super) fn of_topic(&self, topic: TopicId) -> impl Iterator<Item = &Arc<Partition>> {
        let first = TopicPartition { topic, partition: PartitionIndex(0) };
        self.starting_at(first).take_while(move |partition| partition.id.topic == topic)
    }

    pub(super) fn insert(&mut self, partition: Arc<Partition>) {
        self.names.insert(partition.topic.clone(), partition.id.topic);
        let (key, at) = place(partition.id);
        let run = Arc::make_mut(self.runs.entry(key).or_default());
        run.resize(run.len().max(at + 1), None);
        run[at] = Some(partition);
    }

    pub(super) fn remove(&mut self, id: TopicPartition) -> Option<Arc<Partition>> {
        let (key, at) = place(id);
        let run = Arc::make_mut(self.runs.get_mut(&key)?);
        let partition = run.get_mut(at)?.take()?;
        run.truncate(run.iter().rposition(Option::is_some).map_or(0, |last| last + 1));
        if run.is_empty() {
            self.runs.remove(&key);
        }
        // A topic of the same name may have been created since.
        if self.of_topic(id.topic).next().is_none() && self.names.get(&partition.topic) == Some(&id.topic) {
            self.names.remove(&partition.topic);
        }
        Some(partition)
    }
}
