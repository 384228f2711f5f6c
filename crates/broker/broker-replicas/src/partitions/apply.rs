//! Applying a change of the metadata: partitions are dropped, hosted, reconfigured and given their roles.

use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering},
};

use semel_log::{Known, PartitionName};
use semel_metadata::{Change, ClusterImage, changes_between, config::broker::SEMEL_JOURNAL_BYTES, queue};
use semel_model::{TopicId, TopicPartition};
use semel_partition::{
    TruncationRules,
    assignment::{Step, steps},
};

use super::{Partitions, hosted::Hosted, removal::Remains};
use crate::{
    directory::Call,
    partition::{KeyFence, Keys, Partition, Resync, TierCatchUp, TieredLog},
};

/// A log that is set aside with fewer bytes is checked whole if it comes back, which spares two syncs now.
const SMALL_LOG_BYTES: u64 = 16 << 20;

/// A journal takes at most one part in so many of its file system.
const JOURNAL_SHARE: u64 = 16;

/// What tells whether a queue has changed.
fn policy<'a>((_, state): (&str, &'a semel_metadata::Topic)) -> (TopicId, Option<&'a std::sync::Arc<str>>) {
    (state.id, state.configs.get(semel_metadata::config::topic::SEMEL_QUEUE_POLICY.name()))
}

impl Partitions {
    /// Does what the step from `before` to `after` asks of this broker. Blocks: logs are opened and recovered.
    pub fn follow(&self, before: &ClusterImage, after: &ClusterImage) {
        let mut obeyed = self.obeyed.lock();
        self.registration.saw_metadata(after.index());
        let has_leapt = semel_metadata::history::has_leapt(before.index(), after.index());
        self.is_crossing_recovery.store(has_leapt, Ordering::Relaxed);
        let is_first_image = before.index() == semel_model::MetadataIndex::ZERO;
        if is_first_image {
            self.enable_journals();
            self.directories.iter().for_each(|directory| directory.dir.enable_manifest());
        }
        let mut to_reconfigure = BTreeSet::new();
        let recovery_phase = |image: &ClusterImage| {
            let history = image.history();
            let restore = history.restore().map(|restore| restore.index);
            (restore, history.awaits_inventory(self.me), semel_metadata::retention::awaits_settings(image))
        };
        let is_new_phase = is_first_image || recovery_phase(before) != recovery_phase(after);
        if is_new_phase || before.metadata_version() != after.metadata_version() {
            to_reconfigure.extend(self.all().iter().map(|partition| partition.id.topic));
        }
        let changes = changes_between(before, after);
        // The settings of a topic's replicas have its number of partitions.
        to_reconfigure.extend(changes.iter().filter_map(|change| match change {
            Change::Partition(id) if before.topic(id.topic).is_some() && before.partition(*id).is_none() => {
                Some(id.topic)
            }
            _ => None,
        }));
        if before.metadata_version() != after.metadata_version()
            || !queue::all(before).map(policy).eq(queue::all(after).map(policy))
        {
            let queued = queue::holding(after);
            let earlier = std::mem::replace(&mut *self.queued.lock(), queued.clone());
            let changed =
                earlier.keys().chain(queued.keys()).filter(|name| earlier.get(*name) != queued.get(*name));
            to_reconfigure.extend(changed.filter_map(|name| Some(after.topic_by_name(name)?.id)));
        }
        self.store_elections(&changes, after);
        if is_new_phase
            || before.cluster_configs() != after.cluster_configs()
            || before.broker_configs(self.me) != after.broker_configs(self.me)
            || !before.files().eq(after.files())
        {
            self.note_backup_settings(after);
            self.note_topic_settings(after, after.topics());
        } else {
            let changed = changes.iter().filter_map(|change| match change {
                Change::TopicCreated(id) | Change::TopicConfigs(id) => after.topic(*id),
                _ => None,
            });
            self.note_topic_settings(after, changed);
        }
        let steps = {
            let hosted = self.hosted.load();
            steps(self.me, &changes, after, |first| hosted.starting_at(first).map(|partition| partition.id))
        };

        let mut to_host = Vec::new();
        for step in &steps {
            match step {
                Step::Drop(id) => self.drop_partition(*id, after),
                Step::Host(id) => to_host.push(*id),
                Step::Reconfigure(topic) => _ = to_reconfigure.insert(*topic),
                Step::TakeRole(_) => {}
            }
        }
        self.unopened
            .lock()
            .retain(|id| after.partition(*id).is_some_and(|state| state.replicas.contains(&self.me)));
        {
            let mut restored = self.restored.lock();
            restored.retain(|id| after.partition(*id).is_some());
            restored.extend(to_host.iter().filter(|id| before.trashed(id.topic).is_some()));
        }
        self.unsynced_trash.lock().retain(|(topic, _)| after.trashed(*topic).is_some());
        self.host_all(&to_host, after);
        self.follow_tiers(before, after);
        self.reconfigure(&to_reconfigure, after);
        for step in steps {
            if let Step::TakeRole(id) = step {
                self.take_role(id, after);
            }
        }
        // Once, and not before the image is one that knows this life of the broker: a controller that lags behind
        // does not know the newest topics, and their logs are not strays.
        let current = after.has_registration(self.me, self.registration.epoch());
        let is_first = current && !self.is_up_to_date.swap(true, Ordering::Relaxed);
        if !is_first && self.is_up_to_date.load(Ordering::Relaxed) {
            for change in &changes {
                if let Change::TopicCreated(id) | Change::TopicPurged { id, .. } = change
                    && let Some(trashed) = before.trashed(*id)
                {
                    self.sweep_trash_of(&trashed.topic, after);
                }
            }
        }
        if is_first {
            self.sweep_trash(after);
            // What is known of a log that could not be opened stays known. One that is missing and not assigned was removed on purpose.
            let is_assigned = |name: &PartitionName| {
                let state = after
                    .topic_by_name(name.topic.as_str())
                    .and_then(|topic| topic.partition(name.partition));
                state.is_some_and(|state| state.replicas.contains(&self.me))
            };
            let unopened: Vec<_> = self.found.lock().extract_if(.., |name, _| is_assigned(name)).collect();
            self.found
                .lock()
                .retain(|name, found| !found.log.history.is_missing || self.stand_in(name, found, after));
            self.drop_strays(after);
            self.found.lock().extend(unopened);
            let keyed: Vec<_> = self.all().into_iter().filter(|partition| Keys(partition).exist()).collect();
            self.reconfigure_keys(&keyed);
            for waiting in self.all().iter().filter(|partition| Resync(partition).was_opened_damaged()) {
                self.take_role(waiting.id, after);
            }
            // Before a replica that keeps its damage is in sync, and so could be elected.
            self.count_damaged();
            // Before the broker is unfenced and gets partitions. A start without a manifest takes each log that it lacks for lost.
            for directory in self.directories.iter().filter(|directory| !directory.dir.had_manifest()) {
                self.checkpoint(directory);
            }
        }
        *obeyed = after.clone();
    }

    fn follow_tiers(&self, before: &ClusterImage, after: &ClusterImage) {
        let hosted = self.hosted.load();
        if before.incarnation() == after.incarnation() {
            after
                .tiers_changed_since(before)
                .filter_map(|id| hosted.get(id))
                .for_each(|partition| TieredLog(partition).follow(after));
        } else {
            hosted.all().for_each(|partition| TieredLog(partition).follow(after));
        }
    }

    fn enable_journals(&self) {
        let wanted = u64::try_from(self.settings.value(SEMEL_JOURNAL_BYTES)).unwrap_or(0);
        for directory in &self.directories {
            let room = directory.dir.space().map_or(wanted, |space| space.total / JOURNAL_SHARE);
            directory.dir.journal().enable(wanted.min(room), self.entropy.uuid().as_u64_pair().1);
        }
    }

    /// Spreads what this broker follows over so many streams to each leader.
    pub fn follow_by(&self, streams: usize) {
        let obeyed = self.obeyed.lock();
        self.fetchers.set_streams(streams);
        self.all().iter().for_each(|partition| self.take_role(partition.id, &obeyed));
    }

    /// Lets a replica lead that has replayed what it could of its [tiered records](TierCatchUp::awaited) in `epoch`. Blocks.
    pub fn lead_after_tier(
        &self,
        partition: &Partition,
        epoch: semel_model::LeaderEpoch,
        found: &semel_metadata::tier::TierPointer,
    ) {
        let obeyed = self.obeyed.lock();
        if TierCatchUp(partition).awaited(&obeyed).is_some_and(|(now, _)| now == epoch) {
            TierCatchUp(partition).finish(&obeyed, Some(found));
            self.take_role(partition.id, &obeyed);
        }
    }

    pub(super) fn take_role(&self, id: TopicPartition, image: &ClusterImage) {
        let partition = self.hosted.load().get(id).cloned();
        let (Some(partition), Some(state)) = (partition, image.partition(id)) else { return };
        let (is_damaged, is_current) =
            (Resync(&partition).was_opened_damaged(), self.is_up_to_date.load(Ordering::Relaxed));
        if !self.given_up.failed.lock().may_take_role(id, self.me, image, is_damaged, is_current) {
            return self.follow_recovery(&partition, image);
        }
        if is_damaged {
            let rules = TruncationRules::of(id, self.me, image);
            partition.with_store(|store| store.replica.truncation_rules = rules);
            if let Err(error) = Resync(&partition).drop_damage(state, self.clock.now()) {
                tracing::warn!(partition = partition.name(), %error, "cannot drop the damaged part of the log");
            }
        }
        if TierCatchUp(&partition).begin(state, image) {
            return self.fetchers.leave(id);
        }
        partition.with_store(|store| store.note_lost_markers(id, image));
        KeyFence(&partition).note_missed_keys(state.leader_epoch, image);
        partition.take_role(state, self.clock.now());
        if let Err(error) = Resync(&partition).go_on_copying(state, self.clock.now()) {
            tracing::warn!(partition = partition.name(), %error, "cannot resume copying the log");
        }
        self.follow_recovery(&partition, image);
        self.fetchers.follow(&partition, state.leader, state.leader_epoch);
    }

    /// See [`semel_store::Store::follow_recovery`].
    fn follow_recovery(&self, partition: &Partition, image: &ClusterImage) {
        let id = partition.id;
        let Some(state) = image.partition(id) else { return };
        let is_untold = self.given_up.failed.lock().is_untold(id, self.me, image);
        let log = partition.with_store(|store| {
            let was_incomplete = store.replica.completeness.is_incomplete();
            let log = store.follow_recovery(id, self.registration.epoch(), image, is_untold);
            if was_incomplete && !store.replica.completeness.is_incomplete() {
                partition.directory().checkpoint_soon();
            }
            log
        });
        let mut reporter = self.given_up.reports.reporter.lock();
        reporter.note(id, state.leader_epoch, log.flatten(), self.clock.monotonic());
        if reporter.await_scrub(id, self.me, state) {
            self.given_up.scrubber.call(Call::Heal);
        }
    }

    fn reconfigure(&self, topics: &BTreeSet<TopicId>, image: &ClusterImage) {
        let (hosted, mut changed) = (self.hosted.load(), Vec::new());
        for topic in topics.iter().filter_map(|id| image.topic(*id)) {
            let settings = self.settings(image, topic);
            let config = self.partition_config(&settings);
            for partition in hosted.of_topic(topic.id) {
                partition.reconfigure(settings.clone(), config);
                // What waited for a sync under the old durability must not wait for the next append.
                partition.directory().flusher.enqueue(partition);
                changed.push(Arc::clone(partition));
            }
        }
        self.reconfigure_keys(&changed);
    }

    /// The checkpoints go on naming it until their next round, or until its name is [used again](Self::forget_name).
    fn drop_partition(&self, id: TopicPartition, image: &ClusterImage) {
        let mut hosted = Hosted::clone(&self.hosted.load());
        let Some(partition) = hosted.remove(id) else { return };
        self.hosted.store(Arc::new(hosted));
        self.fetchers.leave(id);
        self.given_up.reports.reporter.lock().forget(id);
        let known = partition.tend(|_, log| {
            let log_start_offset = log.log_start_offset();
            (log.segments().next() != Some(log_start_offset) || log.size_in_bytes() >= SMALL_LOG_BYTES)
                .then(|| Known { recovery_point: Some(log.flushed_end()), log_start_offset, clean: false })
        });
        if partition.tend(|_, log| log.durable_end() < log.log_end_offset()) != Some(false) {
            self.unsynced_trash.lock().push((id.topic, partition.directory().dir.path().to_owned()));
        }
        let end = partition.with_store(|store| store.after_failure().end_to_note());
        let is_uncompared = image
            .partition(id)
            .and_then(|state| partition.with_store(|store| store.is_uncompared(state.leader_epoch)))
            == Some(true);
        let last_epoch = partition.with_store(|store| store.tip().leader_epoch);
        let remains =
            Remains { known: known.flatten(), end, precedes_restore: false, is_uncompared, last_epoch };
        partition.retire();
        let name = PartitionName { topic: partition.topic.clone(), partition: id.partition };

        if let Err(error) = self.discard(&partition.directory(), &name, Some(id.topic), remains, image) {
            tracing::warn!(partition = %name, error = format!("{error:#}"), "cannot remove log");
        }
    }
}
