//! Copying a partition back to an unchanged Kafka, with the same offsets.
//!
//! Committed records go as plain batches. Every other offset is taken by an abort marker that ends nothing. The producer id, epoch and
//! sequence of a batch follow from the batch before it, so the source drops a repeat even if another leader sends it.
//!
//! Markers are not idempotent. Each has a higher producer epoch than all that were sent before, and the leader epoch as its coordinator
//! epoch, so the source refuses one that arrives after its replacement. After a lost answer no marker is sent until the source has had
//! time to work off what it has received.

use std::time::Duration;

use semel_model::{CoordinatorEpoch, LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence};
use semel_record::{Batch, BatchBuilder, Codec, Compression, Record, TimestampType};

use crate::{
    Fault, Local, Read,
    batches::{Walk, plain},
    fault::{SOURCE_WRITTEN, Suspicion},
};

/// Older ends of the source's are dropped: a response that was held up must not count towards the time that lost markers get to settle.
pub const ENDS_AGE_MAX: Duration = Duration::from_secs(2);
/// A writer's id is this plus the offset at which it began. No cluster hands out such ids.
const PRODUCER_IDS_FROM: i64 = 0x5E3E << 48;
/// A new id begins above this epoch, which leaves room for retries.
const EPOCH_MAX: i16 = 20_000;
const MARKERS_MAX: i16 = 500;
const SETTLED_AFTER: Duration = Duration::from_secs(5);
/// Smaller batches are merged, because each takes a round trip.
const MERGED_BYTES_MAX: usize = 256 << 10;
/// The most that the fields of a record, or of a header, add to its bytes.
const FIELD_BYTES_MAX: usize = 40;

/// What copying back needs next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// Nothing for now.
    Wait,
    /// The source's batch at this offset.
    ReadSource(Offset),
    /// This cluster's committed records from this offset on.
    ReadLocal(Offset),
}

/// One request to the source. It must never be sent twice.
#[derive(Clone, Debug)]
pub enum Write {
    /// To be produced with acks=all.
    Batch(Batch),
    /// Abort markers, in order.
    Markers(Vec<(ProducerId, ProducerEpoch, CoordinatorEpoch)>),
}

/// The last batch of the source's log.
#[derive(Clone, Copy, Debug)]
struct Tail {
    end: Offset,
    producer_id: ProducerId,
    epoch: i16,
    /// `None` after a marker.
    next_sequence: Option<Sequence>,
}

impl Tail {
    const fn fresh(end: Offset) -> Self {
        Self { end, producer_id: ProducerId(PRODUCER_IDS_FROM + end.0), epoch: -1, next_sequence: None }
    }
}

#[derive(Debug)]
pub(crate) struct Writer {
    cut: Offset,
    leader_epoch: LeaderEpoch,
    tail: Option<Tail>,
    /// The tail that the last write followed. A retry needs it if the source has deleted its own.
    followed: Option<Tail>,
    /// Where the unanswered write begins, and the tail after it.
    sent: Option<(Offset, Tail)>,
    last_marker: Option<(ProducerId, i16)>,
    /// `None` until the source has answered again.
    markers_from: Option<Duration>,
    suspicion: Suspicion,
}

impl Writer {
    pub(crate) fn new(cut: Offset, leader_epoch: LeaderEpoch) -> Self {
        Self {
            cut,
            leader_epoch,
            tail: None,
            followed: None,
            sent: None,
            last_marker: None,
            markers_from: None,
            suspicion: Suspicion::default(),
        }
    }

    pub(crate) fn interrupted(&mut self) {
        self.tail = None;
        if self.sent.take().is_some_and(|(_, tail)| tail.next_sequence.is_none()) {
            self.markers_from = None;
        }
    }

    pub(crate) fn is_at(&self, end: Offset) -> bool {
        self.tail.is_some_and(|tail| tail.end == end)
    }

    pub(crate) fn next(
        &mut self,
        local: &Local,
        (high_watermark, end): (Offset, Offset),
        now: Duration,
    ) -> Result<Next, Fault> {
        if self.sent.is_some() || !self.is_at(end) {
            self.interrupted();
        }
        self.markers_from.get_or_insert(now + SETTLED_AFTER);
        if end < self.cut {
            let why = format!(
                "the source was truncated: its log ends at {end}, and the cutover was at {}",
                self.cut
            );
            return Err(self.suspicion.raise(self.cut, now, why));
        }
        self.suspicion.clear();
        if high_watermark != end {
            return Ok(Next::Wait);
        }
        if end > local.log_end {
            let why =
                format!("{SOURCE_WRITTEN}: its log ends at {end}, and this cluster's at {}", local.log_end);
            return Err(Fault::Diverged(why));
        }
        if end == self.cut {
            self.tail = Some(Tail::fresh(end));
        }
        Ok(match self.tail {
            None => Next::ReadSource(end.plus(-1)),
            Some(_) if end < local.bounds.stable => Next::ReadLocal(end.max(local.bounds.start)),
            Some(_) => Next::Wait,
        })
    }

    /// `read` is `None` if the source has deleted `offset`.
    pub(crate) fn source_read(&mut self, offset: Offset, read: Option<&Read>) -> Result<(), Fault> {
        self.tail = match read.filter(|read| !read.is_exhausted).map(|read| read.batches.last()) {
            None => {
                self.followed.filter(|tail| tail.end == offset.next()).or(Some(Tail::fresh(offset.next())))
            }
            Some(None) => None,
            Some(Some(Batch { header, .. })) if header.producer_id.0 < PRODUCER_IDS_FROM => {
                return Err(Fault::Diverged(format!("{SOURCE_WRITTEN}, at offset {}", header.base_offset)));
            }
            Some(Some(Batch { header, .. })) => Some(Tail {
                end: header.next_offset(),
                producer_id: header.producer_id,
                epoch: header.producer_epoch.0,
                next_sequence: (!header.attributes.is_control()).then(|| header.last_sequence().next()),
            }),
        };
        Ok(())
    }

    pub(crate) fn write(
        &mut self,
        read: &Read,
        batch_bytes_max: usize,
        now: Duration,
    ) -> Result<Option<Write>, Fault> {
        let Some(tail) = self.tail.filter(|_| self.sent.is_none()) else { return Ok(None) };
        self.followed = Some(tail);
        let Tail { end: offset, producer_id, epoch, next_sequence } =
            if tail.epoch > EPOCH_MAX { Tail::fresh(tail.end) } else { tail };
        let epoch = epoch + i16::from(next_sequence.is_none());
        let mut walk = Walk::new(read.committed()?, read.offset);
        if let Some(batch) = batch_at(offset, read, &mut walk, batch_bytes_max)? {
            let batch = batch.with_producer(
                producer_id,
                ProducerEpoch(epoch),
                next_sequence.unwrap_or(Sequence::FIRST),
            );
            let (end, next_sequence) =
                (offset.plus(batch.header.record_count.into()), Some(batch.header.last_sequence().next()));
            self.sent = Some((offset, Tail { end, producer_id, epoch, next_sequence }));
            return Ok(Some(Write::Batch(batch)));
        }
        let count = walk.position().min(read.next_offset()).since(offset).min(MARKERS_MAX.into()) as i16;
        if count <= 0 || self.markers_from.is_none_or(|from| now < from) {
            return Ok(None);
        }
        // A batch for this offset may still be on its way, if its records were compacted away since. Its epoch is fenced too.
        let used =
            self.last_marker.filter(|(id, _)| *id == producer_id).map_or(epoch, |(_, sent)| sent.max(epoch));
        let used = used.min(i16::MAX - 1 - MARKERS_MAX);
        self.last_marker = Some((producer_id, used + count));
        self.sent = Some((
            offset,
            Tail { end: offset.plus(count.into()), producer_id, epoch: used + count, next_sequence: None },
        ));
        let marker = |at| (producer_id, ProducerEpoch(used + at), CoordinatorEpoch(self.leader_epoch.0));
        Ok(Some(Write::Markers((1..=count).map(marker).collect())))
    }

    /// `landed` is a batch's base offset. Returns the offsets that were written.
    pub(crate) fn written(
        &mut self,
        landed: Option<Offset>,
    ) -> Result<Option<std::ops::Range<Offset>>, Fault> {
        let Some((offset, tail)) = self.sent.take() else { return Ok(None) };
        if let Some(landed) = landed.filter(|landed| *landed != offset) {
            return Err(Fault::Diverged(format!("{SOURCE_WRITTEN}: offset {offset} was stored at {landed}")));
        }
        self.tail = Some(tail);
        Ok(Some(offset..tail.end))
    }
}

/// The records at `offset` and the consecutive ones. If there is none, `walk` is left at the next record.
fn batch_at(
    offset: Offset,
    read: &Read,
    walk: &mut Walk<'_>,
    bytes_max: usize,
) -> Result<Option<Batch>, Fault> {
    let first = walk.batch();
    let codec = first.map_or(Ok(Codec::None), |batch| batch.header.attributes.codec())?;
    // Compression can also enlarge.
    let merged_max = MERGED_BYTES_MAX.min(bytes_max / 2);
    let whole = first.filter(|Batch { header, .. }| {
        (header.base_offset, read.offset) == (offset, offset)
            && header.record_count > header.last_offset_delta
            && header.attributes.timestamp_type() == TimestampType::CreateTime
            && !header.attributes.has_delete_horizon()
    });
    if let Some(batch) = whole.filter(|batch| (merged_max / 4..=bytes_max).contains(&batch.bytes.len())) {
        return Ok(Some(plain(batch)?));
    }
    let mut builder = BatchBuilder::new().compression(Compression::of(codec));
    loop {
        while walk.enter()? {}
        let next = walk.take(offset.plus(builder.record_count().into()))?;
        let fits = |record: &Record| {
            builder.record_count() == 0 || builder.size_in_bytes() + size_max(record) <= merged_max
        };
        let Some(record) = next.filter(fits) else { break };
        builder.push(record.timestamp, record.key.as_deref(), record.value.as_deref(), &record.headers);
    }
    Ok((builder.record_count() > 0).then(|| builder.build()).transpose()?)
}

fn size_max(record: &Record) -> usize {
    let size = |bytes: &Option<bytes::Bytes>| bytes.as_ref().map_or(0, |bytes| bytes.len());
    let headers =
        record.headers.iter().map(|header| FIELD_BYTES_MAX + header.key.len() + size(&header.value));
    FIELD_BYTES_MAX + size(&record.key) + size(&record.value) + headers.sum::<usize>()
}
