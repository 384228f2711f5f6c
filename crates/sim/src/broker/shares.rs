//! The partitions that a broker leads, as queues of the share group (the shell's `shares` and its `keeper`).

use std::{convert::Infallible, sync::Arc, time::Duration};

use semel_group::share::{
    self,
    progress::{Kept, Request},
};
use semel_model::{LeaderEpoch, Offset, TopicPartition};
use semel_partition::share::{Acknowledgement, Acquired, Batch, Limits, Queue, Verdict, Wanted, Writes};
use semel_record::Batches;

use super::{FETCH_BYTES, Running, carry::Asker};
use crate::{
    client::share_question,
    message::{Answer, Told},
    world::World,
};

/// No record is given up, so each must be accepted in the end.
const LIMITS: Limits =
    Limits { lock: Duration::from_secs(2), deliveries: 10_000, window: 2000, has_dead_letters: false };
const WANTED: Wanted = Wanted { records: 200, is_exact: false, run: 200, has_others: false };

/// One partition under one leadership. Whatever goes wrong ends it, and the next member who asks begins another.
pub(super) struct Shared {
    number: u64,
    leader_epoch: LeaderEpoch,
    /// `None` until the progress is loaded.
    queue: Option<(Queue, Writes)>,
    /// What members have accepted, with the version in which that counts.
    accepted: Vec<(u64, Acknowledgement)>,
}

impl Running {
    pub(super) fn acquire(
        &mut self,
        id: TopicPartition,
        member: &Arc<str>,
        world: &mut World,
    ) -> Vec<Acquired> {
        let Ok(leader_epoch) = self.led(id).map(|hosted| hosted.store.replica.leader_epoch()) else {
            return Vec::new();
        };
        if self.queues.get(&id).is_none_or(|shared| shared.leader_epoch != leader_epoch) {
            let number = world.number();
            self.queues.insert(id, Shared { number, leader_epoch, queue: None, accepted: Vec::new() });
            self.carry(Asker::Queue(id, number), share_question(Request::Take(id, leader_epoch)), world);
        }
        let acquired = self.take_records(id, member, world.now).unwrap_or_default();
        world.truth.handed_out(id, leader_epoch, &acquired);
        acquired
    }

    fn take_records(
        &mut self,
        id: TopicPartition,
        member: &Arc<str>,
        now: Duration,
    ) -> Option<Vec<Acquired>> {
        let (store, (queue, _)) =
            (&self.partitions.get(&id)?.store, self.queues.get_mut(&id)?.queue.as_mut()?);
        let high_watermark = store.replica.high_watermark();
        let from =
            queue.next_offset(store.replica.log_start_offset()).filter(|next| *next < high_watermark)?;
        let bytes = store.log.read(from, FETCH_BYTES, high_watermark, true).ok()?.read().ok()?;
        let batches = Batches::new(bytes).flatten().map(|batch| Batch {
            first: batch.header.base_offset,
            last: batch.header.last_offset(),
            is_for_members: true,
        });
        Some(queue.acquire(member, now, WANTED, from, batches))
    }

    pub(super) fn acknowledge(
        &mut self,
        id: TopicPartition,
        member: &str,
        said: &[Acknowledgement],
        world: &World,
    ) {
        let Some(Shared { queue: Some((queue, _)), accepted, .. }) = self.queues.get_mut(&id) else { return };
        if queue.acknowledge(member, world.now, said).is_ok() {
            accepted.extend(
                said.iter().filter(|one| one.verdict == Verdict::Done).map(|one| (queue.version(), *one)),
            );
        }
    }

    /// Takes records back whose locks have run out, and stores what has changed: one write at a time.
    pub(super) fn tend_queues(&mut self, world: &mut World) {
        let mut writes = Vec::new();
        for (id, shared) in &mut self.queues {
            let Some((queue, writing)) = &mut shared.queue else { continue };
            queue.expire(world.now);
            let Some((state_epoch, progress)) = writing.begin(queue) else { continue };
            world.truth.share_group_is_at(*id, &progress);
            let kept = Kept { state_epoch, leader_epoch: shared.leader_epoch, progress };
            writes.push((Asker::Queue(*id, shared.number), Request::Write(*id, Arc::new(kept))));
        }
        for (asker, request) in writes {
            self.carry(asker, share_question(request), world);
        }
    }

    pub(super) fn progress_answered(
        &mut self,
        id: TopicPartition,
        number: u64,
        answer: Answer,
        world: &mut World,
    ) {
        use semel_group::Reply::{Done, Share};
        let Some(shared) = self.queues.get_mut(&id).filter(|shared| shared.number == number) else { return };
        world
            .history
            .note(world.now, Some(self.me), Some(id), || format!("the share group's progress: {answer:?}"));
        match (answer, &mut shared.queue, self.partitions.get(&id)) {
            (Ok(Told::Group(Share(share::Reply::Progress(taken)))), None, Some(hosted))
                if taken.len() == 1 =>
            {
                let Kept { state_epoch, progress, .. } = Kept::clone(&taken[0].1);
                let earliest = || Ok::<_, Infallible>(Offset::ZERO);
                let Ok(queue) =
                    Queue::load(LIMITS, progress, hosted.store.replica.log_end_offset(), earliest);
                shared.queue = Some((queue, Writes::after(state_epoch)));
            }
            (Ok(Told::Group(Done)), Some((queue, writing)), _) => {
                let Some(version) = writing.stored(queue) else { return };
                for (_, one) in shared.accepted.extract_if(.., |(counts_in, _)| *counts_in <= version) {
                    world.truth.acceptance_stored(id, shared.leader_epoch, one);
                }
            }
            _ => _ = self.queues.remove(&id),
        }
    }
}
