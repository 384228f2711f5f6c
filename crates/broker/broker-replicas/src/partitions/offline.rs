//! Replicas whose log or directory has failed: taken offline, and opened again when that is possible.

use std::{sync::Arc, time::Duration};

use semel_metadata::{
    ClusterImage,
    config::broker::{SEMEL_DISK_STALL_TIMEOUT_MS, SEMEL_UNCLEAN_RECOVERY_TIMEOUT_MS},
};
use semel_model::{BrokerEpoch, TopicPartition};
use semel_partition::{DueReports, OfflineReport, steps_aside};
use semel_store::{ClosedLog, Health};

use super::{FoundLog, Partitions, hosted::Hosted};
use crate::{
    flusher::Flush as _,
    partition::{Keys, Partition, ReplicaFaults},
};

impl Partitions {
    /// Takes the partitions of failed directories offline, gives up logs that failed by themselves or are damaged, and opens what
    /// could not be opened before.
    pub(crate) fn heal(&self) {
        self.sweep_directories();
        // An older one would give a log that is opened now a role that is over, and nobody would give it another.
        let obeyed = self.obeyed.lock();
        let image = &*obeyed;
        for directory in &self.directories {
            directory.dir.recount_strays();
            if let Err(error) = directory.dir.journal().check() {
                directory.dir.fail(&error);
            }
        }
        self.count_damaged();
        for partition in self.all() {
            match ReplicaFaults(&partition).check_health() {
                Some(Health::Offline) => {
                    self.given_up.look();
                    Keys(&partition).index().inspect(|keys| keys.release());
                }
                Some(Health::Failed) => {
                    tracing::warn!(partition = partition.name(), "log has failed, reopening it");
                    self.give_up(&partition);
                }
                Some(Health::Sound) if self.is_to_step_out(&partition, image) => {
                    // Recovery then has the epochs and digests of the last batches, and can't take their damage for the truth.
                    if let Err(error) = partition.sync() {
                        tracing::warn!(partition = partition.name(), %error, "cannot sync the damaged log");
                    }
                    self.give_up(&partition);
                }
                Some(Health::Sound) | None => {}
            }
        }
        let again: Vec<TopicPartition> = self.unopened.lock().iter().copied().collect();
        if again.is_empty() {
            return;
        }
        self.host_all(&again, image);
        for id in again {
            self.take_role(id, image);
        }
        self.count_damaged();
        self.given_up.reports.changed.notify_one();
    }

    /// A log is closed as a crash would, to be opened and recovered.
    fn give_up(&self, partition: &Arc<Partition>) {
        let name = partition.log_name();
        // A checkpoint meanwhile would find it neither open nor closed, and forget its start.
        let directory = Arc::clone(&partition.directory());
        let _checkpoints = directory.checkpoints.lock();
        let log = partition.with_store(|store| FoundLog {
            directory: Arc::clone(&partition.directory()),
            log: ClosedLog { topic_id: Some(partition.id.topic), ..store.after_failure() },
        });
        let Some(log) = log else { return };
        self.given_up.reports.reporter.lock().forget(partition.id);
        self.given_up.log_failed(partition.id);
        self.fetchers.leave(partition.id);
        partition.retire();
        let mut hosted = Hosted::clone(&self.hosted.load());
        hosted.remove(partition.id);
        self.hosted.store(Arc::new(hosted));
        self.found.lock().insert(name, log);
        self.unopened.lock().insert(partition.id);
    }

    /// The replicas that ask to step aside, as their disks have stalled or are full.
    pub fn stalled(&self, image: &ClusterImage) -> Vec<TopicPartition> {
        self.directories.iter().for_each(|directory| directory.note_speed());
        let aside = self
            .on_stalled_disks()
            .filter(|one| steps_aside(one.id, self.me, image, one.min_insync_replicas()));
        aside.map(|one| one.id).collect()
    }

    fn on_stalled_disks(&self) -> impl Iterator<Item = Arc<Partition>> {
        let timeout = u64::try_from(self.settings.value(SEMEL_DISK_STALL_TIMEOUT_MS))
            .map_or(Duration::MAX, Duration::from_millis);
        self.directories
            .iter()
            .filter(move |directory| directory.holds_writes_up(timeout))
            .flat_map(|directory| self.all_in(directory))
    }

    /// What the controllers have to be told of this broker's logs, by `image`.
    pub fn due_reports(&self, broker_epoch: BrokerEpoch, image: &ClusterImage) -> Option<DueReports> {
        let timeout =
            Duration::from_millis(self.settings.value(SEMEL_UNCLEAN_RECOVERY_TIMEOUT_MS).unsigned_abs());
        self.given_up.reports.reporter.lock().due(
            (self.me, broker_epoch),
            image,
            self.clock.monotonic(),
            timeout,
        )
    }

    /// Whether a log could not be opened, and is tried again.
    pub(crate) fn has_unopened_logs(&self) -> bool {
        !self.unopened.lock().is_empty()
    }

    /// The error of a recent write that was refused because the schema registry is unavailable.
    pub fn registry_refusal(&self) -> Option<String> {
        self.metrics.registry_outage.refusal(self.clock.monotonic())
    }

    /// Why new producers are refused, if they are.
    pub fn producer_refusal(&self) -> Option<String> {
        self.metrics.producers.refusal()
    }

    /// What the controllers have to be told of this broker's offline replicas, by `image`.
    pub fn offline_report(&self, broker_epoch: BrokerEpoch, image: &ClusterImage) -> Option<OfflineReport> {
        let mut unavailable = self.unopened.lock().clone();
        let hosted = self.hosted.load_full();
        unavailable.extend(hosted.all().filter(|one| one.is_offline()).map(|one| one.id));
        // Those that have stepped aside stay there, unless nobody else is left to serve reads.
        let is_led = |id| image.partition(id).is_some_and(|state| state.leader.is_some());
        let aside = self.on_stalled_disks().map(|one| one.id);
        unavailable.extend(aside.filter(|id| image.is_offline(*id, self.me) && is_led(*id)));
        let reporter = self.given_up.reports.reporter.lock();
        let listed = image.offline_replicas_of(self.me);
        unavailable.extend(listed.filter(|id| reporter.is_unreported(*id, (self.me, broker_epoch), image)));
        self.given_up.failed.lock().offline_report(self.me, broker_epoch, image, unavailable)
    }
}

#[cfg(test)]
mod tests;
