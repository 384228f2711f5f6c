//! A broker's gRPC API: each call of `semel.v1`, and of the services for other nodes, is decoded, given to an operation of
//! [`semel_broker_ops`], and its result encoded. It knows nothing of logs, of their locks, or of the Kafka API.
//!
//! Start with [`GrpcApi`].

mod acls;
mod admin;
mod admission;
mod api;
mod authentication;
mod auto_reassign;
mod cluster;
mod context;
mod fetch;
mod fetch_many;
mod gate;
mod health;
mod inspection;
mod local;
mod log;
mod once;
mod produce;
mod recovery;
mod service;
mod shard_log;

pub use admission::ENVELOPE_BYTES;
pub use api::GrpcApi;
pub use authentication::AuthenticationApi;
pub use context::{CLIENT_ID, context, of_head as context_of_head};
pub use gate::{Gate, InFlight, stopping};
pub use local::LocalLog;
