//! What readers get, at once or when there is something (the shell's `grpc::fetch`).

use std::{collections::BTreeMap, time::Duration};

use semel_model::{LeaderEpoch, TopicPartition};
use semel_partition::{Error, Isolation, ServedBy};

use super::Running;
use crate::{
    Flaw,
    message::{Fetch, Fetched, Find, Message},
    world::{StreamId, World},
};

/// Fetches that wait for something to read, each until its time is over.
#[derive(Default)]
pub(super) struct Readers(BTreeMap<TopicPartition, Waiting>);

/// Fetches of a partition by their stream and number, each with the time until which it waits.
type Waiting = BTreeMap<(StreamId, u64), (Fetch, Duration)>;

impl Readers {
    /// Nobody waits for the answer any more: of one call, or of all that came through the stream.
    pub(super) fn forget(&mut self, stream: StreamId, call: Option<u64>) {
        for waiting in self.0.values_mut() {
            waiting.retain(|(from, number), _| *from != stream || call.is_some_and(|call| call != *number));
        }
        self.0.retain(|_, waiting| !waiting.is_empty());
    }

    fn is_due(&self, now: Duration) -> Vec<TopicPartition> {
        let due = self.0.iter().filter(|(_, waiting)| waiting.values().any(|(_, until)| *until <= now));
        due.map(|(id, _)| *id).collect()
    }
}

impl Running {
    /// A reader goes on.
    pub(super) fn fetch(&mut self, stream: StreamId, fetch: Fetch, world: &mut World) {
        let answer = self.read(&fetch, world);
        if !fetch.wait.is_zero() && answer.as_ref().is_ok_and(|found| found.batches.is_empty()) {
            let waiting = self.readers.0.entry(fetch.partition).or_default();
            waiting.insert((stream, fetch.call), (fetch, world.now + fetch.wait));
        } else {
            world.send(self.me, stream, Message::Fetched(fetch.call, answer));
        }
    }

    /// Something may have changed for those who wait.
    pub(super) fn wake_readers(&mut self, id: TopicPartition, world: &mut World) {
        let Some(mut waiting) = self.readers.0.remove(&id) else { return };
        let (me, now) = (self.me, world.now);
        waiting.retain(|(stream, call), (fetch, until)| {
            let answer = self.read(fetch, world);
            let waits_on = *until > now && answer.as_ref().is_ok_and(|found| found.batches.is_empty());
            if !waits_on {
                world.send(me, *stream, Message::Fetched(*call, answer));
            }
            waits_on
        });
        if !waiting.is_empty() {
            self.readers.0.insert(id, waiting);
        }
    }

    pub(super) fn tend_readers(&mut self, world: &mut World) {
        for id in self.readers.is_due(world.now) {
            self.wake_readers(id, world);
        }
    }

    /// Where a partition begins or ends for a reader.
    pub(super) fn find(&self, stream: StreamId, find: Find, world: &mut World) {
        let answer = self.led(find.partition, None).map(|hosted| {
            let replica = &hosted.store.replica;
            if find.is_end { replica.fetch_bound(find.isolation) } else { replica.log_start_offset() }
        });
        world.send(self.me, stream, Message::Found(find.call, answer));
    }

    pub(super) fn led(
        &self,
        id: TopicPartition,
        leader_epoch: Option<LeaderEpoch>,
    ) -> Result<&super::partition::Hosted, Error> {
        let hosted = self.partitions.get(&id).ok_or(Error::NotLeaderOrFollower)?;
        hosted.store.replica.validate_fetch_epoch(leader_epoch, ServedBy::Leader)?;
        Ok(hosted)
    }

    fn read(&self, fetch: &Fetch, world: &World) -> Result<Fetched, Error> {
        let hosted = self.led(fetch.partition, fetch.leader_epoch)?;
        let (replica, log) = (&hosted.store.replica, &hosted.store.log);
        if replica.may_lie_with_a_successor(fetch.offset) {
            // Readers here ask only for what was committed: the proof that the shell would wait for says that another leads.
            return Err(Error::NotLeaderOrFollower);
        }
        let isolation =
            if world.has(Flaw::UndecidedShown) { Isolation::ReadUncommitted } else { fetch.isolation };
        let bound = replica.fetch_bound(isolation);
        let slice =
            log.read(fetch.offset, fetch.max_bytes, bound, true).map_err(|_| Error::OffsetOutOfRange {
                offset: fetch.offset,
                log_start_offset: replica.log_start_offset(),
                log_end_offset: replica.log_end_offset(),
            })?;
        let mut aborted = Vec::new();
        if fetch.isolation == Isolation::ReadCommitted && !world.has(Flaw::AbortedShown) && !slice.is_empty()
        {
            let found = log.aborted_transactions(fetch.offset, slice.next_offset, usize::MAX);
            let found = found.map_err(|_| Error::KafkaStorageError)?;
            aborted.extend(found.into_iter().map(|one| (one.producer_id, one.first_offset)));
        }
        Ok(Fetched {
            batches: slice.read().map_err(|_| Error::KafkaStorageError)?,
            next_offset: slice.next_offset,
            high_watermark: replica.high_watermark(),
            end: replica.fetch_bound(fetch.isolation),
            log_start_offset: replica.log_start_offset(),
            aborted,
        })
    }
}

/// What one answer brings, at the most, to those who don't say.
pub(crate) const FETCH_BYTES: u32 = 64 << 10;
