//! Faults that were fixed, and that the simulator can put back to show that its pinned seeds reach them.
//!
//! Only the simulator turns the feature `regressions` on. Without it [`Regression::is_planted`] is constantly false.

/// A fault that was fixed, or a guard that the simulator takes out of a core to show that its checks notice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Regression {
    /// A static member that restarts between the rounds of a cooperative rebalance triggers no second round.
    SecondRoundSkipped,
    /// A broker repeats a ConsumerGroupHeartbeat of unknown outcome, and the assignment in the first response is lost.
    HeartbeatRepeated,
    /// A commit that was delayed, on its way or before its shard, undoes later ones of its member.
    CommitGoesBack,
    /// A log that no checkpoint names rolls without a sync, and a power cut leaves a hole in it.
    RollNotSynced,
    /// Removing a replica keeps the leader epoch, so it rejoins the ISR with a log that it is about to delete.
    LeaderEpochKept,
    /// Delayed offsets of a client of the first transaction protocol enter its next transaction.
    LateOffsetsTaken,
    /// A consumer that gives a partition up between JoinGroup and SyncGroup asks for no further rebalance.
    ClaimForgotten,
    /// A controller answers before its Raft log is on stable storage.
    RaftLogNotSynced,
    /// A controller that lost its disk votes at once.
    EmptyLogVotes,
    /// Compaction removes a tombstone that a replica outside the ISR has not seen.
    TombstoneMissed,
    /// A follower starts over at its leader's log start, although that lies inside a batch.
    StartInsideBatch,
    /// A new replica of a compacted log takes a value from one leader, and goes on with another that has removed its tombstone.
    CopiedFromTwo,
    /// Compaction removes the first batch of a leadership; a copy of that log, as a leader, lets a follower keep what was never committed.
    EpochStartRemoved,
    /// A streams group assigns a task while its previous owner is still revoking it.
    TaskAssignedBeforeRevoked,
    /// A streams group accepts a commit from an older member epoch for a task that has had another owner since.
    StaleTaskCommitAccepted,
    /// A leader sends a follower its log, and not the idempotency keys of the records that it has removed.
    KeysNotCopied,
    /// A follower joins the ISR while it still lacks idempotency keys.
    InSyncWithoutKeys,
    /// A duplicate is acknowledged before its original is committed.
    DuplicateAnsweredEarly,
    /// An aborted transaction keeps its idempotency keys.
    AbortedKeysKept,
    /// A conditional append is stored wherever the log ends.
    ConditionUnchecked,
    /// A replica whose files were damaged passes for complete, and is elected.
    DamageBelieved,
}

#[cfg(feature = "regressions")]
thread_local! {
    static PLANTED: std::cell::Cell<Option<Regression>> = const { std::cell::Cell::new(None) };
}

impl Regression {
    /// Every regression.
    pub const ALL: [Self; 21] = [
        Self::SecondRoundSkipped,
        Self::HeartbeatRepeated,
        Self::CommitGoesBack,
        Self::RollNotSynced,
        Self::LeaderEpochKept,
        Self::LateOffsetsTaken,
        Self::ClaimForgotten,
        Self::RaftLogNotSynced,
        Self::EmptyLogVotes,
        Self::TombstoneMissed,
        Self::StartInsideBatch,
        Self::CopiedFromTwo,
        Self::EpochStartRemoved,
        Self::TaskAssignedBeforeRevoked,
        Self::StaleTaskCommitAccepted,
        Self::KeysNotCopied,
        Self::InSyncWithoutKeys,
        Self::DuplicateAnsweredEarly,
        Self::AbortedKeysKept,
        Self::ConditionUnchecked,
        Self::DamageBelieved,
    ];

    /// Whether this thread runs without the fix.
    #[must_use]
    pub fn is_planted(self) -> bool {
        #[cfg(feature = "regressions")]
        return PLANTED.get() == Some(self);
        #[cfg(not(feature = "regressions"))]
        false
    }

    /// Calls `run` without the fix.
    #[cfg(feature = "regressions")]
    pub fn planted<T>(self, run: impl FnOnce() -> T) -> T {
        let before = PLANTED.replace(Some(self));
        let result = run();
        PLANTED.set(before);
        result
    }
}
