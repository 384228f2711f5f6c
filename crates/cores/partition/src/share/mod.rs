//! A partition as a queue: what its leader decides for the members of a share group (KIP-932).
//!
//! Members take records, work on them, and say of each what became of it. [`Queue`] knows who has which record until when;
//! [`Progress`] is the part of that which outlives the leader, kept by the group's coordinator; [`Sessions`] knows which
//! partitions each member reads. This module must never read a log, a socket or a clock.
//!
//! Invariants:
//! - a record is one member's at a time;
//! - a record is passed over only if it was accepted, rejected, handed out as often as it may be, or is no longer in the log;
//! - what was accepted or rejected in a [`Progress`] that was stored is never handed out again;
//! - with dead letters (KIP-1191), a record that is given up is done only after its letter was written, and its letter is due only
//!   after the progress has stored that;
//! - no more than [`Limits::window`] records lie between the first that is open and the last that was handed out.
//!
//! Delivery is at least once: a record whose member is slow, or whose leader fails, goes to somebody again.
//!
//! Start with [`Queue`].

mod letters;
mod progress;
mod queue;
mod sessions;
mod writes;

pub use letters::{LetterBatch, LetterFormat, LogRange, Source};
pub use progress::{Progress, Run};
pub use queue::{Acknowledgement, Acquired, Batch, Cause, Due, Limits, Queue, Refused, Verdict, Wanted};
pub use sessions::{Member, SessionError, Sessions, Ticket};
pub use writes::Writes;
