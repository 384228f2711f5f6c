//! A stream as a member of its group (KIP-848).

use crate::error::RequestError;

/// The member epoch of a heartbeat that leaves the group.
pub const LEAVE_EPOCH: i32 = -1;

/// A member's epoch, and what it may commit. It never joins a second time: when it is fenced, its stream ends.
#[derive(Debug, Default)]
pub struct Membership {
    epoch: i32,
    /// Whether a commit without a transaction got no response, so that it may still arrive.
    has_stray_commit: bool,
}

/// How offsets are committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommitRoute {
    /// By an OffsetCommit that never moves an offset back, so that a late one is harmless.
    ForwardOnly,
    /// In one transaction with the outputs.
    Transaction,
}

/// The member must leave. A commit that arrived between a transaction's offsets and its marker would win over them.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("an earlier commit of this stream may still be in flight")]
pub struct StrayCommit;

impl Membership {
    /// For heartbeats and commits; 0 joins. If it rises during a commit, the partitions that the member keeps are accepted (KIP-1251).
    pub const fn epoch(&self) -> i32 {
        self.epoch
    }

    /// Whether a heartbeat has succeeded.
    pub const fn has_joined(&self) -> bool {
        self.epoch > 0
    }

    /// Takes the epoch in a heartbeat's response.
    pub const fn heartbeat_succeeded(&mut self, epoch: i32) {
        self.epoch = epoch;
    }

    /// Chooses the route of the next commit.
    pub const fn route(&self, has_outputs: bool) -> Result<CommitRoute, StrayCommit> {
        match (has_outputs, self.has_stray_commit) {
            (false, _) => Ok(CommitRoute::ForwardOnly),
            (true, false) => Ok(CommitRoute::Transaction),
            (true, true) => Err(StrayCommit),
        }
    }

    /// Takes the error of each attempt to commit outside a transaction.
    pub const fn plain_commit_failed(&mut self, error: RequestError) {
        self.has_stray_commit |= !error.had_no_effect();
    }
}
