//! Unclean elections as every broker remembers them, for metadata that is restored or rebuilt without them.
//!
//! Coordinators and leaders distrust the transactions that span such an election, and no log shows that it has happened.

use std::{collections::BTreeMap, fmt};

use semel_model::{LeaderEpoch, PartitionIndex, Timestamp, TopicId, TopicPartition};

use crate::{ClusterImage, Record};

/// Each partition's [`forced_epoch` and `forced_at`](super::PartitionRecovery). Its text has a line for each: `election`, the topic's
/// id, the partition and these two, with tabs between them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ForcedElections(BTreeMap<TopicPartition, (LeaderEpoch, Timestamp)>);

impl ForcedElections {
    /// Returns whether it is later than the partition's known one.
    pub fn insert(&mut self, id: TopicPartition, election: (LeaderEpoch, Timestamp)) -> bool {
        let is_new = self.0.get(&id) < Some(&election);
        if is_new {
            self.0.insert(id, election);
        }
        is_new
    }

    /// Takes note of a partition's election in `image`. Returns whether it is new.
    pub fn note(&mut self, id: TopicPartition, image: &ClusterImage) -> bool {
        election_in(image, id).is_some_and(|election| self.insert(id, election))
    }

    /// Takes note of all elections in `image`, and forgets those of its deleted topics.
    pub fn note_all(&mut self, image: &ClusterImage) {
        image.recoveries().for_each(|(id, _)| _ = self.note(id, image));
        self.0.retain(|id, _| !image.was_deleted(id.topic));
    }

    /// The first leader epoch after a partition's election.
    #[must_use]
    pub fn epoch_of(&self, id: TopicPartition) -> Option<LeaderEpoch> {
        self.0.get(&id).map(|(epoch, _)| *epoch)
    }

    /// By partition.
    pub fn iter(&self) -> impl Iterator<Item = (TopicPartition, (LeaderEpoch, Timestamp))> {
        self.0.iter().map(|(id, election)| (*id, *election))
    }

    /// The records that give the partitions of `image` the elections that it lacks.
    #[must_use]
    pub fn missing_in(&self, image: &ClusterImage) -> Vec<Record> {
        let missing = self.iter().filter(|(id, election)| election_in(image, *id) < Some(*election));
        let records = missing.filter_map(|(partition, (epoch, time))| {
            image.topic_or_trashed(partition.topic)?.partition(partition.partition)?;
            let mut recovery = image.recovery(partition).cloned().unwrap_or_default();
            (recovery.forced_epoch, recovery.forced_at) = (Some(epoch), Some(time));
            Some(Record::PartitionRecovery { partition, recovery })
        });
        records.collect()
    }

    /// Adds what [`Display`](fmt::Display) wrote, and passes over other lines.
    pub fn merge(&mut self, text: &str) {
        let parse = |line: &str| {
            let mut fields = line.strip_prefix("election\t")?.split('\t');
            let topic = TopicId::parse(fields.next()?)?;
            let partition = PartitionIndex(fields.next()?.parse().ok()?);
            let epoch = LeaderEpoch(fields.next()?.parse().ok()?);
            Some((TopicPartition { topic, partition }, (epoch, Timestamp(fields.next()?.parse().ok()?))))
        };
        text.lines().filter_map(parse).for_each(|(id, election)| _ = self.insert(id, election));
    }
}

impl fmt::Display for ForcedElections {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.iter().try_for_each(|(id, (epoch, time))| {
            writeln!(f, "election\t{}\t{}\t{}\t{}", id.topic, id.partition.0, epoch.0, time.0)
        })
    }
}

fn election_in(image: &ClusterImage, id: TopicPartition) -> Option<(LeaderEpoch, Timestamp)> {
    let recovery = image.recovery(id)?;
    recovery.forced_epoch.zip(recovery.forced_at)
}
