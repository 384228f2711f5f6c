//! Logs that failed while the process lived: closed as by a crash, opened again, and not led before the controllers
//! know (the shell's `partitions::heal` and `replication::given_up`).

use std::{collections::BTreeSet, time::Duration};

use semel_control::{Request, ops::give_up_replicas::GiveUpReplicas};
use semel_metadata::ClusterImage;
use semel_model::{LeaderEpoch, Offset, TopicPartition};
use semel_partition::{Error, FailedLogs};

use super::{Running, partition};
use crate::world::World;

/// How often logs that could not be opened are tried again.
const HEAL: Duration = Duration::from_secs(5);
/// How often it is looked whether the controller has to be told something.
const ROUND: Duration = Duration::from_secs(1);
/// How long an answer is waited for.
const ANSWER_WITHIN: Duration = Duration::from_secs(3);

/// Which replicas can't be served.
#[derive(Default)]
pub(super) struct GivenUp {
    pub(super) failed: FailedLogs,
    pub(super) unopened: BTreeSet<TopicPartition>,
    heal_at: Duration,
    look_at: Duration,
}

impl Running {
    /// Something on the disk went wrong: it is looked at once which logs have failed.
    pub(super) fn attention(&mut self) {
        self.given_up.heal_at = Duration::ZERO;
    }

    pub(super) fn tend_given_up(&mut self, world: &mut World) {
        if world.now >= self.given_up.heal_at {
            self.given_up.heal_at = world.now + HEAL;
            self.heal(world);
        }
        if world.now >= self.given_up.look_at {
            self.given_up.look_at = world.now + ROUND;
            self.keep_told(world);
        }
    }

    fn heal(&mut self, world: &mut World) {
        let has_failed = |hosted: &partition::Hosted| hosted.store.log.has_failed();
        let failed: Vec<TopicPartition> =
            self.partitions.iter().filter(|(_, hosted)| has_failed(hosted)).map(|(id, _)| *id).collect();
        for id in failed {
            self.give_up(id, world);
        }
        let image = self.controllers.session.image().clone();
        for id in self.given_up.unopened.clone() {
            let state = image.partition(id).filter(|state| state.replicas.contains(&self.id));
            if let Some(state) = state {
                self.host(id, world);
                self.take_role(id, state, world);
            } else {
                self.given_up.unopened.remove(&id);
            }
        }
    }

    fn give_up(&mut self, id: TopicPartition, world: &mut World) {
        let Some(hosted) = self.partitions.remove(&id) else { return };
        let (log, replica) = (&hosted.store.log, &hosted.store.replica);
        world
            .history
            .note(world.now, Some(self.me), Some(id), || "log has failed and is opened again".to_owned());
        let name = hosted.name();
        self.found.recovery_points.insert(name.clone(), log.flushed_end());
        self.found.log_starts.insert(name.clone(), log.log_start_offset());
        self.found.high_watermarks.insert(name, replica.high_watermark());
        self.found.clean = false;
        self.given_up.failed.insert(id);
        self.given_up.unopened.insert(id);
        self.given_up.look_at = Duration::ZERO;
        for ((_, call), (stream, waiting)) in hosted.waiting {
            self.answers.send(self.me, stream, waiting.failed(call, Error::KafkaStorageError), world);
        }
        self.wake_readers(id, world);
        self.follow(id, None, LeaderEpoch::NONE, world);
    }

    /// What this broker has and can't serve.
    fn unserved(&mut self, image: &ClusterImage) -> BTreeSet<TopicPartition> {
        let mut unserved = self.given_up.unopened.clone();
        unserved.extend(self.given_up.failed.untold(self.id, image));
        // Held back because the log directory is new, and rightly: nothing was found here, and others may have more.
        let is_empty = |id: &TopicPartition| {
            self.partitions
                .get(id)
                .is_some_and(|hosted| hosted.store.replica.log_end_offset() == Offset::ZERO)
        };
        let has_no_leader = |id: &TopicPartition| {
            image.partition(*id).is_some_and(|state| state.leader.is_none() && state.replicas.len() > 1)
        };
        unserved.extend(image.offline_replicas_of(self.id).filter(|id| has_no_leader(id) && is_empty(id)));
        unserved
    }

    fn keep_told(&mut self, world: &mut World) {
        let image = self.controllers.session.image().clone();
        // An image from before this life knows nothing of it.
        if image.broker(self.id).is_none_or(|known| known.epoch != self.registration.epoch) {
            return;
        }
        let told: BTreeSet<TopicPartition> = image.offline_replicas_of(self.id).collect();
        let unserved = self.unserved(&image);
        if unserved == told {
            return;
        }
        let request = GiveUpReplicas {
            broker: self.id,
            epoch: self.registration.epoch,
            partitions: unserved.difference(&told).copied().collect(),
            returned: told.difference(&unserved).copied().collect(),
        };
        world.history.note(world.now, Some(self.me), None, || format!("{request:?}"));
        // One attempt; the next round makes another if it is needed.
        self.controllers.ask(Request::GiveUpReplicas(request), world);
        self.given_up.look_at = world.now + ANSWER_WITHIN;
    }
}
