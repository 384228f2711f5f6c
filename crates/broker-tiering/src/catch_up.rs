//! A replica that is elected without records that were uploaded replays them before it leads. They stay readable, so it has to know
//! their producers and idempotency keys.

use std::sync::Arc;

use semel_broker_replicas::{Partition, TierMode};
use semel_metadata::tier::TierPointer;
use semel_model::{LeaderEpoch, Millis, OffsetRange};
use semel_tier::Entry;

use crate::node::{Node, blocking};

/// Objects that were uploaded longer ago than this and the topic's idempotency window are left out: nobody retries their batches.
const RETRIES_END: Millis = Millis(3_600_000);

/// `epoch` is the one in which the replica waits.
pub(crate) async fn replay(
    node: &Node,
    partition: &Arc<Partition>,
    epoch: LeaderEpoch,
    pointer: &TierPointer,
) -> Result<(), String> {
    let (id, settings) = (partition.id, partition.settings());
    if pointer.is_empty() || settings.tier.mode == TierMode::Off {
        return Ok(());
    }
    let bucket = node.storage.claimed()?;
    let stored = bucket.list(&semel_tier::directory(id)).await.map_err(|error| error.to_string())?;
    let (now, span) = (
        node.clock.now(),
        Millis(settings.idempotency_window.map_or(0, Millis::get).saturating_add(RETRIES_END.0)),
    );
    let recent = stored
        .iter()
        .filter(|object| now.since(object.modified) < span)
        .filter_map(|object| Entry::parse(&object.key));
    let found: Vec<_> = recent.filter(|entry| entry.may_belong_to(pointer)).collect();
    // The log is the same as the objects up to a batch that both have.
    let mut objects =
        semel_tier::last_objects(&found, OffsetRange { start: pointer.start, end: pointer.end });
    let shared = objects.iter().rposition(|entry| partition.has_batch(entry.last_epoch, entry.end));
    let mut continues = shared.is_some();
    for entry in objects.split_off(shared.map_or(0, |at| at + 1)) {
        let bytes =
            bucket.get(&entry.key(id), entry.download_limit()).await.map_err(|error| error.to_string())?;
        let partition = partition.clone();
        let replay = move || {
            entry
                .verify(&bytes)
                .map_err(|why| format!("{} is damaged, so put it back or delete it: {why}", entry.key(id)))?;
            partition.replay_tiered(epoch, &bytes.slice(..bytes.len().min(entry.bytes as usize)), continues)
        };
        blocking(replay).await?;
        continues = true;
    }
    Ok(())
}
