//! One replica and who waits for it (the shell's `partition`).

use std::time::Duration;

use semel_env::sim::SimDisk;
use semel_log::{FlushTicket, LogDir, PartitionName};
use semel_metadata::{ClusterImage, min_isr::MinIsr, queue};
use semel_model::{Millis, Offset, TopicPartition};
use semel_partition::{
    Config, Durability, Error, RoleKind, Verifications,
    acks::{PendingAcks, WaitError},
};
use semel_record::Batches;
use semel_rsm::shard::Appended;
use semel_store::{Checkpoints, ClosedLog, FollowError, Opening, Store, produced::Work};

use super::{Running, answers::Answers, cleaner};
use crate::{
    Flaw,
    cluster::{ORDERS, TABLE},
    message::{Message, Refused},
    world::{NodeId, StreamId, World},
};

/// Shorter than every window of keys.
const ORDERS_RETENTION: Millis = Millis(8000);

/// A replica that is open.
pub(super) struct Hosted {
    /// Tells it from others that were open here for the same partition.
    pub(super) life: u64,
    name: PartitionName,
    pub(super) store: Store<SimDisk>,
    /// Batches whose transaction has yet to be confirmed by its coordinator, with who sent them.
    pub(super) verifications: Verifications<Work<(StreamId, u64)>>,
    /// The calls that are answered when their records are replicated.
    pub(super) waiting: PendingAcks<(StreamId, u64, Waiting)>,
    /// A sync that is under way, and since when.
    pub(super) flushing: Option<(FlushTicket<SimDisk>, Duration)>,
    /// Up to where the truth was compared with this log (exclusive).
    compared: Offset,
}

/// What is acknowledged when it is replicated.
#[derive(Clone, Copy, Debug)]
pub(super) enum Waiting {
    /// A producer's batch begins there.
    Produced(Offset),
    /// A producer's batch is refused because of records that are not committed yet.
    Refused(Refused),
    /// What an owner appended.
    Appended(Appended),
    /// A marker stands.
    Marked,
}

impl Waiting {
    fn done(self, call: u64) -> Message {
        match self {
            Self::Produced(base_offset) => Message::Produced(call, Ok(base_offset)),
            Self::Refused(refused) => Message::Produced(call, Err(refused)),
            Self::Appended(appended) => Message::Appended(call, Ok(appended)),
            Self::Marked => Message::Marked(call, Ok(())),
        }
    }

    fn failed(self, call: u64, error: WaitError) -> Message {
        let refused = Refused::Code(error.code());
        match self {
            Self::Produced(_) | Self::Refused(_) => Message::Produced(call, Err(refused)),
            Self::Appended(_) => Message::Appended(call, Err(refused)),
            Self::Marked => Message::Marked(call, Err(refused.code())),
        }
    }
}

/// `None` for a topic that this broker has not heard of.
fn name(image: &ClusterImage, id: TopicPartition) -> Option<PartitionName> {
    Some(PartitionName { topic: image.topic(id.topic)?.name.clone(), partition: id.partition })
}

impl Running {
    /// Opens or creates the log, if it is not open.
    pub(super) fn host(&mut self, id: TopicPartition, world: &mut World) {
        if self.partitions.contains_key(&id) {
            return;
        }
        let image = self.controllers.session.image();
        let Some(name) = name(image, id) else { return };
        let config = config(image, name.topic.as_str(), world);
        let now = world.wall(self.me);
        let closed = self.found.get(&name).copied().or_else(|| ClosedLog::unlisted(&self.dir, &name, false));
        if closed.is_none() && self.checkpoints.may_name(&name) {
            self.checkpoint();
        }
        if self.dir.has_failed() || (closed.is_none() && self.checkpoints.may_name(&name)) {
            self.given_up.unopened.insert(id);
            return;
        }
        let is_doubted = !self.is_current && self.controllers.session.image().is_offline(id, self.id);
        let may_have_lost =
            is_doubted || !self.is_current && world.settings.has_manifest && !self.dir.had_manifest();
        let mut closed = closed.unwrap_or(if may_have_lost { ClosedLog::LOST } else { ClosedLog::NEW });
        (closed.topic_id, closed.history.is_doubted) =
            (Some(id.topic), closed.history.is_doubted || is_doubted);
        closed.history.mirror = self.controllers.session.image().mirror_role(id);
        if closed.history.completeness.is_incomplete() {
            self.found.insert(name.clone(), closed);
        }
        let mut log_config = semel_log::Config {
            segment_bytes: world.settings.segment_bytes,
            retention_ms: None,
            ..semel_log::Config::default()
        };
        match name.topic.as_str() {
            TABLE => log_config = cleaner::compacted(log_config),
            ORDERS => {
                log_config = semel_log::Config {
                    retention_ms: Some(ORDERS_RETENTION),
                    ..cleaner::compacted(log_config)
                }
            }
            other if other.starts_with(queue::PREFIX) => {
                log_config = semel_log::Config {
                    segment_bytes: cleaner::QUEUE_STATE_BYTES,
                    ..cleaner::compacted(log_config)
                }
            }
            _ => {}
        }
        if self.controllers.session.image().mirrored(id.topic).is_some() {
            log_config.retention_ms = None;
        }
        let opening = Opening {
            broker: self.id,
            name: &name,
            id,
            log: log_config,
            replica: config,
            monotonic: world.monotonic(),
        };
        let opened = closed.open(&self.dir, opening, now).and_then(|(mut store, recovery)| {
            if world.settings.has_manifest {
                store.log.enable_seals();
            }
            if name.topic.as_str() == ORDERS {
                store.keep_keys(1, world.settings.key_window, &self.key_budget, now)?;
            }
            Ok((store, recovery))
        });
        match opened {
            Ok((store, recovery)) => {
                let (compared, end) = (store.replica.log_start_offset(), store.replica.log_end_offset());
                world.history.note(world.now, Some(self.me), Some(id), || {
                    format!(
                        "opened {compared}..{end}, high watermark {}, {:?}, {recovery:?}",
                        closed.high_watermark, store.replica.completeness
                    )
                });
                self.found.remove(&name);
                if store.replica.completeness.is_incomplete() {
                    let image = self.controllers.session.image();
                    self.given_up.failed.insert_incomplete(id, (self.id, self.registration.epoch), image);
                }
                let mut listed = Checkpoints::default();
                listed.add_replica(&name, id.topic, &store);
                if let Err(error) = listed.write_opened(&self.dir, &mut self.checkpoints) {
                    self.trouble(&error);
                }
                let hosted = Hosted {
                    life: world.number(),
                    name,
                    store,
                    verifications: Verifications::default(),
                    waiting: PendingAcks::default(),
                    flushing: None,
                    compared,
                };
                self.partitions.insert(id, hosted);
                self.given_up.unopened.remove(&id);
            }
            Err(error) => {
                world
                    .history
                    .note(world.now, Some(self.me), Some(id), || format!("cannot open log: {error}"));
                error.storage().into_iter().for_each(|cause| self.trouble(cause));
                self.given_up.unopened.insert(id);
            }
        }
    }

    /// The error for a partition that is not open here.
    pub(super) fn not_hosted(&self, id: TopicPartition) -> Error {
        if self.given_up.unopened.contains(&id) {
            Error::KafkaStorageError
        } else {
            Error::NotLeaderOrFollower
        }
    }

    pub(super) fn take_role(&mut self, id: TopicPartition, image: &ClusterImage, world: &mut World) {
        let now = world.wall(self.me);
        let (Some(hosted), Some(state)) = (self.partitions.get_mut(&id), image.partition(id)) else { return };
        let store = &mut hosted.store;
        if !self.given_up.failed.may_take_role(
            id,
            self.id,
            image,
            store.was_opened_damaged(),
            self.is_current,
        ) {
            return self.follow_recovery(id, image, world);
        }
        let damage = store.must_drop_damage(state).then(|| store.drop_damage(state.isr.len(), now));
        self.yield_to_tier(id, image, world);
        let Some(hosted) = self.partitions.get_mut(&id) else { return };
        let (replica, verifications) = (&mut hosted.store.replica, &mut hosted.verifications);
        let before = replica.leader_epoch();
        let change = replica.take_role(state, verifications, now);
        let (role, end) = (replica.role(), replica.log_end_offset());
        world.history.note(world.now, Some(self.me), Some(id), || {
            format!("{role:?} by {state:?}, log end {end}, {change:?}")
        });
        let begins_to_lead = role == RoleKind::Leader && before != replica.leader_epoch();
        if begins_to_lead {
            world.truth.leads(id, self.id, state.leader_epoch, end);
            if world.has(Flaw::ProducersForgotten) {
                replica.reload(&[], now);
            }
        }
        let first_copy = hosted.store.first_copy_due(state).map(|standing| {
            hosted.finish_flush(&self.dir, world);
            hosted.store.go_on_copying(standing, now)
        });
        for dropped in [damage, first_copy].into_iter().flatten() {
            world
                .history
                .note(world.now, Some(self.me), Some(id), || format!("records dropped: {dropped:?}"));
            if let Some(cause) = dropped.as_ref().err().and_then(FollowError::storage) {
                self.trouble(cause);
            }
        }
        self.moved(id, world);
        if begins_to_lead && id == world.truth.topics.orders() {
            self.compare_keys(world);
        }
        if let (Some(error), Some(hosted)) = (change.pending_acks, self.partitions.get_mut(&id)) {
            hosted.fail_waiting(error, &mut self.answers, self.me, world);
        }
        self.follow_recovery(id, image, world);
        self.follow(id, state.leader, state.leader_epoch, world);
    }

    /// The partition has moved to other brokers: its log goes. That of a topic that can be restored is only closed.
    pub(super) fn drop_partition(&mut self, id: TopicPartition, world: &mut World) {
        let Some(mut hosted) = self.partitions.remove(&id) else { return };
        world.history.note(world.now, Some(self.me), Some(id), || "is dropped".to_owned());
        self.given_up.reporter.forget(id);
        hosted.fail_waiting(WaitError::NoLongerLeader, &mut self.answers, self.me, world);
        self.wake_readers(id, world);
        self.follow(id, None, semel_model::LeaderEpoch::NONE, world);
        if self.controllers.session.image().trashed(id.topic).is_some() {
            hosted.finish_flush(&self.dir, world);
            if let Err(error) = hosted.store.close() {
                self.trouble(&error);
            }
            self.found
                .insert(hosted.name, ClosedLog { topic_id: Some(id.topic), ..hosted.store.after_failure() });
            return;
        }
        let name = hosted.name;
        let unique = u128::from(world.random.next());
        let doomed = self.dir.doom_partition(&name, unique).and_then(|path| self.dir.remove_doomed(&path));
        if let Err(error) = doomed {
            self.trouble(&error);
        }
    }

    /// Looks at what a change of the partition brought, and tells whoever waits for it.
    pub(super) fn moved(&mut self, id: TopicPartition, world: &mut World) {
        let Some(hosted) = self.partitions.get_mut(&id) else { return };
        hosted.check_invariants(id, world);
        hosted.compare(id, self.id, world);
        world.truth.starts_at(id, hosted.store.log.log_start_offset());
        while let Some((stream, call, waiting)) =
            hosted.waiting.pop_acknowledged(hosted.store.replica.high_watermark())
        {
            self.answers.send(self.me, stream, waiting.done(call), world);
        }
        self.make_durable(id, world);
        self.wake_readers(id, world);
        self.news_for_followers(id, world);
        self.news_for_leader(id, world);
    }
}

/// A topic's settings, as the controllers have them.
fn config(image: &ClusterImage, topic: &str, world: &World) -> Config {
    let configs = image.topic_configs(topic);
    let min_insync_replicas = configs.get("min.insync.replicas").and_then(|text| text.parse().ok());
    let durability = match configs.get("semel.durability").map(|text| &**text) {
        Some("os") => Durability::Os,
        _ => Durability::Fsync,
    };
    Config {
        durability,
        min_insync_replicas: min_insync_replicas
            .or(world.settings.min_isr_of_files())
            .map_or(MinIsr::ByFactor, MinIsr::Fixed),
        // Writers to a mirrored topic end their transactions themselves.
        transaction_verification: !world.has(Flaw::VerificationOff) && image.mirrors().len() == 0,
        ..Config::default()
    }
}

impl Hosted {
    pub(super) fn name(&self) -> PartitionName {
        self.name.clone()
    }

    /// The checks of production, and those that cost too much there.
    pub(super) fn check_invariants(&self, id: TopicPartition, world: &mut World) {
        let checked = self.store.check_invariants().map_err(|broken| broken.to_string());
        if let Err(broken) = checked.and_then(|()| self.store.replica.invariants().map_err(str::to_owned)) {
            let seen = format!("broker {}: {broken}", self.store.replica.broker());
            world.truth.fail("3: log start ≤ LSO ≤ HW ≤ LEO", Some(id), seen);
        }
    }

    pub(super) fn fail_waiting(
        &mut self,
        error: WaitError,
        answers: &mut Answers,
        me: NodeId,
        world: &mut World,
    ) {
        for (stream, call, waiting) in self.waiting.take_all() {
            answers.send(me, stream, waiting.failed(call, error), world);
        }
    }

    /// Compares what has become visible here with what is known to be committed.
    fn compare(&mut self, id: TopicPartition, broker: semel_model::BrokerId, world: &mut World) {
        self.compared =
            self.compared.min(self.store.replica.log_end_offset()).max(self.store.log.log_start_offset());
        let high_watermark = self.store.replica.high_watermark();
        while self.compared < high_watermark {
            // A journal that is replayed behind a cut leaves a gap. The replica knows of it, and the shell repairs it.
            if world.truth.has_damage
                && let Some(gap) = self
                    .store
                    .log
                    .corrupt_ranges()
                    .iter()
                    .find(|gap| (gap.start..gap.end).contains(&self.compared))
                && self.compared < world.truth.end(id)
            {
                // It may end with records that were never committed.
                self.compared = gap.end.min(world.truth.end(id));
                continue;
            }
            let read = self.store.log.read(self.compared, 1 << 20, high_watermark, true);
            let read = read.map_err(|error| error.to_string()).and_then(|slice| {
                let bytes = slice.read().map_err(|error| error.to_string())?;
                Ok((bytes, slice.next_offset))
            });
            let (bytes, next_offset) = match read {
                Ok((bytes, next)) if next > self.compared => (bytes, next),
                // Compaction may have left nothing before the high watermark.
                Ok(_) if world.truth.topics.is_compacted(id.topic) => return,
                Ok(_) => {
                    let seen = format!("broker {broker} has nothing at {}", self.compared);
                    return world.truth.fail("1: what was acknowledged is not lost", Some(id), seen);
                }
                Err(error) => {
                    let seen = format!("broker {broker} cannot read {}: {error}", self.compared);
                    return world.truth.fail("1: what was acknowledged is not lost", Some(id), seen);
                }
            };
            for batch in Batches::new(bytes).flatten() {
                world.truth.committed(
                    id,
                    broker,
                    self.store.replica.leader_epoch(),
                    &batch,
                    world.true_time(),
                );
            }
            self.compared = next_offset;
        }
    }

    /// Ends the sync that is under way, if one is. One that fails takes the directory with it.
    pub(super) fn finish_flush(&mut self, dir: &LogDir<SimDisk>, world: &World) {
        let Some((ticket, _)) = self.flushing.take() else { return };
        let synced = if world.has(Flaw::SyncSkipped) { Ok(()) } else { ticket.sync() };
        // The caller looks at the high watermark, and housekeeping at the directory.
        let _ = self.store.synced(dir, &ticket, synced);
    }
}

/// What is done at once in the shell's tasks takes them this long at the most.
pub(super) const TURN: Duration = Duration::from_micros(500);
