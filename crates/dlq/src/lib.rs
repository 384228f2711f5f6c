//! Dead-letter topics: reading and counting their letters, and replaying each exactly once.
//!
//! `semel dlq` and the console share it. This crate must never print, or know how it is asked.
//!
//! Invariant: a letter and the note that it was replayed are written in one transaction.
//!
//! Start with [`Letters`], then [`Progress`] and [`Replay`].

mod filter;
mod letters;
mod progress;
mod replay;
mod share;
mod summary;

pub use filter::Filter;
pub use letters::{Found, Letters, Place, PlaceError, Span};
pub use progress::{GROUP, Progress, TooScattered};
pub use replay::{Replay, ReplayError, Tally};
pub use summary::{Count, Kind, Summary};
