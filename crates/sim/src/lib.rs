//! A whole Semel cluster in one thread, from one seed: what the cores decide when everything around them fails.
//!
//! Controllers ([`semel_control::Node`] with its Raft log), brokers ([`semel_store::Store`] on a disk that forgets what was not
//! synced) and coordinators ([`semel_rsm::shard::Shard`] with the machines of transactions and groups) are the real ones. The
//! shells around them, with their tasks, sockets and locks, are replaced by one queue of events in virtual time. `broker/` and
//! `coordinator/` here deliver messages and time to the cores, as those shells do. A decision that both need belongs in a core.
//!
//! Semel's own clients are real ones too: the producer and the consumer of [`semel_client_core`], in groups by both protocols, with
//! users who are slow, change their minds and die. Beside them workers speak as Kafka's transactional clients do, and others as
//! Kafka Streams does. [`run_messaging`] runs the cores of Publish, Subscribe and Process in their place.
//! [`run_mirror`] moves the topics to a second cluster and back. [`run_backup`] takes cuts into a bucket and restores each.
//! [`run_tiered`] keeps the records in a bucket. [`run_outage`] leaves one fault in place, and requires progress.
//! [`run_queue`] runs a named queue, and restores it from cuts.
//!
//! Each seed draws a cluster, a workload and a random few of the faults at random rates. After one to fifty minutes all faults end,
//! and the cluster must heal. It must never read a clock or draw from anything but its seed: a seed is one run.
//!
//! What must hold is written once, in `truth`, and looked at whenever something changed. [`Flaw`]s are faults put in on
//! purpose: that they are found shows that the checks see anything at all.
//!
//! Start with [`run`], then `cluster` (the loop), `world` (time and network), `nemesis` (what goes wrong).

mod backup;
mod broker;
mod bucket;
mod client;
mod cluster;
mod controller;
mod coordinator;
mod following;
mod history;
mod message;
mod mirror;
mod nemesis;
mod outage;
mod probes;
mod queue;
mod random;
mod repair;
mod settings;
mod tasks;
mod tiered;
mod truth;
mod world;

use std::{panic::AssertUnwindSafe, time::Duration};

pub use backup::BackupCounts;
use cluster::Cluster;
pub use mirror::MirrorEnding;
pub use outage::Outage;
pub use queue::QueueFlaw;
use semel_model::Regression;
pub use tiered::TieredCounts;
pub use truth::{Violation, messaging::MessagingCounts};

/// A guard that is off: what the checks must notice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flaw {
    /// A sync is said to be done that was not.
    SyncSkipped,
    /// A follower's log is cut to its leader's length, whoever wrote what is in it.
    CutByLength,
    /// A leader counts as in sync whom it wants to, before the controller has agreed.
    IsrAssumed,
    /// A new leader knows nothing of what producers have sent before.
    ProducersForgotten,
    /// Producers are answered before the in-sync replicas have their batch.
    AnsweredEarly,
    /// Readers of committed records get what is undecided.
    UndecidedShown,
    /// Readers of committed records are not told what was aborted.
    AbortedShown,
    /// A shard's log takes appends of whoever sends them.
    LeaseUnchecked,
    /// A coordinator does not write the markers that its predecessor owed.
    MarkersForgotten,
    /// Late requests of older clients count as those of the open transaction.
    LateRequestsTaken,
    /// Partitions don't ask whether a transaction is open.
    VerificationOff,
    /// Offsets are taken in a transaction whoever sends them.
    GenerationUnchecked,
    /// A member is told offsets that an open transaction may change.
    UnstableOffsetsTold,
    /// A client goes back to leaders that were deposed, if a broker still tells of them. They refuse its batches as out of order.
    OldLeadersBelieved,
    /// A client takes requests whose answers are lost for such that never left.
    LostTakenForUnsent,
    /// A Publish counts a request without a response as having had no effect.
    LostResponseCalledSafe,
    /// A transactional id is reused while its failed transaction is open.
    AbortSkipped,
    /// A stream continues after a failed commit as if it had succeeded.
    FailedCommitSkipped,
    /// A stream begins a transaction although an earlier plain commit may still arrive.
    StrayCommitIgnored,
    /// A mirror reports everything that it has copied as compared.
    ComparisonSkipped,
    /// A cutover looks only at the copy.
    SourceUnobserved,
    /// A leader takes the source's producers for its own cluster's.
    ForeignProducersKept,
    /// A copy goes over gaps as if it had no open transaction.
    GapsUnsearched,
    /// A rollback does not look again after it has shut the writers out.
    LastObservationSkipped,
    /// Commits go on during a cut.
    HoldSkipped,
    /// A cut does not wait for the commit markers that are owed.
    DrainSkipped,
    /// The same, and restored coordinators send those markers.
    CoordinatorLogsRestored,
    /// A cut notes the ends of the groups' offsets last.
    DataBeforeGroups,
    /// A cut counts although its hold has lapsed, or a shard has moved.
    ReleaseUnconfirmed,
    /// Compaction may go up to a cut's high watermark before the copying.
    CleanedToHighWatermark,
    /// A backup continues its copy with records that were compacted meanwhile.
    CompactedIncrementKept,
    /// A cut notes the partitions' starts with their ends.
    StartNotedLate,
    /// Local retention does not wait for the upload.
    DeletedBeforeUpload,
    /// Uploads go up to the high watermark.
    UndecidedUploaded,
    /// The sweep deletes the objects of a move that may still count.
    PendingUploadSwept,
    /// A leader keeps a log that lacks uploaded records.
    UploadsOverruled,
}

impl Flaw {
    /// Those for [`run_tiered`].
    pub const TIERED: [Self; 4] = [
        Self::DeletedBeforeUpload,
        Self::UndecidedUploaded,
        Self::PendingUploadSwept,
        Self::UploadsOverruled,
    ];

    /// Those for [`run_backup`].
    pub const BACKUP: [Self; 8] = [
        Self::HoldSkipped,
        Self::DrainSkipped,
        Self::CoordinatorLogsRestored,
        Self::DataBeforeGroups,
        Self::ReleaseUnconfirmed,
        Self::CleanedToHighWatermark,
        Self::CompactedIncrementKept,
        Self::StartNotedLate,
    ];

    /// Those for [`run_mirror`].
    pub const MIRROR: [Self; 5] = [
        Self::ComparisonSkipped,
        Self::SourceUnobserved,
        Self::ForeignProducersKept,
        Self::GapsUnsearched,
        Self::LastObservationSkipped,
    ];

    /// Those for [`run_messaging`].
    pub const MESSAGING: [Self; 4] = [
        Self::LostResponseCalledSafe,
        Self::AbortSkipped,
        Self::FailedCommitSkipped,
        Self::StrayCommitIgnored,
    ];

    /// Those for [`run`].
    pub const ALL: [Self; 15] = [
        Self::SyncSkipped,
        Self::CutByLength,
        Self::IsrAssumed,
        Self::ProducersForgotten,
        Self::AnsweredEarly,
        Self::UndecidedShown,
        Self::AbortedShown,
        Self::LeaseUnchecked,
        Self::VerificationOff,
        Self::OldLeadersBelieved,
        Self::LostTakenForUnsent,
        Self::MarkersForgotten,
        Self::LateRequestsTaken,
        Self::GenerationUnchecked,
        Self::UnstableOffsetsTold,
    ];

    /// Those that need a rare meeting of faults.
    const RARE: [Self; 4] = [
        Self::MarkersForgotten,
        Self::LateRequestsTaken,
        Self::GenerationUnchecked,
        Self::UnstableOffsetsTold,
    ];

    /// Whether it shows without coordinators.
    const fn is_of_storage(self) -> bool {
        matches!(
            self,
            Self::SyncSkipped
                | Self::CutByLength
                | Self::IsrAssumed
                | Self::ProducersForgotten
                | Self::AnsweredEarly
                | Self::OldLeadersBelieved
                | Self::LostTakenForUnsent
        )
    }
}

/// What became of a seed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// How much time has passed in it.
    pub simulated: Duration,
    /// Of everything that happened: the same for the same seed.
    pub trace: u64,
    /// How many things happened.
    pub events: u64,
    /// Records that producers got a receipt for.
    pub acknowledged: u64,
    /// Transactions that were committed everywhere.
    pub committed: u64,
    /// Records whose acceptance by the share group was stored.
    pub accepted: u64,
    /// Offsets that members of the streams group committed.
    pub streams_commits: u64,
    /// Orders that were acknowledged again under their idempotency keys, and batches that were recognised under a new epoch.
    pub duplicates: u64,
    /// Conditional appends that won, and that were told at once that they had lost.
    pub conditional: (u64, u64),
    /// Of [`run_messaging`].
    pub messaging: MessagingCounts,
    /// Of [`run_mirror`].
    pub mirror: Option<MirrorEnding>,
    /// Of [`run_backup`].
    pub backup: BackupCounts,
    /// Of [`run_tiered`].
    pub tiered: TieredCounts,
    /// The first promise that was broken.
    pub violation: Option<Violation>,
    /// The name of its partition.
    pub place: Option<String>,
    /// What led to it, if it was asked for.
    pub history: Vec<String>,
}

/// Whether a seed also has compaction, DeleteRecords, a share group, blackouts, and controllers that lose their disks.
#[must_use]
pub const fn is_wide(seed: u64) -> bool {
    seed % 5 == 4
}

/// Whether a seed also has a streams group. Half of these seeds are [wide](is_wide).
#[must_use]
pub const fn has_streams(seed: u64) -> bool {
    matches!(seed % 10, 7 | 9)
}

/// Whether one broker's files are damaged in this seed.
#[must_use]
pub const fn has_damage(seed: u64) -> bool {
    seed % 11 == 10
}

/// Whether a seed also has idempotency keys and conditional appends. Half of these seeds are [wide](is_wide).
#[must_use]
pub const fn has_keys(seed: u64) -> bool {
    matches!(seed % 20, 11 | 14 | 18 | 19)
}

/// Whether the topic with [keys](has_keys) and transactions is deleted and restored in this seed.
#[must_use]
pub const fn has_deletions(seed: u64) -> bool {
    seed % 20 == 18 && !has_damage(seed)
}

/// Whether a seed also has producers that send batches again under new epochs, as librdkafka does.
#[must_use]
pub const fn has_resends(seed: u64) -> bool {
    seed % 20 == 13
}

/// Runs a seed. With `history_lines` above 0 the last of what happened is told (of a violation, what concerns it), which costs time.
#[must_use]
pub fn run(seed: u64, flaw: Option<Flaw>, history_lines: usize) -> Outcome {
    finish(Cluster::new(seed, flaw, None, history_lines > 0), Cluster::run, history_lines)
}

/// Runs a seed under the workload that makes a fixed fault likely: with the fix, unless the caller has
/// [planted](Regression::planted) the fault.
#[must_use]
pub fn run_aimed(seed: u64, aim: Regression, history_lines: usize) -> Outcome {
    finish(Cluster::new(seed, None, Some(aim), history_lines > 0), Cluster::run, history_lines)
}

/// Runs a seed with callers of Publish, Subscribe and Process as the only clients.
#[must_use]
pub fn run_messaging(seed: u64, flaw: Option<Flaw>, history_lines: usize) -> Outcome {
    finish(Cluster::for_messaging(seed, flaw, history_lines > 0), Cluster::run, history_lines)
}

/// Runs a seed with a second cluster, which mirrors the first, takes its topics over and gives them back.
#[must_use]
pub fn run_mirror(seed: u64, flaw: Option<Flaw>, history_lines: usize) -> Outcome {
    mirror::run(seed, flaw, history_lines)
}

/// Runs a seed with a continuous backup. Its workers use transaction version 2 if `seed % 3` is 0, version 1 if it is 1, and else both.
#[must_use]
pub fn run_backup(seed: u64, flaw: Option<Flaw>, history_lines: usize) -> Outcome {
    backup::run(seed, flaw, history_lines)
}

/// Runs a seed with tiered topics. It has many unclean elections if `seed % 4` is 1, and restored metadata if it is 3.
#[must_use]
pub fn run_tiered(seed: u64, flaw: Option<Flaw>, history_lines: usize) -> Outcome {
    tiered::run(seed, flaw, history_lines)
}

/// Runs a seed in which a fault lasts, and the rest of the cluster must serve.
#[must_use]
pub fn run_outage(seed: u64, outage: Outage, history_lines: usize) -> Outcome {
    finish(
        Cluster::for_outage(seed, outage, history_lines > 0),
        |cluster| cluster.run_outage(outage),
        history_lines,
    )
}

/// Runs a seed with a named queue and a continuous backup. [`Outcome::messaging`] counts its jobs, results and redriven jobs.
#[must_use]
pub fn run_queue(seed: u64, flaw: Option<QueueFlaw>, history_lines: usize) -> Outcome {
    queue::run(seed, flaw, history_lines)
}

fn finish(mut cluster: Cluster, run: impl FnOnce(&mut Cluster), history_lines: usize) -> Outcome {
    if let Some(text) = panic_of(|| run(&mut cluster)) {
        cluster.world.truth.fail("no assertion fails", None, text);
    }
    outcome(&cluster.world, history_lines)
}

/// An assertion that fails in a core is a finding like any other.
fn panic_of(run: impl FnOnce()) -> Option<String> {
    let panic = std::panic::catch_unwind(AssertUnwindSafe(run)).err()?;
    let text = panic.downcast_ref::<String>().map(String::as_str);
    Some(text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("a panic").to_owned())
}

fn outcome(world: &world::World, history_lines: usize) -> Outcome {
    let violation = world.truth.violation().cloned();
    let history = match &violation {
        Some(violation) => world.history.about(violation.partition, history_lines),
        None => world.history.about(None, history_lines),
    };
    let place = violation.as_ref().and_then(|violation| violation.partition);
    let place = place.map(|id| world.history.name(id));
    Outcome {
        place,
        simulated: world.now,
        trace: world.history.trace(),
        events: world.events,
        acknowledged: world.truth.receipts,
        committed: world.truth.transactions().0,
        accepted: world.truth.accepted(),
        streams_commits: world.truth.streams_commit_count(),
        duplicates: world.truth.duplicates() + world.truth.resends,
        conditional: world.truth.entries(),
        messaging: world.truth.messaging.counts,
        mirror: None,
        backup: BackupCounts::default(),
        tiered: world.truth.tiered.counts,
        violation,
        history,
    }
}
