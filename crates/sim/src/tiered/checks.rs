//! Shows the reference each pointer and what leaders serve, and ends the run.

use std::{collections::BTreeMap, time::Duration};

use semel_metadata::tier::TierPointer;
use semel_model::{Offset, Timestamp, TopicPartition};
use semel_object_storage::tier::{Entry, Kind, List};

use super::{Simulation, newest_image};
use crate::{
    client::Client,
    cluster::Cluster,
    truth::tiered::{LISTED, READABLE},
    world::World,
};

/// After the last fault.
const SETTLED_WITHIN: Duration = Duration::from_secs(600);

/// By their keys.
type Objects = BTreeMap<String, Entry>;

impl Simulation {
    /// Looks again whenever the metadata has changed or objects were deleted.
    pub(super) async fn follow_pointers(&self) {
        let (mut known, mut seen) = (BTreeMap::<TopicPartition, (TierPointer, Objects)>::new(), (None, 0));
        loop {
            let (image, has_shrunk) = self
                .cluster
                .until(|Cluster { world, .. }| {
                    let (image, count) = (newest_image(world)?, world.bucket.objects.len());
                    let (index, before) = std::mem::replace(&mut seen, (Some(image.index()), count));
                    (index != seen.0 || count < before).then(|| (image.clone(), count < before))
                })
                .await;
            self.cluster.world(|world| {
                for (id, pointer) in image.tiers().filter(|(id, _)| !image.is_tier_stale(*id)) {
                    let before = known.get(&id);
                    if let Some((_, objects)) = before.filter(|(before, _)| before == pointer)
                        && (!has_shrunk || objects.keys().all(|key| world.bucket.objects.contains_key(key)))
                    {
                        continue;
                    }
                    let objects = listed(world, id, pointer);
                    for (key, entry) in &objects {
                        if entry.kind == Kind::Batches
                            && before.is_none_or(|(_, before)| !before.contains_key(key))
                        {
                            world.truth.tiered.counts.objects += 1;
                            world.truth.uploaded(
                                id,
                                entry.stamp.leader_epoch,
                                world.bucket.objects[key].slice(..entry.bytes as usize),
                            );
                        }
                    }
                    let age = self.plan.retention.filter(|_| world.truth.tiered.is_archive(id));
                    let expired_before = Timestamp(age.map_or(0, |age| world.true_time().0 - age.0));
                    world.truth.tier_starts_at(id, pointer.start, expired_before);
                    known.insert(id, (pointer.clone(), objects));
                }
                world.truth.tiered.image = Some(image);
            });
        }
    }

    /// Asks deposed leaders too.
    pub(super) async fn read_at_random(&self) {
        for id in self.ids().into_iter().cycle() {
            self.rest(Duration::from_millis(60)).await;
            self.cluster.with(|Cluster { brokers, world, .. }| {
                for broker in brokers {
                    let Some(replica) = broker.replica(id) else { continue };
                    let (start, end) = (replica.earliest_offset(), replica.last_stable_offset());
                    let span = end.since(start).clamp(0, world.random.pick(&[40, i64::MAX])).unsigned_abs();
                    broker.check_read(
                        id,
                        end.max(start).plus(-world.random.below(span + 1).cast_signed()),
                        world,
                    );
                }
            });
        }
    }

    pub(super) async fn supervise(&self, sources: &[TopicPartition]) {
        self.cluster
            .until(|Cluster { world, .. }| (world.now >= world.settings.duration).then_some(()))
            .await;
        self.cluster.with(Cluster::end_faults);
        self.cluster.with(|cluster| cluster.clients.iter_mut().for_each(Client::close));
        let (mut deadline, mut read, ids) = (self.cluster.now() + SETTLED_WITHIN, 0, self.ids());
        let latest = deadline + 10 * SETTLED_WITHIN;
        while let Err(why) = self.cluster.with(|cluster| {
            cluster.elect_where_asked();
            cluster.is_well(sources)?;
            let leaders: Vec<_> = ids.iter().map(|id| settled(cluster, *id)).collect::<Result<_, _>>()?;
            for (id, (leader, mut next, end)) in ids.iter().zip(leaders) {
                while next < end {
                    let read = cluster.brokers[leader].check_read(*id, next, &mut cluster.world);
                    next = read
                        .filter(|read| *read > next)
                        .ok_or_else(|| format!("{id} cannot be read at {next}"))?;
                }
            }
            Ok(())
        }) {
            // A slow worker may have much to catch up with.
            if std::mem::replace(&mut read, self.cluster.world(|world| world.truth.read_in_all())) < read {
                deadline = deadline.max(self.cluster.now() + SETTLED_WITHIN / 5).min(latest);
            }
            if self.cluster.now() > deadline {
                self.cluster.world(|world| {
                    world.truth.fail("all is uploaded, read and swept when all faults are over", None, why)
                });
            }
            self.cluster.sleep(Duration::from_secs(1)).await;
        }
    }
}

/// The objects of a pointer, which must be there and hold all of its offsets.
fn listed(world: &mut World, id: TopicPartition, pointer: &TierPointer) -> Objects {
    let (mut pending, mut objects, mut next) =
        (Vec::from_iter(Entry::manifest_of(pointer).unwrap_or_default()), Objects::new(), pointer.start);
    while let Some(entry) = pending.pop() {
        let key = entry.key(id);
        let Some(bytes) = world.bucket.objects.get(&key) else {
            world.truth.fail(LISTED, Some(id), key);
            break;
        };
        if entry.kind != Kind::Batches {
            pending.extend(
                List::decode(&entry, bytes)
                    .unwrap_or_default()
                    .0
                    .iter()
                    .rev()
                    .filter(|one| one.end > pointer.start),
            );
        } else if entry.start.max(pointer.start) == next {
            next = entry.end;
        } else {
            break;
        }
        objects.insert(key, entry);
    }
    if next != pointer.end {
        world.truth.fail(READABLE, Some(id), format!("the objects of {pointer:?} end at {next}"));
    }
    objects
}

/// The leader and the offsets of a partition, once its replicas have no records and the bucket has no garbage.
fn settled(
    Cluster { brokers, world, .. }: &mut Cluster,
    id: TopicPartition,
) -> Result<(usize, Offset, Offset), String> {
    let (name, image) = (world.history.name(id), newest_image(world).ok_or("there is no metadata")?.clone());
    let (Some(state), Some(pointer), false) = (image.partition(id), image.tier(id), image.is_tier_stale(id))
    else {
        return Err(format!("{name} has no current pointer"));
    };
    for broker in brokers.iter().filter(|broker| state.replicas.contains(&broker.id)) {
        let local = broker.replica(id).map(|replica| replica.log_start_offset()..replica.log_end_offset());
        if local != Some(pointer.end..pointer.end) || !state.isr.contains(&broker.id) {
            return Err(format!(
                "broker {} has {local:?} of {name}, with {state:?} and {pointer:?}",
                broker.id
            ));
        }
    }
    let (listed, prefix) = (listed(world, id, pointer), semel_object_storage::tier::directory(id) + "/");
    let unlisted =
        world.bucket.objects.keys().filter(|key| key.starts_with(&prefix) && !listed.contains_key(*key));
    let is_garbage = |entry: &Entry| {
        entry.stamp.sequence <= pointer.sequence && entry.stamp.leader_epoch >= pointer.first_epoch
    };
    if let Some(entry) = unlisted.filter_map(|key| Entry::parse(key)).find(is_garbage) {
        return Err(format!("{entry} of {name} is not swept"));
    }
    let leader = brokers.iter().position(|broker| Some(broker.id) == state.leader);
    Ok((leader.ok_or_else(|| format!("{name} has no leader"))?, pointer.start, pointer.end))
}
