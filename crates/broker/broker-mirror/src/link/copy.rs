//! One fetch from the source, and its appends.

use std::time::Duration;

use semel_broker_replicas::{AckWait, Isolation, MirroredLog};
use semel_kafka_wire::ErrorCode;
use semel_metadata::mirror::Phase;
use semel_mirror::Step;
use tokio::time::Instant;

use super::round::{Facts, IDLE, Link, list_offsets, refused};
use crate::{
    kafka_client::{Connection, Error, Position},
    lane::retry,
};

const MAX_WAIT: Duration = Duration::from_millis(400);
/// A round with fewer bytes is followed by a pause, so that a trickle of records does not cost a request for each.
const BUSY_BYTES: usize = 64 << 10;
const LINGER: Duration = Duration::from_millis(10);
/// One partition without its followers holds up the others for no longer.
const REPLICATION_WAIT: Duration = Duration::from_secs(1);

/// Why a fetch has told nothing of a partition.
enum Unread {
    OutOfRange,
    Withheld,
}

/// Returns how long to rest. `unreplicated` are the appends of the round before, which keeps the copy from outrunning its followers.
pub(super) async fn round(
    link: &mut Link<'_>,
    connection: &mut Connection,
    unreplicated: &mut Vec<AckWait>,
) -> Result<Duration, Error> {
    let turns = link.turns(|core, local| Some(core.fetch_offset(local)));
    if turns.is_empty() {
        return Ok(IDLE);
    }
    let (node, earlier) = (&link.shared.node, std::mem::take(unreplicated));
    let now = node.now();
    let results = link.fetch(connection, turns, |offset| *offset, MAX_WAIT).await?;
    let unread = link.apply(results, |core, Facts { lane, topic, local }, offset, result| {
        let read = match result {
            // A link that is being replaced has appended meanwhile.
            _ if offset != core.fetch_offset(local) => return Ok(None),
            Err(ErrorCode::OffsetOutOfRange) => return Ok(Some(Unread::OutOfRange)),
            Ok(fetched) if fetched.is_withheld() => return Ok(Some(Unread::Withheld)),
            result => result.map_err(refused)?.verify()?,
        };
        let read_local = |offset| lane.read(offset, Isolation::LogEnd, 1);
        let Some(Step { start, batches }) = core.fetched(topic, local, &read_local, read, now)? else {
            return Ok(None);
        };
        MirroredLog(&lane.partition).follow_source_start(lane.leader_epoch, start).map_err(retry)?;
        if !batches.is_empty() {
            unreplicated.extend(
                MirroredLog(&lane.partition)
                    .append((lane.leader_epoch, Phase::Copying), &batches)
                    .map_err(retry)?
                    .ack,
            );
            node.metrics.copied_bytes.inc_by(batches.iter().map(|batch| batch.bytes.len() as u64).sum());
        }
        Ok(None)
    });
    let ranges = list_offsets(connection, unread, [Position::Earliest, Position::HighWatermark]).await?;
    link.apply::<_, _, ()>(ranges, |core, Facts { local, .. }, why, range| {
        let (start, end) = range?;
        match why {
            Unread::OutOfRange => core.out_of_range(local, start..end, now)?,
            Unread::Withheld => core.throttled(local, end, now),
        }
        Ok(None)
    });
    let deadline = Instant::now() + REPLICATION_WAIT;
    for append in earlier {
        // The next append meets the same failure.
        let _ = append.acknowledged_by(deadline).await;
    }
    Ok(if link.bytes < BUSY_BYTES { LINGER } else { Duration::ZERO })
}
