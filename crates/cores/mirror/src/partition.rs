//! One mirrored partition during one leadership and one direction.

use std::{ops::Range, time::Duration};

use semel_metadata::mirror::{MirroredTopic, Progress};
use semel_model::{LeaderEpoch, Offset, PartitionIndex, Timestamp};

use crate::{
    Fault, Local, Next, Read, Step, Ticket, Write,
    comparer::{Comparer, Rules},
    copier::Copier,
    pauses::Pauses,
    writer::Writer,
};

const RETRY_AFTER: Duration = Duration::from_millis(250);
/// Kafka measures a quota over about 11 seconds.
const STARVED_AFTER: Duration = Duration::from_secs(15);
const STARVED: &str = "a quota at the source withholds its records: raise consumer_byte_rate for the mirror's user, or for the client id semel-mirror";

/// The two things that run side by side.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Job {
    /// In either direction.
    Copy,
    /// Reading both logs again.
    Compare,
}

/// The time at which a request was sent.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    /// Decides.
    pub monotonic: Duration,
    /// Is only shown.
    pub wall: Timestamp,
}

/// What a leader says of its partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// Its leadership.
    pub leader_epoch: LeaderEpoch,
    /// Its log.
    pub local: Local,
    /// How far it has come.
    pub progress: Progress,
    /// How long ago the request was sent that last showed that both logs end alike.
    pub confirmed_ago: Option<Duration>,
    /// How much longer the source must be silent for its producers to count as stopped.
    pub silence_left: Duration,
    /// Why the last attempt failed.
    pub error: Option<String>,
}

/// The state of a partition's leader. Every [`Fault`], its own or the shell's, goes to [`failed`](Self::failed).
#[derive(Debug)]
pub struct PartitionMirror {
    index: PartitionIndex,
    leader_epoch: LeaderEpoch,
    is_back: bool,
    copier: Copier,
    writer: Writer,
    comparer: Comparer,
    source_epoch: Option<LeaderEpoch>,
    source_end: Option<(Offset, Timestamp)>,
    pauses: Pauses,
    skipped: i64,
    /// What an earlier leader may have skipped after the checkpoint, where that would leave stale values in the source.
    maybe_skipped: i64,
    /// Up to where `skipped` counts; `None` before the first record.
    counted_to: Option<Offset>,
    /// The source's end when this leader first saw it, and whether the copy has reached that.
    backlog: Option<(Offset, bool)>,
    confirmed: Option<(Offset, Duration)>,
    /// By job: its last failure, and when to retry.
    failures: [Option<(String, Duration)>; 2],
    /// Since when a quota has withheld every fetch.
    throttled_since: Option<Duration>,
    diverged: Option<String>,
}

impl PartitionMirror {
    /// It copies back if the topic has been promoted. Make a new one when that, the leadership or the topic's stop changes.
    #[must_use]
    pub fn new(
        topic: &MirroredTopic,
        index: PartitionIndex,
        leader_epoch: LeaderEpoch,
        local: &Local,
    ) -> Self {
        let (is_back, cut, stored) =
            (!topic.cut_offsets.is_empty(), topic.cut_of(index), topic.progress_of(index));
        let compared = if topic.needs_recheck { Offset::ZERO } else { stored.compared.min(local.log_end) };
        Self {
            index,
            leader_epoch,
            is_back,
            copier: Copier::new(),
            writer: Writer::new(cut, leader_epoch),
            comparer: Comparer::new(
                compared..if is_back { compared } else { local.log_end },
                stored.source_epoch,
            ),
            source_epoch: None,
            source_end: stored.source_end,
            pauses: Pauses::after(stored.longest_pause),
            skipped: stored.skipped,
            maybe_skipped: if is_back && topic.is_compacted {
                local.bounds.start.since(stored.compared)
            } else {
                0
            },
            counted_to: (local.log_end > Offset::ZERO).then_some(local.log_end),
            backlog: None,
            confirmed: None,
            failures: [None, None],
            throttled_since: None,
            diverged: None,
        }
    }

    /// Whether the job may take its next step.
    #[must_use]
    pub fn is_due(&self, job: Job, now: Duration) -> bool {
        self.diverged.is_none()
            && self.failures[job as usize].as_ref().is_none_or(|(_, retry_at)| now >= *retry_at)
    }

    /// Whether it is working off a backlog, which a comparison would slow down.
    #[must_use]
    pub fn is_catching_up(&self) -> bool {
        self.backlog.is_some_and(|(_, is_reached)| !is_reached)
            && self.failures[Job::Copy as usize].is_none()
            && self.diverged.is_none()
    }

    /// Why the topic has to be stopped.
    #[must_use]
    pub fn diverged(&self) -> Option<&str> {
        self.diverged.as_deref()
    }

    /// Copying goes on by another connection, or with another leader of the source.
    pub fn reconnected(&mut self) {
        self.copier.interrupted();
        self.writer.interrupted();
        self.confirmed = None;
    }

    /// Notes the source's leader epoch. It changes when the source restarts, or has another leader.
    pub fn set_source_epoch(&mut self, leader_epoch: LeaderEpoch) {
        if self.source_epoch.replace(leader_epoch) != Some(leader_epoch) {
            self.comparer.repeat_tail();
        }
    }

    /// A step has failed, or its outcome is unknown.
    pub fn failed(&mut self, job: Job, fault: Fault, now: Duration) {
        match fault {
            Fault::Retry(why) => self.failures[job as usize] = Some((why, now + RETRY_AFTER)),
            Fault::Diverged(why) => {
                _ = self.diverged.get_or_insert(format!("partition {}: {why}", self.index))
            }
        }
        if job == Job::Copy {
            self.reconnected();
        }
    }

    /// Its state at this moment.
    #[must_use]
    pub fn report(&self, local: Local, now: Duration) -> Report {
        let confirmed = self.confirmed.filter(|(end, _)| *end == local.log_end && self.diverged.is_none());
        let failure = self.failures.iter().flatten().map(|(why, _)| why).next();
        let is_starved = self.throttled_since.is_some_and(|since| now >= since + STARVED_AFTER);
        Report {
            leader_epoch: self.leader_epoch,
            progress: Progress {
                compared: self.comparer.compared(),
                source_epoch: self.comparer.furthest().1,
                source_end: self.source_end,
                skipped: self.skipped.max(self.maybe_skipped),
                longest_pause: self.pauses.longest,
            },
            silence_left: self.pauses.silence_left(now),
            confirmed_ago: confirmed.map(|(_, at)| now.saturating_sub(at)),
            error: self
                .diverged
                .as_ref()
                .or(failure)
                .cloned()
                .or_else(|| is_starved.then(|| STARVED.to_owned())),
            local,
        }
    }

    /// The offsets that were deleted before they could be copied.
    #[must_use]
    pub const fn skipped(&self) -> i64 {
        self.skipped
    }

    /// Where to fetch from the source, with `read_uncommitted`.
    #[must_use]
    pub fn fetch_offset(&self, local: &Local) -> Offset {
        self.copier.fetch_offset(local)
    }

    /// That fetch was out of range, and `source` is the source's log up to its high watermark.
    pub fn out_of_range(&mut self, local: &Local, source: Range<Offset>, now: Now) -> Result<(), Fault> {
        (self.confirmed, self.source_end) = (None, Some((source.end, now.wall)));
        self.copier.out_of_range(local, source, now.monotonic)
    }

    /// A quota has withheld that fetch, and `source_end` is the source's high watermark.
    pub fn throttled(&mut self, local: &Local, source_end: Offset, now: Now) {
        self.source_end = Some((source_end, now.wall));
        if source_end > local.log_end {
            self.confirmed = None;
            self.throttled_since.get_or_insert(now.monotonic);
        }
    }

    /// What to do with the result of that fetch, if anything. `read_local` reads the local batch at an offset, replicated or not.
    pub fn fetched(
        &mut self,
        topic: &MirroredTopic,
        local: &Local,
        read_local: &dyn Fn(Offset) -> Result<Read, Fault>,
        read: Read,
        now: Now,
    ) -> Result<Option<Step>, Fault> {
        let last =
            self.copier.needs_last_batch(local).then(|| read_local(local.log_end.plus(-1))).transpose()?;
        let (source, last) = (read.bounds, last.as_ref().and_then(|last| last.batches.first()));
        (self.source_end, self.throttled_since) = (Some((source.end, now.wall)), None);
        self.pauses.note(source.end, now.monotonic);
        let step = self.copier.fetched(local, last, read, topic.is_compacted, now.monotonic)?;
        if std::mem::take(&mut self.copier.outdates_comparison) {
            self.comparer.restart();
        }
        let Some(step) = step else { return Ok(None) };
        let end = step.batches.last().map_or(local.log_end, |batch| batch.header.next_offset());
        if end >= step.start {
            self.skipped += self.counted_to.map_or(0, |counted| step.start.since(counted).max(0));
            self.counted_to = self.counted_to.max(Some(end));
        }
        let (goal, is_reached) = self.backlog.get_or_insert((source.end, false));
        *is_reached |= end >= *goal;
        // Until the start has followed, the copy has records that the source has deleted.
        self.confirmed =
            (end == source.end && local.bounds.start >= source.start).then_some((end, now.monotonic));
        if end > local.log_end || end == source.end {
            self.failures[Job::Copy as usize] = None;
        }
        Ok(Some(step))
    }

    /// Whether the source is known to have everything that can be copied back now.
    #[must_use]
    pub fn has_copied_back(&self, local: &Local) -> bool {
        self.writer.is_at(local.bounds.stable)
    }

    /// Begins each step of copying back. `ends` are the source's high watermark and, read after it, its log end offset.
    pub fn source_ends(&mut self, local: &Local, ends: (Offset, Offset), now: Now) -> Result<Next, Fault> {
        let end = ends.1;
        self.source_end = Some((ends.0, now.wall));
        // What the source has lost is written again.
        if end < self.comparer.ticket().offset {
            self.comparer.rewind(end);
        }
        let next = self.writer.next(local, ends, now.monotonic)?;
        self.confirmed = self.writer.is_at(end).then_some((end, now.monotonic));
        if self.has_copied_back(local) {
            self.failures[Job::Copy as usize] = None;
        }
        Ok(next)
    }

    /// After [`Next::ReadSource`]. `None` if the offset was out of range.
    pub fn source_read(&mut self, offset: Offset, read: Option<&Read>) -> Result<(), Fault> {
        self.writer.source_read(offset, read)
    }

    /// After [`Next::ReadLocal`]. `batch_bytes_max` is the source's `max.message.bytes`.
    pub fn local_read(
        &mut self,
        read: &Read,
        batch_bytes_max: usize,
        now: Now,
    ) -> Result<Option<Write>, Fault> {
        self.counted_to = Some(read.offset);
        self.writer.write(read, batch_bytes_max, now.monotonic)
    }

    /// The source has acknowledged that write, a batch with its base offset.
    ///
    /// Returns where its log should end. That can stand for both [ends](Self::source_ends) of the next step: after a batch at once, and
    /// after markers if the source reports it as its log end.
    pub fn written(&mut self, base_offset: Option<Offset>) -> Result<Option<Offset>, Fault> {
        let Some((written, start)) = self.writer.written(base_offset)?.zip(self.counted_to) else {
            return Ok(None);
        };
        self.skipped += written.end.min(start).since(written.start).max(0);
        self.failures[Job::Copy as usize] = None;
        Ok(Some(written.end))
    }

    /// The next comparison, if both sides have something for it. Both logs are to be read with `read_committed`.
    pub fn comparison(&mut self, local: &Local) -> Option<Ticket> {
        let end = local.bounds.stable.min(self.source_end?.0);
        self.comparer.skip_to(local.bounds.start);
        let ticket = self.comparer.ticket();
        if ticket.offset >= end {
            self.failures[Job::Compare as usize] = None;
        }
        (ticket.offset < end).then_some(ticket)
    }

    /// A comparison's offset was out of range at the source, whose log begins at `start`.
    pub fn source_starts_at(
        &mut self,
        topic: &MirroredTopic,
        local: &Local,
        start: Offset,
    ) -> Result<(), Fault> {
        let from =
            self.comparer.furthest().0.max(topic.progress_of(self.index).compared).max(local.bounds.start);
        // Another producer may have taken these offsets, and then this cluster's records were never written.
        if self.is_back && from < start {
            return Err(Fault::Retry(format!(
                "the source deleted offsets {from} to {} before they were compared: to roll back without them, delete them here too",
                start.plus(-1)
            )));
        }
        self.comparer.skip_to(start.min(local.bounds.stable));
        Ok(())
    }

    /// Compares two reads, and remembers at most `unmatched_max` keys. Whether it has come further.
    pub fn compare(
        &mut self,
        topic: &MirroredTopic,
        ticket: Ticket,
        (source, here): (&Read, &Read),
        unmatched_max: usize,
        now: Now,
    ) -> Result<bool, Fault> {
        let tombstones_from = topic.progress_of(self.index).compared;
        let rules =
            Rules { is_compacted: topic.is_compacted, is_back: self.is_back, tombstones_from, unmatched_max };
        self.comparer.compare(ticket, source, here, rules, now.monotonic)?;
        self.failures[Job::Compare as usize] = None;
        Ok(self.comparer.ticket() != ticket)
    }
}
