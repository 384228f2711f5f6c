//! The chassis of every Semel process: what a server needs besides its purpose.
//!
//! Telemetry ([`telemetry`], [`trace_context`]), metrics ([`metrics`]), the HTTP port with metrics and health
//! ([`http`], [`health`]), the gRPC server and client channels ([`grpc`]), bounded accepting ([`net`]),
//! certificates ([`tls`]), node identity ([`node`]), configuration ([`config`]), shutdown ([`shutdown`]) and the async runtime ([`runtime`]); and what every node but a
//! controller does with the controllers ([`controllers`]).
//!
//! This crate must never know what a broker or a controller is, hold state of theirs, or decide anything about
//! epochs, offsets or leadership.
//!
//! Invariants:
//! - every listener has a bound on its connections, and no accept error makes it spin or stop;
//! - a server that was told to stop ends within its grace: connections that are still open then are cut;
//! - no gRPC service sees a call before its caller is established, and one that is not known to be public is for nodes;
//! - nothing a client sends creates a metric series: labels come from what the process serves.
//!
//! Start with [`grpc::Server`] and [`http::serve`]; a role's `main` is [`config::Sources`], [`telemetry::init_as`],
//! [`runtime::build`], the two servers, and [`shutdown::on_signal`].

pub mod access;
pub mod audit;
#[doc(hidden)]
pub mod budget;
pub mod caller;
pub mod config;
pub mod controllers;
#[doc(hidden)]
pub mod critical;
mod denials;
pub mod grpc;
pub mod health;
pub mod http;
pub mod http_client;
mod log_format;
mod log_limit;
pub mod metrics;
pub mod net;
pub mod node;
mod permissions;
pub mod recent;
pub mod runtime;
pub mod shutdown;
pub mod telemetry;
pub mod tls;
pub mod trace_context;
