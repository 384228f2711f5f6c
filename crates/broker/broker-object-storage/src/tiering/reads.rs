//! Finding offsets and times among a partition's objects.

use std::sync::Arc;

use semel_broker_replicas::{
    Aborted, Failure, ReadSpec, Slice, TieredPartition, TieredReads, TimestampOffset, storage_failure,
};
use semel_env::{DiskFile as _, RealDisk};
use semel_kafka_wire::ErrorCode;
use semel_log::SegmentFile;
use semel_model::{Offset, OffsetRange, ProducerId, Timestamp};
use semel_object_storage::tier::{Entry, Kind, object::Index};
use semel_record::{Batch, DecodeLimits};

use crate::tiering::{cache::Content, downloads::Downloads};

/// How many objects are downloaded ahead of a reader.
const AHEAD: usize = 6;

pub(crate) struct Reads(pub(crate) Arc<Downloads>);

/// An object in the cache.
struct Object {
    entry: Entry,
    file: Arc<SegmentFile<RealDisk>>,
    index: Arc<Index>,
    following: Vec<Entry>,
}

impl Reads {
    /// The producers whose transactions are open at the end of the tiered records, and were aborted later.
    pub(crate) fn aborted_at_end(&self, of: &TieredPartition) -> Result<Vec<ProducerId>, Failure> {
        let end = of.pointer.end;
        let last = self.find(of, end.plus(-1), Timestamp::NONE)?;
        let last = last.ok_or_else(|| {
            Failure::new(ErrorCode::KafkaStorageError, "the last tiered object is not listed")
        })?;
        Ok(last.index.aborted(OffsetRange { start: end, end }).map(|one| one.producer_id).collect())
    }

    /// The first object that ends after `offset` and has a record of `time` or later.
    fn find(
        &self,
        of: &TieredPartition,
        mut offset: Offset,
        time: Timestamp,
    ) -> Result<Option<Object>, Failure> {
        let manifest =
            Entry::manifest_of(&of.pointer).map_err(|why| Failure::new(ErrorCode::KafkaStorageError, why))?;
        let Some(manifest) = manifest else { return Ok(None) };
        let (mut entry, mut following) = (manifest, Vec::new());
        loop {
            let list = match self.0.get(of, &entry)? {
                Content::Batches(file, index) => return Ok(Some(Object { entry, file, index, following })),
                Content::List(list) => list,
            };
            let mut rest = list.from(offset).iter().copied();
            match rest.find(|one| one.max_timestamp >= time) {
                Some(next) => (entry, following) = (next, rest.chain(following).take(AHEAD).collect()),
                None if entry.kind == Kind::Page => (offset, entry) = (entry.end, manifest),
                None => return Ok(None),
            }
        }
    }
}

impl Object {
    fn slice(&self, wanted: OffsetRange, max_bytes: u32, at_least_one: bool) -> Option<Slice> {
        let (offsets, bytes) = self.index.locate(wanted, max_bytes, at_least_one)?;
        let (position, len) = (bytes.start.into(), bytes.end - bytes.start);
        Some(Slice {
            file: self.file.clone(),
            position,
            len,
            start_offset: offsets.start,
            next_offset: offsets.end,
        })
    }

    fn at_time(
        &self,
        start: Offset,
        time: Timestamp,
        limits: &DecodeLimits,
    ) -> Result<Option<TimestampOffset>, Failure> {
        let Some(slice) = self.slice(OffsetRange { start, end: self.entry.end }, u32::MAX, true) else {
            return Ok(None);
        };
        for found in slice.headers() {
            let (position, header) = found.map_err(|error| storage_failure(&error))?;
            if header.record_count == 0 || header.max_timestamp < time {
                continue;
            }
            let bytes = self
                .file
                .read_vec_at(header.size_in_bytes(), position)
                .map_err(|error| storage_failure(&error))?;
            for view in Batch::parse(bytes.into())?.payload(limits)?.views() {
                let view = view?;
                let offset = header.base_offset.plus(view.offset_delta.into());
                if view.timestamp >= time && offset >= start {
                    return Ok(Some(TimestampOffset {
                        offset,
                        timestamp: view.timestamp,
                        leader_epoch: header.leader_epoch,
                    }));
                }
            }
        }
        Ok(None)
    }
}

impl TieredReads for Reads {
    fn read(
        &self,
        of: &TieredPartition,
        spec: &ReadSpec,
        bound: Offset,
    ) -> Result<Option<(Slice, Vec<Aborted>)>, Failure> {
        let start = spec.offset;
        // The response is full. A download now might be evicted before this partition has its turn.
        if spec.max_bytes == 0 && !spec.at_least_one {
            return Ok(None);
        }
        let Some(object) =
            self.find(of, start, Timestamp::NONE)?.filter(|object| object.entry.start <= start)
        else {
            let why = format!("offset {start} is neither in the leader's log nor in the object store");
            return Err(Failure::new(ErrorCode::KafkaStorageError, why));
        };
        let Some(slice) = object.slice(OffsetRange { start, end: bound }, spec.max_bytes, spec.at_least_one)
        else {
            return Ok(None);
        };
        // Not for a look at a few records.
        let is_replay = spec.max_bytes > 0 && slice.position + u64::from(slice.len) > object.entry.bytes / 4;
        let is_through = slice.next_offset >= object.entry.end;
        self.0.read_ahead(of, &object.entry, is_through, if is_replay { &object.following } else { &[] });
        let aborted =
            object.index.aborted(OffsetRange { start, end: slice.next_offset }).map(|one| Aborted {
                producer_id: one.producer_id,
                first_offset: one.first_offset,
                last_offset: one.last_offset,
                last_stable_offset: one.last_stable_offset,
            });
        Ok(Some((slice, aborted.collect())))
    }

    fn at_time(
        &self,
        of: &TieredPartition,
        time: Timestamp,
        limits: &DecodeLimits,
    ) -> Result<Option<TimestampOffset>, Failure> {
        let mut start = of.pointer.start;
        while let Some(object) = self.find(of, start, time)? {
            if let Some(found) = object.at_time(start, time, limits)? {
                self.0.read_ahead(of, &object.entry, true, &[]);
                return Ok(Some(found));
            }
            start = object.entry.end;
        }
        Ok(None)
    }
}
