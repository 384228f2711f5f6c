//! One read of both logs, and their comparison.

use std::time::Duration;

use semel_broker_replicas::Isolation;
use semel_kafka_wire::ErrorCode;

use super::round::{Facts, IDLE, Link, list_offsets, refused};
use crate::kafka_client::{Connection, Error, Position};

/// For all of a link's partitions: about 50 MB.
const UNMATCHED_KEYS_MAX: usize = 1 << 20;
/// A round with fewer bytes has probably reached the end.
const BUSY_BYTES: usize = 256 << 10;

/// Returns how long to rest.
pub(super) async fn round(link: &mut Link<'_>, connection: &mut Connection) -> Result<Duration, Error> {
    let (mut has_backlog, mut is_behind) = (false, false);
    let turns = link.turns(|core, local| {
        has_backlog |= core.is_catching_up();
        core.comparison(local)
    });
    if has_backlog || turns.is_empty() {
        return Ok(2 * IDLE);
    }
    let (now, unmatched_max, max_bytes) =
        (link.shared.node.now(), UNMATCHED_KEYS_MAX / turns.len(), link.bytes_max() / 4);
    let results = link.fetch(connection, turns, |ticket| ticket.offset, Duration::ZERO).await?;
    let out_of_range = link.apply(results, |core, Facts { lane, topic, local }, ticket, result| {
        let source = match result {
            _ if ticket.offset < local.bounds.start => return Ok(None),
            Err(ErrorCode::OffsetOutOfRange) => return Ok(Some(())),
            Ok(fetched) if fetched.is_withheld() => return Ok(None),
            result => result.map_err(refused)?.verify()?,
        };
        if source.tells_nothing() {
            return Ok(None);
        }
        let here = lane.read(ticket.offset, Isolation::ReadCommitted, max_bytes)?;
        is_behind |= core.compare(topic, ticket, (&source, &here), unmatched_max, now)?
            && core.comparison(local).is_some();
        Ok(None)
    });
    let ranges =
        list_offsets(connection, out_of_range, [Position::Earliest, Position::HighWatermark]).await?;
    link.apply::<_, _, ()>(ranges, |core, Facts { topic, local, .. }, (), range| {
        core.source_starts_at(topic, local, range?.0).map(|()| None)
    });
    Ok(match (link.bytes >= BUSY_BYTES, is_behind) {
        (true, _) => Duration::ZERO,
        (false, true) => IDLE / 10,
        (false, false) => IDLE,
    })
}
