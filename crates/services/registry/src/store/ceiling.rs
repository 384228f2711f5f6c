//! An upper bound of the ids, in a second topic, so that it outlasts the loss of the schema topic's records.
//!
//! The ceiling is raised a block at a time, before an id above it is stored. Each ceiling belongs to one [`Generation`] of the
//! schema topic, and a generation's new ids start above the ceilings of all others. A record's key is `GENERATION CEILING`, so
//! neither a race nor compaction can lower a ceiling.

use semel_metadata::{ClusterImage, Topic};
use semel_model::{PartitionIndex, TopicId, TopicPartition};
use semel_proto::v1::Record;

use super::{Leader, Store, StoreError, topic};

const BLOCK: i32 = 1000;

/// Changes when the topic is re-created, or has an election that may lose records.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Generation(String);

#[derive(Clone, Copy, Default)]
pub(super) struct Ceilings {
    pub(super) own: i32,
    /// The highest of the other generations.
    pub(super) others: i32,
}

/// A ceiling that need not be written again.
pub(super) struct StoredCeiling {
    topic: TopicId,
    generation: Generation,
    id: i32,
}

pub(crate) fn ceiling_topic(schema_topic: &str) -> String {
    format!("{schema_topic}-ids")
}

impl Generation {
    pub(super) fn of(image: &ClusterImage, topic: &Topic) -> Self {
        let recovery = image.recovery(TopicPartition { topic: topic.id, partition: PartitionIndex(0) });
        let loss = recovery.and_then(|recovery| recovery.forced_epoch.max(recovery.unclean_epoch));
        Self(loss.map_or_else(|| topic.id.to_string(), |epoch| format!("{}/{epoch}", topic.id)))
    }
}

impl Store {
    pub(super) async fn read_ceilings(
        &self,
        image: &ClusterImage,
        generation: &Generation,
    ) -> Result<Ceilings, StoreError> {
        let mut ceilings = Ceilings::default();
        let Some(leader) = self.ceiling_leader(image)? else { return Ok(ceilings) };
        let mut unread = leader.offsets().await?;
        if !unread.is_empty() {
            let mut stream = leader.fetch(unread.clone()).await?;
            while !unread.is_empty() {
                let (records, next_offset) = leader.next(&mut stream).await?;
                for (owner, id) in records.iter().filter_map(parse) {
                    let highest =
                        if owner == generation.0 { &mut ceilings.own } else { &mut ceilings.others };
                    *highest = id.max(*highest);
                }
                unread.start = next_offset;
            }
        }
        self.note_ceiling(&leader, generation, ceilings.own);
        Ok(ceilings)
    }

    /// Makes sure that a ceiling of at least `highest_id` is stored. It is safe to repeat.
    pub(super) async fn raise_ceiling(
        &self,
        generation: &Generation,
        highest_id: i32,
    ) -> Result<(), StoreError> {
        let (mut image, name) = (self.cluster.image(), ceiling_topic(&self.topic));
        let current = image.topic_by_name(&name).map(|topic| topic.id);
        let is_stored = self.ceiling.lock().as_ref().is_some_and(|stored| {
            Some(stored.topic) == current && stored.generation == *generation && stored.id >= highest_id
        });
        if is_stored || highest_id == 0 {
            return Ok(());
        }
        let leader = loop {
            if let Some(leader) = self.ceiling_leader(&image)? {
                break leader;
            }
            self.cluster.create_topic(topic::new_topic(&image, &name, self.replication_factor)).await?;
            image = self.cluster.current_image().await?;
        };
        let id = (highest_id / BLOCK + 1).saturating_mul(BLOCK);
        let key = format!("{} {id}", generation.0);
        let record =
            Record { key: Some(key.into()), value: Some(id.to_string().into()), ..Record::default() };
        leader.append(vec![record], None).await?;
        self.note_ceiling(&leader, generation, id);
        Ok(())
    }

    /// `None` if the topic does not exist.
    fn ceiling_leader(&self, image: &ClusterImage) -> Result<Option<Leader>, StoreError> {
        let name = ceiling_topic(&self.topic);
        let Some(found) = image.topic_by_name(&name) else { return Ok(None) };
        let leader = Leader::find(&self.cluster, image, &name)?;
        topic::check(image, found, leader.leadership.broker)?;
        Ok(Some(leader))
    }

    fn note_ceiling(&self, leader: &Leader, generation: &Generation, id: i32) {
        *self.ceiling.lock() =
            Some(StoredCeiling { topic: leader.leadership.topic, generation: generation.clone(), id });
    }
}

fn parse(record: &Record) -> Option<(&str, i32)> {
    let (generation, id) = str::from_utf8(record.key()).ok()?.split_once(' ')?;
    Some((generation, id.parse().ok()?))
}
