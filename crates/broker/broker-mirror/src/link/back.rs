//! Writes to each partition of the source that is behind, for as long as each response tells where the next write belongs.

use std::time::Duration;

use semel_broker_replicas::Isolation;
use semel_kafka_wire::ErrorCode;
use semel_metadata::config::topic::MAX_MESSAGE_BYTES;
use semel_mirror::{ENDS_AGE_MAX, Fault, Next, Now, Write};
use semel_model::{CoordinatorEpoch, Offset, ProducerEpoch, ProducerId};
use semel_record::Batch;

use super::round::{Facts, IDLE, Link, Turn, list_offsets, refused};
use crate::kafka_client::{Connection, Error, Position};

/// How often the source's ends are read while there is nothing to write, and how long a round goes on while there is.
const POLL: Duration = Duration::from_millis(400);
const READ_BYTES: u32 = 256 << 10;
/// What a marker takes in the source's log.
const MARKER_BYTES: usize = 78;
/// The source appends them one by one, and has to answer in time.
const MARKERS_MAX: usize = 2_000;

type Markers = Vec<(ProducerId, ProducerEpoch, CoordinatorEpoch)>;
/// For each partition, the source's high watermark and log end.
type SourceEnds = Vec<(Turn<()>, Result<(Offset, Offset), Fault>)>;

/// The requests that a round has yet to send.
#[derive(Default)]
struct Planned {
    markers: Vec<Turn<Markers>>,
    batches: Vec<Turn<Batch>>,
    /// Reads of the source's last batch.
    tails: Vec<Turn<Offset>>,
}

/// Returns how long to rest.
pub(super) async fn round(
    link: &mut Link<'_>,
    connection: &mut Connection,
    polled_at: &mut Duration,
) -> Result<Duration, Error> {
    let node = &link.shared.node;
    let began = node.now();
    let polls = began.monotonic >= *polled_at + POLL;
    if polls {
        *polled_at = began.monotonic;
    }
    let turns = link.turns(|core, local| (polls || !core.has_copied_back(local)).then_some(()));
    let ends = list_offsets(connection, turns, [Position::HighWatermark, Position::LogEnd]).await?;
    let mut planned = Planned::default();
    let count = planned.add(link, ends, began);
    link.rotation = link.rotation.wrapping_add(count);
    loop {
        let now = node.now();
        // Markers are not idempotent, so nothing comes between the ends and the markers that rest on them.
        let ends = if !planned.markers.is_empty() {
            write_markers(link, connection, std::mem::take(&mut planned.markers)).await?
        } else if !planned.batches.is_empty() {
            write_batches(link, connection, std::mem::take(&mut planned.batches)).await?
        } else {
            break;
        };
        if now.monotonic < began.monotonic + POLL {
            planned.add(link, ends, now);
        }
    }
    let results = link.fetch(connection, planned.tails, |offset| *offset, Duration::ZERO).await?;
    link.apply::<_, _, ()>(results, |core, _, offset, result| {
        let read = match result {
            Err(ErrorCode::OffsetOutOfRange) => None,
            Ok(fetched) if fetched.is_withheld() => return Ok(None),
            result => Some(result.map_err(refused)?.verify()?),
        };
        core.source_read(offset, read.as_ref()).map(|()| None)
    });
    Ok(if count == 0 { IDLE } else { Duration::ZERO })
}

impl Planned {
    /// Plans the step after `ends`, whose request was sent at `now`. Returns for how many partitions there is one.
    fn add(&mut self, link: &mut Link<'_>, ends: SourceEnds, now: Now) -> usize {
        if link.shared.node.clock.monotonic() > now.monotonic + ENDS_AGE_MAX {
            return 0;
        }
        let (mut bytes, mut marker_count, bytes_max) = (link.bytes, 0, link.bytes_max() as usize);
        let steps = link.apply(ends, |core, Facts { lane, topic, local }, (), ends| {
            Ok(match core.source_ends(local, ends?, now)? {
                Next::ReadSource(offset) => Some(Step::ReadSource(offset)),
                Next::ReadLocal(offset) if bytes < bytes_max && marker_count < MARKERS_MAX => {
                    let limit =
                        topic.configs.get(MAX_MESSAGE_BYTES.name()).and_then(|limit| limit.parse().ok());
                    let limit = limit.unwrap_or_else(|| MAX_MESSAGE_BYTES.default_value() as usize);
                    let read = lane.read(offset, Isolation::ReadCommitted, READ_BYTES)?;
                    let write = core.local_read(&read, limit, now)?;
                    match &write {
                        Some(Write::Batch(batch)) => bytes += batch.bytes.len(),
                        Some(Write::Markers(markers)) => marker_count += markers.len(),
                        None => {}
                    }
                    write.map(Step::Write)
                }
                Next::ReadLocal(_) | Next::Wait => None,
            })
        });
        link.bytes = bytes + marker_count * MARKER_BYTES;
        let count = steps.len();
        for Turn { lane, target, plan } in steps {
            match plan {
                Step::ReadSource(plan) => self.tails.push(Turn { lane, target, plan }),
                Step::Write(Write::Batch(plan)) => self.batches.push(Turn { lane, target, plan }),
                Step::Write(Write::Markers(plan)) => self.markers.push(Turn { lane, target, plan }),
            }
        }
        count
    }
}

enum Step {
    ReadSource(Offset),
    Write(Write),
}

async fn write_markers(
    link: &Link<'_>,
    connection: &mut Connection,
    turns: Vec<Turn<Markers>>,
) -> Result<SourceEnds, Error> {
    let markers: Vec<_> = turns.iter().map(|turn| (turn.target.clone(), turn.plan.clone())).collect();
    // A broker without a session may have a successor, which would fill the same offsets.
    let results: Vec<_> = match link.shared.node.membership.has_session() {
        true => connection
            .write_abort_markers(&markers)
            .await?
            .into_iter()
            .map(|end| end.map_err(refused))
            .collect(),
        false => {
            vec![Err(Fault::Retry("this broker has no contact with the controller".to_owned())); turns.len()]
        }
    };
    Ok(as_ends(link.apply(turns.into_iter().zip(results), |core, _, _, log_end| {
        let log_end = log_end?;
        Ok(core.written(None)?.filter(|end| Some(*end) == log_end))
    })))
}

async fn write_batches(
    link: &Link<'_>,
    connection: &mut Connection,
    turns: Vec<Turn<Batch>>,
) -> Result<SourceEnds, Error> {
    let batches: Vec<_> = turns.iter().map(|turn| (turn.target.clone(), turn.plan.bytes.clone())).collect();
    let results = connection.produce(&batches).await?;
    Ok(as_ends(link.apply(turns.into_iter().zip(results), |core, _, batch, base_offset| {
        let end = core.written(Some(base_offset.map_err(refused)?))?;
        link.shared.node.metrics.copied_bytes.inc_by(batch.bytes.len() as u64);
        Ok(end)
    })))
}

fn as_ends(written: Vec<Turn<Offset>>) -> SourceEnds {
    let ends = |Turn { lane, target, plan: end }| (Turn { lane, target, plan: () }, Ok((end, end)));
    written.into_iter().map(ends).collect()
}
