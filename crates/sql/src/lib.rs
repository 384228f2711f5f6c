//! Exactly once between Semel and a database (PostgreSQL or SQLite, through sqlx), in both directions.
//!
//! ```text
//!   topic ──▶ ExactlyOnceSink ──▶ ┌ your tables ─────────┐ one transaction
//!                                 │ semel_sink_positions │ of the database
//!   topic ◀── OutboxRelay ◀────── └ semel_outbox ────────┘ ◀── enqueue
//! ```
//!
//! There is no transaction that spans both sides. Instead whoever receives also keeps how far it has come, in the same step: the
//! database for a sink, the log for an outbox.
//!
//! This crate must never:
//! - go on from a position that the group remembers: only the database's counts;
//! - pass over records that are gone, or over an outbox's rows that were committed late;
//! - let a clock decide who may write;
//! - wait for the database without a limit (`session.rs`).
//!
//! Invariants:
//! - a sink's position moves only from the epoch and offset that its writer read, with the rows of all records in between;
//! - an outbox has at most one sealed batch, and its rows are deleted only when the log has the batch's receipt.
//!
//! Start with [`ExactlyOnceSink`], then [`enqueue`] and [`OutboxRelay`], then [`verify`]. The tables are in `schema.sql`.

mod database;
mod error;
mod outbox;
mod postgres;
mod session;
mod sink;
mod verify;
mod watchdog;

pub use database::{Database, create_tables};
pub use error::Error;
pub use outbox::{OutboxConfig, OutboxRelay, enqueue};
#[doc(hidden)]
pub use postgres::ConnectFailureKind;
pub use postgres::{ConnectionString, connect_postgres};
pub use session::DEFAULT_TIMEOUT;
pub use sink::{ExactlyOnceSink, SinkConfig, positions};
pub use sqlx;
pub use verify::{Evidence, Finding, Verified, verify, verify_with_timeout};
