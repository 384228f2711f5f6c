//! What a kind of coordinator brings: its machine, and what its effects are.

use std::time::Duration;

use semel_metadata::{Change, ClusterImage, CoordinatorKind};
use semel_model::PartitionIndex;

use crate::{StateMachine, Stored, shard::error::CallError};

/// A role's request.
pub type Request<R> = <<R as Role>::Machine as StateMachine>::Request;
/// A role's reply.
pub type Reply<R> = <<R as Role>::Machine as StateMachine>::Reply;
/// A role's refusal.
pub type Refusal<R> = <<R as Role>::Machine as StateMachine>::Error;
/// What a role's parked requests wait for.
pub type Wait<R> = <<R as Role>::Machine as StateMachine>::Wait;
/// What a role's timers are for.
pub type Timer<R> = <<R as Role>::Machine as StateMachine>::Timer;
/// What a role does outside its log.
pub type Effect<R> = <<R as Role>::Machine as StateMachine>::Effect;

/// A kind of coordinator. A shard asks it what to do and never knows what a transaction or a group is.
pub trait Role: Send + Sync + 'static {
    /// The state of one shard.
    type Machine: Stored<
            Request: Send,
            Reply: Send,
            Error: Send,
            Record: Send + Sync,
            Wait: Send + Sync,
            Timer: Ord + Clone + Send + Sync,
            Effect: Ord + Clone + Send + Sync,
        > + Send
        + Sync
        + 'static;

    /// Whose shards it holds.
    const KIND: CoordinatorKind;

    /// A shard whose log is empty.
    fn empty(&self, shard: PartitionIndex) -> Self::Machine;

    /// The first request of each tenure, when the log has been read: its handler returns the timers that the loaded
    /// state calls for. Its reply is dropped.
    fn activated(&self, image: &ClusterImage) -> Request<Self>;

    /// What a timer asks for when it fires. Its reply is dropped; it fires again shortly if the log refused the change.
    fn fired(&self, timer: Timer<Self>) -> Request<Self>;

    /// What a change of the cluster's metadata means to a shard, if anything. Called for each active shard, with all that
    /// changed since [`activated`](Self::activated) or the last call. Its reply is dropped.
    fn metadata(&self, image: &ClusterImage, changes: &[Change]) -> Option<Request<Self>>;

    /// What it means that the caller of a parked request has gone, if anything. Told within about a second; its reply is
    /// dropped.
    fn abandoned(&self, wait: Wait<Self>) -> Option<Request<Self>> {
        let _ = wait;
        None
    }

    /// Whether an answer would be wrong, with consequences, if another coordinator held the shard by now and this one did
    /// not know. It leaves then only when the controllers have confirmed the lease once more; one question to them serves
    /// all answers that wait. What the log has taken needs no such proof: it refuses appends of earlier leases.
    fn needs_proof(&self, answer: &Result<Reply<Self>, CallError<Refusal<Self>>>) -> bool {
        let _ = answer;
        false
    }

    /// Effects that must not wait for each other get different lanes: markers for one broker, say, whose number is the
    /// lane. A lane's effects are performed together, as many as are owed, and a few calls of a lane at a time.
    fn lane(&self, image: &ClusterImage, effect: &Effect<Self>) -> u64 {
        let _ = (image, effect);
        0
    }

    /// How long the results of effects wait for a request to share their append, while nobody else waits for the log.
    fn results_linger(&self) -> Duration {
        Duration::ZERO
    }
}
