//! Logs that failed while the process lived: closed as by a crash, opened again, and not led before the controllers
//! know (the shell's `partitions::heal` and `replication::given_up`).

use std::{collections::BTreeSet, time::Duration};

use semel_control::{
    Request,
    ops::{give_up_replicas::GiveUpReplicas, report_logs::ReportLogs},
};
use semel_metadata::ClusterImage;
use semel_model::{LeaderEpoch, TopicPartition};
use semel_partition::{DueReports, FailedLogs, LogReporter, OfflineReport, acks::WaitError, steps_aside};
use semel_store::{ClosedLog, Health};

use super::Running;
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
    pub(super) reporter: LogReporter,
    heal_at: Duration,
    report_at: Duration,
    look_at: Duration,
}

impl Running {
    /// Something on the disk went wrong: it is looked at once which logs have failed.
    pub(super) fn attention(&mut self) {
        self.given_up.heal_at = Duration::ZERO;
    }

    pub(super) fn tend_given_up(&mut self, world: &mut World) {
        if world.now >= self.given_up.heal_at || self.dir.has_failed() {
            self.given_up.heal_at = world.now + HEAL;
            self.heal(world);
        }
        if world.now >= self.given_up.look_at {
            self.given_up.look_at = world.now + ROUND;
            self.keep_told(world);
        }
        let (image, epoch) = (self.controllers.session.image(), self.registration.epoch);
        if world.now >= self.given_up.report_at
            && let Some(DueReports { logs, objections, damage, scrubbed }) = self.given_up.reporter.due(
                (self.id, epoch),
                image,
                world.now,
                world.settings.recovery_timeout,
            )
        {
            let request = ReportLogs { broker: self.id, epoch, logs, objections, damage, scrubbed };
            world.history.note(world.now, Some(self.me), None, || format!("{request:?}"));
            self.controllers.ask(Request::ReportLogs(request), world);
            self.given_up.report_at = world.now + ROUND;
        }
    }

    pub(super) fn follow_recovery(&mut self, id: TopicPartition, image: &ClusterImage, world: &World) {
        let (Some(hosted), Some(state)) = (self.partitions.get_mut(&id), image.partition(id)) else { return };
        let (is_untold, before) =
            (self.given_up.failed.is_untold(id, self.id, image), hosted.store.replica.completeness);
        let log = hosted.store.follow_recovery(id, self.registration.epoch, image, is_untold);
        if before.is_incomplete() && before != hosted.store.replica.completeness {
            self.checkpoint_at = world.now;
        }
        self.given_up.reporter.note(id, state.leader_epoch, log, world.now);
        // No batch is damaged here in the middle of a log.
        if self.given_up.reporter.await_scrub(id, self.id, state) {
            self.given_up.reporter.scrubbed(id);
        }
    }

    fn heal(&mut self, world: &mut World) {
        for id in self.partitions.keys().copied().collect::<Vec<_>>() {
            let Some(hosted) = self.partitions.get_mut(&id) else { continue };
            match hosted.store.check_health(self.dir.has_failed()) {
                Health::Sound => {}
                Health::Failed => self.give_up(id, world),
                Health::Offline => {
                    hosted.fail_waiting(WaitError::Storage, &mut self.answers, self.me, world);
                    self.wake_readers(id, world);
                }
            }
        }
        let image = self.controllers.session.image().clone();
        for id in self.given_up.unopened.clone() {
            self.host(id, world);
            self.take_role(id, &image, world);
        }
    }

    fn give_up(&mut self, id: TopicPartition, world: &mut World) {
        let Some(mut hosted) = self.partitions.remove(&id) else { return };
        hosted.check_invariants(id, world);

        world
            .history
            .note(world.now, Some(self.me), Some(id), || "log has failed and is opened again".to_owned());
        self.found
            .insert(hosted.name(), ClosedLog { topic_id: Some(id.topic), ..hosted.store.after_failure() });
        self.given_up.reporter.forget(id);
        self.given_up.failed.insert(id);
        self.given_up.unopened.insert(id);
        self.given_up.look_at = Duration::ZERO;
        hosted.fail_waiting(WaitError::NoLongerLeader, &mut self.answers, self.me, world);
        self.wake_readers(id, world);
        self.follow(id, None, LeaderEpoch::NONE, world);
    }

    fn keep_told(&mut self, world: &mut World) {
        let (image, epoch) = (self.controllers.session.image(), self.registration.epoch);
        let mut unavailable = self.given_up.unopened.clone();
        unavailable.extend(self.partitions.keys().filter(|_| self.dir.has_failed()));
        let (is_stalled, mut stalled) = (self.is_disk_stalled(world.now), Vec::new());
        for (id, hosted) in self.partitions.iter().filter(|_| is_stalled) {
            unavailable.extend(image.is_offline(*id, self.id).then_some(id));
            let minimum = hosted.store.replica.config().min_insync_replicas;
            stalled.extend(steps_aside(*id, self.id, image, minimum).then_some(*id));
        }
        let listed = image.offline_replicas_of(self.id);
        unavailable
            .extend(listed.filter(|id| self.given_up.reporter.is_unreported(*id, (self.id, epoch), image)));
        let report = self.given_up.failed.offline_report(self.id, epoch, image, unavailable);
        if report.is_none() && stalled.is_empty() {
            return;
        }
        let OfflineReport { offline, returned } = report.unwrap_or_default();
        let request = GiveUpReplicas { broker: self.id, epoch, partitions: offline, returned, stalled };
        world.history.note(world.now, Some(self.me), None, || format!("{request:?}"));
        // One attempt; the next round makes another if it is needed.
        self.controllers.ask(Request::GiveUpReplicas(request), world);
        self.given_up.look_at = world.now + ANSWER_WITHIN;
    }
}
