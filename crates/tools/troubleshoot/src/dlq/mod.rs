//! Dead-letter topics: reading and counting their letters, and replaying each exactly once.
//!
//! `semel dlq` and the console share it. This module must never print, or know how it is asked.
//!
//! Invariants: a letter and the note that it was replayed are written in one transaction. A letter goes to the topic that its headers
//! name only after `origin.rs` has verified them. Unless it is forced, a replay writes no letter that `target.rs` finds to repeat or
//! overwrite work.
//!
//! Start with [`Letters`], then [`Progress`] and [`Replay`].

mod filter;
mod letters;
mod names;
mod origin;
mod progress;
mod progress_groups;
mod replay;
mod share;
mod summary;
mod target;

pub use filter::Filter;
pub use letters::{Found, Letters, Place, PlaceError, Span};
pub use names::GROUP_SUFFIX;
pub use origin::Unverified;
pub use progress::{GROUP, Progress, TooScattered};
pub use replay::{Replay, ReplayError, Tally};
pub use summary::{Count, Kind, Summary};
pub use target::Report;
