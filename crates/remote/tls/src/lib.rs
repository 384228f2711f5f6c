//! TLS for nodes and clients alike, by rustls: certificates from a folder, and sockets that may be encrypted.
//!
//! This crate must never know what is spoken through a socket.
//!
//! Invariants:
//! - who has certificates never falls back to plain text, unless it is told to take both, and trusts no authority but those of its `ca.crt`;
//! - files that change count from the next connection on; while they make no sense the last good ones do;
//! - a handshake holds up its own connection only, and not for long.
//!
//! Start with [`Tls`]. Every TLS client, including those of other systems, is built by `ClientOptions`.

mod certificates;
mod client;
mod expiry;
mod files;
mod inspect;
mod legacy;
mod socket;
mod subject;
mod verifier;
mod x509;

pub use certificates::{Error, Settings, Speaks, Tls, provider};
pub use client::ClientOptions;
pub use expiry::Expiry;
pub use files::PemFile;
pub use inspect::{Flaw, inspect};
pub use socket::{Socket, channel};
pub use subject::of as certificate_subject;
pub use verifier::{Roots, Verify, system_certificates};
