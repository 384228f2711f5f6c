//! SCRAM (RFC 5802, RFC 7677, KIP-84): a client proves that it knows a password, which is neither sent nor stored.
//!
//! This crate must never do I/O or draw randomness: salts and nonces are given to it.
//!
//! Start with [`Credential`], what is kept of a password; then [`Greeting`], the server's side of the exchange.

mod credential;
mod exchange;

pub use credential::{Credential, ITERATIONS, Mechanism, Unacceptable};
pub use exchange::{Challenge, Denied, Greeting};
