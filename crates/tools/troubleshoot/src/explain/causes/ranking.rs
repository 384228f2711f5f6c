//! Orders findings by what blocks first, and decides which of them may suggest a destructive command.

use crate::explain::finding::{Cause, Finding, Severity};

/// The lines of evidence that are added at once; a last line reports how many more there are.
const EVIDENCE_MAX: usize = 12;

/// A cause comes before the causes that it can lead to, and before those that a client meets later.
pub(super) const ORDER: [Cause; Cause::ALL.len()] = [
    Cause::NoQuorum,
    Cause::QuorumStalled,
    Cause::CertificateExpired,
    Cause::DiskFailed,
    Cause::DiskFull,
    Cause::DiskStalled,
    Cause::MetadataRefused,
    Cause::BrokerUnreachable,
    Cause::NoLeader,
    Cause::MetadataStale,
    Cause::PartitionsNotServed,
    Cause::LeaderUnavailable,
    Cause::UnderMinIsr,
    Cause::PartitionsStalled,
    Cause::LogsDamaged,
    Cause::NoCoordinator,
    Cause::QueueNotServed,
    Cause::TruncationRefused,
    Cause::ClusterHealth,
    Cause::MirrorSourceWritten,
    Cause::MirrorStopped,
    Cause::MirrorFailing,
    Cause::MirrorPaused,
    Cause::MirrorLagging,
    Cause::ReadOnlyMirror,
    Cause::OffsetOutOfRange,
    Cause::Denied,
    Cause::Fenced,
    Cause::WritesRefused,
    Cause::TieredReadFailing,
    Cause::ReadsRefused,
    Cause::MissingTopic,
    Cause::PartitionsUnreadable,
    Cause::QueueFull,
    Cause::NoWorkers,
    Cause::NoMembers,
    Cause::Rebalancing,
    Cause::FrequentRebalances,
    Cause::HangingTransaction,
    Cause::MarkersPending,
    Cause::OpenTransaction,
    Cause::DeadLettersWait,
    Cause::ClientsRefused,
    Cause::Throttled,
    Cause::AddressUnreachable,
    Cause::MemberStalled,
    Cause::KeyBlocked,
    Cause::JobsFailing,
    Cause::MaxRunningReached,
    Cause::Backlog,
    Cause::DeadJobs,
    Cause::QueueRecordsLost,
    Cause::DiskSlow,
    Cause::ReadingTiered,
    Cause::TieredUploadFailing,
    Cause::IdleMembers,
    Cause::UnderReplicated,
];

/// A finding that has not been ranked yet.
#[derive(Clone)]
pub(super) struct Draft {
    pub(super) finding: Finding,
    /// The problem is real, but the subject's clients are not known to be waiting for it now.
    pub(super) is_secondary: bool,
    /// The problem affects the subject only by keeping a transaction from completing.
    is_indirect: bool,
    /// Advice and a command that drops data, reduces durability or cannot be undone.
    destructive: Option<(String, String)>,
}

impl Draft {
    pub(super) const fn new(cause: Cause, severity: Severity, message: String) -> Self {
        let finding = Finding {
            cause,
            severity,
            message,
            evidence: Vec::new(),
            remedy: String::new(),
            commands: Vec::new(),
        };
        Self { finding, is_secondary: false, is_indirect: false, destructive: None }
    }

    pub(super) fn evidence(mut self, lines: impl IntoIterator<Item = String>) -> Self {
        let mut lines = lines.into_iter();
        self.finding.evidence.extend(lines.by_ref().take(EVIDENCE_MAX));
        if let more @ 1.. = lines.count() {
            self.finding.evidence.push(format!("and {more} more like these"));
        }
        self
    }

    pub(super) fn remedy(
        mut self,
        remedy: impl Into<String>,
        commands: impl IntoIterator<Item = String>,
    ) -> Self {
        (self.finding.remedy, self.finding.commands) = (remedy.into(), commands.into_iter().collect());
        self
    }

    /// For a proven cause only. [`rank`] omits the advice if another cause comes first.
    pub(super) fn destructive(self, advice: impl Into<String>, command: String) -> Self {
        Self { destructive: Some((advice.into(), command)), ..self }
    }

    pub(super) fn secondary_if(self, is_secondary: bool) -> Self {
        Self { is_secondary, ..self }
    }

    /// Ranks the finding directly before the transactions that it may delay, and after the subject's own failures.
    pub(super) fn precede_transaction(&mut self, is_secondary: bool) {
        (self.is_indirect, self.is_secondary, self.destructive) = (true, is_secondary, None);
    }

    pub(super) fn blocks(&self) -> bool {
        self.finding.severity != Severity::Note && !self.is_secondary
    }
}

pub(super) fn rank(mut drafts: Vec<Draft>) -> Vec<Finding> {
    let position = |cause: Cause| ORDER.iter().position(|one| *one == cause);
    drafts.sort_by_key(|Draft { finding, is_secondary, is_indirect, .. }| {
        (
            finding.severity == Severity::Note,
            *is_secondary,
            position(if *is_indirect { Cause::MarkersPending } else { finding.cause }),
            position(finding.cause),
        )
    });
    let first = drafts.first().map(|draft| draft.finding.cause);
    let finish = |mut draft: Draft| {
        if draft.blocks()
            && Some(draft.finding.cause) == first
            && let Some((advice, command)) = draft.destructive
        {
            draft.finding.remedy += &format!(" {advice}");
            draft.finding.commands.push(command);
        }
        draft.finding
    };
    drafts.into_iter().map(finish).collect()
}
