//! What readers get, at once or when there is something (the shell's `grpc::fetch`).

use std::{collections::BTreeMap, time::Duration};

use semel_log::ReadError;
use semel_metadata::read_index::{READ_INDEX_TIMEOUT, ReadIndexRequest};
use semel_model::TopicPartition;
use semel_partition::{Error, Isolation, ServedBy};
use semel_store::read::{FetchError, ReadSpec};

use super::Running;
use crate::{
    Flaw,
    message::{Fetch, Fetched, Find, Message},
    world::{StreamId, World},
};

/// Fetches that wait for something to read, or for a read index, by their partition, stream and number.
#[derive(Default)]
pub(super) struct Readers(BTreeMap<TopicPartition, BTreeMap<(StreamId, u64), DelayedFetch>>);

struct DelayedFetch {
    fetch: Fetch,
    until: Duration,
    read_index: Option<ReadIndexRequest>,
}

impl Readers {
    /// Nobody waits for the answer any more: of one call, or of all that came through the stream.
    pub(super) fn forget(&mut self, stream: StreamId, call: Option<u64>) {
        for waiting in self.0.values_mut() {
            waiting.retain(|(from, number), _| *from != stream || call.is_some_and(|call| call != *number));
        }
        self.0.retain(|_, waiting| !waiting.is_empty());
    }
}

impl Running {
    /// A reader goes on.
    pub(super) fn fetch(&mut self, stream: StreamId, fetch: Fetch, world: &mut World) {
        self.try_fetch(
            stream,
            DelayedFetch { fetch, until: world.now + fetch.wait, read_index: None },
            world,
        );
    }

    /// Something may have changed for those who wait.
    pub(super) fn wake_readers(&mut self, id: TopicPartition, world: &mut World) {
        for ((stream, _), delayed) in self.readers.0.remove(&id).unwrap_or_default() {
            self.try_fetch(stream, delayed, world);
        }
    }

    pub(super) fn tend_readers(&mut self, world: &mut World) {
        let is_due = |delayed: &DelayedFetch| delayed.until <= world.now || delayed.read_index.is_some();
        let due = self.readers.0.iter().filter(|(_, waiting)| waiting.values().any(is_due));
        for id in due.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.wake_readers(id, world);
        }
    }

    /// Answers a fetch, or has it wait.
    fn try_fetch(&mut self, stream: StreamId, mut delayed: DelayedFetch, world: &mut World) {
        let DelayedFetch { fetch, until, read_index } = delayed;
        let is_proven = read_index.is_some_and(|request| self.controllers.has_applied(request));
        let has_time = world.now < until;
        if read_index.is_none() || is_proven || !has_time {
            match self.read(&fetch, is_proven, world) {
                Err(FetchError::NeedsReadIndex(_)) if read_index.is_none() => {
                    delayed.read_index = Some(self.controllers.read_index.request());
                    delayed.until = world.now + READ_INDEX_TIMEOUT;
                    self.beat(world);
                }
                Ok(found) if found.batches.is_empty() && has_time && read_index.is_none() => {}
                answer => {
                    let answer = answer.map_err(|error| self.fetch_failed(&error));
                    return world.send(self.me, stream, Message::Fetched(fetch.call, answer));
                }
            }
        }
        self.readers.0.entry(fetch.partition).or_default().insert((stream, fetch.call), delayed);
    }

    /// Where a partition begins or ends for a reader.
    pub(super) fn find(&self, stream: StreamId, find: Find, world: &mut World) {
        let answer = self.led(find.partition).and_then(|hosted| {
            let replica = &hosted.store.replica;
            if self.may_have_old_pointer(find.partition, world) {
                Err(Error::NotLeaderOrFollower)
            } else if find.is_end {
                replica.latest_offset(find.isolation, None)
            } else {
                Ok(replica.earliest_offset())
            }
        });
        world.send(self.me, stream, Message::Found(find.call, answer));
    }

    pub(super) fn led(&self, id: TopicPartition) -> Result<&super::partition::Hosted, Error> {
        let hosted = self.partitions.get(&id).ok_or_else(|| self.not_hosted(id))?;
        hosted.store.replica.validate_fetch_epoch(None, ServedBy::Leader)?;
        Ok(hosted)
    }

    pub(super) fn read(
        &mut self,
        fetch: &Fetch,
        is_proven: bool,
        world: &World,
    ) -> Result<Fetched, FetchError> {
        let &Fetch { partition: id, offset, max_bytes, isolation, leader_epoch, .. } = fetch;
        if self.may_have_old_pointer(id, world) {
            return Err(Error::NotLeaderOrFollower.into());
        }
        let Some(hosted) = self.partitions.get_mut(&id) else { return Err(self.not_hosted(id).into()) };
        let served_by = ServedBy::Leader;
        let mut spec =
            ReadSpec { offset, max_bytes, isolation, at_least_one: true, leader_epoch, served_by, is_proven };
        if world.has(Flaw::UndecidedShown) {
            spec.isolation = Isolation::ReadUncommitted;
        }
        let mut read = match hosted.store.find(&spec, false).map(|(read, _)| read) {
            Err(FetchError::Tiered(_)) => return self.read_tiered(fetch, world),
            read => read?,
        };
        if world.has(Flaw::UndecidedShown)
            && isolation == Isolation::ReadCommitted
            && let Some(slice) = &read.slice
        {
            read.aborted = hosted.store.log.aborted_transactions(offset, slice.next_offset, usize::MAX)?;
        }
        if world.has(Flaw::AbortedShown) {
            read.aborted.clear();
        }
        let batches = read.slice.as_ref().map(|slice| slice.read()).transpose();
        Ok(Fetched {
            batches: batches.map_err(|_| Error::KafkaStorageError)?.unwrap_or_default(),
            next_offset: read.slice.map_or(offset, |slice| slice.next_offset),
            high_watermark: read.high_watermark,
            last_stable_offset: read.last_stable_offset,
            end: hosted.store.replica.fetch_bound(isolation),
            log_start_offset: read.log_start_offset,
            aborted: read.aborted.iter().map(|one| (one.producer_id, one.first_offset)).collect(),
        })
    }

    /// Notes what the disk said, and puts the error into the form that readers get here.
    pub(super) fn fetch_failed(&mut self, error: &FetchError) -> Error {
        match (error, error.read_error()) {
            (FetchError::Refused(error), _) => *error,
            (_, None) => Error::OffsetNotAvailable,
            (_, Some(&ReadError::OffsetOutOfRange { offset, log_start_offset, log_end_offset })) => {
                Error::OffsetOutOfRange { offset, log_start_offset, log_end_offset }
            }
            (_, Some(error)) => {
                if let ReadError::Storage(cause) = error {
                    self.trouble(cause);
                }
                Error::KafkaStorageError
            }
        }
    }
}

/// What one answer brings, at the most, to those who don't say.
pub(crate) const FETCH_BYTES: u32 = 64 << 10;
