//! A replica that is elected without records that were uploaded replays them before it leads. They stay readable, so it has to know
//! their producers and idempotency keys.

use std::{collections::BTreeMap, sync::Arc};

use semel_broker_replicas::{Partition, TierCatchUp, TierMode, TieredLog};
use semel_metadata::tier::TierPointer;
use semel_model::{LeaderEpoch, Millis};
use semel_object_storage::tier::{Entry, Replay};

use crate::tiering::node::{Node, blocking};

/// Objects that were uploaded longer ago than this and the topic's idempotency window are left out: nobody retries their batches.
const RETRIES_END: Millis = Millis(3_600_000);

/// `epoch` is the one in which the replica waits. Returns the pointer, or what the store has in place of a stale one.
pub(crate) async fn replay(
    node: &Node,
    partition: &Arc<Partition>,
    epoch: LeaderEpoch,
    mut pointer: TierPointer,
) -> Result<TierPointer, String> {
    let (id, settings, is_stale) =
        (partition.id, partition.settings(), pointer.incarnation != node.image().incarnation());
    if pointer.is_empty() && !is_stale || settings.tier.mode == TierMode::Off {
        return Ok(pointer);
    }
    let bucket = node.storage.claimed()?;
    let stored =
        bucket.list(&semel_object_storage::tier::directory(id)).await.map_err(|error| error.to_string())?;
    let (now, span) = (
        node.clock.now(),
        Millis(settings.idempotency_window.map_or(0, Millis::get).saturating_add(RETRIES_END.0)),
    );
    let uploaded: BTreeMap<_, _> =
        stored.iter().filter_map(|object| Some((Entry::parse(&object.key)?, object.modified))).collect();
    let found: Vec<_> = uploaded.keys().copied().collect();
    if is_stale {
        pointer = semel_object_storage::tier::last_upload(
            &found,
            &pointer,
            TieredLog(partition).last_batch_epoch(),
        )
        .unwrap_or(pointer);
        if !TierCatchUp(partition).is_behind(&pointer) {
            return Ok(pointer);
        }
    }
    let Replay { objects, mut continues } = semel_object_storage::tier::plan_replay(
        &found,
        &pointer,
        // Either the store's clock or the producers' may be behind.
        |entry| now.since(uploaded[entry].max(entry.aged_from)) >= span,
        |epoch, end| TieredLog(partition).has_batch(epoch, end),
    )?;
    for entry in objects {
        let bytes =
            bucket.get(&entry.key(id), entry.download_limit()).await.map_err(|error| error.to_string())?;
        let (partition, earliest) = (partition.clone(), pointer.start);
        let replay = move || {
            entry.verify(&bytes).map_err(|why| {
                let (key, end) = (entry.key(id), entry.end);
                format!("{key} is damaged ({why}): put it back, or delete the records before offset {end}")
            })?;
            TierCatchUp(&partition)
                .replay(epoch, &bytes.slice(..bytes.len().min(entry.bytes as usize)), continues, earliest)
                .map_err(|failure| failure.message)
        };
        blocking(replay).await?;
        continues = true;
    }
    Ok(pointer)
}
