//! An explanation and its findings, as they are printed and serialised.

use std::fmt;

use serde::{Serialize, Serializer};

/// The lines of evidence of one finding; a last line says how many more there are.
const EVIDENCE_MAX: usize = 12;

/// The answer to "why is it stuck?".
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Explanation {
    /// The kind of thing that it is about.
    pub kind: Kind,
    /// Its name.
    pub name: String,
    /// One sentence: the first finding that is more than a note, or how things stand.
    pub summary: String,
    /// The worst first.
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
        /// The causes. One that can bring another about comes before it, and so does its finding.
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

impl Finding {
    pub(crate) const fn new(cause: Cause, severity: Severity, message: String) -> Self {
        Self { cause, severity, message, evidence: Vec::new(), remedy: String::new(), commands: Vec::new() }
    }

    /// Adds lines of evidence, as many of them as a person reads.
    pub(crate) fn evidence(mut self, lines: impl IntoIterator<Item = String>) -> Self {
        let mut lines = lines.into_iter();
        self.evidence.extend(lines.by_ref().take(EVIDENCE_MAX));
        if let more @ 1.. = lines.count() {
            self.evidence.push(format!("and {more} more like these"));
        }
        self
    }

    pub(crate) fn remedy(
        self,
        remedy: impl Into<String>,
        commands: impl IntoIterator<Item = String>,
    ) -> Self {
        Self { remedy: remedy.into(), commands: commands.into_iter().collect(), ..self }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Group => "group",
            Self::Topic => "topic",
            Self::Txn => "transactional id",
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
