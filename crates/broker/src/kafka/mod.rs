//! The Kafka front door: each request of the wire protocol as an operation on this node.

mod acls;
pub(crate) mod backend;
mod configs;
pub(crate) mod coordinated;
pub(crate) mod fetch;
mod find_coordinator;
mod groups;
pub(crate) mod held_heartbeats;
mod log_dirs;
pub(crate) mod metadata;
mod offset_fetch;
mod offsets;
mod produce;
mod producers;
mod quorum;
pub(crate) mod quotas;
mod reassignments;
mod share_fetch;
mod share_groups;
mod streams_groups;
mod topics;
mod transactions;
pub(crate) mod users;

use semel_kafka_wire::{ErrorCode, KString};

use crate::failure::Failure;

/// An answer's error code and message.
fn error_fields(result: Result<(), Failure>) -> (ErrorCode, Option<KString>) {
    match result {
        Ok(()) => (ErrorCode::None, None),
        Err(failure) => (failure.code, Some(KString::from(failure.message))),
    }
}
