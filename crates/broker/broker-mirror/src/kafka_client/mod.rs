//! A small client of the Kafka protocol, with which a mirror talks to the other cluster.
//!
//! It must never look into record batches, send a write twice, or put anything from a credentials file into a message.
//!
//! Invariants:
//! - a connection is handed out only after its login and the check of the cluster id;
//! - every wait has a deadline, and every response a size limit;
//! - the credentials file is read for each login, so it can be replaced at any time.
//!
//! Start with [`Cluster`], then [`Connection`].

mod cluster;
mod connection;
mod credentials;
mod error;
mod handshake;
mod login;
mod metadata;
mod reads;
#[cfg(test)]
mod tests;
mod writes;

pub use cluster::{Cluster, Endpoint, To};
pub use connection::Connection;
pub use error::Error;
pub(crate) use metadata::request as metadata_request;
pub use metadata::{Metadata, Target, TopicMetadata};
pub use reads::{FetchOptions, Fetched, Position};
