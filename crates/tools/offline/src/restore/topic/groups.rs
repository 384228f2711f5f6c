//! The groups' positions in one topic at a cut.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result, ensure};
use semel_client::{Cluster, GroupPosition, v1};
use semel_group::{Record, share::Change};
use semel_metadata::{CoordinatorKind, Topic};
use semel_model::{Offset, PartitionIndex};

use super::copy::Copied;
use crate::restore::{
    plan::joined,
    source::{LoadedCut, Source},
    write::groups::GroupShard,
};

/// Each by group, with the old offsets.
#[derive(Default)]
pub(super) struct Positions {
    pub(super) committed: BTreeMap<String, Vec<GroupPosition>>,
    /// The first record that a share group has not finished.
    shares: BTreeMap<String, Vec<GroupPosition>>,
}

impl Positions {
    /// They are for the topic `name`.
    pub(super) fn read(source: &Source, cut: &LoadedCut, topic: &Topic, name: &str) -> Result<Self> {
        let (mut found, shards) = (Self::default(), cut.image.topic_by_name(CoordinatorKind::Group.topic()));
        for saved in shards.into_iter().flat_map(|shards| cut.partitions_of(shards)) {
            let (mut shard, extents) = (GroupShard::new(), source.extents(&saved?)?);
            source.download(&extents, 1).try_for_each(|bytes| shard.replay(bytes?))?;
            for record in shard.records() {
                match record {
                    // The offsets of a deleted topic of this name stay until it is purged.
                    Record::Offset { key, offset: Some(one) }
                        if *key.topic == *topic.name.as_str()
                            && (one.topic_id == topic.id || one.topic_id.is_zero())
                            && one.offset >= Offset::ZERO =>
                    {
                        let metadata = one.metadata.to_string();
                        let position =
                            GroupPosition { metadata, ..GroupPosition::new(name, key.partition, one.offset) };
                        found.committed.entry(key.group_id.to_string()).or_default().push(position);
                    }
                    Record::Share(group, Change::Progress(id, Some(kept))) if id.topic == topic.id => {
                        let start =
                            kept.progress.start.map(|start| GroupPosition::new(name, id.partition, start));
                        found.shares.entry(group.to_string()).or_default().extend(start);
                    }
                    _ => {}
                }
            }
        }
        Ok(found)
    }

    /// The old offsets in a partition.
    pub(super) fn offsets_in(&self, partition: PartitionIndex) -> BTreeSet<Offset> {
        let all = self.committed.values().chain(self.shares.values()).flatten();
        all.filter(|one| one.partition == partition).map(|one| one.offset).collect()
    }

    /// Forgets the positions that a group has in the new topic already: it may have gone on from there.
    pub(super) async fn drop_committed(&mut self, cluster: &Cluster) -> Result<()> {
        for (group, positions) in &mut self.committed {
            let asked = positions.iter().map(|one| v1::GroupPartitions {
                topic: one.topic.clone(),
                partitions: vec![one.partition.0],
            });
            let found = cluster.group(group).positions(asked.collect()).await?;
            positions.retain(|one| found.iter().all(|other| other.partition != one.partition));
        }
        self.committed.retain(|_, positions| !positions.is_empty());
        Ok(())
    }

    /// Errors: a group has members, or the user has no right to it.
    pub(super) async fn check(&self, cluster: &Cluster) -> Result<()> {
        for group in self.committed.keys() {
            match cluster.group(group).describe().await {
                Err(error) if error.code() == Some(v1::ErrorCode::GroupIdNotFound) => {}
                found => ensure!(
                    found?.members.is_empty(),
                    "group {group:?} has members: stop them, or leave out --groups"
                ),
            }
        }
        Ok(())
    }

    pub(super) async fn commit(
        &self,
        cluster: &Cluster,
        copied: &BTreeMap<PartitionIndex, Copied>,
    ) -> Result<()> {
        for (group, positions) in &self.committed {
            let committed = cluster.group(group).commit(&translated(positions, copied)).await;
            committed.context("the records are copied, but not all groups' offsets: stop any members of the groups, and continue with --resume")?;
        }
        Ok(())
    }

    /// A client cannot set a share group's progress. Before the records are copied, its new offsets are not known.
    pub(super) fn share_notes(
        &self,
        copied: &BTreeMap<PartitionIndex, Copied>,
    ) -> impl Iterator<Item = String> {
        self.shares.iter().map(|(group, positions)| {
            let offsets = translated(positions, copied).into_iter().map(|one| format!("{}={}", one.partition, one.offset));
            let at = if copied.is_empty() { String::new() } else { format!(" (PARTITION=OFFSET: {})", joined(offsets, " ")) };
            format!("share group {group:?} starts anew, unless you reset its offsets with kafka-share-groups.sh{at}")
        })
    }
}

fn translated(positions: &[GroupPosition], copied: &BTreeMap<PartitionIndex, Copied>) -> Vec<GroupPosition> {
    let translate = |old: &GroupPosition| {
        Some(GroupPosition { offset: *copied.get(&old.partition)?.offsets.get(&old.offset)?, ..old.clone() })
    };
    positions.iter().filter_map(translate).collect()
}
