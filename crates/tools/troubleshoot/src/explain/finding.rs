//! An explanation and its findings, as they are printed and serialised.

use std::fmt;

use serde::{Serialize, Serializer};

/// The answer to "why is it stuck?".
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Explanation {
    /// The kind of thing that it is about.
    pub kind: Kind,
    /// Its name.
    pub name: String,
    /// The first finding that is more than a note; otherwise the state of the subject, and what was checked.
    pub summary: String,
    /// In the order in which they block; notes come last.
    pub findings: Vec<Finding>,
    /// Evidence that could not be had, a sentence each.
    pub gaps: Vec<String>,
}

/// The kinds of things that can be explained.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// A group of any protocol.
    Group,
    /// A topic.
    Topic,
    /// A transactional id.
    Txn,
    /// A work queue.
    Queue,
}

/// One cause with its evidence and its remedy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// Its stable name.
    pub cause: Cause,
    /// Its severity.
    pub severity: Severity,
    /// The cause in one sentence.
    pub message: String,
    /// The facts that show it, a line each.
    pub evidence: Vec<String>,
    /// Advice for an operator, which says what each command does.
    pub remedy: String,
    /// Lines for a shell; none if the remedy lies with an application.
    pub commands: Vec<String>,
}

/// The severity of a finding, the worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// It does not end without an operator, or records are lost.
    Critical,
    /// It holds clients up.
    Warning,
    /// It is ordinary, or over.
    Note,
}

macro_rules! causes {
    ($($(#[$doc:meta])* $variant:ident = $name:literal,)*) => {
        /// The causes. New ones are added at the end, so their order is not their rank.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        #[non_exhaustive]
        pub enum Cause {
            $($(#[$doc])* $variant,)*
        }

        impl Cause {
            /// Every cause.
            pub const ALL: &[Self] = &[$(Self::$variant),*];

            /// Its name in output, which stays.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }
        }
    };
}

causes! {
    /// No coordinator responds for the group or the transactional id.
    NoCoordinator = "no_coordinator",
    /// A partition has no leader.
    NoLeader = "no_leader",
    /// A partition's leader does not tell its offsets.
    LeaderUnavailable = "leader_unavailable",
    /// A partition has fewer in-sync replicas than `min.insync.replicas`.
    UnderMinIsr = "under_min_isr",
    /// A transaction is open in a partition, and at no coordinator.
    HangingTransaction = "hanging_transaction",
    /// A committed offset is not in its log.
    OffsetOutOfRange = "offset_out_of_range",
    /// ACLs deny a client.
    Denied = "denied",
    /// A producer has lost its transactional id.
    Fenced = "fenced",
    /// A subscribed topic does not exist, or a streams group's topics do not fit its topology.
    MissingTopic = "missing_topic",
    /// A group has no members.
    NoMembers = "no_members",
    /// A group is rebalancing.
    Rebalancing = "rebalancing",
    /// One client makes a group rebalance again and again.
    FrequentRebalances = "frequent_rebalances",
    /// A transaction is decided, and its markers are not written yet.
    MarkersPending = "markers_pending",
    /// An open transaction holds readers back.
    OpenTransaction = "open_transaction",
    /// A client exceeds a quota.
    Throttled = "throttled",
    /// A member's offsets stand still while records wait.
    MemberStalled = "member_stalled",
    /// Members have no partitions.
    IdleMembers = "idle_members",
    /// A partition has replicas that are not in sync.
    UnderReplicated = "under_replicated",
    /// A follower refuses to truncate committed records that its leader lacks.
    TruncationRefused = "truncation_refused",
    /// The controllers have no leader.
    NoQuorum = "no_quorum",
    /// The leading controller cannot commit.
    QuorumStalled = "quorum_stalled",
    /// A leader or an in-sync replica does not respond, and is not fenced.
    BrokerUnreachable = "broker_unreachable",
    /// A broker refuses the controllers' metadata.
    MetadataRefused = "metadata_refused",
    /// A broker has not applied the latest metadata.
    MetadataStale = "metadata_stale",
    /// A log directory has failed.
    DiskFailed = "disk_failed",
    /// A log directory is full.
    DiskFull = "disk_full",
    /// A write or a sync does not return.
    DiskStalled = "disk_stalled",
    /// Writes or syncs are slow.
    DiskSlow = "disk_slow",
    /// A log has damaged batches.
    LogsDamaged = "logs_damaged",
    /// A leader has no open log, or has storage errors.
    PartitionsNotServed = "partitions_not_served",
    /// A high watermark does not advance, although records were appended.
    PartitionsStalled = "partitions_stalled",
    /// A broker has reached a limit on connections, producers or idempotency keys.
    ClientsRefused = "clients_refused",
    /// A node's certificate has expired.
    CertificateExpired = "certificate_expired",
    /// A share group's dead-letter records cannot be written.
    DeadLettersWait = "dead_letters_wait",
    /// The health check reports another cause that concerns the subject.
    ClusterHealth = "cluster_health",
    /// Brokers have recently refused writes.
    WritesRefused = "writes_refused",
    /// Brokers have recently refused reads.
    ReadsRefused = "reads_refused",
    /// A broker's advertised Kafka address does not respond.
    AddressUnreachable = "address_unreachable",
    /// A mirror's source was written to after the cutover.
    MirrorSourceWritten = "mirror_source_written",
    /// A mirror has stopped copying a topic, because the two clusters differ.
    MirrorStopped = "mirror_stopped",
    /// A mirror has errors, or its forced cutover has not finished.
    MirrorFailing = "mirror_failing",
    /// A mirror is paused.
    MirrorPaused = "mirror_paused",
    /// A mirrored topic is behind its source.
    MirrorLagging = "mirror_lagging",
    /// A mirrored topic refuses writes, before a cutover or after a rollback.
    ReadOnlyMirror = "read_only_mirror",
    /// Records that are only in the object store cannot be read, or the store is slow or failing.
    TieredReadFailing = "tiered_read_failing",
    /// A tiered topic's new records are not being uploaded.
    TieredUploadFailing = "tiered_upload_failing",
    /// A group's next records are only in the object store.
    ReadingTiered = "reading_tiered",
    /// A work queue is loading, or its broker has an error.
    QueueNotServed = "queue_not_served",
    /// A work queue cannot read partitions of its topics.
    PartitionsUnreadable = "partitions_unreadable",
    /// A work queue takes no new records.
    QueueFull = "queue_full",
    /// No worker calls a work queue.
    NoWorkers = "no_workers",
    /// A job that fails or is dead holds up the later jobs with its key.
    KeyBlocked = "key_blocked",
    /// Jobs have failed, and will be retried.
    JobsFailing = "jobs_failing",
    /// A work queue runs as many jobs as its policy allows, and more are ready.
    MaxRunningReached = "max_running_reached",
    /// Jobs have long been ready, although workers call.
    Backlog = "backlog",
    /// A work queue has dead jobs.
    DeadJobs = "dead_jobs",
    /// Records were deleted before a work queue read them.
    QueueRecordsLost = "queue_records_lost",
}

impl Severity {
    /// Its name in output, which stays.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Critical => "critical",
            Self::Warning => "warning",
            Self::Note => "note",
        }
    }

    pub(crate) const fn warning_if(condition: bool) -> Self {
        if condition { Self::Warning } else { Self::Note }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Group => "group",
            Self::Topic => "topic",
            Self::Txn => "transactional id",
            Self::Queue => "queue",
        })
    }
}

impl Serialize for Cause {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

impl Serialize for Severity {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}
