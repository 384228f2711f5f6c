//! The schema registry as a service: it stores what [`semel_schema::subjects`] decides in one compacted partition.
//!
//! A registry is a node, like a coordinator. It follows the metadata, which has the users and the ACLs. Its instances have no leader
//! and do not know of each other.
//!
//! Invariants:
//! - a change is one batch, stored directly after the records that it was decided on, or not at all;
//! - a response reflects every change that was acknowledged before its request arrived. The exception is a known schema that is
//!   requested by id while the cluster does not respond;
//! - a caller needs a login wherever the cluster's gRPC ports need one.
//!
//! Start with `service.rs`, then `store/mod.rs`. The program is [`process::main`].

mod cluster;
mod config;
mod logins;
mod metrics;
pub mod process;
mod rest;
mod rights;
mod service;
mod store;
mod workers;

pub use config::{Config, DEFAULT_PORT, Encryption};
pub use rest::SchemaRegistry;
