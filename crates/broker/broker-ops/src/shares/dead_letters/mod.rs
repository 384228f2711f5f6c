//! Writing the dead letters of share groups (KIP-1191).
//!
//! The leader of a source partition appends them to their topic like a producer with `acks=all`, one batch at a time, and archives
//! their records afterwards. A failure is retried for as long as the queue lasts, where Kafka would archive without a letter.

mod destination;
mod metrics;
mod resume;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use parking_lot::Mutex;
use semel_broker_replicas::{
    Failure, Isolation, ReadSpec, TieredLog, membership::Membership, storage_failure,
};
use semel_env::Clock;
use semel_kafka_wire::ErrorCode;
use semel_metadata::config::dead_letters::topic_of;
use semel_model::{Backoff, Offset, Timestamp};
use semel_partition::share::{Due, LetterBatch, LetterFormat, LogRange, Source};
use semel_runtime::{budget::Budget, metrics::Registry};
use tokio::sync::Notify;

use self::{
    destination::Leader,
    metrics::{GroupMetrics, Metrics},
};
use super::Shared;
use crate::{
    access::Access,
    admin::Admin,
    health::{HealthCheck, LetterFailure},
};

/// Of the source's log, for one batch of letters; a first batch that is larger is read whole.
const READ_BYTES: u32 = 1 << 20;
/// How long a tiered record is waited for before that counts as a failure.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(30);
/// Batches of letters that a broker has in memory for one user.
const IN_FLIGHT_MAX: usize = 32;
/// Those of them that are being built, each with one batch of its source decompressed.
const BUILDS_MAX: usize = 2;
const BACKOFF: Backoff = Backoff { first: Duration::from_millis(100), max: Duration::from_secs(5) };

/// The writer of this broker's dead letters.
pub(crate) struct DeadLetters {
    membership: Arc<Membership>,
    access: Arc<Access>,
    admin: Arc<Admin>,
    health: Arc<HealthCheck>,
    clock: Arc<dyn Clock>,
    metrics: Metrics,
    in_flight: Budget,
    builds: Budget,
    /// By their gRPC addresses.
    leaders: Mutex<BTreeMap<Arc<str>, Arc<Leader>>>,
    /// Tells that a queue has ended which may have owed letters.
    interruptions: Notify,
}

impl DeadLetters {
    pub(crate) fn new(
        membership: Arc<Membership>,
        access: Arc<Access>,
        admin: Arc<Admin>,
        health: Arc<HealthCheck>,
        clock: Arc<dyn Clock>,
        registry: &Registry,
    ) -> Self {
        Self {
            membership,
            access,
            admin,
            health,
            clock,
            metrics: Metrics::new(registry),
            in_flight: Budget::new("dead_letter_batches", IN_FLIGHT_MAX),
            builds: Budget::new("dead_letter_builds", BUILDS_MAX),
            leaders: Mutex::default(),
            interruptions: Notify::new(),
        }
    }

    /// Writes a queue's letters as they become due, for as long as the queue lasts.
    ///
    /// Errors: this broker has lost the leadership under which the queue was loaded.
    pub(super) async fn serve(&self, shared: &Arc<Shared>) -> Result<(), Failure> {
        let mut stored = shared.stored.clone();
        loop {
            if shared.lock().queue.as_ref().is_some_and(|queue| !queue.due().is_empty()) {
                // Most queues never get here, and need no room for it.
                Box::pin(self.drain(shared)).await?;
            }
            if stored.changed().await.is_err() {
                return Ok(());
            }
        }
    }

    /// A queue has ended with an error: the next one is not to wait for a member.
    pub(super) fn interrupted(&self, group: &str) {
        if topic_of(&self.membership.metadata.image(), group).is_some() {
            self.interruptions.notify_one();
        }
    }

    /// Ends when no letter is due.
    async fn drain(&self, shared: &Arc<Shared>) -> Result<(), Failure> {
        let (group, partition) = (&*shared.group, shared.partition.name());
        let (mut metrics, mut changes) = (self.metrics.of(&shared.group), self.membership.metadata.follow());
        let (mut failures, mut reported) = (0_u32, None);
        loop {
            let (due, waiting) = shared
                .lock()
                .queue
                .as_ref()
                .map(|queue| (queue.due(), queue.archiving()))
                .unwrap_or_default();
            if due.is_empty() {
                return Ok(());
            }
            if shared.partition.leadership()? != shared.leader_epoch {
                return Err(Failure::new(ErrorCode::NotLeaderOrFollower, "the leader epoch has changed"));
            }
            metrics.set_waiting(waiting);
            changes.mark_unchanged();
            match self.write(shared, &due, &metrics).await {
                Ok(end) => {
                    shared.lock().queue.iter_mut().for_each(|queue| queue.archive(&due, end));
                    shared.changed();
                    if reported.take().is_some() {
                        tracing::info!(group, partition, "dead-letter records are no longer blocked");
                    }
                    failures = 0;
                }
                Err(failure) => {
                    metrics.failures.inc();
                    let report = self.health.letters_wait(LetterFailure {
                        group: shared.group.clone(),
                        partition: shared.partition.name(),
                        records: waiting.unsigned_abs(),
                        reason: failure.message.clone(),
                    });
                    if reported.replace(report).is_none_or(|last| last.reason != failure.message) {
                        tracing::warn!(group, partition, waiting, %failure, "cannot write dead-letter records; the original records stay pending");
                    }
                    failures = failures.saturating_add(1);
                    tokio::time::sleep(BACKOFF.first).await;
                    // Most causes end with a change of metadata: a topic, a leader, a setting, an ACL.
                    let _ = tokio::time::timeout(BACKOFF.delay(failures) - BACKOFF.first, changes.changed())
                        .await;
                }
            }
        }
    }

    /// Writes the first letters of `due`; gives the offset before which none is due any more.
    async fn write(
        &self,
        shared: &Arc<Shared>,
        due: &[Due],
        metrics: &GroupMetrics,
    ) -> Result<Offset, Failure> {
        let Some(to) = self.destination(shared).await? else { return Ok(Offset(i64::MAX)) };
        if due[0].first < shared.partition.local_start() {
            // Before any permit is taken. Whatever fails here fails again below.
            let read = || shared.partition.read(&shared.spec_at(due[0].first)).map(drop);
            let _ = TieredLog(&shared.partition).until_loaded(DOWNLOAD_TIMEOUT, read).await;
        }
        let _of_leader = to.leader.in_flight.of(shared.principal()).acquire(1).await;
        let _of_broker = self.in_flight.of(shared.principal()).acquire(1).await;
        let mut format = to.format;
        loop {
            let letters = self.build(shared, format, due).await?;
            let Some(batch) = letters.batch else { return Ok(letters.end) };
            match self.append(&to, batch).await {
                Ok(duplicates) => {
                    metrics.written.inc_by(u64::from(letters.count).saturating_sub(duplicates));
                    metrics.without_copy.inc_by(if to.format.copies {
                        (letters.count - letters.copied).into()
                    } else {
                        0
                    });
                    return Ok(letters.end);
                }
                Err(failure) if is_too_large(&failure) && letters.count > 1 => format.batch_bytes_max = 0,
                // Its letter still says where the record is.
                Err(failure) if is_too_large(&failure) && letters.copied > 0 => {
                    format = LetterFormat { copies: false, batch_bytes_max: 0, ..format };
                }
                Err(failure) => return Err(failure),
            }
        }
    }

    async fn build(
        &self,
        shared: &Arc<Shared>,
        format: LetterFormat,
        due: &[Due],
    ) -> Result<LetterBatch, Failure> {
        let permit = self.builds.of(shared.principal()).acquire(1).await;
        let (shared, due, now) = (shared.clone(), due.to_vec(), self.clock.now());
        let built = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            shared.letters(format, &due, now)
        });
        built.await.map_err(|error| Failure::new(ErrorCode::UnknownServerError, error.to_string()))?
    }
}

/// A message beyond the limit of its gRPC server is an invalid request.
const fn is_too_large(failure: &Failure) -> bool {
    matches!(
        failure.code,
        ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge | ErrorCode::InvalidRequest
    )
}

impl Shared {
    /// The first letters of `due`, which is not empty. Blocks.
    fn letters(&self, format: LetterFormat, due: &[Due], now: Timestamp) -> Result<LetterBatch, Failure> {
        let source =
            Source { group: &self.group, topic: self.partition.topic.as_str(), partition: self.partition.id };
        Ok(LetterBatch::of(source, format, due, self.log_from(due[0].first)?, now)?)
    }

    fn spec_at(&self, offset: Offset) -> ReadSpec {
        let spec = ReadSpec::new(offset, READ_BYTES, Isolation::ReadUncommitted);
        ReadSpec { leader_epoch: Some(self.leader_epoch), is_proven: true, ..spec }
    }

    /// It ends behind `offset`.
    fn log_from(&self, offset: Offset) -> Result<LogRange, Failure> {
        let marks = self.partition.watermarks();
        if offset < marks.log_start_offset {
            return Ok(LogRange { batches: Bytes::new(), end: marks.log_start_offset });
        }
        if offset >= marks.high_watermark {
            let why = format!("this leader's high watermark has not reached offset {offset} yet");
            return Err(Failure::new(ErrorCode::OffsetNotAvailable, why));
        }
        let read = match self.partition.read(&self.spec_at(offset)) {
            // No other replica has it. Its letter still says where it was, and later letters need not wait.
            Err(failure) if failure.code == ErrorCode::CorruptMessage => {
                let damage = self.partition.damaged().into_iter().find(|range| range.contains(offset));
                return Ok(LogRange {
                    batches: Bytes::new(),
                    end: damage.map_or(offset.next(), |range| range.end),
                });
            }
            read => read?,
        };
        Ok(match read.slice {
            Some(slice) => LogRange {
                batches: slice.read().map_err(|error| storage_failure(&error))?,
                end: slice.next_offset,
            },
            // Compaction has left nothing from there on.
            None => LogRange { batches: Bytes::new(), end: marks.high_watermark },
        })
    }
}
