//! A broker's Kafka API: each request of the wire protocol is decoded, given to an operation of [`semel_broker_ops`], and its result
//! encoded. It knows nothing of logs, of their locks, or of the gRPC API.
//!
//! Start with the table in `requests.rs`; that in `rights.rs` says who may send each.

mod acls;
mod backend;
mod call;
mod client_metrics;
mod commit_errors;
mod config_listing;
mod configs;
mod coordinated;
mod errors;
mod fetch;
mod find_coordinator;
mod groups;
mod held_heartbeats;
mod leader_hints;
mod log_dirs;
mod metadata;
mod new_batch;
mod offset_fetch;
mod offsets;
mod produce;
mod producers;
mod quorum;
mod quotas;
mod range;
mod reassignments;
mod repeats;
mod requests;
mod rights;
mod security;
mod share_fetch;
mod share_groups;
mod streams_groups;
mod topics;
mod transactions;
mod users;

pub use backend::KafkaBackend;
pub use range::Range;
pub use security::{ClientAuthWithoutTls, listener_security, security};
