//! Reads each cut from the bucket as a restored cluster's consumers would, and compares it with the reference.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use semel_group::{Group, Record};
use semel_model::{Offset, ProducerEpoch, ProducerId, TopicPartition};
use semel_object_storage::cut::{CutManifest, ObjectId, PartitionCopy};
use semel_record::{Batches, Outcome};
use semel_rsm::Stored as _;
use semel_txn::TransactionVersion;

use super::{
    Manifest, Simulation,
    stages::{PURGERS, RELAYERS},
};
use crate::{
    Flaw, Violation,
    truth::{
        commits::{CommitHistory, entry_of},
        mirrored::{Records, difference, outcome_of, records_of},
    },
    world::World,
};

const COMPLETE: &str = "22: a cut in the bucket has all its objects";
const INHERITED: &str = "a cut lists only its parent's objects and newer ones";
const ONE_INSTANT: &str =
    "22: a restored cluster holds exactly the transactions that had committed at one instant";
const OFFSETS: &str = "22: a restored group's offsets go with the restored records";

type Restored = BTreeMap<TopicPartition, Records>;

impl Simulation {
    /// Also those whose takers never heard that they were stored.
    pub(crate) async fn restore_cuts(&self) {
        loop {
            self.cluster.sleep(Duration::from_millis(50)).await;
            for (name, manifest) in self.manifests.borrow().iter().filter(|(_, one)| !one.is_checked.get()) {
                let key = name.key();
                self.cluster.world(|world| {
                    manifest.is_checked.set(world.bucket.objects.contains_key(&key));
                    if manifest.is_checked.get()
                        && let Err(Violation { invariant, partition, seen }) = self.check(manifest, world)
                    {
                        world.truth.fail(invariant, partition, format!("{key}: {seen}"));
                    }
                });
            }
        }
    }

    /// What a restore and the sweep rely on, of partial cuts too.
    fn check_objects(&self, cut: &CutManifest, world: &World) -> Result<(), Violation> {
        let fail = |invariant, seen| Err(Violation { invariant, partition: None, seen });
        if !cut.is_consistent() {
            return fail(COMPLETE, "a partition's entry is inconsistent".to_owned());
        }
        let manifests = self.manifests.borrow();
        let parent = manifests.values().map(|one| &one.cut).rfind(|one| one.name.id == cut.name.parent);
        let inherited = parent.map(objects).unwrap_or_default();
        let first_new = parent.map_or(0, |parent| parent.name.number + 1);
        for object in objects(cut).difference(&inherited) {
            if !world.bucket.objects.contains_key(&object.key()) {
                return fail(COMPLETE, format!("{} is missing", object.key()));
            } else if object.cut < first_new {
                return fail(INHERITED, object.key());
            }
        }
        Ok(())
    }

    fn check(&self, manifest: &Manifest, world: &World) -> Result<(), Violation> {
        self.check_objects(&manifest.cut, world)?;
        if !manifest.cut.name.is_complete {
            return Ok(());
        }
        let image = self.image_of(&manifest.cut);
        let history = world.truth.commits.as_ref().expect("a run with a backup records its commits");
        let all = image.topics().filter(|topic| topic.id != world.truth.topics.transactions);
        let restored =
            all.flat_map(|topic| topic.iter()).map(|(id, _)| Ok((id, restore(manifest, id, world)?)));
        let restored: Restored = restored.collect::<Result<_, Violation>>()?;
        let compare = |commits| {
            restored.iter().try_for_each(|(id, records)| {
                let PartitionCopy { start, end, .. } = manifest.cut.partitions[id];
                let expected = history.expected(*id, commits, end);
                let is_compacted = world.truth.topics.is_compacted(id.topic);
                difference([records, &expected], &(start..Offset(i64::MAX)), is_compacted)
                    .map_or(Ok(()), |seen| Err(violation(ONE_INSTANT, *id, format!("up to {end}: {seen}"))))
            })
        };
        // Any instant during the attempt will do.
        compare(manifest.witness.commits_when_held).or_else(|wrong| {
            manifest.witness.commits.clone().find_map(|commits| compare(commits).ok()).ok_or(wrong)
        })?;
        if let Some(queue) = &world.truth.queue {
            let checked = queue.check_cut(&manifest.cut, &restored, &world.truth.topics);
            return checked.map_err(|(invariant, seen)| Violation { invariant, partition: None, seen });
        }
        let groups = restored.iter().filter(|(id, _)| id.topic == world.truth.topics.groups);
        self.check_offsets(manifest, groups.flat_map(|(_, records)| records.values()), history)
    }

    /// No group is beyond its input or its output, and none needs a record that is gone.
    fn check_offsets<'a>(
        &self,
        manifest: &Manifest,
        log: impl Iterator<Item = &'a semel_record::Record>,
        history: &CommitHistory,
    ) -> Result<(), Violation> {
        let (cut, image, mut purged) = (&manifest.cut, self.image_of(&manifest.cut), Offset::ZERO);
        let (relay_id, relay) = cut
            .partitions
            .iter()
            .find(|(id, _)| Some(id.topic) == history.relay)
            .expect("it is never deleted");
        for record in log {
            let Ok(Some(Record::Offset { key, offset: Some(committed) })) = Group::decode(entry_of(record))
            else {
                continue;
            };
            let topic = image.topic_by_name(&key.topic).expect("no group's input is deleted").id;
            let (id, position) = (TopicPartition { topic, partition: key.partition }, committed.offset);
            let end = cut.partitions[&id].last_stable_offset;
            if position > end {
                return Err(violation(
                    OFFSETS,
                    id,
                    format!("{:?} is at {position}, its input ends at {end}", key.group_id),
                ));
            }
            if *key.group_id == *RELAYERS && self.outputs.borrow()[&position] >= relay.end {
                return Err(violation(
                    OFFSETS,
                    *relay_id,
                    format!("the output for the input before {position} is missing"),
                ));
            }
            if *key.group_id == *PURGERS {
                purged = position;
            }
        }
        if purged < relay.start {
            return Err(violation(
                OFFSETS,
                *relay_id,
                format!("its group is at {purged}, it starts at {}", relay.start),
            ));
        }
        Ok(())
    }
}

/// A partition's committed records. What is open at the end is aborted.
fn restore(manifest: &Manifest, id: TopicPartition, world: &World) -> Result<Records, Violation> {
    let mut committed = Records::new();
    let mut open: BTreeMap<ProducerId, (ProducerEpoch, Records)> = BTreeMap::new();
    let copy = manifest.cut.partitions.get(&id);
    for extent in &copy.ok_or_else(|| violation(COMPLETE, id, "it has no copy".to_owned()))?.log {
        let (object, range) = (&world.bucket.objects[&extent.object.key()], extent.range());
        for batch in Batches::new(object.slice(range.start as usize..range.end as usize)).flatten() {
            let header = batch.header;
            if header.attributes.is_control() {
                let ended =
                    open.remove(&header.producer_id).filter(|_| outcome_of(&batch) == Some(Outcome::Commit));
                committed.extend(ended.into_iter().flat_map(|(_, records)| records));
            } else if header.attributes.is_transactional() {
                open.entry(header.producer_id)
                    .or_insert((header.producer_epoch, Records::new()))
                    .1
                    .extend(records_of(&batch));
            } else {
                committed.extend(records_of(&batch));
            }
        }
    }
    if world.has(Flaw::CoordinatorLogsRestored) {
        // The coordinators send their markers again. Only those of version 2 say which transaction they end.
        for (producer, (epoch, records)) in open {
            let is_marked = manifest.witness.committing.get(&producer).is_some_and(|owed| {
                owed.partitions.iter().any(|partition| partition.to_string() == world.history.name(id))
                    && owed.producer.epoch.0 == epoch.0 + i16::from(owed.version == TransactionVersion::V2)
            });
            committed.extend(records.into_iter().filter(|_| is_marked));
        }
    }
    Ok(committed)
}

fn objects(cut: &CutManifest) -> BTreeSet<ObjectId> {
    cut.partitions.values().flat_map(|copy| &copy.log).chain(&cut.image).map(|one| one.object).collect()
}

const fn violation(invariant: &'static str, id: TopicPartition, seen: String) -> Violation {
    Violation { invariant, partition: Some(id), seen }
}
