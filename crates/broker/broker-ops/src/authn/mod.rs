//! Who a broker's clients are: passwords, tokens and certificates, verified for one listener of either protocol.
//!
//! This module must never decide what a user may do, nor call an address that is not in the broker's own settings.
//!
//! Invariants:
//! - no token counts without a signature by one of the issuer's keys, the expected issuer and audience, and an expiry;
//! - hashes and signatures are computed off the network threads, a bounded number at a time;
//! - neither the answer nor its time tells whether a user exists;
//! - the issuer is asked once a second at most, and its last good keys count while it is down.
//!
//! Start with [`Authenticator`].

mod authenticator;
mod config;
mod jwks;
#[cfg(test)]
mod tests;

pub use authenticator::{Authenticator, Login, Refused};
pub use config::{Config, Error};
