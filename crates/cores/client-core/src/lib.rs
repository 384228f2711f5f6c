//! What Semel's Rust client decides, without I/O: [`producer`], [`conditional`], [`consumer`] and [`transaction`].
//!
//! A shell (`semel-client`, or the simulator) hands in what happened together with the time, and gets back what to do.
//!
//! This crate must never: read a clock, draw entropy, open a socket, or wait.

pub mod conditional;
pub mod consumer;
pub mod dead_letter;
pub mod producer;
mod refusal;
pub mod transaction;

pub use refusal::Refusal;
