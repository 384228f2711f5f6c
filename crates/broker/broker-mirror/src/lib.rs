//! Runs [`semel_mirror`] in a broker, and serves `semel.mirror.v1`.
//!
//! For each mirror every broker has a `worker`, whose `link`s to the source's brokers copy and compare the partitions that it leads.
//! One broker also has the `supervisor`, which copies everything else and runs cutovers. All lasting state is in the logs and the
//! metadata, so either can be replaced at any time.
//!
//! Start with [`Mirrors`].
//!
//! [`kafka_client`] has the connections to the source.

mod api;
mod catalog;
pub mod kafka_client;
mod lane;
mod link;
mod metrics;
mod mirrors;
mod node;
mod reports;
mod schemas;
mod status;
mod supervisor;
mod worker;

pub use api::MirrorApi;
pub use mirrors::Mirrors;
