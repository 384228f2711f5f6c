//! Invariant 11: in a group's generation a partition has one owner, and nobody commits from an older one.

use std::{collections::BTreeMap, sync::Arc};

use semel_group::{Group, MemberId, Record, consumer, streams::Task};
use semel_model::{Offset, TopicPartition};
use semel_record::{Batch, DecodeLimits};
use semel_rsm::{Entry, Stored as _};

use super::Truth;
use crate::{client::STREAMS_GROUP, cluster::SINK};

/// A member, as a client names it, and one of its epochs.
type Member = (Arc<str>, i32);

#[derive(Debug, Default)]
pub(super) struct Groups {
    /// By group and member epoch.
    owners: BTreeMap<(Arc<str>, i32), BTreeMap<TopicPartition, Arc<str>>>,
    /// Who committed last outside of transactions, and how far.
    committed: BTreeMap<(Arc<str>, TopicPartition), (Member, Offset)>,
}

impl Truth {
    /// A member was told what is its own.
    pub(crate) fn assigned<'a>(
        &mut self,
        group: &Arc<str>,
        (member, epoch): (&Arc<str>, i32),
        partitions: impl IntoIterator<Item = &'a TopicPartition>,
    ) {
        let owners = self.groups.owners.entry((group.clone(), epoch)).or_default();
        let mut twice = None;
        for id in partitions {
            let owner = owners.entry(*id).or_insert_with(|| member.clone());
            if owner != member {
                twice = Some((*id, owner.clone()));
            }
        }
        if let Some((id, owner)) = twice {
            let seen = format!("{group} epoch {epoch}: {member} and {owner} have it");
            self.fail("11: in a generation each partition has at most one owner", Some(id), seen);
        }
    }

    /// Looks at the streams group's records, and at offsets that were committed outside of transactions. Beside each stands who
    /// committed it.
    pub(super) fn look_at_offsets(&mut self, id: TopicPartition, batch: &Batch) {
        let payload = batch.payload(&DecodeLimits::default());
        let mut has_streams_changed = false;
        for view in payload.iter().flat_map(|payload| payload.views()).flatten() {
            let Some(key) = view.key.map(<[u8]>::to_vec) else { continue };
            let entry = Entry::Plain { key, value: view.value.map(<[u8]>::to_vec) };
            let (key, offset) = match Group::decode(entry) {
                Ok(Some(Record::Offset { key, offset: Some(offset) })) => (key, offset),
                // The group has expired, and the next of its name counts its generations from 1.
                Ok(Some(
                    Record::ClassicRemoved(gone)
                    | Record::Consumer(consumer::Record { group_id: gone, change: consumer::Change::Removed }),
                )) => {
                    self.groups.owners.retain(|(group, _), _| *group != gone.0);
                    continue;
                }
                Ok(Some(Record::Streams(_, change))) => {
                    self.streams_changed(change);
                    has_streams_changed = true;
                    continue;
                }
                _ => continue,
            };
            let Some((member, epoch)) = committer(&offset.metadata) else { continue };
            if *key.group_id == *STREAMS_GROUP {
                let task = Task { subtopology: key.topic, partition: key.partition.get() };
                self.streams_committed(task, &MemberId(member), epoch, offset.offset);
                continue;
            }
            let topic = if *key.topic == *SINK { self.topics.sink } else { self.topics.source };
            let of = TopicPartition { topic, partition: key.partition };
            let group = key.group_id.0.clone();
            let place = (group.clone(), of);
            let last = self.groups.committed.insert(place, ((member.clone(), epoch), offset.offset));
            let is_late = |((other, newest), at): &(Member, Offset)| {
                *other != member && epoch <= *newest || offset.offset < *at
            };
            if last.as_ref().is_some_and(is_late) {
                let seen = format!(
                    "{member} in epoch {epoch} has committed {} of partition {}, after {last:?}",
                    offset.offset, key.partition
                );
                return self.fail("11: nobody commits from an older generation", Some(id), seen);
            }
            self.passed(&group, of, offset.offset);
        }
        if has_streams_changed {
            self.check_streams_tasks();
        }
    }

    /// Where a group goes on.
    pub(super) fn group_position(&self, group: &Arc<str>, id: TopicPartition) -> Offset {
        self.groups.committed.get(&(group.clone(), id)).map_or(Offset::ZERO, |(_, at)| *at)
    }

    /// A member's commit was acknowledged.
    pub(crate) fn position_promised(&mut self, group: &Arc<str>, id: TopicPartition, offset: Offset) {
        let known = self.group_position(group, id);
        if known < offset {
            let seen = format!("{group} was told that {offset} is committed, it has {known}");
            self.fail("11: a position that was committed is kept", Some(id), seen);
        }
    }
}

/// The note beside an offset: `member epoch`.
fn committer(note: &str) -> Option<Member> {
    let (member, epoch) = note.split_once(' ')?;
    Some((member.into(), epoch.parse().ok()?))
}
