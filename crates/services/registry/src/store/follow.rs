//! Reading the schema topic to its end, again and again.

use std::{
    mem::{discriminant, take},
    ops::Range,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use semel_metadata::ClusterImage;
use semel_model::TopicId;
use semel_proto::v1::Record;
use semel_runtime::health::{Component, Reporter};
use semel_schema::subjects::Skipped;
use tokio::time::{Instant, sleep, timeout};

use super::{
    Leader, Progress, RETRY_PAUSE, Snapshot, Store, StoreError,
    append::{BATCH_HEADER, batch_of},
    ceiling::{Ceilings, Generation, ceiling_topic},
    priority, topic,
};

/// The time between rounds while no request asks for one.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Shorter failures are normal while the topic is created or its leader moves.
const WARN_AFTER: Duration = Duration::from_secs(3);

struct Follower<'a> {
    store: &'a Store,
    /// A failed round leaves it incomplete, and the next one continues.
    read: Snapshot,
    log_start_offset: i64,
    /// The topic that the ceilings were last read from.
    ceiling_topic: Option<TopicId>,
    /// Every unread tombstone for a record in `read` became removable after this time.
    complete_at: Instant,
    /// The highest id that may have been given out, even if the topic has lost it.
    highest_id: i32,
    /// Set from the start of a reading from the beginning until its result has been checked for losses.
    unchecked: Option<Ceilings>,
    /// Whether the state has something that the topic lacks, or would lose in a compaction.
    owes_repairs: bool,
    /// Whether any instance has written to the topic. Until then it may belong to another registry, whose records are left alone.
    is_own_topic: bool,
}

impl Store {
    /// Follows the metadata and the topic until it is dropped. Without `readiness` it begins at the first request.
    pub(crate) async fn follow(&self, readiness: Option<Reporter>) {
        if readiness.is_none() {
            self.round_wanted.notified().await;
        }
        tokio::join!(self.cluster.follow(), self.run_rounds(readiness));
    }

    async fn run_rounds(&self, readiness: Option<Reporter>) {
        let mut follower = Follower {
            store: self,
            read: Snapshot::default(),
            log_start_offset: 0,
            ceiling_topic: None,
            complete_at: Instant::now(),
            highest_id: 0,
            unchecked: None,
            owes_repairs: false,
            is_own_topic: false,
        };
        loop {
            let round = self.rounds_started.fetch_add(1, Ordering::SeqCst) + 1;
            let result = follower.catch_up().await;
            if let Some(readiness) = &readiness {
                readiness.set(match &result {
                    Ok(()) => Component::Ready,
                    // It still serves known ids, so it must stay behind its load balancer.
                    Err(error) if self.cached().is_some() => Component::Impaired(error.to_string()),
                    Err(error) => Component::Starting(error.to_string()),
                });
            }
            let is_transient = matches!(result, Err(StoreError::Cluster(_)));
            self.publish(round, result.map(|()| follower.read.clone()));
            if is_transient {
                sleep(RETRY_PAUSE).await;
            } else {
                let _ = timeout(POLL_INTERVAL, self.round_wanted.notified()).await;
            }
        }
    }

    fn publish(&self, round: u64, result: Result<Snapshot, StoreError>) {
        self.metrics.in_sync.set(result.is_ok().into());
        self.progress.send_modify(|progress| {
            progress.round = round;
            match result {
                Ok(snapshot) => self.note_success(progress, snapshot),
                Err(error) => self.note_failure(progress, error),
            }
        });
    }

    fn note_success(&self, progress: &mut Progress, snapshot: Snapshot) {
        let (schemas, subjects) = (snapshot.state.schema_count(), snapshot.state.subject_count());
        self.metrics.schemas.set(schemas as i64);
        self.metrics.subjects.set(subjects as i64);
        progress.failure = None;
        let has_warned = take(&mut progress.has_warned);
        if progress.snapshot.replace(Arc::new(snapshot)).is_none() || has_warned {
            tracing::info!(topic = self.topic, schemas, subjects, "the schema registry is up to date");
        }
    }

    fn note_failure(&self, progress: &mut Progress, error: StoreError) {
        let same_kind =
            progress.failure.take().filter(|(before, _)| discriminant(before) == discriminant(&error));
        progress.has_warned &= same_kind.is_some();
        let since = same_kind.map_or_else(Instant::now, |(_, since)| since);
        if !progress.has_warned && since.elapsed() >= WARN_AFTER {
            progress.has_warned = true;
            tracing::warn!(topic = self.topic, %error, "the schema registry serves only known ids");
        }
        progress.failure = Some((error, since));
    }
}

impl Follower<'_> {
    async fn catch_up(&mut self) -> Result<(), StoreError> {
        let (Store { cluster, topic: name, .. }, started) = (self.store, Instant::now());
        let image = cluster.current_image().await?;
        let Some(found) = image.topic_by_name(name) else {
            self.keep_last_ceiling().await;
            return self.without_topic(&image);
        };
        let leader = Leader::find(cluster, &image, name)?;
        let tombstone_retention = topic::check(&image, found, leader.leadership.broker)?;
        let offsets = leader.offsets().await?;
        let generation = Generation::of(&image, found);
        let starts_over =
            generation != self.read.generation || !self.can_continue(&leader, &offsets, tombstone_retention);
        // A restored topic brings back ceilings that this instance has not read.
        let ceiling_topic = image.topic_by_name(&ceiling_topic(name)).map(|topic| topic.id);
        if starts_over || ceiling_topic != self.ceiling_topic {
            self.unchecked = Some(self.store.read_ceilings(&image, &generation).await?);
            self.ceiling_topic = ceiling_topic;
        }
        if starts_over {
            tracing::debug!(topic = name, ?offsets, "reading the schema topic from its start");
            self.read = Snapshot {
                leader: Some(leader.clone()),
                generation,
                position: offsets.start,
                ..Snapshot::default()
            };
            (self.log_start_offset, self.complete_at) = (offsets.start, started);
            (self.owes_repairs, self.is_own_topic) = (false, false);
        }
        self.read_to(&leader, offsets.end).await?;
        self.complete_at = started;
        if let Some(ceilings) = self.unchecked.take() {
            self.keep_ids_reserved(ceilings);
        }
        if self.owes_repairs || self.is_own_topic && self.read.state.is_own() {
            self.write_repairs(&leader).await;
            // For ids from other writers, and in case the second topic was deleted. The next round tries again.
            let raised = self.store.raise_ceiling(&self.read.generation, self.highest_id);
            let _ = timeout(POLL_INTERVAL, raised).await;
        }
        Ok(())
    }

    /// If both topics were deleted, only running instances still know the highest id. The next round tries again.
    async fn keep_last_ceiling(&self) {
        if let Some(last) = self.store.cached().filter(|last| last.state.is_own()) {
            let _ = timeout(POLL_INTERVAL, self.store.raise_ceiling(&last.generation, self.highest_id)).await;
        }
    }

    /// A topic that was deleted is not created again automatically: that would prevent its restoration, and could reuse ids.
    fn without_topic(&mut self, image: &ClusterImage) -> Result<(), StoreError> {
        self.read = Snapshot::default();
        let name = &self.store.topic;
        if self.highest_id > 0
            || image.topic_by_name(&ceiling_topic(name)).is_some()
            || image.trash().any(|trashed| trashed.topic.name.as_str() == name)
        {
            return Err(StoreError::Unusable(format!(
                "topic {name} was deleted: restore it with `semel topic restore {name}`, or create it with one partition and \
                 cleanup.policy=compact to start without schemas. If {name}-ids was deleted too, restore it first, or ids can be reused"
            )));
        }
        Ok(())
    }

    /// Whether reading on gives the same state as reading from the start. Another leader may have other records at the same offsets.
    fn can_continue(&self, leader: &Leader, offsets: &Range<i64>, tombstone_retention: Duration) -> bool {
        let has_all_tombstones =
            offsets.end == self.read.position || self.complete_at.elapsed() < tombstone_retention / 2;
        self.read.leader.as_ref().is_some_and(|known| known.leadership == leader.leadership)
            && offsets.start == self.log_start_offset
            && offsets.end >= self.read.position
            && has_all_tombstones
    }

    async fn read_to(&mut self, leader: &Leader, end: i64) -> Result<(), StoreError> {
        if self.read.position >= end {
            return Ok(());
        }
        let mut stream = leader.fetch(self.read.position..end).await?;
        while self.read.position < end {
            let (records, next_offset) = leader.next(&mut stream).await?;
            let bytes: usize = records.iter().map(|record| record.key().len() + record.value().len()).sum();
            semel_runtime::off_worker_if(bytes > 16 << 10, || {
                records.iter().for_each(|record| self.apply(record))
            });
            self.read.position = next_offset.min(end);
        }
        // Dropping a stream before its end resets it, and HTTP/2 servers limit resets.
        let _ = leader.next(&mut stream).await;
        Ok(())
    }

    fn apply(&mut self, record: &Record) {
        self.read.priority_until = priority::requested_by(record).map(|span| Instant::now() + span);
        self.is_own_topic |= record.headers.iter().any(|header| header.key == BATCH_HEADER);
        if let Err(reason) = self.read.state.apply(record.key(), record.value.as_deref()) {
            self.owes_repairs |=
                self.is_own_topic && matches!(reason, Skipped::Conflict(_) | Skipped::Unreadable(_));
            self.store.metrics.skipped.inc();
            tracing::warn!(topic = self.store.topic, offset = record.offset, %reason, "skipping a record of the schema topic");
        }
        self.highest_id = self.highest_id.max(self.read.state.highest_id());
    }

    /// If the topic has lost records, keeps their ids from being given out again, here and on every other instance.
    fn keep_ids_reserved(&mut self, ceilings: Ceilings) {
        let stored = self.read.state.highest_id();
        if stored < self.highest_id || (self.log_start_offset > 0 && !self.read.state.is_own()) {
            // A loss that the metadata does not show. Other instances may have seen higher ids.
            self.highest_id = self.highest_id.max(ceilings.own);
        }
        // A restore gives the topic a new id, and keeps its records.
        let is_copy = self.highest_id <= stored && self.read.state.is_own() && self.log_start_offset == 0;
        self.highest_id = self.highest_id.max(ceilings.others);
        if i64::from(stored) < self.log_start_offset && (stored == 0 || !self.read.state.repairs().is_empty())
        {
            // If DeleteRecords has removed the highest id, and there is no ceiling: each record took at most one new id.
            self.highest_id = self.highest_id.max(self.log_start_offset.try_into().unwrap_or(0));
        }
        if stored < self.highest_id {
            let (topic, reserved_up_to) = (&self.store.topic, self.highest_id);
            if is_copy {
                tracing::info!(
                    topic,
                    reserved_up_to,
                    "the schema topic is a copy; the ids that its original may have given out are skipped"
                );
            } else {
                tracing::error!(
                    topic,
                    reserved_up_to,
                    "the schema topic may have lost records; their ids will not be reused"
                );
            }
            self.read.state.reserve_ids(self.highest_id);
            self.owes_repairs = true;
        }
        if let Some(earlier) = self.store.cached() {
            let is_large = earlier.state.schema_count() > 1000;
            semel_runtime::off_worker_if(is_large, || self.read.state.keep_ids_of(&earlier.state));
        }
    }

    /// A failure does not stop reads: the next round tries again, and every change includes the repairs.
    async fn write_repairs(&mut self, leader: &Leader) {
        let repairs = self.read.state.repairs();
        let is_done =
            repairs.is_empty() || leader.append(batch_of(repairs), Some(self.read.position)).await.is_ok();
        self.owes_repairs = !is_done;
    }
}
