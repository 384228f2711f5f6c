//! One shard of a coordinator, decided without I/O: how it is leased, loaded from its log, served, moved and lost.
//!
//! A shard is one partition of an internal topic. A [`Role`] brings the machine whose records are in it; this module runs that
//! machine in an `rsm` driver and says what to read, to append, to answer and to perform ([`Action`]). It also says how a
//! request finds the shard's owner ([`route`]). It must never wait, read a clock, or know what a transaction or a group is.
//!
//! Invariants:
//! - a reply leaves only after everything it was decided on is in the shard's log, replicated;
//! - one append of a shard is under way at a time, and a retry sends the same bytes for the same place: nothing is doubled;
//! - an owner that lost its lease answers nobody any more;
//! - offsets that it reads and appends at never go back; else it goes offline, with an ERROR ([`semel_model::BrokenInvariant`]);
//! - appends, parked requests and errands are bounded; at the bound the caller gets [`Unavailable::Busy`].
//!
//! Its shells are `coordinator-runtime`, with sockets and tasks, and `sim`, with neither. Start with `shard.rs`.

mod codec;
mod errands;
mod error;
mod limits;
pub mod location;
mod outbox;
pub mod reading;
mod role;
pub mod route;
pub mod sent;
mod state;
mod timers;

#[cfg(test)]
mod shard_tests;
#[cfg(test)]
mod testing;

pub use codec::{ReadError, read, snapshot};
pub use error::{AppendError, CallError, Unavailable};
pub use limits::Limits;
pub use role::{Effect, Refusal, Reply, Request, Role, Timer, Wait};
pub use state::{Action, Answer, Append, Appended, Draw, Moment, Phase, Shard, Standing};
