//! The classic protocol: members join, their leader assigns, everybody syncs.
//!
//! ```text
//!              JoinGroup                    all joined, or time is up           the leader's SyncGroup
//!   Empty ───────────────▶ PreparingRebalance ───────────────▶ CompletingRebalance ───────────────▶ Stable
//!     ▲                      ▲     │                               │                                  │
//!     └── no member is left ─┼─────┘                               │                                  │
//!                            └───────── a join, a leave, a member lost or silent ─────────────────────┘
//! ```
//!
//! Only an assignment and the loss of the last member are stored, as in Kafka: an owner that takes over goes on from the
//! last Stable (or Empty) generation, and its members need not join again.

pub mod heartbeat;
pub mod join;
pub mod leave;
pub(crate) mod member_id;
pub(crate) mod rebalance;
mod session;
pub mod sync;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use bytes::Bytes;
use imbl::OrdSet;
use semel_model::{Millis, Timestamp};

use crate::ids::{InstanceId, MemberId};

/// A group of the classic protocol. A clone copies one pointer for each member.
#[derive(Clone, Debug, PartialEq)]
pub struct ClassicGroup {
    // Persisted.
    /// What the members speak: `consumer`, `connect`, …
    pub protocol_type: Option<Arc<str>>,
    /// Rises with each completed join. 0 before the first.
    pub generation: i32,
    /// Chosen from the members' protocols; none in an empty group.
    pub protocol: Option<Arc<str>>,
    /// Who assigns.
    pub leader: Option<MemberId>,
    /// Since when the group is in its state.
    pub state_since: Timestamp,
    /// By id, ascending.
    pub members: Vec<Arc<Member>>,

    // In memory.
    /// Where the group is in its rebalance. Loaded groups are `Stable` or `Empty`.
    pub state: ClassicState,
    /// Ids given to members that have not joined with them yet.
    pub pending: OrdSet<MemberId>,
    /// While an empty group waits a little for more members (`group.initial.rebalance.delay.ms`): until when, and how
    /// long it may still be put off.
    pub initial_delay: Option<InitialDelay>,
    /// Why the last rebalance began.
    pub rebalance_reason: Arc<str>,
}

/// Where a group is in its rebalance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClassicState {
    /// No members.
    Empty,
    /// Members are to join (again).
    PreparingRebalance,
    /// All have joined; the leader is to assign.
    CompletingRebalance,
    /// Everyone has an assignment.
    Stable,
}

impl ClassicState {
    /// Kafka's word for it.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::PreparingRebalance => "PreparingRebalance",
            Self::CompletingRebalance => "CompletingRebalance",
            Self::Stable => "Stable",
        }
    }
}

/// An empty group's wait for its first members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InitialDelay {
    /// What is left of the rebalance timeout after the present wait.
    pub remaining: Millis,
    /// Whether somebody joined during the present wait.
    pub joined: bool,
}

/// A member of a classic group.
#[derive(Clone, Debug, PartialEq)]
pub struct Member {
    // Persisted.
    /// Given by the coordinator.
    pub id: MemberId,
    /// Of a static member.
    pub instance_id: Option<InstanceId>,
    /// As the client names itself.
    pub client_id: Arc<str>,
    /// The client's address.
    pub client_host: Arc<str>,
    /// How long it may take to join again.
    pub rebalance_timeout: Millis,
    /// How long it may be silent.
    pub session_timeout: Millis,
    /// The protocols it speaks with its metadata for each, the preferred first; of a loaded member only the group's.
    pub protocols: Vec<(Arc<str>, Bytes)>,
    /// From the leader.
    pub assignment: Bytes,

    // In memory.
    /// What its caller waits for.
    pub waiting: Waiting,
    /// It has never completed a join.
    pub is_new: bool,
    /// Its client has been told its id.
    pub knows_id: bool,
    /// It has asked for its assignment in this generation.
    pub has_synced: bool,
}

/// What a member's caller waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Waiting {
    /// Nothing: it is to send heartbeats.
    No,
    /// The others to join.
    Join,
    /// The leader's assignment.
    Sync,
}
