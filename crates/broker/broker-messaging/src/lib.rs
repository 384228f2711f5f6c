//! `MessagingService` and `JobService`: publishing, subscribing and queues for callers that have only generated stubs and one address.
//!
//! The broker that takes a call acts as the caller's client. It routes by its own copy of the metadata, and calls the public services
//! of leaders and coordinators on the caller's behalf, so they apply the caller's ACLs and quotas.
//!
//! This crate must never:
//! - read or write a record, or commit an offset, with the node's rights, except as the owner of a queue;
//! - answer with a status that invites a retry if that retry could store a record twice.
//!
//! Invariants:
//! - a call stores each of its records at most once, however often the broker repeats a request;
//! - Subscribe delivers no record twice in one stream;
//! - a stream commits nothing after a commit whose outcome is unknown.
//!
//! Start with [`MessagingApi`], then `publish.rs`, `jobs/mod.rs` and `subscribe/mod.rs`.
//!
//! [`rest`] is the HTTP API on top of these services.

mod admission;
mod api;
mod append;
mod call;
mod codec;
mod deadline;
mod direct;
mod error;
mod jobs;
mod node;
mod orphans;
mod placement;
mod pool;
mod producer;
mod publish;
mod queue_state;
mod request_key;
pub mod rest;
mod shares;
mod subscribe;
mod transaction;
mod weak_map;

pub use api::MessagingApi;
pub use direct::{DirectCall, PartitionReader, WebhookSettings};
pub use jobs::Jobs;
pub use publish::{Conditions, PublishError};
