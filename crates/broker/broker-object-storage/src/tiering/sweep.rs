//! Deletes the objects that neither the cluster nor a backup can need again. The live broker with the lowest id does it; two at once
//! would do no harm.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use semel_metadata::{
    ClusterImage,
    config::broker::SEMEL_BACKUP_INTERVAL_MS,
    retention::awaits_settings,
    tier::{TierChange, TierPointer},
};
use semel_model::{LeaderEpoch, MetadataIndex, Offset, TopicId, TopicPartition};
use semel_object_storage::tier::ROOT;
use tokio::time::Instant;

use crate::{
    bucket::{Bucket, Trouble},
    tiering::node::{Node, stored},
};

/// Between two rounds, in task intervals.
const ROUND: u32 = 12;
/// Listing takes longer the more there is, so a partition sits out one round for each so many bytes.
const BYTES_PER_ROUND: u64 = 4 << 30;
/// A round may fail because a broker restarts, or because another has swept meanwhile.
const PATIENCE: Duration = Duration::from_secs(30);
/// A partition that does not change is listed so often all the same, so that a missing object is noticed.
const ROUNDS_PER_CHECK: u64 = 15;
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Default)]
struct Sweeper {
    round: u64,
    /// The pointer by which each partition was last swept, and in which round.
    swept: BTreeMap<TopicPartition, (TierPointer, u64)>,
}

pub(crate) async fn run(node: &Node) {
    let (mut sweeper, mut failing_since) = (Sweeper::default(), None);
    loop {
        // Readers that have just looked a pointer up get a round's time.
        let earlier = node.image();
        node.rest(ROUND).await;
        let failure = Box::pin(sweeper.sweep(node, earlier)).await.err();
        failing_since = failure.as_ref().map(|_| failing_since.unwrap_or_else(Instant::now));
        let failure = failure.filter(|_| failing_since.is_some_and(|since| since.elapsed() >= PATIENCE));
        node.storage.report(
            Trouble::Upload,
            "",
            failure.map(|why| format!("cannot check and clean up the tiered objects: {why}")),
        );
    }
}

impl Sweeper {
    async fn sweep(&mut self, node: &Node, earlier: Arc<ClusterImage>) -> Result<(), String> {
        let image = node.image();
        self.round += 1;
        let is_recent = |pointer: &TierPointer, round| {
            self.round < round + ROUNDS_PER_CHECK + pointer.bytes / BYTES_PER_ROUND
        };
        self.swept.retain(|id, (_, round)| image.tier(*id).is_some_and(|pointer| is_recent(pointer, *round)));
        let is_sweeper = image.duty_broker() == Some(node.membership.id);
        let is_clean = |(id, pointer): (TopicPartition, &TierPointer)| {
            image.topic_or_trashed(id.topic).is_some()
                && self.swept.get(&id).is_some_and(|(swept, _)| swept == pointer)
        };
        if !is_sweeper || awaits_settings(&image) || node.storage.is_settling() || image.tiers().all(is_clean)
        {
            return Ok(());
        }
        let Ok(bucket) = node.storage.claimed() else { return Ok(()) };
        let oldest = match semel_bucket::backup::oldest_image(&bucket).await {
            Ok(Some(oldest))
                if semel_bucket::backup::history::continues(&node.image(), &oldest) == Some(true) =>
            {
                Arc::new(oldest)
            }
            // Later cuts may have lower sequence numbers, so the partitions are only checked.
            Ok(Some(_)) => Arc::default(),
            Ok(None) if node.membership.settings.value(SEMEL_BACKUP_INTERVAL_MS) == 0 => earlier,
            // The first cut is under way.
            Ok(None) => return Ok(()),
            // It has just expired, or the backup reports it.
            Err(error) if error.is_damage() => return Ok(()),
            Err(error) => return Err(error.to_string()),
        };
        let mut result = delete_topics(node, &bucket, &oldest, &image).await;
        let ids: Vec<_> = image.tiers().map(|(id, _)| id).collect();
        // Nothing is older than this one, so a partition that the oldest cut lacks is only checked.
        let first = TierPointer::empty(Offset::ZERO, MetadataIndex::ZERO);
        for id in ids {
            let image = node.image();
            let (base, Some(current)) = (oldest.tier(id).unwrap_or(&first), image.tier(id)) else { continue };
            let is_due = |(swept, round): &(TierPointer, u64)| {
                swept != base && self.round > round + current.bytes / BYTES_PER_ROUND
            };
            if self.swept.get(&id).is_none_or(is_due)
                && !image.is_tier_stale(id)
                && image.topic_or_trashed(id.topic).is_some()
            {
                match sweep_partition(node, &bucket, id, base, current).await {
                    Ok(true) => drop(self.swept.insert(id, (base.clone(), self.round))),
                    Ok(false) => {}
                    Err(why) => result = Err(why),
                }
            }
        }
        result
    }
}

/// Whether it was swept: without its lists it is only checked. Errors: also if an object with records is missing.
async fn sweep_partition(
    node: &Node,
    bucket: &Bucket,
    id: TopicPartition,
    oldest: &TierPointer,
    current: &TierPointer,
) -> Result<bool, String> {
    let found = stored(bucket, id).await?;
    let get =
        |key: String| async move { bucket.get(&key, 64 << 20).await.map_err(|error| error.to_string()) };
    let Some(keys) = semel_object_storage::tier::plan_sweep(id, found, oldest, current, get).await? else {
        return Ok(false);
    };
    delete(node, keys).await.map(|()| true)
}

pub(crate) async fn topics_in(bucket: &Bucket) -> Result<BTreeSet<TopicId>, String> {
    let names = bucket.list_dirs(ROOT).await.map_err(|error| error.to_string())?;
    Ok(names.iter().filter_map(|name| TopicId::parse(name)).collect())
}

async fn delete_topics(
    node: &Node,
    bucket: &Bucket,
    oldest: &ClusterImage,
    image: &ClusterImage,
) -> Result<(), String> {
    let mut topics = topics_in(bucket).await?;
    topics.extend(image.tiers().map(|(id, _)| id.topic));
    topics.retain(|topic| {
        semel_object_storage::tier::is_deleted(image, *topic)
            && semel_object_storage::tier::is_deleted(oldest, *topic)
    });
    for topic in topics {
        let objects = bucket.list(&format!("{ROOT}/{topic}")).await.map_err(|error| error.to_string())?;
        let keys = objects.into_iter().map(|object| object.key).collect();
        delete(node, keys).await?;
        let marks: Vec<_> = image
            .tiers()
            .filter(|(id, _)| id.topic == topic)
            .map(|(id, _)| (id, LeaderEpoch::NONE, TierChange::Forget))
            .collect();
        if !marks.is_empty() {
            node.membership
                .change_tiers(marks, CONTROLLER_TIMEOUT)
                .await
                .map_err(|error| error.to_string())?;
        }
    }
    Ok(())
}

async fn delete(node: &Node, keys: Vec<String>) -> Result<(), String> {
    if !keys.is_empty() {
        node.storage.claimed_for_deletion().await?.delete(&keys).await.map_err(|error| error.to_string())?;
        node.metrics.deleted_objects.inc_by(keys.len() as u64);
    }
    Ok(())
}
