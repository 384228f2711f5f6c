//! Logins: SCRAM (RFC 5802, RFC 7677, KIP-84), by which a client proves that it knows a password that is neither sent nor stored; PLAIN,
//! against the same keys; OAUTHBEARER. The feature `server` adds the verification of tokens and the names of certificates.
//!
//! This crate must never do I/O, read a clock or draw randomness: salts, nonces, keys and the time are given to it.
//!
//! Start with [`Credential`], what is kept of a password; then [`Greeting`], the server's side of the exchange.

mod authorization;
mod credential;
mod exchange;
#[cfg(feature = "server")]
pub mod jwt;
pub mod node;
mod oauthbearer;
mod plain;
#[cfg(feature = "server")]
mod principal_rules;
pub mod scram_client;
pub mod stateless;

pub use authorization::{AuthScheme, Authorization, InvalidAuthorization};
pub use credential::{Credential, ITERATIONS, Mechanism, Unacceptable, salt_of_source};
pub use exchange::{Challenge, Denied, Greeting};
pub use oauthbearer::Bearer;
pub use plain::{InvalidMessage, Plain};
#[cfg(feature = "server")]
pub use principal_rules::{InvalidRule, PrincipalRules};
