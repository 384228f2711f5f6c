//! Which objects are at hand, and which make room for others.
//!
//! An object stays until it has been read through or its reader has had time to. Otherwise a fetch of more partitions than fit would
//! download each object again for every response.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use semel_broker_replicas::TieredPartition;
use semel_env::RealDisk;
use semel_log::SegmentFile;
use semel_model::TopicPartition;
use semel_object_storage::tier::{Entry, Kind, List, object::Index};
use tokio::time::Instant;

/// An object that nobody has read for so long makes room.
const IDLE: Duration = Duration::from_secs(2);
/// So does one that has been here for so long, however slowly it is being read.
const STAY: Duration = Duration::from_secs(10);
/// Each object has a file descriptor. There are so many, and one more for each 4 MiB of the cache.
const OBJECTS_MIN: u64 = 256;

pub(crate) type Key = (TopicPartition, Entry);

#[derive(Clone)]
pub(crate) enum Content {
    List(Arc<List>),
    /// The file has no name, so nothing is left after a crash.
    Batches(Arc<SegmentFile<RealDisk>>, Arc<Index>),
}

#[derive(Clone)]
pub(crate) struct LoadError {
    pub(crate) message: String,
    /// The store works, and the object is missing or damaged.
    pub(crate) is_lost: bool,
}

pub(crate) struct Slot {
    pub(crate) of: TieredPartition,
    /// Of the last download.
    pub(crate) result: Option<Result<Content, LoadError>>,
    pub(crate) is_loading: bool,
    /// Whether it counts against the cache's size.
    pub(crate) has_room: bool,
    pub(crate) is_read_through: bool,
    /// When the last download ended.
    pub(crate) changed_at: Instant,
    pub(crate) used_at: Instant,
}

#[derive(Default)]
pub(crate) struct Cache {
    pub(crate) slots: BTreeMap<Key, Slot>,
}

impl Slot {
    pub(crate) fn new(of: &TieredPartition, now: Instant) -> Self {
        Self {
            of: of.clone(),
            result: None,
            is_loading: false,
            has_room: false,
            is_read_through: false,
            changed_at: now,
            used_at: now,
        }
    }

    pub(crate) fn error(&self) -> Option<&LoadError> {
        self.result.as_ref()?.as_ref().err()
    }

    fn is_idle(&self, now: Instant) -> bool {
        now >= self.used_at.max(self.changed_at) + IDLE
    }

    fn may_go(&self, now: Instant) -> bool {
        // A response that is being sent keeps the file's space.
        let is_sent =
            matches!(&self.result, Some(Ok(Content::Batches(file, _))) if Arc::strong_count(file) > 1);
        let is_done = !is_sent && (self.is_read_through || self.is_idle(now));
        !self.is_loading && (is_done || now >= self.changed_at + STAY)
    }
}

impl Cache {
    pub(crate) fn bytes(&self) -> u64 {
        self.slots.iter().filter(|(_, slot)| slot.has_room).map(|(key, _)| u64::from(key.1.size)).sum()
    }

    /// Gives the object room within `bytes_max`, if others can go. Returns those, to be dropped without the lock. An object that is
    /// larger than the cache gets it alone.
    pub(crate) fn reserve(&mut self, key: &Key, bytes_max: u64, now: Instant) -> Option<Vec<Slot>> {
        // Pages must not wait for the objects that they name, nor the other way round.
        let held = self.slots.iter().filter(|(other, slot)| slot.has_room && other.1.kind == key.1.kind);
        let bytes_max = if key.1.kind == Kind::Batches { bytes_max } else { 32 << 20 };
        let (mut count, mut bytes, mut spare) = (1, u64::from(key.1.size), Vec::new());
        for (other, slot) in held {
            (count, bytes) = (count + 1, bytes + u64::from(other.1.size));
            // Idle ones first: a lookup that needs two objects must not evict each for the other.
            let rank = (!slot.is_idle(now), !slot.is_read_through);
            spare.extend(slot.may_go(now).then_some((rank, slot.used_at, *other)));
        }
        spare.sort_unstable();
        let mut evicted = 0;
        while count > 1 && (bytes > bytes_max || count > OBJECTS_MIN + (bytes_max >> 22)) {
            let (_, _, (_, entry)) = spare.get(evicted)?;
            (count, bytes, evicted) = (count - 1, bytes - u64::from(entry.size), evicted + 1);
        }
        self.slots.get_mut(key)?.has_room = true;
        Some(spare[..evicted].iter().filter_map(|(.., other)| self.slots.remove(other)).collect())
    }
}

#[cfg(test)]
mod tests {
    use semel_metadata::tier::TierPointer;
    use semel_model::{MetadataIndex, Offset, PartitionIndex, TopicId, TopicName};

    use super::*;

    /// Asks for room for an object of 10 bytes in a cache of 20. Returns the offsets of those that have room then.
    fn add(cache: &mut Cache, offset: i64, now: Instant) -> Vec<i64> {
        let of = TieredPartition {
            id: TopicPartition { topic: TopicId::ZERO, partition: PartitionIndex(0) },
            topic: TopicName::new("t").unwrap(),
            pointer: TierPointer::empty(Offset::ZERO, MetadataIndex::ZERO),
            directory: "unused".into(),
            waiters: Arc::default(),
        };
        let key = (of.id, Entry::parse(&format!("{offset:020}_9_0_1_0_0_0_2_10_00000000.batches")).unwrap());
        cache.slots.insert(key, Slot::new(&of, now));
        cache.reserve(&key, 20, now);
        cache.slots.iter().filter(|(_, slot)| slot.has_room).map(|(key, _)| key.1.start.0).collect()
    }

    #[test]
    fn an_object_stays_until_it_is_read_through_idle_or_overdue() {
        let (mut cache, now) = (Cache::default(), Instant::now());
        assert_eq!([0, 1, 2].map(|offset| add(&mut cache, offset, now))[2], [0, 1]);
        cache.slots.values_mut().nth(1).unwrap().is_read_through = true;
        assert_eq!(add(&mut cache, 2, now), [0, 2]);
        cache.slots.values_mut().next().unwrap().used_at = now + IDLE;
        assert_eq!(add(&mut cache, 3, now + IDLE), [0, 3]);
        cache.slots.values_mut().for_each(|slot| slot.used_at = now + STAY);
        assert_eq!(add(&mut cache, 4, now + STAY), [3, 4]);
        let (last, later) = (cache.slots.values_mut().last().unwrap(), now + STAY + IDLE);
        (last.is_read_through, last.used_at) = (true, later);
        assert_eq!(add(&mut cache, 5, later), [4, 5]);
    }
}
