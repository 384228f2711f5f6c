//! One write to each partition of the source that is behind.

use std::time::Duration;

use semel_broker_replicas::Isolation;
use semel_kafka_client::{Connection, Error, Position};
use semel_kafka_wire::ErrorCode;
use semel_metadata::config::topic::MAX_MESSAGE_BYTES;
use semel_mirror::{ENDS_AGE_MAX, Fault, Next, Write};

use super::round::{Facts, IDLE, Link, Turn, list_offsets, refused};

/// How often the source's ends are read while there is nothing to write.
const POLL: Duration = Duration::from_millis(400);
const READ_BYTES: u32 = 256 << 10;
/// What a marker takes in the source's log.
const MARKER_BYTES: usize = 78;
/// The source appends them one by one, and has to answer in time.
const MARKERS_MAX: usize = 2_000;

/// Returns how long to rest.
pub(super) async fn round(
    link: &mut Link<'_>,
    connection: &mut Connection,
    polled_at: &mut Duration,
) -> Result<Duration, Error> {
    let node = &link.shared.node;
    let now = node.now();
    let polls = now.monotonic >= *polled_at + POLL;
    if polls {
        *polled_at = now.monotonic;
    }
    let turns = link.turns(|core, local| (polls || !core.has_copied_back(local)).then_some(()));
    let ends = list_offsets(connection, turns, [Position::HighWatermark, Position::LogEnd]).await?;
    if node.clock.monotonic() > now.monotonic + ENDS_AGE_MAX {
        return Ok(IDLE);
    }
    let (mut bytes, mut marker_count, bytes_max) = (0, 0, link.bytes_max() as usize);
    let planned = link.apply(ends, |core, Facts { lane, topic, local }, (), ends| {
        Ok(match core.source_ends(local, ends?, now)? {
            Next::ReadSource(offset) => Some(Plan::ReadSource(offset)),
            Next::ReadLocal(offset) if bytes < bytes_max && marker_count < MARKERS_MAX => {
                let limit = topic.configs.get(MAX_MESSAGE_BYTES.name()).and_then(|limit| limit.parse().ok());
                let limit = limit.unwrap_or_else(|| MAX_MESSAGE_BYTES.default_value() as usize);
                let write =
                    core.local_read(&lane.read(offset, Isolation::ReadCommitted, READ_BYTES)?, limit, now)?;
                match &write {
                    Some(Write::Batch(batch)) => bytes += batch.bytes.len(),
                    Some(Write::Markers(markers)) => marker_count += markers.len(),
                    None => {}
                }
                write.map(Plan::Write)
            }
            Next::ReadLocal(_) | Next::Wait => None,
        })
    });
    let rest = if planned.is_empty() { IDLE } else { Duration::ZERO };
    link.rotation = link.rotation.wrapping_add(planned.len());
    link.bytes += bytes + marker_count * MARKER_BYTES;
    let (mut tails, mut batches, mut markers) =
        (Vec::new(), (Vec::new(), Vec::new()), (Vec::new(), Vec::new()));
    for Turn { lane, target, plan } in planned {
        match plan {
            Plan::ReadSource(offset) => tails.push(Turn { lane, target, plan: offset }),
            Plan::Write(Write::Batch(batch)) => {
                batches.0.push(Turn { lane, target: target.clone(), plan: batch.bytes.len() });
                batches.1.push((target, batch.bytes));
            }
            Plan::Write(Write::Markers(all)) => {
                markers.0.push(Turn { lane, target: target.clone(), plan: () });
                markers.1.push((target, all));
            }
        }
    }
    if !markers.1.is_empty() {
        // A broker without a session may have a successor, which would fill the same offsets.
        let results: Vec<_> = match node.membership.has_session() {
            true => connection
                .write_abort_markers(&markers.1)
                .await?
                .into_iter()
                .map(|result| result.map_err(refused))
                .collect(),
            false => vec![
                Err(Fault::Retry("this broker has no contact with the controller".to_owned()));
                markers.1.len()
            ],
        };
        link.apply::<_, _, ()>(markers.0.into_iter().zip(results), |core, _, (), result| {
            result.and_then(|()| core.written(None)).map(|()| None)
        });
    }
    if !batches.1.is_empty() {
        let results = connection.produce(&batches.1).await?;
        link.apply::<_, _, ()>(batches.0.into_iter().zip(results), |core, _, size, result| {
            core.written(Some(result.map_err(refused)?))?;
            node.metrics.copied_bytes.inc_by(size as u64);
            Ok(None)
        });
    }
    let results = link.fetch(connection, tails, |offset| *offset, Duration::ZERO).await?;
    link.apply::<_, _, ()>(results, |core, _, offset, result| {
        let read = match result {
            Err(ErrorCode::OffsetOutOfRange) => None,
            result => Some(result.map_err(refused)?.verify()?),
        };
        core.source_read(offset, read.as_ref()).map(|()| None)
    });
    Ok(rest)
}

enum Plan {
    ReadSource(semel_model::Offset),
    Write(Write),
}
